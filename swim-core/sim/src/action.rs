//! Faults and commands as data, for schedules that are random or read from bytes.

use core::time::Duration;

use super::cluster::Cluster;
use super::link::Link;
use super::report::Failure;

/// Maximum length of a planned sleep, in seconds.
const SLEEP_SECS_MAX: u8 = 30;
/// Maximum jump of a clock into the past. Meanwhile no timer of its node fires.
const CLOCK_BACK_MAX: Duration = Duration::from_secs(20);

/// One fault or command. Node numbers are taken modulo the size of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Let this many milliseconds pass.
    Wait(u16),
    /// Start a new node that knows no other node.
    Add,
    /// A node joins through another one.
    Join(u8, u8),
    /// A node crashes with its host.
    Crash(u8),
    /// The process of a node is killed. Its host reports "port unreachable".
    Kill(u8),
    /// A node restarts, and joins through another one.
    Restart(u8, u8),
    /// A node restarts at another address, and joins through another one.
    RestartAtAnotherAddress(u8, u8),
    /// A node restarts on another port of its host, which reports that the former port is closed.
    RestartOnAnotherPort(u8, u8),
    /// A node saves a snapshot.
    Save(u8),
    /// A node restarts from its last snapshot.
    Restore(u8),
    /// A node restarts at the address of another node, which crashes, and joins through a third
    /// one.
    ReuseAddress(u8, u8, u8),
    /// Start a new node with the id of another one, which continues. The new node joins through a
    /// third one.
    Duplicate(u8, u8),
    /// A node changes its address.
    ChangeAddress(u8),
    /// A node freezes for this many milliseconds.
    Freeze(u8, u16),
    /// A node reads packets up to this many milliseconds late. 0 ends the delay.
    DelayReads(u8, u16),
    /// The clock of a node jumps by this many milliseconds.
    JumpClock(u8, i32),
    /// A node leaves.
    Leave(u8),
    /// A node that left rejoins.
    Rejoin(u8),
    /// A node announces a sleep of this many seconds.
    Sleep(u8, u8),
    /// A node ends its sleep.
    Wake(u8),
    /// A node sets its metadata to repetitions of this byte.
    SetMetadata(u8, u8),
    /// A node loses the table row of another one.
    Forget(u8, u8),
    /// Block packets from one node to another.
    Block(u8, u8),
    /// Partition the network: the nodes whose bit is set are separated from all others.
    Partition(u64),
    /// End all blocks and partitions.
    Heal,
    /// The next packet arrives once for each of these delays, in milliseconds. It is lost if there
    /// is none.
    DelayPacket(&'static [u16]),
    /// From now on this many of 1 000 datagrams are lost, and as many are duplicated.
    Lose(u8),
}

impl Action {
    /// The node that joins at the end, and its seed.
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
    /// An invariant was violated: a bug in the core.
    pub fn apply(&mut self, action: Action) -> Result<(), Failure> {
        let len = self.len();
        let node = |number: u8| usize::from(number) % len.max(1);
        match action {
            Action::Wait(millis) => self.run_for(Duration::from_millis(millis.into()))?,
            Action::Add => self.add_many(1),
            Action::Join(..) => {}
            Action::Crash(crashed) => self.crash(node(crashed)),
            Action::Kill(killed) => self.kill(node(killed)),
            Action::Restart(restarted, _) => self.restart(node(restarted)),
            Action::RestartAtAnotherAddress(restarted, _) => {
                self.crash(node(restarted));
                self.change_address(node(restarted));
                self.restart(node(restarted));
            }
            Action::RestartOnAnotherPort(restarted, _) => {
                self.restart_on_another_port(node(restarted));
            }
            Action::Save(writer) => self.save_snapshot(node(writer)),
            Action::Restore(restored) => self.restart_from_snapshot(node(restored)),
            Action::ReuseAddress(restarted, former, _) => {
                self.reuse_address(node(restarted), node(former));
                self.restart(node(restarted));
            }
            Action::Duplicate(owner, seed) => {
                let duplicate = self.add(self.id(node(owner)));
                self.join(duplicate, node(seed));
            }
            Action::ChangeAddress(moved) => self.change_address(node(moved)),
            Action::Freeze(frozen, millis) => {
                self.freeze(node(frozen), Duration::from_millis(millis.into()));
            }
            Action::DelayReads(fed, 0) => self.end_read_delay(node(fed)),
            Action::DelayReads(starved, millis) => {
                self.delay_reads(
                    node(starved),
                    Duration::ZERO..Duration::from_millis(millis.into()),
                );
            }
            Action::JumpClock(jumper, millis) => self.jump_clock(node(jumper), millis),
            Action::Leave(leaver) => self.leave(node(leaver)),
            Action::Rejoin(returned) => self.rejoin(node(returned)),
            Action::Sleep(sleeper, seconds) => {
                let seconds = seconds % SLEEP_SECS_MAX + 1;
                self.sleep(node(sleeper), Duration::from_secs(seconds.into()));
            }
            Action::Wake(sleeper) => {
                self.command(node(sleeper), |node, now| node.wake(now));
            }
            Action::SetMetadata(owner, byte) => {
                self.set_metadata(node(owner), &[byte; 5]);
            }
            Action::Forget(forgetful, other) => {
                self.forget(node(forgetful), node(other));
            }
            Action::Block(from, to) => self.network.block(node(from), node(to)),
            Action::Partition(members) => self.partition_by_bits(members),
            Action::Heal => self.network.heal(),
            Action::DelayPacket(delays) => self.packet_delays = Some(delays),
            Action::Lose(of_1024) => self.lose(of_1024.into()),
        }
        if let Some((joiner, seed)) = action.joiner_and_seed() {
            self.join(node(joiner), node(seed));
        }
        Ok(())
    }

    fn partition_by_bits(&mut self, members: u64) {
        let is_usable = |node: &usize| members.checked_shr(*node as u32).unwrap_or(0) & 1 == 1;
        let group: Vec<usize> = (0..self.len()).filter(is_usable).collect();
        self.network.partition(&[&group]);
    }

    fn lose(&mut self, permille: u16) {
        let link = Link { duplication_permille: permille, ..self.network.link };
        self.network.link = link.losing(permille);
    }

    /// Lets the clock of a node jump by this many milliseconds, at most 20 s into the past. After a
    /// jump ahead, deadlines are late. After a jump back, the node sees a constant time until its
    /// clock has caught up.
    pub fn jump_clock(&mut self, node: usize, millis: i32) {
        let by = Duration::from_millis(millis.unsigned_abs().into());
        let process = &mut self.processes[node];
        match millis < 0 {
            true => process.clock.step_back(by.min(CLOCK_BACK_MAX), self.now),
            false => process.clock.step_ahead(by),
        }
        self.oracle.allow_false_deaths();
        self.command(node, |node, now| node.handle_timeout(now));
    }
}
