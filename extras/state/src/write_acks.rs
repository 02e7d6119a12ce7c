//! Write acknowledgments: a writer asks members that run the KV store to confirm that they have
//! applied its log up to a given position.
//!
//! The confirmations in `swim_messages` are too weak to serve as write acknowledgments. They only
//! show that a member has heard of the data, not that it stores the data, and even members that do
//! not run the KV store send them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::layer::MIN_LAYER_KIND;
use swim_protocol::layer::{Members, PacketWriter};
use swim_protocol::{AcceptedPacket, Instant, NodeId};

/// The bit in [`Identity::capabilities`](swim_protocol::Identity::capabilities) that marks members
/// running a [`KvStore`](crate::KvStore). Only those members are asked to acknowledge writes.
pub const KV_CAPABILITY: u8 = 1 << 2;

/// The frame kinds of this module, which follow the kinds used by the two `swim_messages` layers.
const ACK_REQUEST: u8 = MIN_LAYER_KIND + 16;
const ACK: u8 = MIN_LAYER_KIND + 17;

/// The delay before the first retry. The delay doubles with each retry, up to [`MAX_RETRY_DELAY`].
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(200);
/// The maximum number of members asked in one attempt. The first attempt asks one member, and each
/// retry doubles the number.
const MAX_FANOUT: usize = 8;
/// How long after the latest ack request the retries stop. Callers time out sooner than this.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of writers with an ack request pending on this node. A request from another
/// writer evicts one of them, and the evicted writer retries.
const MAX_PENDING_REQUESTS: usize = 256;
/// The maximum number of frames queued for sending. Further frames are dropped, and the writer's
/// retries make up for them.
const MAX_OUTBOX: usize = 512;

/// Identifies all writes that the local node has made up to some point. Later writes have greater
/// IDs. See [`KvStore::request_ack`](crate::KvStore::request_ack).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub(crate) u64);

/// The body of both an ack request and an ack. An ack is no larger than its request, so acks cannot
/// be used for traffic amplification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AckPosition {
    /// The generation of the writer's process.
    pub generation: u16,
    /// The [instance](swim_messages::Messages::instance) of the writer's log, because a previous
    /// process may have had the same generation.
    pub instance: u32,
    /// The position in the writer's log up to which the writes are to be acknowledged.
    pub end: u64,
}

#[derive(Debug)]
pub(crate) struct AckTracker {
    /// The log position that the local node wants acknowledged.
    requested: AckPosition,
    acknowledged: u64,
    /// The member that sent the latest ack. New requests go to this member first, because it
    /// already has the log.
    last_responder: Option<NodeId>,
    retry_timer: Option<RetryTimer>,
    /// The latest unacknowledged request from each remote writer.
    pending_requests: BTreeMap<NodeId, AckPosition>,
    outbox: VecDeque<(NodeId, u8, AckPosition)>,
    dropped_count: u64,
}

#[derive(Clone, Copy, Debug)]
struct RetryTimer {
    at: Instant,
    until: Instant,
    attempts: u32,
    /// The last member asked. The next attempt starts with the member after it.
    last_asked: NodeId,
}

impl AckTracker {
    pub(crate) const fn new(generation: u16, instance: u32) -> Self {
        Self {
            requested: AckPosition { generation, instance, end: 0 },
            acknowledged: 0,
            last_responder: None,
            retry_timer: None,
            pending_requests: BTreeMap::new(),
            outbox: VecDeque::new(),
            dropped_count: 0,
        }
    }

    /// Follows a change of the local log's instance. Its positions stay the same.
    pub(crate) const fn set_instance(&mut self, instance: u32) {
        self.requested.instance = instance;
    }

    /// Starts requesting an ack for the local log up to position `end`. Returns the member that the
    /// request is sent to, if one is sent now.
    pub(crate) fn request_ack(
        &mut self,
        members: &dyn Members,
        local_id: NodeId,
        end: u64,
        now: Instant,
    ) -> Option<NodeId> {
        if end <= self.acknowledged {
            return None;
        }
        let is_repeated = self.requested.end == end && self.retry_timer.is_some();
        self.requested.end = end;
        let replica =
            self.last_responder.filter(|id| members.peer(*id).is_some_and(|it| it.is_live));
        let first = replica.or_else(|| members.next_after(local_id, KV_CAPABILITY));
        let until = now.saturating_add(RETRY_TIMEOUT);
        // Keep an existing retry timer, so that a stream of new writes cannot postpone the retry of
        // an earlier write.
        let last_asked = first.unwrap_or(local_id);
        let retry =
            RetryTimer { at: now.saturating_add(MIN_RETRY_DELAY), until, attempts: 1, last_asked };
        self.retry_timer.get_or_insert(retry).until = until;
        if is_repeated {
            return None;
        }
        self.enqueue(first?, ACK_REQUEST, self.requested);
        first
    }

    pub(crate) const fn last_acked_write(&self) -> WriteId {
        WriteId(self.acknowledged)
    }

    pub(crate) const fn dropped_count(&self) -> u64 {
        self.dropped_count
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.retry_timer.map(|retry| retry.at)
    }

    /// Sends the ack request to more members if a retry is due, and returns those members.
    pub(crate) fn retry_if_due(&mut self, members: &dyn Members, now: Instant) -> Vec<NodeId> {
        let mut asked = Vec::new();
        let Some(mut retry) = self.retry_timer.take_if(|retry| retry.at <= now) else {
            return asked;
        };
        if now >= retry.until {
            return asked;
        }
        for _ in 0..2usize.saturating_pow(retry.attempts).min(MAX_FANOUT) {
            match members.next_after(retry.last_asked, KV_CAPABILITY) {
                Some(next) if !asked.contains(&next) => {
                    self.enqueue(next, ACK_REQUEST, self.requested);
                    asked.push(next);
                    retry.last_asked = next;
                }
                _ => break,
            }
        }
        let delay = MIN_RETRY_DELAY.saturating_mul(2u32.saturating_pow(retry.attempts));
        retry.at = now.saturating_add(delay.min(MAX_RETRY_DELAY));
        retry.attempts = retry.attempts.saturating_add(1);
        self.retry_timer = Some(retry);
        asked
    }

    pub(crate) fn handle_packet(&mut self, members: &dyn Members, received: &AcceptedPacket<'_>) {
        let from = received.sender;
        for frame in received.frames().filter(|frame| [ACK_REQUEST, ACK].contains(&frame.kind)) {
            let Ok(position) = frame.read::<AckPosition>() else { continue };
            if frame.kind == ACK {
                self.handle_ack(from, position);
            } else if members.peer(from).is_some_and(|it| it.generation == position.generation) {
                self.handle_request(members, from, position);
            }
        }
    }

    /// Returns the pending ack request from `writer`, if there is one.
    pub(crate) fn pending_request(&self, writer: NodeId) -> Option<AckPosition> {
        self.pending_requests.get(&writer).copied()
    }

    /// Completes the pending request from `writer` by sending an ack up to `end`. If `end` is
    /// `None`, drops the request without an ack.
    pub(crate) fn finish_pending_request(&mut self, writer: NodeId, end: Option<u64>) {
        if let (Some(position), Some(end)) = (self.pending_requests.remove(&writer), end) {
            self.enqueue(writer, ACK, AckPosition { end, ..position });
        }
    }

    pub(crate) fn poll_transmit<T>(
        &mut self,
        mut write_packet: impl FnMut(NodeId, &mut dyn FnMut(&mut PacketWriter<'_>)) -> Option<T>,
    ) -> Option<T> {
        while let Some((to, kind, position)) = self.outbox.pop_front() {
            let transmit = write_packet(to, &mut |writer| _ = writer.write_frame(kind, &position));
            if transmit.is_some() {
                return transmit;
            }
        }
        None
    }

    fn handle_request(&mut self, members: &dyn Members, from: NodeId, position: AckPosition) {
        if self.pending_requests.len() >= MAX_PENDING_REQUESTS {
            self.pending_requests
                .retain(|writer, _| members.peer(*writer).is_some_and(|it| it.is_live));
        }
        // Evict an existing request, because otherwise requests that never complete would lock out
        // all other writers.
        if self.pending_requests.len() >= MAX_PENDING_REQUESTS
            && !self.pending_requests.contains_key(&from)
        {
            self.pending_requests.pop_first();
            self.dropped_count = self.dropped_count.saturating_add(1);
        }
        self.pending_requests.insert(from, position);
    }

    fn handle_ack(&mut self, from: NodeId, position: AckPosition) {
        let AckPosition { generation, instance, .. } = self.requested;
        let is_for_this_process =
            position.generation == generation && position.instance == instance;
        if !is_for_this_process
            || position.end > self.requested.end
            || position.end <= self.acknowledged
        {
            return;
        }
        self.acknowledged = position.end;
        self.last_responder = Some(from);
        if self.acknowledged == self.requested.end {
            self.retry_timer = None;
        }
    }

    fn enqueue(&mut self, to: NodeId, kind: u8, position: AckPosition) {
        if self.outbox.len() >= MAX_OUTBOX {
            self.dropped_count = self.dropped_count.saturating_add(1);
            return;
        }
        self.outbox.push_back((to, kind, position));
    }
}
