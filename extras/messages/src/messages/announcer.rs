//! Tells other members about new log data. The next member in the ring gets the announcement until
//! it confirms, and a few random members get it once.
//!
//! Random gossip alone would miss about one member in fifty, and those members would have to wait
//! for anti-entropy. The announcement to the ring successor ensures that no member is missed. If
//! the successor does not respond, the members after it also receive the announcement until one of
//! them responds. During a partition, each member therefore finds the next reachable member in the
//! ring.

use core::mem;

use swim_protocol::layer::Members;
use swim_protocol::{Instant, NodeId};

use crate::frame::FrameFlags;
use crate::list::List;
use crate::log_id::{LogId, LogKind};
use crate::outbox::UnencodedFrame;
use crate::pending_announcement::{MAX_ATTEMPTS, PendingAnnouncement};
use crate::stats::Counter;
use crate::storage_backends::{Memory, PendingList};

use super::anti_entropy::MIN_INTERVAL;
use super::{EXPIRY_INTERVAL, MAX_RETRY_TIMEOUT, Messages};

/// Number of members that receive a new announcement, including the ring successor. The others are
/// chosen at random.
const FANOUT: usize = 3;
/// Rate limit (per second, burst) for retransmitting announcements to unverified members. The limit
/// keeps an attacker from flooding a victim by creating fake members with the victim's address. The
/// limit does not apply when this node announces its own logs to the members after an unresponsive
/// ring successor.
pub(super) const UNVERIFIED_RATE_LIMIT: (u16, u16) = (4, 128);
/// Maximum number of times a direct message is announced to an unverified recipient, including the
/// first attempt.
const MAX_UNVERIFIED_DIRECT_ATTEMPTS: u8 = 4;

impl<M: Memory> Messages<M> {
    /// Schedules an announcement after a log has grown past the position `before`. `source` is the
    /// peer that supplied the new bytes, if any.
    pub(super) fn on_log_grown(&mut self, id: LogId, before: u64, source: Option<NodeId>) {
        let (now, timers) = (self.now, &mut self.timers);
        timers.last_growth_at = now;
        timers.expire_at.get_or_insert(now.saturating_add(EXPIRY_INTERVAL));
        let due_at = now.saturating_add(MIN_INTERVAL);
        timers.anti_entropy_at = Some(timers.anti_entropy_at.map_or(due_at, |at| at.min(due_at)));
        if id.kind.is_direct() && source.is_some() {
            return;
        }
        match self.announcement_mut(id) {
            Some(announcement) => announcement.source = source,
            None => self.add_announcement(PendingAnnouncement::new(id, before, source, now)),
        }
        self.arm_announce_timer(if id.kind.is_direct() { now } else { self.next_announce_time() });
    }

    /// Queues an announcement. If the queue is full, the announcement of a local log replaces the
    /// announcement of another member's log, because anti-entropy can recover broadcasts but not
    /// direct messages.
    fn add_announcement(&mut self, announcement: PendingAnnouncement) {
        let announcements = self.announcements.as_slice();
        if self.announcements.is_full()
            && announcement.source.is_none()
            && let Some(relayed) = announcements.iter().position(|other| other.source.is_some())
        {
            let _ = self.announcements.remove(relayed);
        }
        self.stats.announcements_skipped.inc_if(self.announcements.push(announcement).is_err());
    }

    pub(super) fn announcement_mut(&mut self, id: LogId) -> Option<&mut PendingAnnouncement> {
        self.announcements.as_mut_slice().iter_mut().find(|it| it.log == id)
    }

    fn arm_announce_timer(&mut self, at: Instant) {
        let earlier = self.timers.announce_at.map_or(at, |earlier| earlier.min(at));
        self.timers.announce_at = Some(earlier);
    }

    fn next_announce_time(&self) -> Instant {
        self.now.max(self.timers.announced_at.saturating_add(self.config.announce_interval))
    }

    /// Announces all new data if the announce interval has elapsed. Before then, a direct message
    /// is only announced if its recipient has confirmed all earlier messages.
    pub(super) fn send_announcements(&mut self, members: &dyn Members) {
        let (is_round, next) =
            (self.next_announce_time() <= self.now, self.ring_successor(members));
        self.timers.announce_at = None;
        let mut announcements = mem::take(&mut self.announcements);
        if is_round {
            self.timers.announced_at = self.now;
            self.gossip_announcements(members, announcements.as_slice(), next);
        }
        for announcement in announcements.as_mut_slice() {
            let (log, since) = (announcement.log, announcement.end);
            let end = self.logs.end_position(log);
            if end <= since {
                continue;
            }
            if !(is_round || log.kind.is_direct() && announcement.is_confirmed()) {
                self.arm_announce_timer(self.next_announce_time());
                continue;
            }
            let mut peer = next.unwrap_or(log.owner);
            if let LogKind::Direct(reader) = log.kind {
                peer = reader;
                self.queue_frame(
                    peer,
                    UnencodedFrame::Announcement { log, since, flags: FrameFlags::CONFIRM },
                );
            }
            announcement.on_sent(
                end,
                peer,
                self.now.saturating_add(self.retry_timeout(members, peer)),
            );
        }
        self.retain_pending_announcements(announcements);
    }

    /// Announces the new data in broadcast and state logs to the ring successor and to random
    /// members.
    fn gossip_announcements(
        &mut self,
        members: &dyn Members,
        announcements: &[PendingAnnouncement],
        next: Option<NodeId>,
    ) {
        let mut peers = heapless::Vec::<NodeId, FANOUT>::new();
        for index in 0..FANOUT {
            let peer = if index == 0 { next } else { self.random_member(members, next) };
            let new = peer.filter(|peer| !peers.contains(peer));
            peers.extend(new);
        }
        for &peer in &peers {
            let flags = FrameFlags::default().with(FrameFlags::CONFIRM, Some(peer) == next);
            for announcement in announcements {
                let (log, since) = (announcement.log, announcement.end);
                let is_new =
                    self.logs.end_position(log) > since && !announcement.is_owner_or_source(peer);
                if is_new && !log.kind.is_direct() {
                    self.queue_frame(peer, UnencodedFrame::Announcement { log, since, flags });
                }
            }
        }
    }

    /// Retransmits the unconfirmed announcements whose timer has expired.
    pub(super) fn retransmit_announcements(&mut self, members: &dyn Members) {
        let (mut announcements, now) = (mem::take(&mut self.announcements), self.now);
        let unconfirmed = announcements.as_mut_slice().iter_mut().filter(|it| !it.is_confirmed());
        for announcement in unconfirmed.filter(|it| it.deadline <= now) {
            match self.retransmit_target(members, announcement) {
                Some(peer) => self.retransmit_announcement(members, announcement, peer),
                None => announcement.confirmed = announcement.end,
            }
        }
        self.retain_pending_announcements(announcements);
    }

    /// Returns the member to retransmit an announcement to. Returns `None` if the announcement has
    /// been given up, or if that member already has the data.
    fn retransmit_target(
        &self,
        members: &dyn Members,
        announcement: &PendingAnnouncement,
    ) -> Option<NodeId> {
        let (attempts, log) = (announcement.attempts, announcement.log);
        if let LogKind::Direct(reader) = log.kind {
            let is_waiting = self.unconfirmed.as_slice().iter().any(|send| send.is_in_log(log));
            return Some(reader).filter(|_| is_waiting);
        }
        let next = self.ring_successor(members).filter(|_| attempts < MAX_ATTEMPTS);
        next.filter(|peer| !announcement.is_owner_or_source(*peer))
    }

    /// Retransmits an announcement to `peer` and to its fallback peers.
    fn retransmit_announcement(
        &mut self,
        members: &dyn Members,
        announcement: &mut PendingAnnouncement,
        peer: NodeId,
    ) {
        let (log, retry) = (announcement.log, self.retry_timeout(members, peer));
        let (attempts, mut delay) = (announcement.attempts, announcement.backoff(retry));
        let (since, may_retransmit) = if !log.kind.is_direct() {
            self.announce_to_fallback_peers(
                members,
                log,
                (peer, announcement.fallback_peer_count()),
            );
            (0, self.try_acquire_retransmit_permit(members, peer))
        } else if members.is_verified(peer) {
            (announcement.confirmed, true)
        } else {
            // An unverified recipient gets only a few attempts, so spread them out to survive a
            // short outage.
            delay = retry.saturating_mul(8 << attempts.min(4)).min(retry.max(MAX_RETRY_TIMEOUT));
            (announcement.confirmed, attempts < MAX_UNVERIFIED_DIRECT_ATTEMPTS)
        };
        if may_retransmit {
            self.queue_frame(
                peer,
                UnencodedFrame::Announcement { log, since, flags: FrameFlags::CONFIRM },
            );
        }
        announcement.on_retransmitted(peer, self.now.saturating_add(delay));
    }

    /// Returns `true` if an announcement may be retransmitted to `to`. For an unverified member,
    /// this consumes a token of the rate limiter.
    fn try_acquire_retransmit_permit(&mut self, members: &dyn Members, to: NodeId) -> bool {
        members.is_verified(to) || self.unverified_limiter.try_acquire(self.now)
    }

    /// Announces a log to the members that follow `peer` in the ring: `count` whose address is
    /// verified, and `count` whose address is not. The latter are included because few addresses
    /// have been verified in a new cluster.
    fn announce_to_fallback_peers(
        &mut self,
        members: &dyn Members,
        log: LogId,
        (peer, count): (NodeId, u8),
    ) {
        let positions = members.ring_position(self.id).zip(members.ring_position(peer));
        let Some((local, first)) = positions else { return };
        let is_local = log.owner == self.id;
        for is_verified in [true, false] {
            let mut last = first;
            for _ in 0..count {
                let next = self.next_in_ring(members, last, is_verified);
                // Stop when the ring wraps around, because all other members have the announcement
                // by then.
                let next = next.filter(|(position, _)| {
                    last.distance_from(local) < position.distance_from(local)
                });
                let next = next
                    .filter(|(_, id)| is_local || self.try_acquire_retransmit_permit(members, *id));
                let Some((position, id)) = next else { break };
                last = position;
                self.queue_frame(
                    id,
                    UnencodedFrame::Announcement { log, since: 0, flags: FrameFlags::CONFIRM },
                );
            }
        }
    }

    /// Records that a peer knows about a log up to `end`, because the peer confirmed or announced
    /// that position.
    pub(super) fn on_announcement_confirmed(
        &mut self,
        members: &dyn Members,
        log: LogId,
        (from, end): (NodeId, u64),
    ) {
        let retry_at = self.now.saturating_add(self.retry_timeout(members, from));
        let announcement = self.announcement_mut(log).filter(|it| it.peer == from);
        let Some(announcement) = announcement else { return };
        announcement.on_confirmed(end, retry_at);
        if log.kind.is_direct() {
            // The next direct message may be waiting for this confirmation.
            self.arm_announce_timer(self.now);
        }
    }

    /// Keeps only the announcements that are unconfirmed, or whose log has grown since they were
    /// sent.
    fn retain_pending_announcements(
        &mut self,
        mut announcements: PendingList<M, PendingAnnouncement>,
    ) {
        announcements.retain(|it| !it.is_confirmed() || self.logs.end_position(it.log) > it.end);
        self.announcements = announcements;
    }
}
