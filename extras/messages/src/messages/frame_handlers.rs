//! Decodes received frames and dispatches them to their handlers.

use swim_protocol::CompactDuration as Duration;
use swim_protocol::layer::{Frame, Members};
use swim_protocol::{AcceptedPacket, Instant, NodeId};

use crate::advertisement_comparison::{
    AdvertisementAction, LocalCopySummary, LogReadMode, PeerAdvertisement, compare_advertisement,
};
use crate::event::Event;
use crate::fetch_table::FetchSource;
use crate::frame::{self, Confirm, Data, Digest, FrameFlags, Have, Pull, PullRequestId};
use crate::log_id::{LogId, LogKind};
use crate::log_record::RecordInfo;
use crate::log_store::CLOCK_MARGIN;
use crate::outbox::UnencodedFrame;
use crate::stats::Counter;
use crate::storage_backends::Memory;
use crate::timestamp::Timestamp;

use super::Messages;

/// Packets that may have been queued for longer than this are dropped, because the delay would
/// distort the computed age of messages. Peers retransmit anything important. A shorter queueing
/// delay causes no duplicates, because this node remembers idle logs for longer than that.
const MAX_BACKLOG: Duration = Duration::from_secs(60);
/// Maximum number of actions taken for one `Have` frame. If the first action starts reading the
/// log, the frame is evaluated again and may cause a second.
const MAX_ACTIONS_PER_HAVE: usize = 2;

impl<M: Memory> Messages<M> {
    /// Handles this layer's frames in a packet that the node has accepted.
    pub fn handle_frames(
        &mut self,
        members: &mut dyn Members,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        self.now = now;
        let from = received.sender;
        if from == self.id || self.frames_for_layer(received).next().is_none() {
            return;
        }
        // Reject replayed packets, because a replayed request would trigger its large response
        // again. Record the packet even if it is dropped below, because a later copy would make old
        // messages look new.
        if !self.senders.accept_unless_replayed(from, received.packet_number, now) {
            return self.stats.replayed.inc();
        }
        if Duration::from_std(members.stall_queueing_delay(now)) > MAX_BACKLOG {
            return self.stats.packets_stalled.inc();
        }
        for frame in self.frames_for_layer(received) {
            let handled = self.handle_frame(members, received, frame);
            self.stats.malformed.inc_if(handled.is_none());
        }
    }

    /// Returns the frames in a packet that belong to this layer, with their kinds decoded.
    pub(super) fn frames_for_layer<'b>(
        &self,
        received: &AcceptedPacket<'b>,
    ) -> impl Iterator<Item = Frame<'b>> + use<'b, M> {
        let layer = self.config.layer;
        let decode = move |frame: Frame<'b>| {
            Some(Frame { kind: layer.frame_kind_from_wire(frame.kind)?, ..frame })
        };
        received.frames().filter_map(decode)
    }

    /// Handles one frame. Returns `None` if the frame is malformed or refers to an invalid log.
    fn handle_frame(
        &mut self,
        members: &mut dyn Members,
        received: &AcceptedPacket<'_>,
        frame: Frame<'_>,
    ) -> Option<()> {
        let from = received.sender;
        match frame.kind {
            frame::HAVE => {
                let mut have = frame.read::<Have>().ok()?;
                frame::validate_log_range(have.extent.first, have.extent.next)?;
                // Members expire a log at different times. Adopting an expired timestamp would let
                // them keep the log alive until the timestamp wraps around and looks new.
                let extent = &mut have.extent;
                extent.last_write.take_if(|at| at.age(extent.now) > self.config.retention);
                self.handle_have(members, (from, self.resolve_log_id(have.log, from)?), &have);
            }
            frame::PULL => {
                let pull = frame.read::<Pull>().ok()?;
                self.handle_pull(members, (from, self.resolve_log_id(pull.log, from)?), &pull);
            }
            frame::DATA => {
                let data = frame.read::<Data<'_>>().ok()?;
                frame::validate_log_range(data.position, data.end())?;
                self.handle_data(members, (from, self.resolve_log_id(data.log, from)?), &data);
            }
            frame::DIGEST => {
                self.handle_digest(members, received, &frame.read::<Digest>().ok()?);
            }
            frame::CONFIRM => {
                let Confirm { log, end, proof } = frame.read().ok()?;
                // Called for its side effect: a valid cookie verifies the sender's address.
                members.check_cookie(from, proof.0, self.now);
                self.handle_confirm(members, (from, self.resolve_log_id(log, from)?), end);
            }
            frame::RETRY => self.resend_with_new_cookie(members, from, frame.read().ok()?),
            frame::POLL => self.handle_poll(members, from),
            frame::COMPLETE if M::STATE => {
                self.handle_sync_complete(members, from, frame.read().ok()?)
            }
            // Ignore unknown frame kinds, which a later release may add.
            _ => {}
        }
        Some(())
    }

    /// Handles a `Have` frame, in which the sender advertises its range of a log.
    fn handle_have(&mut self, members: &dyn Members, (from, id): (NodeId, LogId), have: &Have) {
        let (extent, now) = (have.extent, Timestamp::new(self.now));
        self.record_cookie_and_rtt(from, have.reply);
        if id.owner == self.id {
            // A node never fetches its own log, but the sender's copy may contain forged bytes.
            return self.send_true_log_end(from, id, extent.next);
        }
        // An idle log whose owner is no longer in the member table must not be created again after
        // it has been discarded.
        let is_forgotten = extent.last_write.is_none()
            && !id.is_owner_generation_current(members)
            && self.logs.get(id).is_none();
        if is_forgotten || !self.admit_log(members, id) {
            return;
        }
        self.on_announcement_confirmed(members, id, (from, extent.next));
        self.logs.update_remote_log(id, |log| {
            log.update_timing_from_peer(&extent, from == id.owner, now)
        });
        let len = extent.next.saturating_sub(extent.first);
        match self.can_fit_log(id, len) {
            true => self.apply_advertisement(members, (from, id), have),
            false => self.drop_oversized_state(id, len),
        }
        if have.flags.contains(FrameFlags::CONFIRM) {
            self.queue_frame(from, UnencodedFrame::Confirm(id));
        }
    }

    /// Handles a `Confirm` frame, which acknowledges an announcement.
    fn handle_confirm(&mut self, members: &dyn Members, (from, id): (NodeId, LogId), end: u64) {
        // Ignore a confirmation beyond the end of a local log, because no peer can have those
        // bytes.
        if id.owner != self.id || end <= self.logs.end_position(id) {
            if id == self.local_log_id(LogKind::Broadcast) && end == self.logs.end_position(id) {
                self.on_broadcast_confirmed();
            }
            self.handle_state_end_confirm(from, id, end);
            self.on_announcement_confirmed(members, id, (from, end));
            // Only the ring successor and the fallback peers are asked to confirm.
            if let Some(announcement) = self.announcement_mut(id) {
                announcement.is_confirmed_by_fallback |=
                    from != announcement.peer && end >= announcement.end;
            }
            if id.owner == self.id && id.kind.is_direct() {
                self.report_direct_messages_delivered(id, end);
            }
        }
    }

    /// Compares a peer's advertisement with the local copy of the log, and performs the resulting
    /// action.
    fn apply_advertisement(
        &mut self,
        members: &dyn Members,
        (from, id): (NodeId, LogId),
        have: &Have,
    ) {
        // A log that was just started may still lack bytes that the peer has, so compare again.
        for _ in 0..MAX_ACTIONS_PER_HAVE {
            let Some((local, remote)) = self.summarize_local_and_peer((from, id), have) else {
                return;
            };
            // Only the owner's response to a request completes a verification, because any other
            // packet may be forged or delayed.
            let is_authoritative = remote.is_owner && remote.is_response;
            let was_verifying =
                self.fetches.get_mut(id).filter(|_| is_authoritative).is_some_and(|fetch| {
                    fetch.request = None;
                    fetch.verify_until.take().is_some()
                });
            match compare_advertisement(local, remote) {
                AdvertisementAction::TrackEnd => {
                    self.start_tracking_log(members, id, LogReadMode::Advertised, have)
                }
                AdvertisementAction::StartReading => {
                    self.start_tracking_log(members, id, LogReadMode::Reading, have)
                }
                // During a verification, the owner sends its log data before its `Have` frame, so
                // the data has already been compared with the local copy.
                AdvertisementAction::Resync if was_verifying => {
                    self.resync_with_owner(id, &have.extent)
                }
                AdvertisementAction::Skip => self.skip_lost_bytes(id, remote.first),
                AdvertisementAction::Fetch => {
                    self.start_fetch(members, id, FetchSource { member: from, next: remote.next });
                    let fetch = self.fetches.get_mut(id).filter(|_| !have.extent.is_partial);
                    let _ = fetch.map(|it| it.record_end = it.record_end.max(remote.next));
                    return;
                }
                AdvertisementAction::NothingToFetch => {
                    return self.handle_data_unavailable(members, id, from, remote);
                }
                AdvertisementAction::Resync | AdvertisementAction::Verify => {
                    return self.verify_with_owner(members, (id, remote.next));
                }
            }
        }
    }

    /// Returns summaries of the local copy of a log and of the peer's advertisement, for
    /// [`compare_advertisement`].
    fn summarize_local_and_peer(
        &self,
        (from, id): (NodeId, LogId),
        have: &Have,
    ) -> Option<(LocalCopySummary, PeerAdvertisement)> {
        let (log, extent, is_state) = (self.logs.get(id)?, have.extent, id.is_state::<M>());
        let (is_broadcast, max_age) =
            (id.kind.is_broadcast(), self.logs.max_delivery_age(self.now));
        let has_begin_flag = is_broadcast && have.flags.contains(FrameFlags::BEGIN);
        // If the request was sent before the owner's clock was known, the response may omit
        // messages.
        let wanted_since = extent.now.earlier_by(max_age);
        let is_wrong = |since| has_begin_flag && wanted_since.age(since) > CLOCK_MARGIN;
        let request = self
            .fetches
            .get(id)
            .and_then(|fetch| fetch.matching_request(from, have.reply.request_id));
        let request = request.filter(|request| !is_wrong(request.since));
        let local = LocalCopySummary {
            stage: log.stage,
            next: log.next_position(),
            min_owner_end: request.map_or(log.min_owner_end(), |request| request.min_owner_end),
            is_unread: is_state && log.len() == 0,
        };
        let is_old = extent.last_write.is_none_or(|at| at.age(extent.now) > max_age);
        let remote = PeerAdvertisement {
            is_owner: from == id.owner,
            is_response: request.is_some(),
            can_start_reading: (has_begin_flag && request.is_some()) || !is_broadcast,
            first: extent.first,
            next: extent.next,
            is_old: is_old && !extent.is_partial,
            has_conflict: (is_state
                && log.advertised_extent(Timestamp::new(self.now)).conflicts_with(&extent))
                || (from == id.owner && log.has_partial_record_at(extent.first)),
        };
        Some((local, remote))
    }

    /// Starts reading a log at the advertised position, or only records its end, depending on
    /// `stage`.
    fn start_tracking_log(
        &mut self,
        members: &dyn Members,
        id: LogId,
        stage: LogReadMode,
        have: &Have,
    ) {
        let (extent, max_age) = (have.extent, self.logs.max_delivery_age(self.now));
        let is_lost = stage == LogReadMode::Reading && have.flags.contains(FrameFlags::LOST);
        let is_new = self.logs.end_position(id) == 0;
        self.logs.update_remote_log(id, |log| match stage {
            LogReadMode::Reading => log.start_reading_at(extent.first, extent.preceding_write),
            _ => log.set_advertised_end(extent.next),
        });
        // A node that knows a log's owner normally learns of the log soon after the first message
        // is written. If the node learns of the log much later, it has missed messages. The log of
        // a former process may instead have been read and discarded.
        let is_late = is_new
            && id.is_owner_generation_current(members)
            && self.logs.end_position(id) > 0
            && !self.logs.has_evicted
            && self.senders.time_since_first_packet(id.owner, self.now) > max_age;
        if id.kind.is_broadcast() && (is_lost || is_late) {
            self.queue_event(Event::Missed { from: id.owner, bytes: None });
        }
    }

    /// Handles a `Data` frame, which carries bytes of a log.
    fn handle_data(&mut self, members: &dyn Members, (from, id): (NodeId, LogId), data: &Data<'_>) {
        self.record_cookie_and_rtt(from, data.reply);
        if id.owner == self.id || !self.admit_log(members, id) {
            return;
        }
        if data.flags.contains(FrameFlags::CONFIRM) {
            self.queue_frame(from, UnencodedFrame::Confirm(id));
        }
        let (end, now) = (data.end(), Timestamp::new(self.now));
        self.on_announcement_confirmed(members, id, (from, end));
        let Some(log) = self.logs.get(id) else { return };
        let (stage, min_owner_end) = (log.stage, log.min_owner_end());
        let splits_record =
            data.flags.contains(FrameFlags::OLDEST) && log.has_partial_record_at(data.position);
        // This state log does not fit in local memory, so its data is ignored.
        if stage == LogReadMode::Oversized {
            return;
        }
        let is_repeated = self.logs.may_have_delivered(log, data, self.now);
        self.logs.update_remote_log(id, |log| {
            log.update_clock_offset(data.now, now, (from == id.owner, end))
        });
        if is_repeated {
            self.stats.ignored.inc();
            // A direct message is then not confirmed either, and times out at its sender.
            if id.kind.is_direct() {
                return;
            }
            // Start over as with an unknown log, and ask where the messages after the cutoff begin.
            self.logs.update_remote_log(id, |log| log.set_advertised_end(0));
            return self.start_fetch(members, id, FetchSource { member: from, next: end });
        }
        // An announcement from the owner always ends on a record boundary.
        let is_announcement = from == id.owner && data.reply.request_id == PullRequestId::default();
        if stage == LogReadMode::Advertised && !self.try_start_log_from_data(id, data) {
            self.start_fetch(members, id, FetchSource { member: from, next: end });
        } else if is_announcement
            && (end < min_owner_end || splits_record || self.needs_verification(id))
        {
            self.verify_with_owner(members, (id, end));
        } else {
            self.store_fetched_data(members, id, from, data);
        }
    }

    /// Starts reading a log if `data` holds the first bytes that this node wants. Returns `true` if
    /// the log was started.
    fn try_start_log_from_data(&mut self, id: LogId, data: &Data<'_>) -> bool {
        let first = RecordInfo::read(data.bytes, data.position);
        let is_recent = |first: RecordInfo| {
            first.timestamp.age(data.now) <= self.logs.max_delivery_age(self.now)
        };
        let is_wanted = match id.kind.is_broadcast() {
            true => data.position == 0 && first.is_some_and(is_recent),
            false => data.position == 0 || data.flags.contains(FrameFlags::OLDEST),
        };
        is_wanted
            && self
                .logs
                .update_remote_log(id, |log| log.start_reading_at(data.position, None))
                .is_some()
    }

    /// Returns `true` if this node accepts the log, and creates a local copy if there is none yet.
    fn admit_log(&mut self, members: &dyn Members, id: LogId) -> bool {
        let owner = members.peer(id.owner);
        // A node whose table may be too small does not know all owners, but must still receive
        // their messages.
        let is_possible = owner.is_some() || (!members.is_complete() && !id.is_state::<M>());
        let generation = owner.map(|owner| owner.generation);
        let admitted = is_possible && self.logs.admit_remote_log(id, generation, self.now);
        self.stats.ignored.inc_if(!admitted);
        admitted
    }
}
