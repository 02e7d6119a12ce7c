//! Retransmission state for the announcement that a log has new data.

use swim_protocol::unstable::CompactDuration;
use swim_protocol::{Instant, NodeId};

use crate::log_id::LogId;

/// Maximum number of times an announcement is sent without being confirmed.
pub(crate) const MAX_ATTEMPTS: u8 = 12;
/// Number of unconfirmed attempts after which the announcement is also sent to the next members in
/// the ring.
const ATTEMPTS_BEFORE_FALLBACK: u8 = 2;
/// Maximum number of fallback peers in one attempt.
const MAX_FALLBACK_PEERS: u8 = 128;

/// A pending announcement that a log has new data. It is retransmitted until `peer` confirms it.
///
/// *Fallback peers* are the members that follow `peer` in the ring of all members. While `peer`
/// does not respond, the announcement is also sent to the fallback peers, because `peer` may have
/// crashed or be partitioned.
#[derive(Debug)]
pub(crate) struct PendingAnnouncement {
    pub log: LogId,
    /// The log position up to which data has been announced.
    pub end: u64,
    /// The member that must confirm the announcement: the ring successor, or the recipient of a
    /// direct message.
    pub peer: NodeId,
    /// The log position up to which `peer` has confirmed the announcement.
    pub confirmed: u64,
    /// Whether a fallback peer has confirmed all announced data.
    pub is_confirmed_by_fallback: bool,
    /// The member that supplied the newest data, and therefore needs no announcement.
    pub source: Option<NodeId>,
    pub attempts: u8,
    /// When to retransmit the announcement.
    pub deadline: Instant,
}

impl PendingAnnouncement {
    pub(crate) fn new(log: LogId, end: u64, source: Option<NodeId>, now: Instant) -> Self {
        Self {
            log,
            end,
            peer: log.owner,
            confirmed: end,
            is_confirmed_by_fallback: false,
            source,
            attempts: 0,
            deadline: now,
        }
    }

    /// Returns `true` if `member` already has the data, because it owns the log or supplied the
    /// data.
    pub(crate) fn is_owner_or_source(&self, member: NodeId) -> bool {
        self.source == Some(member) || self.log.owner == member
    }

    /// Returns `true` if the peer has confirmed all announced data.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.confirmed >= self.end
    }

    /// Records that the log was announced up to `end`, and that `peer` must confirm the
    /// announcement.
    pub(crate) fn on_sent(&mut self, end: u64, peer: NodeId, retry_at: Instant) {
        if self.is_confirmed() {
            (self.attempts, self.deadline) = (1, retry_at);
        }
        (self.end, self.peer, self.is_confirmed_by_fallback) = (end, peer, false);
    }

    /// Lowers the announced position to `end` after the log was truncated, for example because a
    /// message was canceled.
    pub(crate) fn lower_announced_end(&mut self, end: u64) {
        (self.end, self.confirmed) = (self.end.min(end), self.confirmed.min(end));
    }

    /// Records that the announcement was retransmitted to `peer`.
    pub(crate) fn on_retransmitted(&mut self, peer: NodeId, retry_at: Instant) {
        (self.peer, self.deadline) = (peer, retry_at);
        self.attempts = self.attempts.saturating_add(1);
    }

    /// Records that the peer has confirmed the log up to `end`.
    pub(crate) fn on_confirmed(&mut self, end: u64, retry_at: Instant) {
        let confirmed = end.min(self.end);
        if confirmed > self.confirmed {
            (self.confirmed, self.attempts, self.deadline) = (confirmed, 1, retry_at);
        }
    }

    /// Returns how many fallback peers receive the announcement in the current attempt.
    pub(crate) fn fallback_peer_count(&self) -> u8 {
        let steps = self
            .attempts
            .checked_sub(ATTEMPTS_BEFORE_FALLBACK)
            .filter(|_| !self.is_confirmed_by_fallback);
        let Some(steps) = steps else { return 0 };
        4u8.checked_pow(steps.into()).unwrap_or(MAX_FALLBACK_PEERS)
    }

    /// Returns the delay before the next retransmission, with exponential backoff.
    pub(crate) fn backoff(&self, retry: CompactDuration) -> CompactDuration {
        retry.saturating_mul(1 << (self.attempts / 4).min(3))
    }
}
