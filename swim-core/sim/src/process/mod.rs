//! A simulated process: its node, its clock, and its packet queue.

pub(crate) mod backlog;
pub(crate) mod drifting_clock;
pub(crate) mod late_loop;
pub(crate) mod layer;
pub(crate) mod phi_monitor;
pub(crate) mod traffic;

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use swim_protocol::driver::{DepartureId, SnapshotRecord};
use swim_protocol::internals::Rng;
use swim_protocol::storage::Storage;
use swim_protocol::{Incarnation, Instant, Lifecycle, NodeId};

use self::backlog::Backlog;
use self::drifting_clock::DriftingClock;
use self::late_loop::LateLoop;
use self::layer::LayeredNode;
use self::phi_monitor::PhiMonitors;
use self::traffic::NodeTraffic;
use crate::network::packet_id::PacketId;
use crate::scenario::SimAddress;
use crate::storage::SimStorage;

/// Maximum number of packets waiting to be read. Excess packets are dropped and counted.
const MAX_INBOX_LEN: usize = 1_024;

/// A simulated process, which may be running or stopped.
pub(crate) struct Process {
    pub id: NodeId,
    /// The oracle's index for this process's ID.
    pub id_index: usize,
    pub address: SimAddress,
    /// Whether packets are sent from a second address instead of the advertised one.
    pub is_multi_homed: bool,
    /// The nodes whose packets a firewall drops if they go to the advertised address.
    pub firewalled_from: Vec<usize>,
    pub node: Option<LayeredNode>,
    pub monitors: PhiMonitors,
    pub clock: DriftingClock,
    pub storage: SimStorage,
    pub max_rows: usize,
    /// How many steps of key rotations the node has taken, which survives a crash.
    pub key_steps: u32,
    /// The last saved snapshot, which survives a crash.
    pub disk: Vec<u8>,
    /// How often the process has been started.
    pub boots: u32,
    /// The secret of the latest process, and whether the next one gets it too.
    pub secret: u128,
    pub repeats_secret: bool,
    /// The seeds that this process was given.
    pub seeds: BTreeSet<SimAddress>,
    /// The snapshot from which this process has started.
    pub restored: Vec<SnapshotRecord<SimAddress>>,
    /// Whether the driver has ever left packets in the node, which delays timers and drops packets.
    pub has_stopped_polling: bool,
    pub load: NodeTraffic,
    /// How many long packets of a [`Backlog`] have arrived.
    pub long_packets_in: usize,
    /// The simulation time at which the next deadline check is scheduled.
    pub next_deadline_check: Option<Instant>,
    /// Whether the host reports "port unreachable" while the process is not running.
    is_killed_with_host_up: bool,
    frozen_until: Option<Instant>,
    /// Whether the process is powered off, so that packets are lost instead of queued while it is
    /// frozen.
    pub is_powered_off: bool,
    /// The minimum and maximum delay before a packet is read.
    pub read_delay_range: Option<(Duration, Duration)>,
    /// How the event loop runs late. Like the next three fields, this survives a restart.
    pub late_loop: Option<LateLoop>,
    /// How often the application changes its metadata.
    pub metadata_interval: Option<Duration>,
    /// By how many seconds the wall clock is ahead, or `None` if there is none.
    pub wall_clock_lead: Option<u32>,
    pub start_alone_after: Option<Duration>,
    /// Whether every nack that the node sends is lost.
    pub drops_nacks: bool,
    inbox: VecDeque<PacketId>,
    /// The greatest incarnation at which this node has left, across restarts.
    pub left_at: Option<Incarnation>,
    /// The greatest incarnation at which another node has removed this one.
    pub removed_at: Option<Incarnation>,
    /// The addresses of this node that other nodes have taken over.
    pub lost_addresses: Vec<SimAddress>,
    /// The leave or sleep that has no result yet.
    pub departure: Option<Departure>,
    /// Until when the latest process is expected back, if it has stopped for a restart.
    pub absent_until: Instant,
    /// Until when the link of a device that has powered down loses all packets.
    pub link_up_at: Instant,
    /// Until when such a device may wait for its link before it detects failures again.
    pub reconnected_by: Instant,
}

#[derive(Clone, Copy)]
pub(crate) struct Departure {
    pub id: DepartureId,
    pub then: AfterDeparture,
}

/// What a process does when its departure has a result.
#[derive(Clone, Copy)]
pub(crate) enum AfterDeparture {
    KeepRunning,
    Exit { is_host_up: bool },
    PowerOff { until: Instant, link_up_at: Instant },
}

impl Process {
    pub fn new(id: NodeId, id_index: usize, address: SimAddress, storage: SimStorage) -> Self {
        Self {
            id,
            id_index,
            address,
            is_multi_homed: false,
            long_packets_in: 0,
            left_at: None,
            removed_at: None,
            lost_addresses: Vec::new(),
            departure: None,
            absent_until: Instant::ZERO,
            link_up_at: Instant::ZERO,
            reconnected_by: Instant::ZERO,
            firewalled_from: Vec::new(),
            node: None,
            monitors: PhiMonitors::default(),
            clock: DriftingClock::new(0, 0),
            storage,
            max_rows: storage.max_members(),
            key_steps: 0,
            disk: Vec::new(),
            boots: 0,
            secret: 0,
            repeats_secret: false,
            seeds: BTreeSet::new(),
            restored: Vec::new(),
            has_stopped_polling: false,
            load: NodeTraffic::default(),
            next_deadline_check: None,
            is_killed_with_host_up: false,
            frozen_until: None,
            is_powered_off: false,
            read_delay_range: None,
            late_loop: None,
            metadata_interval: None,
            wall_clock_lead: Some(0),
            start_alone_after: None,
            drops_nacks: false,
            inbox: VecDeque::new(),
        }
    }

    pub fn backlog_mut(&mut self) -> Option<&mut Backlog> {
        self.node.as_mut()?.layers.1.as_mut()
    }

    /// Starts running `node`. The process must currently be stopped.
    pub fn start(&mut self, node: LayeredNode) {
        self.node = Some(node);
        self.seeds.clear();
        self.restored.clear();
        self.has_stopped_polling = false;
        self.absent_until = Instant::ZERO;
    }

    /// Stops the process, and also its host unless `host_is_up` is set. Returns whether the process
    /// was running.
    pub fn stop(&mut self, host_is_up: bool) -> bool {
        (self.next_deadline_check, self.frozen_until, self.is_powered_off) = (None, None, false);
        self.monitors = PhiMonitors::default();
        self.departure = None;
        (self.link_up_at, self.reconnected_by) = (Instant::ZERO, Instant::ZERO);
        let was_running = self.node.take().is_some();
        self.is_killed_with_host_up = host_is_up && (was_running || self.is_killed_with_host_up);
        was_running
    }

    pub fn source_address(&self, is_new_port: bool) -> SimAddress {
        if is_new_port {
            self.temporary_address()
        } else if self.is_multi_homed {
            self.second_address()
        } else {
            self.address
        }
    }

    pub fn listens_on(&self, address: SimAddress) -> bool {
        address == self.address
            || address == self.temporary_address()
            || (self.is_multi_homed && address == self.second_address())
    }

    pub fn is_firewalled(&self, sender: usize, to: SimAddress) -> bool {
        to == self.address && self.firewalled_from.contains(&sender)
    }

    fn second_address(&self) -> SimAddress {
        SimAddress::new(*self.address.ip(), self.address.port() + 1)
    }

    /// Returns the address that stands for all new source ports.
    fn temporary_address(&self) -> SimAddress {
        SimAddress::new(*self.address.ip(), self.address.port() + 2)
    }

    /// Returns whether the process was killed while its host stayed up.
    pub fn is_killed_with_host_up(&self) -> bool {
        self.is_killed_with_host_up && self.node.is_none()
    }

    /// Returns whether the node is running and has not left the cluster.
    pub fn is_running_member(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.lifecycle() == Lifecycle::Alive)
    }

    /// Returns whether reporting this node as dead would be wrong, because it is a member, is
    /// leaving, or has left.
    pub fn is_healthy_or_left(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.lifecycle() != Lifecycle::IdLost)
    }

    /// Returns whether the node has finished leaving, so its process may exit.
    pub fn has_left(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.lifecycle() == Lifecycle::Left)
    }

    /// Returns whether the process is running and not frozen.
    pub fn is_responsive(&self) -> bool {
        self.node.is_some() && self.frozen_until.is_none()
    }

    pub fn is_frozen(&self) -> bool {
        self.frozen_until.is_some()
    }

    /// Freezes the process until `until`. An existing freeze that lasts longer is kept.
    pub fn freeze(&mut self, until: Instant) {
        self.frozen_until = self.frozen_until.max(Some(until));
    }

    /// Freezes the process until `until`, and drops packets that arrive in the meantime.
    pub fn power_off(&mut self, until: Instant) {
        self.freeze(until);
        self.is_powered_off = true;
    }

    /// Returns the next deadline of the node or its monitors. An overdue monitor deadline is
    /// clamped to `now`.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let node_deadline = self.node.as_ref()?.poll_timeout();
        let monitor_deadline = self.monitors.deadline().map(|deadline| deadline.max(now));
        node_deadline.into_iter().chain(monitor_deadline).min()
    }

    /// Runs the timers of the node and its monitors. `at` is the simulation time.
    pub fn handle_timeout(&mut self, now: Instant, at: Instant) {
        if let Some(node) = &mut self.node {
            node.handle_timeout(now);
            self.monitors.handle_timeout(node, now, at);
        }
    }

    /// Unfreezes the process if its freeze has expired at `now`. Returns whether the process
    /// resumed.
    pub fn try_unfreeze(&mut self, now: Instant) -> bool {
        let woken = self.frozen_until.take_if(|until| *until <= now).is_some();
        self.is_powered_off &= self.is_frozen();
        woken
    }

    /// Returns whether the process keeps reading its packets late, or running its timers late.
    pub fn is_late(&self) -> bool {
        self.read_delay_range.is_some() || self.late_loop.is_some()
    }

    /// Returns for how long at a time the event loop is blocked.
    pub fn blocked_time(&self) -> Duration {
        self.late_loop.map_or(Duration::ZERO, LateLoop::blocked_time)
    }

    /// Returns how much of `elapsed` counts for a node's periodic timers. In a late loop, each
    /// probe interval can last longer by the blocked time, and so can the wait for the next run.
    pub fn timer_progress(&self, elapsed: Duration) -> Duration {
        let (Some(node), Some(late_loop)) = (&self.node, self.late_loop) else { return elapsed };
        let delay = late_loop.blocked_time().div_duration_f64(node.config().probe_interval);
        elapsed.div_f64(1.0 + 2.0 * delay)
    }

    /// Returns a random read delay for an arriving packet, or `None` if reads are not delayed.
    pub fn sample_read_delay(&self, rng: &mut Rng) -> Option<Duration> {
        let (min, max) = self.read_delay_range?;
        Some(min + rng.duration_below(max.saturating_sub(min)))
    }

    /// Returns the packets that are queued to be read later.
    pub fn inbox(&self) -> impl Iterator<Item = PacketId> {
        self.inbox.iter().copied()
    }

    /// Queues a packet to be read later. Returns `false` if the queue is full.
    pub fn queue_inbound(&mut self, packet_id: PacketId) -> bool {
        let fits = self.inbox.len() < MAX_INBOX_LEN;
        if fits {
            self.inbox.push_back(packet_id);
        }
        fits
    }

    pub fn next_inbound(&mut self) -> Option<PacketId> {
        self.inbox.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::address;
    use crate::storage;

    #[test]
    fn a_frozen_process_resumes_when_the_longest_freeze_expires() {
        let mut process = Process::new(NodeId::new(1), 0, address(0), storage::server(1, 0));
        process.freeze(Instant::from_secs(2));
        process.freeze(Instant::from_secs(3));
        process.freeze(Instant::from_secs(1));
        assert!(!process.try_unfreeze(Instant::from_secs(2)) && process.is_frozen());
        assert!(process.try_unfreeze(Instant::from_secs(3)) && !process.is_frozen());
        assert!(!process.try_unfreeze(Instant::from_secs(4)));
    }
}
