//! Resolves conflicts between a peer's version of a log and the local copy.
//!
//! Any packet can be forged or delayed, so only the owner's response to a request may change data
//! that was already read.

use swim_protocol::NodeId;
use swim_protocol::layer::Members;

use crate::advertisement_comparison::LogReadMode;
use crate::event::Event;
use crate::fetch_table::FetchSource;
use crate::frame::{Data, LogExtent, PullRequestId};
use crate::log_buffer::Buffer;
use crate::log_id::LogId;
use crate::log_record::PayloadKind;
use crate::outbox::UnencodedFrame;
use crate::storage_backends::Memory;
use crate::timestamp::Timestamp;

use super::Messages;
use super::anti_entropy::MIN_INTERVAL;

/// Maximum number of requests per second that verify a local copy with the log's owner.
pub(super) const VERIFICATIONS_PER_SECOND: u16 = 16;

impl<M: Memory> Messages<M> {
    /// Asks the owner of a log to resolve a conflict between a peer's version and the local copy.
    /// The conflict may be caused by a forged packet, a reordered packet, or a restarted owner that
    /// has the same generation number as before. The local copy stays unchanged until the owner
    /// responds with a `Have`.
    pub(super) fn verify_with_owner(&mut self, members: &dyn Members, (id, end): (LogId, u64)) {
        let is_known = self.fetches.get(id).is_some_and(|fetch| fetch.verify_until.is_some());
        // Forged packets can trigger verifications, so the resulting requests to owners are
        // rate-limited.
        if is_known
            || (self.verification_limiter.try_acquire(self.now)
                && self.fetches.try_start_fetch(id, self.now))
        {
            if let Some(fetch) = self.fetches.get_mut(id) {
                fetch.verify_until =
                    Some(fetch.verify_until.map_or(end, |earlier| earlier.min(end)));
            }
            let next = self.logs.end_position(id).saturating_add(1);
            self.start_fetch(members, id, FetchSource { member: id.owner, next });
        }
    }

    /// Returns `true` if the local copy of a log is corrupt or is being verified.
    pub(super) fn needs_verification(&self, id: LogId) -> bool {
        self.is_log_corrupt(id)
            || self.fetches.get(id).is_some_and(|fetch| fetch.verify_until.is_some())
    }

    /// Returns `true` if the local copy ends with an invalid record header, or in the middle of a
    /// record at a position that peers advertise as a record boundary.
    pub(super) fn is_log_corrupt(&self, id: LogId) -> bool {
        let record_end = self.fetches.get(id).map_or(0, |fetch| fetch.record_end);
        let is_wrong = |min_owner_end, next| {
            min_owner_end == u64::MAX || (next == record_end && next < min_owner_end)
        };
        self.logs.get(id).is_some_and(|log| is_wrong(log.min_owner_end(), log.next_position()))
    }

    /// Compares received bytes with the overlapping part of the local copy, and returns `true` if
    /// the data should be stored. If the bytes differ, the owner's version wins.
    pub(super) fn check_overlap_matches(
        &mut self,
        members: &dyn Members,
        id: LogId,
        from: NodeId,
        data: &Data<'_>,
    ) -> bool {
        let Some(log) = self.logs.get(id) else { return true };
        let fetch =
            self.fetches.get(id).filter(|fetch| fetch.verify_until.is_some() && from == id.owner);
        if fetch.is_some_and(|fetch| fetch.matching_request(from, data.reply.request_id).is_some())
        {
            if let Some(agreed) = log.find_divergence(data.position, data.bytes) {
                // A state log is only valid as a whole, so it is read again from the start.
                let position = if id.is_state::<M>() { log.first_position() } else { agreed };
                self.logs.update_remote_log(id, |log| {
                    log.roll_back_to(position, Timestamp::new(self.now))
                });
                self.on_log_reset(id, position);
            }
            return true;
        }
        let is_different = log.conflicts_with(data.position, data.bytes);
        if is_different {
            self.reject_conflicting_data(members, id, from, data);
        }
        !is_different
    }

    /// Rejects data that conflicts with the local copy, and starts a verification because either
    /// side may be wrong.
    pub(super) fn reject_conflicting_data(
        &mut self,
        members: &dyn Members,
        id: LogId,
        from: NodeId,
        data: &Data<'_>,
    ) {
        let fetch = self.fetches.get_mut(id);
        if let Some(fetch) =
            fetch.filter(|it| it.matching_request(from, data.reply.request_id).is_some())
        {
            fetch.retain_sources(|source| source.member != from);
            fetch.request = None;
        }
        self.verify_with_owner(members, (id, data.end()));
    }

    /// Resynchronizes a log with its owner, whose version is shorter than the local copy or has
    /// different contents.
    pub(super) fn resync_with_owner(&mut self, id: LogId, owner_extent: &LogExtent) {
        let now = Timestamp::new(self.now);
        let Some(position) =
            self.logs.update_remote_log(id, |log| log.repair_from_owner(owner_extent, now))
        else {
            return;
        };
        self.on_log_reset(id, position);
        // No further record will arrive to replace the forged data, so report the end of the state
        // now.
        if position == owner_extent.next {
            self.report_state_up_to_date(id);
        }
    }

    /// Skips ahead to `position` in a log, because the bytes before it are lost.
    pub(super) fn skip_lost_bytes(&mut self, id: LogId, position: u64) {
        let Some(log) = self.logs.get(id) else { return };
        let was_read = log.stage == LogReadMode::Reading;
        if was_read && log.next_position() >= position {
            return;
        }
        let missed =
            self.logs.update_remote_log(id, |log| log.skip_to(position)).filter(|_| was_read);
        self.fetches.clear_out_of_order(id);
        if id.kind.is_broadcast() {
            self.queue_event(Event::Missed { from: id.owner, bytes: missed });
        }
    }

    /// Cleans up and reports a possible loss after a corrupt local copy was reset to `position`.
    fn on_log_reset(&mut self, id: LogId, position: u64) {
        if let Some(announcement) = self.announcement_mut(id) {
            announcement.lower_announced_end(position);
        }
        self.end_fetch(id);
        self.queue_event(Event::Missed { from: id.owner, bytes: None });
    }

    /// Sends the true end of a local log to a peer that advertises more bytes than exist, which
    /// means that the peer has received forged packets.
    pub(super) fn send_true_log_end(&mut self, member: NodeId, id: LogId, end: u64) {
        let is_wrong = id.generation == self.generation && end > self.logs.end_position(id);
        if is_wrong && !id.kind.is_direct() && self.verification_limiter.try_acquire(self.now) {
            // The local log does not exist yet if this node has never sent a message.
            let _ = self.logs.get_or_create_local_log(id, 0, |_| false);
            self.queue_frame(member, UnencodedFrame::new_have(id, PullRequestId::default()));
            self.append_filler_record(id);
        }
    }

    /// Appends a filler record to a local log, after other members have received forged bytes
    /// beyond the log's true end. The filler differs from the forged bytes at that position, so
    /// every affected member detects the forgery.
    fn append_filler_record(&mut self, id: LogId) {
        let idle_time = self.logs.get(id).and_then(|log| log.idle_time(Timestamp::new(self.now)));
        let is_idle = idle_time.is_none_or(|idle_time| idle_time > MIN_INTERVAL);
        // An attacker must not be able to fill the local state buffer with filler records.
        let has_capacity =
            self.state_capacity_left() > self.logs.memory.new_local_buffer().max_len() / 2;
        if is_idle && has_capacity {
            let _ = self.append_to_local_log(id.kind, (PayloadKind::Filler, &[]), self.now);
        }
    }
}
