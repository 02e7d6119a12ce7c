//! Reconnect pings, which let the two sides of a partition find each other again.
//!
//! Probes go to live members only, so two sides that have declared each other dead would never make
//! contact. Each node therefore pings one tombstone or lost peer per interval, and more often while
//! it has no live peer. One ack is enough: its sender refutes its own death, and the sync that
//! follows prompts the other members on its side to do the same.
//!
//! Rule in `PROTOCOL.md`: **Reconnect pings**.

mod lost_peers;
#[cfg(feature = "alloc")]
mod saved_peers;

use crate::address::Address;
use crate::config::LOST_PEER_TIMEOUT;
use crate::member::{NodeId, Status};
use crate::node::reconnect::lost_peers::LostPeers;
use crate::node::{Core, Lifecycle, OutgoingPacket};
use crate::rng::Rng;
use crate::storage::{Counter, List, Storage};
use crate::time::{CompactDuration, Instant};
use crate::wire::{KnownTargetState, Message, Ping};

/// Number of reconnect pings that a node without live peers sends in the time between two join
/// attempts.
const ATTEMPTS_PER_DELAY: u64 = 4;

/// Maximum number of sequence numbers that await an ack. Further pings reuse them round-robin.
const MAX_OUTSTANDING_SEQS: usize = 4;

/// The members that this node has lost, and the pings with which it looks for them.
pub(crate) struct Reconnect<A, S: Storage> {
    schedule: ReconnectSchedule,
    lost_peers: LostPeers<A, S::Limits>,
    #[cfg(feature = "alloc")]
    saved: saved_peers::SavedPeers<A>,
}

/// The schedule of reconnect pings, and the pings that are still waiting for an ack.
#[derive(Debug)]
struct ReconnectSchedule {
    /// When the next ping is due.
    next_at: Instant,
    /// Pings left in the current burst.
    burst_remaining: usize,
    /// The current backoff delay during a burst or without live peers, and otherwise zero. Stored
    /// in nanoseconds because the delay grows in small increments.
    delay_ns: u64,
    outstanding_seqs: heapless::Vec<u32, MAX_OUTSTANDING_SEQS, u8>,
}

impl<A: Address, S: Storage> Reconnect<A, S> {
    pub(super) fn new(local: NodeId, limits: &S::Limits, first_at: Instant) -> Self {
        Self {
            schedule: ReconnectSchedule::new(first_at),
            lost_peers: LostPeers::new(local, limits),
            #[cfg(feature = "alloc")]
            saved: saved_peers::SavedPeers::new(),
        }
    }

    pub(super) const fn lost_peers(&self) -> &LostPeers<A, S::Limits> {
        &self.lost_peers
    }

    /// Returns when the last ping to the departed peers of a previous run times out.
    pub(super) const fn departed_tried_at(&self) -> Instant {
        cfg_select! {
            feature = "alloc" => self.saved.departed_tried_at,
            _ => Instant::ZERO,
        }
    }

    /// Returns whether a snapshot has absences that are neither listed nor superseded yet.
    pub(super) fn has_saved_absences(&self) -> bool {
        cfg_select! {
            feature = "alloc" => !self.saved.absences.is_empty(),
            _ => false,
        }
    }

    /// Returns whether any reconnect ping is still waiting for an ack.
    pub(super) fn has_outstanding_pings(&self) -> bool {
        !self.schedule.outstanding_seqs.is_empty()
    }

    /// Schedules a burst of reconnect attempts without waiting for the regular interval. Used when
    /// this node is alone, or gets its first saved peer.
    pub(crate) fn start_burst(&mut self, core: &mut Core<A, S>) {
        let soon = core.rng.duration_below(core.config.min_join_retry);
        let attempts = self.lost_peers.max_len();
        self.schedule.start_burst(attempts, core.after(soon));
    }

    /// Returns when the next reconnect attempt is due. The timer runs even while there is no node
    /// to ping, because it would otherwise be overdue on all members when the first one dies.
    pub(crate) fn deadline(&self, core: &Core<A, S>, is_synchronized: bool) -> Instant {
        // Saved peers may be the only way into the cluster, so they are tried like seeds.
        let is_joining = core.is_alone() && !is_synchronized;
        let is_enabled = is_joining || !core.config.reconnect_interval.is_zero();
        if is_enabled { self.schedule.next_at } else { Instant::MAX }
    }

    /// Pings one lost node if a reconnect attempt is due.
    pub(crate) fn ping_if_due(&mut self, core: &mut Core<A, S>, is_synchronized: bool) {
        if self.deadline(core, is_synchronized) > core.now || !core.can_send(1) {
            return;
        }
        let timeout = const { CompactDuration::from_std(LOST_PEER_TIMEOUT) };
        let expired = self.lost_peers.expire(timeout, core.now);
        core.stats.lost_peers_expired.inc_by(expired);
        #[cfg(feature = "alloc")]
        self.advance_saved_peers(core);
        self.schedule_next(core);
        // Lost peers and tombstones get equal shares, unless one kind has no node to ping.
        let has_pinged = core.rng.below(2) == 0 && self.ping_random_dead_member(core);
        if !has_pinged && !self.ping_lost_peer(core) {
            self.ping_random_dead_member(core);
        }
    }

    /// Handles an ack that may respond to a reconnect attempt. Returns `true` if the ack matches a
    /// reconnect attempt and this node is alive or leaving. The caller then follows up with the
    /// sender.
    pub(crate) fn accept_ack(&mut self, core: &mut Core<A, S>, seq: u32, sender: NodeId) -> bool {
        let is_acked = self.schedule.take_outstanding_seq(seq);
        if is_acked {
            core.stats.reconnects_acked.inc();
            // A server that has announced a sleep may be about to exit.
            if !core.table.find_record(sender).is_some_and(|row| row.may_return_unnoticed()) {
                self.lost_peers.remove(sender, None);
            }
        }
        is_acked && matches!(core.lifecycle, Lifecycle::Alive | Lifecycle::Leaving)
    }

    fn schedule_next(&mut self, core: &mut Core<A, S>) {
        let has_contact = !core.is_alone() && !core.is_isolated;
        if self.schedule.take_burst_ping() || !has_contact {
            let min = core.config.min_join_retry;
            let max = core.config.max_join_retry;
            self.schedule.back_off(min, max, &mut core.rng, core.now);
        } else {
            let interval = core.config.reconnect_interval_for(core.table.live_count());
            self.schedule.schedule_next(interval, &mut core.rng, core.now);
        }
    }

    fn ping_random_dead_member(&mut self, core: &mut Core<A, S>) -> bool {
        let dead = core.table.pick_random_tombstone(&mut core.rng, |row| {
            row.status() == Status::Dead && row.address().is_some()
        });
        let Some(row) = dead.and_then(|row| core.table.row(row)) else { return false };
        let Some(address) = row.address() else { return false };
        self.send_ping(core, row.id, address, Some(row.announced_state().into()));
        true
    }

    fn ping_lost_peer(&mut self, core: &mut Core<A, S>) -> bool {
        let Some(peer) = self.lost_peers.next_ping_target(core.now) else { return false };
        let known_state = match core.table.find_row(peer.id) {
            Some(row) if row.is_presumed_dead() => Some(row.announced_state().into()),
            _ => peer
                .incarnation
                .map(|incarnation| KnownTargetState { incarnation, status: Status::Dead }),
        };
        self.send_ping(core, peer.id, peer.address, known_state);
        true
    }

    /// Pings a lost peer, reporting its locally known state so that the peer refutes that state in
    /// its ack. The ping also carries the local record, because the peer may consider this node
    /// dead.
    fn send_ping(
        &mut self,
        core: &mut Core<A, S>,
        target: NodeId,
        address: A,
        known_state: Option<KnownTargetState>,
    ) {
        core.stats.reconnects.inc();
        let new_seq = core.random_seq();
        let seq = self.schedule.record_ping(new_seq);
        // A sleeper would pass news on only when it wakes, which can be long after it is outdated.
        let is_asleep = core.table.find_record(target).is_some_and(|row| row.is_asleep());
        let ping =
            Ping { seq, target, known_state, digest: core.digest(seq).filter(|_| !is_asleep) };
        let outgoing = OutgoingPacket::new(address, Message::Ping(ping)).with_record(core.id());
        core.enqueue(if is_asleep { outgoing.without_gossip() } else { outgoing });
    }
}

impl ReconnectSchedule {
    /// Creates a schedule whose first ping is due at `first_at`.
    const fn new(first_at: Instant) -> Self {
        let outstanding_seqs = heapless::Vec::new();
        Self { next_at: first_at, burst_remaining: 0, delay_ns: 0, outstanding_seqs }
    }

    /// Starts a burst of `attempts` pings, the first of which is due no later than `first_at`.
    fn start_burst(&mut self, attempts: usize, first_at: Instant) {
        self.burst_remaining = attempts;
        self.delay_ns = 0;
        self.next_at = self.next_at.min(first_at);
    }

    /// Consumes one ping of the current burst. Returns `false` if the burst is over.
    fn take_burst_ping(&mut self) -> bool {
        let is_in_burst = self.burst_remaining > 0;
        self.burst_remaining = self.burst_remaining.saturating_sub(1);
        is_in_burst
    }

    /// Schedules the next ping after `interval`, ±50%.
    fn schedule_next(&mut self, interval: CompactDuration, rng: &mut Rng, now: Instant) {
        self.delay_ns = 0;
        self.next_at = now.saturating_add(rng.jittered(interval));
    }

    /// Schedules the next ping of a burst or of a node without live peers, using exponential
    /// backoff. The backoff delay grows from `min` to `max`, the bounds of the join retry delay.
    /// Several pings are sent within each backoff interval, because any of them may be lost.
    fn back_off(
        &mut self,
        min: CompactDuration,
        max: CompactDuration,
        rng: &mut Rng,
        now: Instant,
    ) {
        let min_ns = min.saturating_mul(1_000).as_micros();
        let max_ns = max.saturating_mul(1_000).as_micros();
        let grown = self.delay_ns.saturating_add(self.delay_ns / ATTEMPTS_PER_DELAY);
        self.delay_ns = grown.max(min_ns).min(max_ns);
        let delay = CompactDuration::from_micros(self.delay_ns / ATTEMPTS_PER_DELAY / 1_000);
        self.next_at = now.saturating_add(rng.jittered(delay));
    }

    /// Records a ping, and returns its sequence number, which is `new_seq` if a slot is free.
    fn record_ping(&mut self, new_seq: u32) -> u32 {
        // On a slow link, an isolated node sends many pings per RTT. If it forgot the oldest, no
        // ack would ever match, and the node would stay isolated.
        let is_full = self.outstanding_seqs.is_full();
        let oldest = if is_full { List::remove(&mut self.outstanding_seqs, 0) } else { None };
        let seq = oldest.unwrap_or(new_seq);
        // The push cannot fail, because a slot was freed above if necessary.
        let _ = self.outstanding_seqs.push(seq);
        seq
    }

    /// Returns whether `seq` was outstanding. Each sequence number matches at most one ack.
    fn take_outstanding_seq(&mut self, seq: u32) -> bool {
        self.outstanding_seqs.remove_first_matching(|&sent| sent == seq).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MAX_LOST_PEERS;

    const MIN_DELAY: CompactDuration = CompactDuration::from_millis(400);
    const MAX_DELAY: CompactDuration = CompactDuration::from_secs(10);

    #[test]
    fn attempts_are_spread_around_the_interval() {
        let mut reconnect = ReconnectSchedule::new(Instant::ZERO);
        let mut rng = Rng::new(1);
        let interval = CompactDuration::from_secs(10);
        let mut drawn = [CompactDuration::ZERO; 100].map(|_| {
            reconnect.schedule_next(interval, &mut rng, Instant::ZERO);
            reconnect.next_at.compact_since(Instant::ZERO)
        });
        drawn.sort_unstable();
        assert!(
            drawn[0] >= interval.divided_by(2)
                && drawn[0] < interval.saturating_mul(6).divided_by(10)
        );
        assert!(
            drawn[99] < interval.saturating_mul(3).divided_by(2)
                && drawn[99] > interval.saturating_mul(14).divided_by(10)
        );
    }

    #[test]
    fn a_node_without_peers_pings_often_and_then_less_often() {
        let mut reconnect = ReconnectSchedule::new(Instant::from_secs(60));
        let mut rng = Rng::new(1);
        reconnect.start_burst(MAX_LOST_PEERS, Instant::from_millis(50));
        let mut now = reconnect.next_at;
        assert_eq!(now, Instant::from_millis(50));
        let mut attempts = 0;
        while now < Instant::from_secs(120) {
            reconnect.back_off(MIN_DELAY, MAX_DELAY, &mut rng, now);
            let delay = reconnect.next_at.compact_since(now);
            assert!(
                delay >= CompactDuration::from_millis(50)
                    && delay < CompactDuration::from_millis(3_750)
            );
            now = reconnect.next_at;
            attempts += 1;
            if attempts == MAX_LOST_PEERS {
                assert!(now < Instant::from_secs(20), "{now:?}");
            }
        }
        assert!((40..80).contains(&attempts), "{attempts}");
        reconnect.schedule_next(CompactDuration::from_secs(10), &mut rng, now);
        reconnect.back_off(MIN_DELAY, MAX_DELAY, &mut rng, now);
        assert!(
            reconnect.next_at.compact_since(now) < CompactDuration::from_millis(150),
            "starts again"
        );
    }

    #[test]
    fn a_burst_ends_after_its_pings() {
        let mut reconnect = ReconnectSchedule::new(Instant::ZERO);
        assert!(!reconnect.take_burst_ping());
        reconnect.start_burst(MAX_LOST_PEERS, Instant::ZERO);
        assert_eq!((0..100).filter(|_| reconnect.take_burst_ping()).count(), MAX_LOST_PEERS);
    }

    #[test]
    fn unacked_sequence_numbers_are_reused_and_match_once() {
        let mut reconnect = ReconnectSchedule::new(Instant::ZERO);
        let seqs = [1, 2, 3, 4, 5, 6].map(|seq| reconnect.record_ping(seq));
        assert_eq!(seqs, [1, 2, 3, 4, 1, 2]);
        assert!(!reconnect.take_outstanding_seq(5));
        assert!(reconnect.take_outstanding_seq(1));
        assert!(!reconnect.take_outstanding_seq(1));
        assert_eq!(reconnect.record_ping(7), 7);
    }
}
