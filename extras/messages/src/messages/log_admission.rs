//! Decides which logs this node copies, and which frames it trusts with the owner's clock.

use swim_protocol::NodeId;
use swim_protocol::unstable::CompactDuration;

use crate::clock::{ClockReading, OwnerClock, Timestamp};
use crate::delivery_window::Recency;
use crate::frame::PullRequestId;
use crate::log_id::{LogId, LogKind};
use crate::log_store::LOG_LIFETIME;
use crate::members::Members;
use crate::peer_sessions::MAX_PACKET_AGE;
use crate::stats::Counter;
use crate::storage_backends::Memory;

use super::{EXPIRY_INTERVAL, Messages};

/// How long a broadcast waits for its sender to appear in the member table, so that the application
/// learns the sender's name with it. A sender that has come and gone may never appear.
const UNLISTED_OWNER_DELAY: CompactDuration = CompactDuration::from_secs(1);
/// The response time up to which a response sets the clock of a log, unless the peer is distant
/// or the configuration is for a slow link.
const MIN_RESPONSE_LIMIT: CompactDuration = CompactDuration::from_millis(250);
/// That limit doubles with every second attempt up to this time, so that slow paths work too.
const MAX_RESPONSE_LIMIT: CompactDuration = CompactDuration::from_secs(8);
/// The error up to which other frames may widen the estimate of a clock.
const MAX_CLOCK_ERROR: CompactDuration = CompactDuration::from_millis(500);

impl<M: Memory> Messages<M> {
    /// Returns `true` if this node copies the log that a frame is about, and creates the copy if
    /// there is none yet.
    pub(super) fn admit_log(
        &mut self,
        members: &dyn Members,
        id: LogId,
        reading: ClockReading,
        last_write: Timestamp,
    ) -> bool {
        if self.is_local(id) {
            return false;
        }
        let clock = OwnerClock::from_reading(reading, CompactDuration::ZERO, self.now);
        let is_stored = self.logs.get(id).is_some();
        let is_admitted = match id.kind {
            LogKind::Broadcast => {
                is_stored || self.admit_broadcast_log(members, id, clock, last_write)
            }
            // A message waits until this node could confirm it, and respond to it.
            LogKind::Direct(_) => id.owner != self.id && can_reach_owner(members, id),
            LogKind::State => M::STATE && (is_stored || self.admit_state_log(members, id)),
        };
        let is_admitted = is_admitted
            && (is_stored || self.logs.insert_remote_log(id, clock, last_write, self.now));
        self.stats.ignored.inc_if(!is_admitted);
        if is_admitted {
            self.timers.expire_at.get_or_insert(self.now.saturating_add(EXPIRY_INTERVAL));
            self.timers.anti_entropy_at.get_or_insert(self.now.saturating_add(EXPIRY_INTERVAL));
        }
        is_admitted
    }

    /// Decides whether to copy a broadcast log that this node does not have.
    fn admit_broadcast_log(
        &mut self,
        members: &dyn Members,
        id: LogId,
        clock: OwnerClock,
        last_write: Timestamp,
    ) -> bool {
        let age = clock.age(last_write, self.now);
        if age.min > LOG_LIFETIME && !id.is_owner_generation_current(members) {
            return false;
        }
        // A log that has nothing to deliver is not worth an eviction.
        if self.logs.is_full() && self.recency(id, age) != Recency::New {
            self.report_if_before_horizon(id, age);
            return false;
        }
        // While this node is still fetching the member list, the owner may be in the missing part.
        let has_waited = members.is_synchronized() && age.min >= UNLISTED_OWNER_DELAY;
        id.is_owner_live(members) || !members.is_complete() || has_waited
    }

    /// Updates the clock of a log from a frame that is about to change the copy. Returns `false` if
    /// the frame may have been delayed, and a request must replace it.
    ///
    /// A delay makes records look newer, and the error would reach every member that gets them from
    /// this one. Only a response has a known delay, so only a response starts a broadcast log.
    pub(super) fn update_clock(
        &mut self,
        members: &dyn Members,
        (from, id): (NodeId, LogId),
        reading: ClockReading,
        request_id: PullRequestId,
    ) -> bool {
        let response_time = request_id.elapsed(self.now, self.request_id_secret);
        let stall = CompactDuration::from_std(members.stall_queueing_delay(self.now));
        let clock = if !id.kind.is_broadcast() {
            // Ages then only matter for the horizon, for which the longest possible delay is safe.
            let delay = response_time.unwrap_or(MAX_PACKET_AGE.saturating_add(stall));
            Some(OwnerClock::from_reading(reading, delay, self.now))
        } else if let Some(time) = response_time
            && time <= self.response_limit(members, from, id)
        {
            Some(OwnerClock::from_reading(reading, time, self.now))
        } else if stall > CompactDuration::ZERO {
            self.extrapolate_clock(id, reading, response_time.unwrap_or(stall))
        } else {
            self.follow_clock(id, reading, response_time.unwrap_or(CompactDuration::ZERO))
        };
        clock.and_then(|clock| self.logs.update_remote_log(id, |log| log.clock = clock)).is_some()
    }

    /// Returns the clock of a log after a frame that may have waited for up to `delay` during a
    /// stall. The wait hides how far the clock has drifted since the log's previous record.
    fn extrapolate_clock(
        &self,
        id: LogId,
        reading: ClockReading,
        delay: CompactDuration,
    ) -> Option<OwnerClock> {
        let log = self.logs.get_readable(id)?;
        let clock = log.clock.extrapolated(log.last_write(), reading.now, MAX_CLOCK_ERROR)?;
        let delayed = OwnerClock::from_reading(reading, delay, self.now);
        clock.is_consistent_with(delayed).then_some(clock)
    }

    /// Returns the clock of a log after a frame that is no prompt response, or `None` if the frame
    /// contradicts it. `known_delay` is how long this node knows that the frame may have waited.
    fn follow_clock(
        &self,
        id: LogId,
        reading: ClockReading,
        known_delay: CompactDuration,
    ) -> Option<OwnerClock> {
        let known = self.logs.get_readable(id)?.clock;
        let sample = OwnerClock::from_reading(reading, CompactDuration::ZERO, self.now);
        let delayed = OwnerClock::from_reading(reading, known_delay, self.now);
        let unchanged = known.is_consistent_with(delayed).then_some(known);
        known.followed_by(sample, MAX_CLOCK_ERROR).or(unchanged)
    }

    /// Returns the response time up to which a response of `peer` sets the clock of a log.
    pub(super) fn response_limit(
        &self,
        members: &dyn Members,
        peer: NodeId,
        id: LogId,
    ) -> CompactDuration {
        let rtt = members.rtt(peer).map_or(CompactDuration::ZERO, CompactDuration::from_std);
        let attempts = self.fetches.get(id).map_or(0, |fetch| fetch.attempts);
        let configured = self.config.retry_timeout.saturating_mul(4);
        let limit = MIN_RESPONSE_LIMIT.max(rtt.saturating_mul(2)).max(configured);
        limit.saturating_mul(1 << (attempts / 2).min(5)).min(MAX_RESPONSE_LIMIT)
    }
}

/// Returns `true` if the owner of a direct log is live, or if it may be live but not fit in the
/// table. It is then reached over its return path.
pub(super) fn can_reach_owner(members: &dyn Members, id: LogId) -> bool {
    id.is_owner_live(members) || (members.peer(id.owner).is_none() && !members.is_complete())
}
