//! Encodes queued frames into outgoing packets.

use serde::Serialize;
use swim_protocol::layer::PacketWriter;
use swim_protocol::{Instant, NodeId};

use crate::advertisement_comparison::LogReadMode;
use crate::fetch_table::{ByteRange, LogFetch, PendingPull};
use crate::frame::{
    self, BucketSummary, Complete, Confirm, Cookie, Data, Digest, DigestBucket, FrameFlags, Have,
    LogExtent, MAX_GAPS, MissingRanges, Pull, PullRequestId, ResponseHeader, SUB_BUCKET_BITS,
    SUB_BUCKETS, WantedBytes,
};
use crate::list::List;
use crate::log_buffer::Buffer;
use crate::log_id::LogId;
use crate::outbox::UnencodedFrame;
use crate::replicated_log::{Log, OVERLAP_LEN};
use crate::stats::Counter;
use crate::storage_backends::Memory;
use crate::timestamp::Timestamp;

use super::Messages;

/// Maximum encoded size of a `Have` frame, in bytes: log ID 13, flags 3, response header 6,
/// positions 16, timestamps 4, hash 10, plus the frame header.
const MAX_HAVE_LEN: usize = 54;
/// Maximum encoded size of a `Digest` frame, in bytes: frame header 2, cookies 8, bucket 4, variant
/// and count 2, and 5 for each checksum.
const MAX_DIGEST_LEN: usize = 16 + 5 * SUB_BUCKETS;
/// Maximum encoded size of a `Data` frame without its payload, in bytes: log ID 13, flags 1,
/// position 8, timestamp 2, response header 6, lengths 5.
const DATA_OVERHEAD: usize = 35;
/// Maximum size of a packet that carries no log data. Anti-entropy must keep working on a path that
/// drops large packets, so these packets stay below 576 bytes including encryption and the IP and
/// UDP headers.
const MAX_CONTROL_PACKET_LEN: usize = 500;
/// Log data is only split to fill the rest of a packet if at least this many bytes fit.
const MIN_CHUNK_LEN: usize = 64;

/// Number of bytes requested from a log's owner to verify the local copy. This many bytes fit in a
/// small packet together with a `Have`.
const VERIFICATION_LEN: u64 = 300;

impl<M: Memory> Messages<M> {
    /// Writes the next outgoing packet, or returns `None` if there is nothing to send. After the
    /// node has sent its own packets, call this method until it returns `None`.
    ///
    /// The `write_packet` callback must pass the given recipient and frame writer to
    /// [`Node::write_layer_packet`](swim_protocol::Node::write_layer_packet). If the callback
    /// returns `None`, the frames for that recipient are dropped.
    #[must_use]
    pub fn poll_transmit<T>(
        &mut self,
        now: Instant,
        mut write_packet: impl FnMut(NodeId, &mut dyn FnMut(&mut PacketWriter<'_>)) -> Option<T>,
    ) -> Option<T> {
        self.now = now;
        while let Some(to) = self.outbox.next_recipient() {
            let transmit = write_packet(to, &mut |writer| self.fill_packet(to, writer));
            if transmit.is_some() {
                return transmit;
            }
            // The node cannot send to this member. Drop the member's frames so that they do not
            // block the queue.
            while self.outbox.peek_for(to).is_some() {
                self.outbox.pop();
            }
        }
        None
    }

    fn fill_packet(&mut self, to: NodeId, writer: &mut PacketWriter<'_>) {
        while let Some(content) = self.outbox.peek_for(to) {
            let needs_own_packet = content.needs_own_packet();
            let max_len =
                if content.carries_log_data() { usize::MAX } else { MAX_CONTROL_PACKET_LEN };
            let unused = writer.capacity().saturating_sub(max_len);
            if (needs_own_packet && !writer.frames().is_empty()) || writer.reserve(unused).is_none()
            {
                return;
            }
            if let Some(rest) = self.write_queued_frame(to, content, writer) {
                if !writer.frames().is_empty() {
                    return self.outbox.replace_head(rest);
                }
                // A frame that does not fit in an empty packet can never be sent.
                self.stats.frames_too_long.inc();
            }
            self.outbox.pop();
            if needs_own_packet && !writer.frames().is_empty() {
                return;
            }
        }
    }

    /// Writes one queued frame, and returns the part of it that did not fit in the packet.
    fn write_queued_frame(
        &mut self,
        to: NodeId,
        content: UnencodedFrame,
        writer: &mut PacketWriter<'_>,
    ) -> Option<UnencodedFrame> {
        let fits = match content {
            UnencodedFrame::Have { log, first, flags, request_id } => {
                self.write_have(log, first, (flags, request_id), writer)
            }
            // Do not confirm a direct message while the local copy may be corrupt. The sender will
            // ask again.
            UnencodedFrame::Confirm(log)
                if log.kind.is_direct() && self.needs_verification(log) =>
            {
                true
            }
            UnencodedFrame::Confirm(log) => {
                // For a broadcast or state log, confirm all bytes that are known to exist, because
                // this node will fetch them without further announcements. A direct message is
                // confirmed only when its bytes have arrived.
                let known = self.fetches.get(log).filter(|_| !log.kind.is_direct());
                let end =
                    known.map_or(0, |fetch| fetch.announced_end).max(self.logs.end_position(log));
                let confirm = Confirm { log: log.into(), end, proof: self.senders.cookie(to) };
                self.encode_frame(writer, frame::CONFIRM, &confirm)
            }
            UnencodedFrame::Retry(request_id) => {
                self.encode_frame(writer, frame::RETRY, &response_header(request_id, writer))
            }
            UnencodedFrame::Complete(bucket) => {
                let complete = Complete { cookie: Cookie(writer.cookie()), bucket };
                self.encode_frame(writer, frame::COMPLETE, &complete)
            }
            UnencodedFrame::Announcement { log, since, flags } => {
                self.write_announcement(log, since, flags, writer)
            }
            UnencodedFrame::Pull(log) => self.write_pull(to, log, writer),
            UnencodedFrame::Data { log, from, until, request_id } => {
                return self.write_data(
                    log,
                    (from, until),
                    (FrameFlags::default(), request_id),
                    writer,
                );
            }
            UnencodedFrame::Poll => self.encode_frame(writer, frame::POLL, &frame::POLL_PADDING),
            UnencodedFrame::Digest => self.write_digest(
                to,
                DigestBucket::ALL,
                BucketSummary::Checksum(self.total_checksum()),
                writer,
            ),
            UnencodedFrame::ActiveDigest => self.write_digest(
                to,
                DigestBucket::ALL,
                BucketSummary::Checksum(self.active_checksum()),
                writer,
            ),
            UnencodedFrame::Bucket(bucket) => self.write_log_list_or_checksums(to, bucket, writer),
        };
        (!fits).then_some(content)
    }

    /// Writes a `Have` that advertises the local copy of a log from `first` onward. Returns `false`
    /// if the frame does not fit.
    fn write_have(
        &self,
        log: LogId,
        first: u64,
        (flags, request_id): (FrameFlags, PullRequestId),
        writer: &mut PacketWriter<'_>,
    ) -> bool {
        let Some(held) = self.logs.get(log) else { return true };
        let extent = held.advertised_extent(Timestamp::new(self.now));
        let first = extent.first.max(first);
        let preceding_write = held.write_time_before(first);
        let extent = LogExtent { first, next: extent.next.max(first), preceding_write, ..extent };
        let (log, reply) = (log.into(), response_header(request_id, writer));
        self.encode_frame(writer, frame::HAVE, &Have { log, flags, reply, extent })
    }

    /// Writes an announcement of the bytes from `since` onward: as `Data` if there are only a few,
    /// and otherwise as a `Have`.
    fn write_announcement(
        &mut self,
        log: LogId,
        since: u64,
        flags: FrameFlags,
        writer: &mut PacketWriter<'_>,
    ) -> bool {
        let Some(held) = self.logs.get(log) else { return true };
        let (first, next) = (held.first_position(), held.next_position());
        let len = usize::try_from(next.saturating_sub(since)).unwrap_or(usize::MAX);
        // The recipient would discard bytes that follow a gap, and sending them would prevent the
        // cancellation of the messages in that gap.
        let follows_gap = since < first || self.has_untransmitted_before(log, since);
        let can_push = (1..=self.config.max_push).contains(&len) && !follows_gap;
        let fits = len <= writer.remaining().saturating_sub(DATA_OVERHEAD);
        // If the bytes do not fit even in an empty packet, fall back to a `Have` frame. If the
        // bytes only exceed the space left in this packet, send them in the next packet.
        if !can_push || (!fits && writer.frames().is_empty()) {
            return self.write_have(log, 0, (flags, PullRequestId::default()), writer);
        }
        let flags = flags.with(FrameFlags::OLDEST, since == first);
        fits && self
            .write_data(log, (since, next), (flags, PullRequestId::default()), writer)
            .is_none()
    }

    fn write_pull(&self, to: NodeId, log: LogId, writer: &mut PacketWriter<'_>) -> bool {
        let Some(fetch) = self.fetches.get(log) else { return true };
        let Some(request) = fetch.request else { return true };
        let Some(held) = self.logs.get(log) else { return true };
        let wanted = if held.stage == LogReadMode::Reading {
            let (from, gaps) = encode_pull_ranges(held, fetch, request, to);
            WantedBytes::Gaps { from, gaps }
        } else {
            WantedBytes::Initial { since: request.since }
        };
        let (log, proof) = (log.into(), self.senders.cookie(to));
        let pull = Pull { log, proof, request_id: request.number, wanted };
        self.encode_frame(writer, frame::PULL, &pull)
    }

    /// Writes as many bytes of a log range as fit in the packet, and returns the remainder.
    fn write_data(
        &mut self,
        log: LogId,
        (from, until): (u64, u64),
        (flags, request_id): (FrameFlags, PullRequestId),
        writer: &mut PacketWriter<'_>,
    ) -> Option<UnencodedFrame> {
        let rest = |from| Some(UnencodedFrame::Data { log, from, until, request_id });
        let source = self.logs.get(log)?;
        let (held, now) =
            (source.bytes_from(from), source.advertised_extent(Timestamp::new(self.now)).now);
        let requested = until.saturating_sub(from).min(held.len() as u64) as usize;
        let len = requested.min(writer.remaining().saturating_sub(DATA_OVERHEAD));
        let bytes = held.get(..len).filter(|_| requested > 0)?;
        // If this packet is empty, the next one has no more capacity.
        let min_len = if writer.frames().is_empty() { 1 } else { MIN_CHUNK_LEN };
        if len < requested.min(min_len) {
            return rest(from);
        }
        let (name, reply) = (log.into(), response_header(request_id, writer));
        let data = Data { log: name, flags, position: from, now, reply, bytes };
        if !self.encode_frame(writer, frame::DATA, &data) {
            return rest(from);
        }
        let end = data.end();
        self.stats.bytes_sent.inc_by(len);
        if log.kind.is_direct() {
            self.mark_transmitted(log, end);
        }
        if len < requested { rest(end) } else { None }
    }

    /// Writes a list of all logs in `bucket`, or the checksums of its sub-buckets if the list does
    /// not fit in a packet.
    fn write_log_list_or_checksums(
        &self,
        to: NodeId,
        bucket: DigestBucket,
        writer: &mut PacketWriter<'_>,
    ) -> bool {
        let count = self.logs.digest_entries(bucket).count();
        let fits = count.saturating_add(1).saturating_mul(MAX_HAVE_LEN) <= writer.remaining();
        // The list may fit in the next packet.
        if !fits && !writer.frames().is_empty() {
            return false;
        }
        // Splitting cannot shorten a list of one log. The estimate above is for the worst case, and
        // rejects even that list in a 127-byte datagram.
        if fits || count <= 1 {
            for log in self.logs.digest_entries(bucket) {
                self.write_have(log.id, 0, Default::default(), writer);
            }
            // Never retry, because the next packet would have no more capacity for the digest.
            self.write_digest(to, bucket, BucketSummary::List, writer);
            return true;
        }
        // An encrypted 127-byte datagram fits only half of the checksums.
        let can_fit_all = MAX_DIGEST_LEN <= writer.remaining();
        let bits = if can_fit_all { SUB_BUCKET_BITS } else { SUB_BUCKET_BITS - 1 };
        let sums = self.sub_bucket_checksums(bucket, bits).into_iter().take(1 << bits).collect();
        bucket.sub_bucket(0, bits).is_none()
            || self.write_digest(to, bucket, BucketSummary::SubBuckets(sums), writer)
    }

    fn write_digest(
        &self,
        to: NodeId,
        bucket: DigestBucket,
        summary: BucketSummary,
        writer: &mut PacketWriter<'_>,
    ) -> bool {
        let (cookie, proof) = (Cookie(writer.cookie()), self.senders.cookie(to));
        self.encode_frame(writer, frame::DIGEST, &Digest { cookie, proof, bucket, summary })
    }

    /// Encodes a frame of this layer into the packet. Returns `false` if the frame does not fit.
    fn encode_frame(&self, writer: &mut PacketWriter<'_>, kind: u8, body: &impl Serialize) -> bool {
        writer.write_frame(self.config.layer.frame_kind_to_wire(kind), body)
    }
}

/// Returns the base position and the encoded ranges of a pull request. The first range overlaps the
/// end of the local copy, so that the response can be compared with it.
fn encode_pull_ranges(
    held: &Log<dyn Buffer>,
    fetch: &LogFetch<impl List<ByteRange> + Default>,
    request: PendingPull,
    to: NodeId,
) -> (u64, MissingRanges) {
    let (next, verify_until) =
        (held.next_position(), fetch.verify_until.filter(|_| to == fetch.log.owner));
    let (end, len) =
        verify_until.map_or((next, OVERLAP_LEN), |end| (next.min(end), VERIFICATION_LEN));
    let from = held.first_position().max(end.saturating_sub(len));
    let (mut position, mut gaps) = (from, MissingRanges::new());
    let request_gap = |ByteRange { start, end }| {
        let held = u32::try_from(start.saturating_sub(position)).unwrap_or(u32::MAX);
        let _ = gaps.push((held, end.saturating_sub(start) as u32));
        position = end;
    };
    if verify_until.is_some() {
        // Request a position that no log can reach, which makes the owner include a `Have` in its
        // response.
        let beyond = ByteRange { start: u64::MAX, end: u64::MAX };
        [ByteRange { start: from, end }, beyond].into_iter().for_each(request_gap);
    } else {
        // Request at least one byte to learn whether the log has grown, even if an oversized
        // message has used up the whole buffer.
        let until = request.until.max(next.saturating_add(1));
        fetch.missing_ranges(from, until).take(MAX_GAPS).for_each(request_gap);
    }
    (from, gaps)
}

fn response_header(request_id: PullRequestId, writer: &PacketWriter<'_>) -> ResponseHeader {
    ResponseHeader { request_id, cookie: Cookie(writer.cookie()) }
}
