//! What a node knows about the two channels to each address. Seeds, lost peers and rivals have no
//! row, so this is not a part of the member table.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::rotation::Rotation;
use crate::member::NodeId;
use crate::time::{CompactDuration, Instant};

/// One lost packet is no reason for a connection.
const REQUESTS_BEFORE_BOTH: u8 = 2;
/// Fewer responses in a row would let ordinary packet loss move a member.
const RESPONSES_TO_MOVE: u8 = 3;
/// After this many addresses have needed the fallback, and none has responded on the primary
/// channel, the fault is probably this host's. All packets then take both channels.
const FAILURES_OF_LOCAL_FAULT: u8 = 3;
/// The members on the fallback are tested in turn, all within a round if the intervals allow that.
const RETEST_ROUND: CompactDuration = CompactDuration::from_secs(30);
const MIN_RETEST_INTERVAL: CompactDuration = CompactDuration::from_millis(20);
/// How many receivers of the layers' packets are tested in a probe interval, at most.
pub(super) const LAYER_TESTS_PER_INTERVAL: u32 = 2;
/// Every IPv4 path carries a payload of this length.
const SAFE_LEN: u16 = 548;
/// How many silent addresses are remembered, besides those that are tested or on the fallback.
/// At this limit, all of them are forgotten.
pub(super) const MAX_SILENT_PATHS: usize = 4_096;

/// The channels on which to send a packet. See
/// [`Node::enable_fallback`](crate::Node::enable_fallback).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub enum Channels {
    /// Send the packet only on the primary channel. A node without a fallback asks for no other.
    Primary,
    /// Send the same bytes on each channel.
    Both,
    /// Send the packet only on the fallback.
    Fallback,
}

/// A member has moved to or from the fallback. See
/// [`Node::poll_fallback_change`](crate::Node::poll_fallback_change).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub enum FallbackChange {
    /// The member responds only on the fallback, which now carries all packets to it.
    Started(NodeId),
    /// The member responds on the primary channel again.
    Ended(NodeId),
    /// A member on the fallback has died, left or changed its address.
    Gone(NodeId),
}

pub(crate) struct Paths<A> {
    /// The addresses for which the primary channel is in doubt. All others use it.
    paths: BTreeMap<A, Path>,
    /// When the next step of each test is due.
    steps: BTreeSet<(Instant, A)>,
    /// The members on the fallback.
    moved: Rotation<A>,
    /// The members that wait for a test because a layer sends to them.
    layer_peers: Rotation<A>,
    /// The longest RTT of a handshake with each address. A connection outlives the doubt that has
    /// opened it, so this is not a part of the path.
    handshake_rtts: BTreeMap<A, CompactDuration>,
    /// How many addresses have needed the fallback since the last primary response.
    failures: u8,
    changes: VecDeque<FallbackChange>,
    /// The channel of the latest packet.
    pub(super) arrival: Channels,
    probe_interval: CompactDuration,
    max_paths: usize,
}

#[derive(Default)]
struct Path {
    /// The requests since the last response on the channel that the member is on.
    unanswered: u8,
    /// When the first of them has taken the fallback.
    tried_at: Option<Instant>,
    /// Whether a response has arrived on the fallback since the last one on the primary channel.
    has_fallback: bool,
    /// When a layer first sent a packet that no test has covered.
    layer_since: Option<Instant>,
    /// The longest packet of a layer, if it exceeds [`SAFE_LEN`]. Test pings are padded to it.
    len: u16,
    test: Option<Test>,
}

#[derive(Clone, Copy)]
struct Test {
    member: NodeId,
    step_at: Instant,
    /// The sequence number of the last ping, once there is one.
    seq: Option<u32>,
    /// Whether the channel that the member is not on has responded in this step.
    has_response: bool,
    streak: u8,
}

/// How to send the ping of a test.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TestPing {
    pub len: u16,
    /// `None` if it is routed like any request.
    pub channels: Option<Channels>,
}

/// # Routing
impl<A: Copy + Ord> Paths<A> {
    pub(super) fn new(probe_interval: CompactDuration, max_members: usize) -> Self {
        Self {
            paths: BTreeMap::new(),
            steps: BTreeSet::new(),
            moved: Rotation::new(),
            layer_peers: Rotation::new(),
            handshake_rtts: BTreeMap::new(),
            failures: 0,
            changes: VecDeque::new(),
            arrival: Channels::Primary,
            probe_interval,
            max_paths: max_members.saturating_mul(2).saturating_add(MAX_SILENT_PATHS),
        }
    }

    /// Routes a packet that expects no prompt response.
    pub(super) fn route(&self, to: A) -> Channels {
        if self.has_moved(to) {
            Channels::Fallback
        } else if self.has_fallback(to) || self.failures >= FAILURES_OF_LOCAL_FAULT {
            Channels::Both
        } else {
            Channels::Primary
        }
    }

    pub(super) fn route_request(&mut self, to: A, is_urgent: bool, now: Instant) -> Channels {
        let path = self.path(to);
        let is_repeat = is_urgent || path.unanswered >= REQUESTS_BEFORE_BOTH;
        path.unanswered = path.unanswered.saturating_add(1);
        let channels = if is_repeat { Channels::Both } else { self.route(to) };
        if channels != Channels::Primary {
            self.path(to).tried_at.get_or_insert(now);
        }
        channels
    }

    /// A layer gets no response, and the next probe may be many minutes away. So a member to which
    /// it keeps sending is tested.
    pub(super) fn route_layer_packet(
        &mut self,
        to: A,
        id: NodeId,
        len: usize,
        now: Instant,
    ) -> Channels {
        let interval = self.probe_interval;
        let path = self.path(to);
        path.len = path.len.max(u16::try_from(len).ok().filter(|&it| it > SAFE_LEN).unwrap_or(0));
        if now.compact_since(*path.layer_since.get_or_insert(now)) > interval {
            path.layer_since = None;
            if !self.has_moved(to) {
                self.layer_peers.members.insert(to, id);
            }
        }
        self.route(to)
    }

    /// Sends the next request to `address` on both channels.
    pub(super) fn doubt(&mut self, address: A) {
        let path = self.path(address);
        path.unanswered = path.unanswered.max(REQUESTS_BEFORE_BOTH);
    }

    pub(super) const fn assume_local_fault(&mut self) {
        self.failures = FAILURES_OF_LOCAL_FAULT;
    }

    /// Returns whether the fallback has been silent for `wait`, so that a closed port on the
    /// primary channel says something about the process. Tries the fallback if nothing has.
    pub(super) fn confirm_closed_port(
        &mut self,
        address: A,
        id: NodeId,
        wait: CompactDuration,
        now: Instant,
    ) -> bool {
        let Path { has_fallback, tried_at, .. } = *self.path(address);
        if !has_fallback && tried_at.is_none() {
            self.doubt(address);
            self.start_test(address, id, now);
        }
        !has_fallback && tried_at.is_some_and(|at| now.compact_since(at) >= wait)
    }

    pub(super) fn record_response(
        &mut self,
        address: A,
        ack: Option<u32>,
        channel: Channels,
        now: Instant,
    ) {
        let (has_moved, is_primary) = (self.has_moved(address), channel == Channels::Primary);
        if is_primary {
            self.failures = 0;
        }
        let Some(path) = self.paths.get_mut(&address) else { return };
        path.tried_at = None;
        let is_test_ack = ack.is_some() && path.test.is_some_and(|test| test.seq == ack);
        if !is_primary {
            self.failures = self.failures.saturating_add((!path.has_fallback).into());
            path.has_fallback = true;
            if has_moved {
                path.unanswered = 0;
            }
        } else if path.len > 0 && !is_test_ack {
            // A short packet says nothing about long ones.
            if path.test.is_none() && !has_moved {
                (path.unanswered, path.has_fallback) = (0, false);
            }
            return;
        } else if has_moved {
            self.moved.hurry(now.saturating_add(MIN_RETEST_INTERVAL));
        } else {
            return self.remove_path(address);
        }
        if let Some(test) = &mut path.test {
            // A replayed response must not move a member back to a channel that is blocked.
            test.has_response |= if has_moved { is_primary && is_test_ack } else { !is_primary };
        }
    }

    /// Returns whether `rtt` is the longest so far.
    pub(super) fn record_handshake(&mut self, address: A, rtt: CompactDuration) -> bool {
        let is_longest = self.handshake_rtt(address) < Some(rtt);
        if is_longest {
            if self.handshake_rtts.len() >= self.max_paths {
                self.handshake_rtts.clear();
            }
            self.handshake_rtts.insert(address, rtt);
        }
        is_longest
    }

    pub(super) fn handshake_rtt(&self, address: A) -> Option<CompactDuration> {
        self.handshake_rtts.get(&address).copied()
    }

    /// Records a packet from the fallback or the return of a member, after which earlier attempts
    /// prove nothing.
    pub(super) fn record_sign_of_life(&mut self, address: A) {
        if let Some(path) = self.paths.get_mut(&address) {
            path.tried_at = None;
        }
    }

    pub(super) fn has_moved(&self, address: A) -> bool {
        self.moved.members.contains_key(&address)
    }

    /// Returns whether `address` has responded on the fallback since its last primary response.
    pub(super) fn has_fallback(&self, address: A) -> bool {
        self.paths.get(&address).is_some_and(|path| path.has_fallback)
    }

    /// Returns since when requests on the fallback have had no response.
    pub(super) fn tried_at(&self, address: A) -> Option<Instant> {
        self.paths.get(&address)?.tried_at
    }

    /// Returns whether the primary channel has yet to respond to a packet to `address`.
    pub(super) fn is_waiting_for(&self, address: A) -> bool {
        self.paths.contains_key(&address)
    }

    fn path(&mut self, address: A) -> &mut Path {
        if self.paths.len() >= self.max_paths {
            let moved = &self.moved.members;
            self.paths.retain(|address, path| path.test.is_some() || moved.contains_key(address));
        }
        self.paths.entry(address).or_default()
    }

    fn remove_path(&mut self, address: A) {
        if let Some(test) = self.paths.remove(&address).and_then(|path| path.test) {
            self.steps.remove(&(test.step_at, address));
        }
        self.layer_peers.members.remove(&address);
    }
}

/// # Tests of the channels
impl<A: Copy + Ord> Paths<A> {
    pub(super) fn deadline(&self) -> Instant {
        let step_at = self.steps.first().map_or(Instant::MAX, |&(at, _)| at);
        step_at.min(self.moved.deadline()).min(self.layer_peers.deadline())
    }

    /// Starts a test at `step_at`, unless one is running or starts sooner.
    pub(super) fn start_test(&mut self, address: A, member: NodeId, step_at: Instant) {
        if self.path(address).test.is_none_or(|test| test.seq.is_none() && step_at < test.step_at) {
            let test = Test { member, step_at, seq: None, has_response: false, streak: 0 };
            self.set_test(address, test);
        }
    }

    /// Returns a test for which [`step_test`](Self::step_test) or
    /// [`forget_member`](Self::forget_member) is due.
    pub(super) fn pop_due_test(&mut self, members: u32, now: Instant) -> Option<(A, NodeId)> {
        if let Some((address, id)) = self.moved.poll(self.retest_interval(members), now) {
            self.start_test(address, id, now);
        }
        let interval = self.probe_interval.divided_by(LAYER_TESTS_PER_INTERVAL);
        if let Some((address, id)) = self.layer_peers.poll(interval, now) {
            self.layer_peers.members.remove(&address);
            self.start_test(address, id, now);
        }
        self.steps.first().filter(|&&(at, _)| at <= now)?;
        let (_, address) = self.steps.pop_first()?;
        Some((address, self.paths.get(&address)?.test?.member))
    }

    /// Counts the response to the last ping of a test. Returns how to send the `next` ping, which
    /// has a sequence number and a deadline, or `None` if the test has ended.
    pub(super) fn step_test(
        &mut self,
        address: A,
        next: Option<(u32, Instant)>,
    ) -> Option<TestPing> {
        let has_moved = self.has_moved(address);
        let path = self.paths.get_mut(&address)?;
        let test = path.test.take()?;
        let streak = if test.has_response { test.streak.saturating_add(1) } else { 0 };
        if streak >= RESPONSES_TO_MOVE {
            self.move_member(address, test.member);
            return None;
        }
        let has_tried_other = has_moved || path.unanswered > REQUESTS_BEFORE_BOTH;
        if streak == 0 && test.seq.is_some() && has_tried_other {
            return None;
        }
        let ping = TestPing { len: path.len, channels: has_moved.then_some(Channels::Primary) };
        let (seq, step_at) = next?;
        self.set_test(
            address,
            Test { step_at, seq: Some(seq), has_response: false, streak, ..test },
        );
        Some(ping)
    }

    /// Ends the test of a member that has died, left or changed its address.
    pub(super) fn forget_member(&mut self, address: A) {
        // What is known about the address still serves the reconnect pings.
        if let Some(path) = self.paths.get_mut(&address) {
            path.test = None;
        }
        if let Some(id) = self.moved.members.remove(&address) {
            self.report(FallbackChange::Gone(id), FallbackChange::Started(id));
        }
    }

    pub(crate) fn moved_count(&self) -> usize {
        self.moved.members.len()
    }

    pub(super) fn pop_change(&mut self) -> Option<FallbackChange> {
        self.changes.pop_front()
    }

    fn set_test(&mut self, address: A, test: Test) {
        if let Some(replaced) = self.path(address).test.replace(test) {
            self.steps.remove(&(replaced.step_at, address));
        }
        self.steps.insert((test.step_at, address));
    }

    fn move_member(&mut self, address: A, id: NodeId) {
        if let Some(id) = self.moved.members.remove(&address) {
            self.remove_path(address);
            self.report(FallbackChange::Ended(id), FallbackChange::Started(id));
        } else {
            self.moved.members.insert(address, id);
            self.report(FallbackChange::Started(id), FallbackChange::Ended(id));
        }
    }

    /// Dropping both changes bounds the queue of a driver that does not poll it.
    fn report(&mut self, change: FallbackChange, undone: FallbackChange) {
        match self.changes.iter().rposition(|&queued| queued == undone) {
            Some(index) => _ = self.changes.remove(index),
            None => self.changes.push_back(change),
        }
    }

    fn retest_interval(&self, members: u32) -> CompactDuration {
        // If the fault is local, any one member shows when it ends.
        if self.failures >= FAILURES_OF_LOCAL_FAULT {
            return self.probe_interval;
        }
        let share = RETEST_ROUND.divided_by(self.moved.members.len().max(1) as u32);
        // All members may be testing the same host.
        let longest = self.probe_interval.max(MIN_RETEST_INTERVAL.saturating_mul(members));
        share.min(longest).max(MIN_RETEST_INTERVAL)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        let lens = [self.steps.len(), self.changes.len(), self.handshake_rtts.len()];
        lens.into_iter().fold(self.paths.len(), usize::max)
    }
}
