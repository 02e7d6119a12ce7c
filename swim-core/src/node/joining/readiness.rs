//! Decides whether this node is synchronized, what it waits for otherwise, and when it stops
//! waiting. `initial_sync` only records how far the member list has come.
//!
//! Rule in `PROTOCOL.md`: **Readiness**, whose table is [`Node::waiting_for`].

use core::time::Duration;

use crate::address::Address;
use crate::event::{WaitingFor, Warning};
use crate::node::joining::initial_sync::{INTERVALS_BEFORE_REPORT, InitialSync};
use crate::node::joining::seeds::SeedsMut;
use crate::node::{Lifecycle, Node};
use crate::storage::Storage;
use crate::time::{CompactDuration, Instant};

/// A node without peers reports its wait after this many probe intervals, but at least as many
/// seconds. A running cluster has responded by then.
const INTERVALS_ALONE_BEFORE_REPORT: u32 = 3;

/// The limits of the wait for the member list, and the warning about it.
pub(in crate::node) struct Readiness<A> {
    /// The wait as of the input before the latest one.
    wait: Option<Wait>,
    /// Until when a node without seeds waits for some.
    expects_seeds_until: Instant,
    start_alone_after: CompactDuration,
    /// When the last ping that [`WaitingFor::DepartedPeers`] waits for times out.
    pub departed_tried_at: Instant,
    pub warning: Option<Warning<A>>,
}

/// A wait, which starts over when the node finds its first peer or loses its last.
#[derive(Clone, Copy)]
struct Wait {
    since: Instant,
    is_alone: bool,
    reported: Option<WaitingFor>,
}

/// # Readiness
impl<A: Address, S: Storage> Node<A, S> {
    /// Returns whether this node has received the complete member list. A seed's response names
    /// only a few members, so wait for this before you query all members or assign keys to them.
    ///
    /// The result is `false` from the first [`add_seed`](Self::add_seed) of another node until the
    /// table has been synced, which takes a few round trips after
    /// [`Event::JoinAccepted`](crate::Event::JoinAccepted). If this node or its seed has a
    /// [partial view](Self::has_partial_view), the seed's response is enough. A node without seeds
    /// or saved peers has nothing to wait for. Any other waits until one of them responds, or it
    /// [starts alone](Node::start_alone_after). Removing the seeds does not end the wait.
    ///
    /// Nodes that reach only each other cannot tell a new cluster from an unreachable one. They
    /// count as synchronized once their tables have agreed for a second or two.
    ///
    /// A node that cannot get the records of some members keeps waiting, and reports
    /// [`Warning::MembersMissing`]. That check is off once the node's address filter has excluded a
    /// member, because peers are then expected to list more.
    ///
    /// Check the result after each input. It becomes `false` again only if this node has left,
    /// [rejoins](Self::rejoin) or [loses its ID](Lifecycle::IdLost), or if a seed or the first peer
    /// to make contact knows members that this node does not. It says nothing about
    /// [isolation](Self::is_isolated).
    pub fn is_synchronized(&self) -> bool {
        let has_list = match self.initial_sync {
            InitialSync::NotStarted => !self.awaits_seed(),
            InitialSync::Pending { .. } => false,
            InitialSync::Alone | InitialSync::Complete => true,
        };
        // Only members get gossip, so the list of any other node is frozen.
        has_list && matches!(self.lifecycle(), Lifecycle::Alive | Lifecycle::Leaving)
    }

    /// Returns what this node waits for, or `None` if it is [synchronized](Self::is_synchronized).
    /// [`Warning::NotSynchronized`] reports a long wait.
    pub fn waiting_for(&self) -> Option<WaitingFor> {
        if self.is_synchronized() {
            None
        } else if matches!(self.lifecycle(), Lifecycle::Left | Lifecycle::IdLost) {
            Some(WaitingFor::Rejoin)
        } else if !self.is_alone() || self.shortfall().is_some() {
            Some(WaitingFor::MemberList)
        } else if self.lost_and_saved_peers().any(|peer| !peer.has_departed) {
            Some(WaitingFor::SavedPeer)
        } else if self.awaits_seed() {
            Some(WaitingFor::Seed)
        } else {
            Some(WaitingFor::DepartedPeers)
        }
    }

    fn awaits_seed(&self) -> bool {
        self.seeds.has_or_expects_seeds() || self.now < self.readiness.expects_seeds_until
    }

    /// Makes the node [start alone](Self::start_alone) whenever it has waited for `timeout` without
    /// another live member. By default, it does so only if it has no seed, and no saved peer that
    /// may still run.
    pub fn start_alone_after(&mut self, timeout: Duration) {
        self.readiness.start_alone_after = timeout.into();
    }

    /// Stops waiting for the member list, so that this node is synchronized as a cluster of one,
    /// and reports [`Warning::StartedAlone`]. Does nothing unless the node is alive and knows no
    /// other live member.
    ///
    /// The node keeps trying its seeds and saved peers. If they are only unreachable, there are two
    /// clusters until they meet.
    pub fn start_alone(&mut self) {
        if self.is_alive() && self.is_alone() {
            if !self.is_synchronized() {
                self.readiness.warning = Some(Warning::StartedAlone);
            }
            self.initial_sync = InitialSync::Alone;
        }
    }

    /// Notes a wait that the previous input has started or ended. Call this before the clock moves.
    pub(in crate::node) fn update_wait(&mut self) {
        self.readiness.wait = self.current_wait();
    }

    /// Returns when the wait ends by itself. A warning needs no deadline, because a timer expires
    /// in each probe interval anyway.
    pub(in crate::node) fn readiness_deadline(&self) -> Instant {
        let until = self.readiness.expects_seeds_until;
        self.start_alone_at().min(if self.now < until { until } else { Instant::MAX })
    }

    pub(in crate::node) fn run_readiness_timer(&mut self) {
        if self.start_alone_at() <= self.now {
            self.start_alone();
        }
        let Some(wait) = self.current_wait() else { return };
        let delay = if wait.is_alone {
            let interval = self.config.probe_interval.max(CompactDuration::from_secs(1));
            interval.saturating_mul(INTERVALS_ALONE_BEFORE_REPORT)
        } else {
            self.config.probe_interval.saturating_mul(INTERVALS_BEFORE_REPORT)
        };
        let reason = self.waiting_for();
        if reason != wait.reported && self.now.compact_since(wait.since) >= delay {
            self.readiness.wait = Some(Wait { reported: reason, ..wait });
            self.readiness.warning = reason.map(Warning::NotSynchronized);
        }
    }

    fn start_alone_at(&self) -> Instant {
        let Some(Wait { since, is_alone: true, .. }) = self.current_wait() else {
            return Instant::MAX;
        };
        let mut deadline = since.saturating_add(self.readiness.start_alone_after);
        if self.waiting_for() == Some(WaitingFor::DepartedPeers) {
            // Peers that confirm their leave are forgotten, so no ping may be left to wait for.
            let tried_at = self.has_lost_peers().then_some(self.readiness.departed_tried_at);
            deadline = deadline.min(tried_at.unwrap_or(self.now));
        }
        deadline
    }

    fn current_wait(&self) -> Option<Wait> {
        if self.is_synchronized() || !self.is_alive() {
            return None;
        }
        let is_alone = self.is_alone();
        let running = self.readiness.wait.filter(|wait| wait.is_alone == is_alone);
        running.or(Some(Wait { since: self.now, is_alone, reported: None }))
    }
}

/// # Waiting for seeds
impl<A: Address, S: Storage> SeedsMut<'_, A, S> {
    /// Tells the node whether it will get seeds later, for example from discovery. Until then, it
    /// does not count as [synchronized](Node::is_synchronized).
    pub fn set_expected(&mut self, are_expected: bool) {
        self.node.seeds.are_expected = are_expected;
    }

    /// Keeps a node without seeds from counting as [synchronized](Node::is_synchronized) before
    /// `deadline`, so that the application has time to add some.
    pub fn expect_until(&mut self, deadline: Instant) {
        self.node.readiness.expects_seeds_until = deadline;
    }
}

impl<A> Readiness<A> {
    pub(in crate::node) const fn new() -> Self {
        Self {
            wait: None,
            expects_seeds_until: Instant::ZERO,
            start_alone_after: CompactDuration::MAX,
            departed_tried_at: Instant::ZERO,
            warning: None,
        }
    }
}
