//! Commands to the nodes of a cluster, and faults.

use core::ops::Range;
use core::time::Duration;

use swim_messages::Messages;
use swim_protocol::{Identity, Incarnation, Instant, Layered, Node, NodeId};
use swim_state::{Replica, ReplicaConfig};
use swim_trace::{Recording, Traced};

use super::clock::Clock;
use super::cluster::Cluster;
use super::key_holder::nonces;
use super::messaging::capabilities;
use super::oracle::Violation;
use super::process::{LayeredNode, Process};
use super::queue::Scheduled;
use super::report::Step;
use super::scenario::{SimAddress, address, address_number};
use super::storage::SimStorage;

/// After this time, all members know the new address of a node.
const RELOCATION_TIME: Duration = Duration::from_secs(30);
/// The Unix time at the start of a run.
pub(super) const UNIX_TIME: Duration = Duration::from_secs(1_800_000_000);
/// Clocks start anywhere in the first eleven days of their epoch.
const EPOCH_BITS: u32 = 40;

impl Cluster {
    /// Adds and starts a node at an address of its own. Returns its index.
    pub fn add(&mut self, id: NodeId) -> usize {
        self.add_with(id, self.scenario.storage)
    }

    /// Adds a node as [`add`](Self::add) does, with `storage` instead of that of the scenario.
    pub fn add_with(&mut self, id: NodeId, storage: SimStorage) -> usize {
        let index = self.processes.len();
        let address = self.claim_address(index);
        let place = self.oracle.add_viewer(id);
        self.processes.push(Process::new(id, place, address, storage));
        self.start(index);
        index
    }

    /// Adds `count` nodes with ids as long as random ones.
    pub fn add_many(&mut self, count: usize) {
        for _ in 0..count {
            let id = self.random_id();
            self.add(id);
        }
    }

    /// An id as long as random ones, drawn anew each time.
    pub fn random_id(&mut self) -> NodeId {
        NodeId::from_random(self.rng.next_u64())
    }

    /// Lets a node join through the address of another. Returns false if the node is down or
    /// frozen.
    pub fn join(&mut self, node: usize, seed: usize) -> bool {
        let seed = self.processes[seed].address;
        let taken = self.command(node, |node, now| node.join(seed, now).is_ok()) == Some(true);
        if taken {
            self.processes[node].seeds.push(seed);
        }
        taken
    }

    /// Lets all other nodes join through one node.
    pub fn join_all(&mut self, seed: usize) {
        for node in (0..self.processes.len()).filter(|&node| node != seed) {
            self.join(node, seed);
        }
    }

    /// Ends a process and its host: packets to it are lost.
    pub fn crash(&mut self, node: usize) {
        self.stop(node, false);
    }

    /// Ends a process, but not its host. The host answers packets to the process with [port
    /// unreachable](Traced::handle_port_unreachable), and these answers can be lost.
    pub fn kill(&mut self, node: usize) {
        self.stop(node, true);
    }

    /// Restarts a process with the same id at incarnation 0. Crashes it first if it is running. It
    /// knows no other node: let it [`join`](Self::join), or [restart it from a
    /// snapshot](Self::restart_from_snapshot).
    pub fn restart(&mut self, node: usize) {
        self.crash(node);
        self.start(node);
    }

    /// Gives a node a new address, at once if it is running, otherwise with its next start. Does
    /// nothing while it is frozen.
    pub fn change_address(&mut self, node: usize) {
        if self.processes[node].is_frozen() {
            return;
        }
        // If two nodes change their addresses at about the same time, there may be no third one
        // that tells them the new ones: it has failed, or does not know both. And a node whose
        // welcome has not arrived has no member to tell.
        if self.has_moved_lately() || self.node(node).is_some_and(Node::is_alone) {
            self.oracle.allow_false_deaths();
        }
        self.moved_at = Some(self.now);
        let address = self.claim_address(node);
        self.processes[node].address = address;
        self.command(node, |node, now| node.set_address(address, now));
    }

    /// Whether some members may not know yet where a node is.
    fn has_moved_lately(&self) -> bool {
        self.moved_at.is_some_and(|at| self.now.since(at) < RELOCATION_TIME)
    }

    /// [Restarts](Self::restart) a process on another port. Its host reports that the former port
    /// is closed.
    pub fn restart_on_another_port(&mut self, node: usize) {
        self.kill(node);
        self.processes[node].address = self.claim_port(node);
        self.start(node);
    }

    /// Crashes two nodes, and gives the address of the second one to the first one, as with
    /// short-lived containers. The second one gets a new address with its next start.
    pub fn reuse_address(&mut self, node: usize, former: usize) {
        self.crash(node);
        self.crash(former);
        if node == former {
            return;
        }
        let address = self.processes[former].address;
        self.processes[former].address = self.claim_address(former);
        self.release_host(node);
        self.processes[node].address = address;
        self.hosts[address_number(address) - 1] = Some(node);
    }

    /// Freezes a process. Packets to it wait. When it continues, it reads them before its timers
    /// fire.
    pub fn freeze(&mut self, node: usize, duration: Duration) {
        let until = self.now.after(duration);
        if self.processes[node].node.is_none() {
            return;
        }
        self.processes[node].freeze(until);
        self.queue.push(until, Scheduled::Wake { process: node as u32 });
        self.oracle.allow_false_deaths();
        self.recorder.step(self.now, node, Step::Froze);
    }

    /// Lets a node announce a [sleep](Traced::sleep). Returns whether it accepted the command. From
    /// [`Event::Asleep`](swim_protocol::Event::Asleep) on it only answers, until it is [switched
    /// off](Self::switch_off).
    pub fn sleep(&mut self, node: usize, duration: Duration) -> bool {
        self.command(node, |node, now| node.sleep(duration, now).is_ok()) == Some(true)
    }

    /// The announced end of the sleep of a node. `None` if it is awake.
    pub fn sleeps_until(&self, node: usize) -> Option<Instant> {
        let process = &self.processes[node];
        let sleeper = process.node.as_ref().filter(|node| node.local().asleep)?;
        Some(process.clock.moment(sleeper.poll_timeout()?))
    }

    /// Freezes a process with its radio off: packets to it are lost. After its [announced
    /// sleep](Self::sleeps_until), other nodes may declare it dead.
    pub fn switch_off(&mut self, node: usize, until: Instant) {
        if self.processes[node].node.is_none() {
            return;
        }
        if self.sleeps_until(node).is_none_or(|announced| announced < until) {
            self.oracle.allow_false_deaths();
        }
        self.processes[node].switch_off(until);
        self.queue.push(until, Scheduled::Wake { process: node as u32 });
        self.recorder.step(self.now, node, Step::Froze);
    }

    /// Delays each read of a node by a random time from `read_delay` (at most 71 minutes wide), so
    /// that packets are reordered. Continues after a restart.
    pub fn delay_reads(&mut self, node: usize, read_delay: Range<Duration>) {
        self.processes[node].read_delay_range = Some((read_delay.start, read_delay.end));
        self.oracle.allow_false_deaths();
    }

    /// Ends [`delay_reads`](Self::delay_reads).
    pub fn end_read_delay(&mut self, node: usize) {
        self.processes[node].read_delay_range = None;
    }

    /// Lets a node leave, after it has flushed its layers. Its process runs until it is crashed.
    pub fn leave(&mut self, node: usize) {
        self.command_layered(node, |node, now| node.leave(now));
    }

    /// Lets a node that left rejoin.
    pub fn rejoin(&mut self, node: usize) {
        self.command(node, |node, now| node.rejoin(now));
    }

    /// Sets the metadata of a node. Returns whether it accepted the command.
    pub fn set_metadata(&mut self, node: usize, metadata: &[u8]) -> bool {
        self.command(node, |node, now| node.set_metadata(metadata, now).is_ok()) == Some(true)
    }

    /// Removes the row of one node from the table of another. Returns false while events about it
    /// are pending.
    pub fn forget(&mut self, node: usize, other: usize) -> bool {
        let id = self.processes[other].id;
        self.oracle.forget_view(node);
        self.command(node, |node, _| node.forget(id)) == Some(true)
    }

    /// Calls any method of a node, and polls its output. Returns `None` without a call if the
    /// process is down or frozen.
    pub fn command<R>(
        &mut self,
        node: usize,
        method: impl FnOnce(&mut Traced<SimAddress, SimStorage>, Instant) -> R,
    ) -> Option<R> {
        self.command_layered(node, |layered, now| method(&mut layered.node, now))
    }

    pub(super) fn command_layered<R>(
        &mut self,
        node: usize,
        method: impl FnOnce(&mut LayeredNode, Instant) -> R,
    ) -> Option<R> {
        let process = &mut self.processes[node];
        if !process.is_responsive() {
            return None;
        }
        let now = process.clock.local(self.now);
        let answer = method(process.node.as_mut()?, now);
        self.recorder.step(self.now, node, Step::Commanded);
        let outcome = self.drain(node).and_then(|()| self.settle(node));
        self.record_outcome(node, outcome);
        Some(answer)
    }

    fn stop(&mut self, node: usize, host_lives: bool) {
        // It may be the only one that knows the new address of another node.
        if self.has_moved_lately() {
            self.oracle.allow_false_deaths();
        }
        self.interrupt_save(node);
        let process = &mut self.processes[node];
        while let Some(flight) = process.next_inbound() {
            self.queue.end_flight(flight);
        }
        self.exited_stats.extend(process.node.as_ref().map(|node| node.stats().widened()));
        let has_left = self.scenario.leaves_arrive && process.has_left();
        if process.stop(host_lives) {
            self.oracle.update(process.place, Incarnation::default(), has_left);
            self.oracle.forget_view(node);
            let step = if host_lives { Step::Killed } else { Step::Crashed };
            self.recorder.step(self.now, node, step);
        }
    }

    fn claim_address(&mut self, node: usize) -> SimAddress {
        self.release_host(node);
        self.claim_port(node)
    }

    fn release_host(&mut self, node: usize) {
        for host in self.hosts.iter_mut().filter(|host| **host == Some(node)) {
            *host = None;
        }
    }

    /// Adds an address to a host.
    fn claim_port(&mut self, node: usize) -> SimAddress {
        let number = self.network.next_address(node).unwrap_or(self.hosts.len() as u32 + 1);
        if self.hosts.len() < number as usize {
            self.hosts.resize(number as usize, None);
        }
        self.hosts[number as usize - 1] = Some(node);
        address(number)
    }

    fn start(&mut self, index: usize) {
        let process = &self.processes[index];
        self.start_as(index, Identity::new(process.id, process.address));
    }

    pub(super) fn start_as(&mut self, index: usize, identity: Identity<'_, SimAddress>) {
        let capabilities = capabilities(&self.scenario);
        let identity = Identity { capabilities, ..identity };
        let drift_range = self.scenario.drift_ppm_max as usize * 2 + 1;
        let drift_ppm = self.rng.below(drift_range) as i32 - self.scenario.drift_ppm_max as i32;
        let clock = Clock::new(self.rng.next_u64() >> (64 - EPOCH_BITS), drift_ppm);
        let storage = self.processes[index].storage;
        let (secret, now) = (self.rng.next_u64().into(), clock.local(self.now));
        let recording = self.trace.clone().map(|trace| Recording::new(trace, index as u32));
        let config = self.scenario.config;
        let node = Traced::new(identity, config, storage, secret, now, recording).ok();
        let outcome = match node.and_then(|node| self.equipped(node, index, now)) {
            Some(node) => {
                self.note_rival(index);
                let run = (node.id(), node.local().generation);
                let messages = self.scenario.messaging.map(|messaging| {
                    let (settings, memory) = messaging(index);
                    Messages::new(settings, memory, run, self.rng.next_u64(), now)
                });
                let replica = self.scenario.state.map(|limits| {
                    let config = ReplicaConfig { limits, ..ReplicaConfig::default() };
                    let unix_time = UNIX_TIME + self.now.since(Instant::ZERO);
                    Replica::new(&node, config, self.rng.next_u64(), unix_time, now)
                });
                let views = self.start_views(index, &node, now);
                let layers = (messages, (replica, views));
                self.processes[index].start(Layered::new(node, layers), clock);
                self.recorder.step(self.now, index, Step::Started);
                self.drain(index).and_then(|()| self.settle(index))
            }
            None => Err(Violation::NotCreated),
        };
        self.record_outcome(index, outcome);
    }

    /// Gives a node its keys from the scenario.
    fn equipped(
        &mut self,
        mut node: Traced<SimAddress, SimStorage>,
        index: usize,
        now: Instant,
    ) -> Option<Traced<SimAddress, SimStorage>> {
        let Some(keys) = self.scenario.keys else { return Some(node) };
        let (ring, encryption_mode) = keys(index);
        self.key_holder.learn(&ring, self.now);
        let nonces = nonces(self.rng.next_u64(), self.now);
        node.set_keys(ring, encryption_mode, nonces, now).ok()?;
        Some(node)
    }

    fn note_rival(&mut self, index: usize) {
        if self.oracle.ids_are_distinct() {
            return;
        }
        let place = self.processes[index].place;
        let holds_it = |process: &Process| process.place == place && process.node.is_some();
        if self.processes.iter().any(holds_it) {
            self.oracle.contest(place);
        }
    }
}
