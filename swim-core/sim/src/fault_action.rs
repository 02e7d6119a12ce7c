//! Faults and commands represented as data, so that fault schedules can be generated at random or
//! decoded from fuzzer input.

use core::time::Duration;

use super::cluster::Cluster;
use super::link::Link;
use super::list_oracle::MAX_DEATH_REPORT_TIME;
use super::run_report::Failure;

/// Maximum length of a planned sleep, in seconds.
const MAX_SLEEP_SECS: u8 = 30;
/// Maximum backward jump of a node's clock. After such a jump, the node's timers do not fire until
/// the clock has caught up.
const MAX_BACKWARD_CLOCK_JUMP: Duration = Duration::from_secs(20);

/// A single fault or command. Node indices are taken modulo the cluster size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterAction {
    /// Advances the simulation by this many milliseconds.
    Wait(u16),
    /// Advances the simulation until the tombstones of all failures so far have expired.
    OutlastTombstones,
    /// Starts a new node that does not know any peers.
    AddNode,
    /// The first node joins the cluster, using the second as its seed.
    Join(u8, u8),
    /// A node crashes together with its host.
    Crash(u8),
    /// All hosts crash, except for those of these two nodes, which may be the same.
    CrashAllBut(u8, u8),
    /// A node leaves the cluster gracefully, and its host shuts down once it has left.
    LeaveAndExit(u8),
    /// A node's process is killed, and its host reports "port unreachable".
    Kill(u8),
    /// The first node restarts and joins through the second.
    Restart(u8, u8),
    /// The first node restarts at a new address and joins through the second.
    RestartAtAnotherAddress(u8, u8),
    /// The first node restarts on a new port and joins through the second. Its host reports the old
    /// port as closed.
    RestartOnAnotherPort(u8, u8),
    /// A node saves a snapshot.
    SaveSnapshot(u8),
    /// A node restarts from its last snapshot.
    RestartFromSnapshot(u8),
    /// The second node crashes. The first node then restarts at the second node's address and joins
    /// through the third node.
    ReuseAddress(u8, u8, u8),
    /// Starts a new node with the same ID as the first node, which keeps running. The new node
    /// joins through the second node.
    AddDuplicateId(u8, u8),
    /// A node changes its address.
    ChangeAddress(u8),
    /// A node freezes for this many milliseconds.
    Freeze(u8, u16),
    /// A node reads each packet up to this many milliseconds late. A value of 0 removes the delay.
    DelayReads(u8, u16),
    /// A node's clock jumps by this many milliseconds.
    JumpClock(u8, i32),
    /// A node leaves the cluster gracefully.
    Leave(u8),
    /// A node that has left rejoins the cluster.
    Rejoin(u8),
    /// A node announces that it will sleep for this many seconds.
    Sleep(u8, u8),
    /// A sleeping node wakes up.
    Wake(u8),
    /// A node fills its metadata with the given byte value.
    SetMetadata(u8, u8),
    /// The first node drops the second from its member table.
    Forget(u8, u8),
    /// Blocks packets from the first node to the second.
    Block(u8, u8),
    /// Blocks all packets from a node, which still receives.
    Mute(u8),
    /// Partitions the network, separating the nodes whose bit is set from all others.
    Partition(u64),
    /// Unblocks all links and heals all partitions.
    Heal,
    /// Delivers one copy of the next packet after each of these delays, in milliseconds. If the
    /// list is empty, the packet is lost.
    DelayPacket(&'static [u16]),
    /// Sets both the loss rate and the duplication rate of the default link, in permille.
    SetLoss(u8),
}

impl ClusterAction {
    /// Returns the joining node and its seed, if this action finishes with a join.
    fn joiner_and_seed(self) -> Option<(u8, u8)> {
        match self {
            Self::Join(joiner, seed)
            | Self::Restart(joiner, seed)
            | Self::RestartAtAnotherAddress(joiner, seed)
            | Self::RestartOnAnotherPort(joiner, seed)
            | Self::ReuseAddress(joiner, _, seed) => Some((joiner, seed)),
            _ => None,
        }
    }
}

impl Cluster {
    /// Applies a fault or command.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if an invariant is violated, which indicates a bug in the core.
    pub fn apply_action(&mut self, action: ClusterAction) -> Result<(), Failure> {
        let len = self.len();
        let node = |number: u8| usize::from(number) % len.max(1);
        match action {
            ClusterAction::Wait(millis) => self.run_for(Duration::from_millis(millis.into()))?,
            ClusterAction::OutlastTombstones => {
                self.run_for(self.scenario.config.tombstone_timeout + MAX_DEATH_REPORT_TIME)?;
            }
            ClusterAction::AddNode => self.add_nodes(1),
            ClusterAction::Join(..) => {}
            ClusterAction::Crash(crashed) => self.crash_host(node(crashed)),
            ClusterAction::CrashAllBut(one, other) => {
                for crashed in (0..len).filter(|&it| it != node(one) && it != node(other)) {
                    self.crash_host(crashed);
                }
            }
            ClusterAction::LeaveAndExit(leaver) => self.leave_and_exit(node(leaver))?,
            ClusterAction::Kill(killed) => self.kill_process(node(killed)),
            ClusterAction::Restart(restarted, _) => self.restart(node(restarted)),
            ClusterAction::RestartAtAnotherAddress(restarted, _) => {
                self.crash_host(node(restarted));
                self.change_address(node(restarted));
                self.restart(node(restarted));
            }
            ClusterAction::RestartOnAnotherPort(restarted, _) => {
                self.restart_on_another_port(node(restarted));
            }
            ClusterAction::SaveSnapshot(writer) => self.save_snapshot(node(writer)),
            ClusterAction::RestartFromSnapshot(restored) => {
                self.restart_from_snapshot(node(restored))
            }
            ClusterAction::ReuseAddress(restarted, former, _) => {
                self.take_over_address(node(restarted), node(former));
                self.restart(node(restarted));
            }
            ClusterAction::AddDuplicateId(owner, seed) => {
                let duplicate = self.add_node(self.id(node(owner)));
                self.join(duplicate, node(seed));
            }
            ClusterAction::ChangeAddress(moved) => self.change_address(node(moved)),
            ClusterAction::Freeze(frozen, millis) => {
                self.freeze(node(frozen), Duration::from_millis(millis.into()));
            }
            ClusterAction::DelayReads(reader, 0) => self.clear_read_delay(node(reader)),
            ClusterAction::DelayReads(reader, millis) => {
                self.delay_reads(
                    node(reader),
                    Duration::ZERO..Duration::from_millis(millis.into()),
                );
            }
            ClusterAction::JumpClock(jumper, millis) => self.jump_clock(node(jumper), millis),
            ClusterAction::Leave(leaver) => self.leave(node(leaver)),
            ClusterAction::Rejoin(returned) => self.rejoin(node(returned)),
            ClusterAction::Sleep(sleeper, seconds) => {
                let seconds = seconds % MAX_SLEEP_SECS + 1;
                self.sleep(node(sleeper), Duration::from_secs(seconds.into()));
            }
            ClusterAction::Wake(sleeper) => {
                self.with_node(node(sleeper), |node, now| node.wake(now));
            }
            ClusterAction::SetMetadata(owner, byte) => {
                self.set_metadata(node(owner), &[byte; 5]);
            }
            ClusterAction::Forget(viewer, other) => {
                self.forget_member(node(viewer), node(other));
            }
            ClusterAction::Block(from, to) => self.network.block_link(node(from), node(to)),
            ClusterAction::Mute(from) => {
                (0..len).for_each(|to| self.network.block_link(node(from), to));
            }
            ClusterAction::Partition(members) => self.partition_by_bitmask(members),
            ClusterAction::Heal => self.network.heal_partitions(),
            ClusterAction::DelayPacket(delays) => self.packet_delays = Some(delays),
            ClusterAction::SetLoss(permille) => self.set_loss_and_duplication(permille.into()),
        }
        if let Some((joiner, seed)) = action.joiner_and_seed() {
            self.join(node(joiner), node(seed));
        }
        Ok(())
    }

    fn leave_and_exit(&mut self, node: usize) -> Result<(), Failure> {
        self.leave(node);
        let timeout = self.scenario.config.leave_timeout();
        self.run_until(timeout, |cluster| cluster.processes[node].has_left())?;
        self.crash_host(node);
        Ok(())
    }

    fn partition_by_bitmask(&mut self, members: u64) {
        let is_in_group = |node: &usize| members.checked_shr(*node as u32).unwrap_or(0) & 1 == 1;
        let group: Vec<usize> = (0..self.len()).filter(is_in_group).collect();
        self.network.partition(&[&group]);
    }

    fn set_loss_and_duplication(&mut self, permille: u16) {
        let link = Link { duplication_permille: permille, ..self.network.link };
        self.network.link = link.with_loss(permille);
    }

    /// Makes a node's clock jump by `millis` milliseconds. Backward jumps are capped at 20 s. After
    /// a forward jump, the node's timers fire late. After a backward jump, the node sees a constant
    /// time until its clock has caught up.
    pub fn jump_clock(&mut self, node: usize, millis: i32) {
        let by = Duration::from_millis(millis.unsigned_abs().into());
        let process = &mut self.processes[node];
        match millis < 0 {
            true => process.clock.jump_backward(by.min(MAX_BACKWARD_CLOCK_JUMP), self.now),
            false => process.clock.jump_forward(by),
        }
        self.oracle.allow_false_deaths();
        self.list_oracle.record_node_fault(node, self.now);

        self.with_node(node, |node, now| node.handle_timeout(now));
    }
}
