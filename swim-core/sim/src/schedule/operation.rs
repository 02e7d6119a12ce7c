//! Faults and commands as data. The fuzzer and the generator draw variants from the derived
//! [`Arbitrary`] implementation, so a new one is tested without further changes. Those that it
//! skips need a certain place in a schedule, and only the generator places them.

use core::fmt;
use core::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::late_loop::LateLoop;
use crate::name::Name;

/// One fault or command in a [`Schedule`](super::Schedule).
///
/// A command has no effect on a member that is down or frozen. A member that restarts while it is
/// running crashes first. A `seed` is the member through which another one joins.
#[derive(Clone, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
#[non_exhaustive]
pub enum Operation {
    /// Virtual time passes.
    Wait {
        #[arbitrary(with = millis)]
        millis: u32,
    },
    /// Virtual time passes until the tombstones of all failures so far have expired.
    OutlastTombstones,
    /// A new member starts, and joins if it has a seed.
    AddMember { seed: Option<Name> },
    /// A second process with the ID of `original` starts at another address, and joins.
    AddDuplicate { original: Name, seed: Name },
    /// A member gets another seed.
    Join { member: Name, seed: Name },
    /// A member crashes together with its host.
    Crash { member: Name },
    /// All hosts crash, except for those of the two survivors, which may be the same.
    CrashAllBut { survivors: [Name; 2] },
    /// A member's process is killed, and its host reports "port unreachable".
    Kill { member: Name },
    /// A member restarts without any saved state.
    Restart { member: Name, seed: Name },
    /// A member restarts on another host.
    RestartAtNewAddress { member: Name, seed: Name },
    /// A member restarts on another port. Its host reports the old port as closed.
    RestartOnNewPort { member: Name, seed: Name },
    /// `former` crashes, and `member` restarts at its address, as happens with containers.
    RestartAtAddressOf { member: Name, former: Name, seed: Name },
    /// A member saves its epoch and its peers.
    SaveSnapshot { member: Name },
    /// A member restarts from its last snapshot, without a seed.
    RestartFromSnapshot { member: Name },
    /// A running member gets a new address.
    ChangeAddress { member: Name },
    /// A member's process is paused. It reads the packets of that time when it resumes.
    Freeze {
        member: Name,
        #[arbitrary(with = millis)]
        millis: u32,
    },
    /// A member reads each packet up to `max_millis` late. A value of 0 ends the delay.
    DelayReads {
        member: Name,
        #[arbitrary(with = read_delay)]
        max_millis: u16,
    },
    /// A member's clock jumps forward, or backward by at most 20 s.
    JumpClock {
        member: Name,
        #[arbitrary(with = clock_jump)]
        millis: i32,
    },
    /// A member leaves, and its process keeps running.
    Leave { member: Name },
    /// A member leaves, and its host shuts down when the leave is complete.
    LeaveAndExit { member: Name },
    /// A member that has left rejoins.
    Rejoin { member: Name },
    /// A member announces a sleep.
    Sleep {
        member: Name,
        #[arbitrary(with = sleep_time)]
        seconds: u16,
    },
    /// A sleeping member wakes early.
    Wake { member: Name },
    /// A member sets its metadata to five times `byte`.
    SetMetadata { member: Name, byte: u8 },
    /// A row disappears from a member's table without an event, so that anti-entropy must repair
    /// it. No real fault does this.
    #[doc(hidden)]
    Forget { member: Name, forgotten: Name },
    /// A link fails in one direction.
    Block { from: Name, to: Name },
    /// All packets from a member are lost, but it still receives.
    Mute { member: Name },
    /// Like `Mute`, but the member's driver knows that its link is down, and leaves the packets in
    /// the node, as on a board.
    StopPolling { member: Name },
    /// The members on `side` are partitioned from all others. This replaces an earlier partition.
    Partition {
        #[arbitrary(with = side)]
        side: Vec<Name>,
    },
    /// Ends every `Block`, `Mute`, `StopPolling`, `Partition` and `Reject`.
    Heal,
    /// All links lose and duplicate packets at these rates.
    SetLoss {
        #[arbitrary(with = rate)]
        loss_permille: u16,
        #[arbitrary(with = rate)]
        duplication_permille: u16,
    },
    /// An operator takes the next `steps` of a key rotation, if the cluster is encrypted. In one
    /// step, one node adds the new key, uses it, or removes the old one. A frozen node holds up
    /// the rotation, and two probe intervals pass before the first removal.
    RotateKeys {
        #[arbitrary(with = key_steps)]
        steps: u8,
    },
    /// A member's firewall responds to all packets with "port unreachable". It can still send.
    #[arbitrary(skip)]
    Reject { member: Name },
    /// From now on, all hosts limit the rate of their ICMP errors as Linux does.
    #[arbitrary(skip)]
    LimitIcmp,
    /// A member's event loop runs late until all faults end, also after a restart.
    #[doc(hidden)]
    #[arbitrary(skip)]
    RunLate { member: Name, late_loop: LateLoop },
    /// A member changes its metadata every `millis` until all faults end, also after a restart.
    #[doc(hidden)]
    #[arbitrary(skip)]
    KeepChangingMetadata { member: Name, millis: u32 },
    /// A member limits its wait for a first peer, also after a restart.
    #[doc(hidden)]
    #[arbitrary(skip)]
    StartAloneAfter { member: Name, millis: u32 },
    /// A member acks and relays, but its nacks are lost until all faults end, also after a restart.
    #[doc(hidden)]
    #[arbitrary(skip)]
    DropNacks { member: Name },
    /// An operator calls `force_leave` on a member, for all members that it lists as dead.
    #[doc(hidden)]
    #[arbitrary(skip)]
    RemoveDead { member: Name },
    /// Virtual time passes until all crashes so far are reported, or their time limits have passed.
    #[doc(hidden)]
    #[arbitrary(skip)]
    AwaitReports,
}

/// Draws a scale first, so that a fault is as likely to fall within a round trip or a suspicion as
/// after a timeout.
pub(super) fn millis(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u32> {
    let max = *bytes.choose(&[20, 1_000, 3_000, 8_000, 25_000, 60_000])?;
    Ok(u32::from(bytes.arbitrary::<u16>()?) % max + 1)
}

/// Longer delays would inflate the RTT estimates to seconds, which take minutes to recover.
fn read_delay(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u16> {
    bytes.int_in_range(0..=400)
}

fn clock_jump(bytes: &mut Unstructured<'_>) -> arbitrary::Result<i32> {
    bytes.int_in_range(-20_000..=60_000)
}

fn sleep_time(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u16> {
    bytes.int_in_range(1..=30)
}

fn side(bytes: &mut Unstructured<'_>) -> arbitrary::Result<Vec<Name>> {
    let len = *bytes.choose(&[1, 1, 1, 2, 2, 3, 4, 16])?;
    (0..len).map(|_| bytes.arbitrary()).collect()
}

fn rate(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u16> {
    bytes.int_in_range(0..=255)
}

/// The most steps take a small cluster through more keys than a node has capacity for.
pub(super) fn key_steps(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u8> {
    bytes.choose(&[1, 2, 3, 5, 8, 13, 21, 100]).copied()
}

impl Cluster {
    /// Applies a fault or command, and adds it to the timeline in a failure report.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if an invariant is violated while time passes.
    pub fn apply(&mut self, operation: &Operation) -> Result<(), Failure> {
        use Operation::*;
        if !matches!(operation, Wait { .. } | OutlastTombstones | AwaitReports) {
            let new = operation.adds_node().then_some(Name(self.len()));
            let subject = new.map(|name| format!("{name} ")).unwrap_or_default();
            self.narrate(format!("{subject}{operation}"));
        }
        match *operation {
            Wait { millis } => self.run_for(Duration::from_millis(millis.into()))?,
            OutlastTombstones => {
                self.run_for(self.scenario.config.tombstone_timeout + self.limits.report)?;
            }
            AddMember { seed } => {
                self.add_nodes(1);
                if let Some(seed) = seed {
                    self.join(self.len() - 1, seed.0);
                }
            }
            AddDuplicate { original, seed } => {
                let duplicate = self.add_node(self.id(original.0));
                self.join(duplicate, seed.0);
            }
            Join { member, seed } => _ = self.join(member.0, seed.0),
            Crash { member } => self.crash_host(member.0),
            CrashAllBut { survivors } => {
                for node in (0..self.len()).filter(|&node| !survivors.contains(&Name(node))) {
                    self.crash_host(node);
                }
            }
            Kill { member } => self.kill_process(member.0),
            Restart { member, seed } => {
                self.restart(member.0);
                self.join(member.0, seed.0);
            }
            RestartAtNewAddress { member, seed } => {
                self.crash_host(member.0);
                self.change_address(member.0);
                self.restart(member.0);
                self.join(member.0, seed.0);
            }
            RestartOnNewPort { member, seed } => {
                self.restart_on_another_port(member.0);
                self.join(member.0, seed.0);
            }
            RestartAtAddressOf { member, former, seed } => {
                self.take_over_address(member.0, former.0);
                self.restart(member.0);
                self.join(member.0, seed.0);
            }
            SaveSnapshot { member } => self.save_snapshot(member.0),
            RestartFromSnapshot { member } => self.restart_from_snapshot(member.0),
            ChangeAddress { member } => self.change_address(member.0),
            Freeze { member, millis } => {
                self.freeze(member.0, Duration::from_millis(millis.into()))
            }
            DelayReads { member, max_millis: 0 } => self.clear_read_delay(member.0),
            DelayReads { member, max_millis } => {
                self.delay_reads(
                    member.0,
                    Duration::ZERO..Duration::from_millis(max_millis.into()),
                );
            }
            JumpClock { member, millis } => self.jump_clock(member.0, millis),
            Leave { member } => self.leave(member.0),
            LeaveAndExit { member } => self.leave_and_exit(member.0)?,
            Rejoin { member } => self.rejoin(member.0),
            Sleep { member, seconds } => {
                self.sleep(member.0, Duration::from_secs(seconds.into()));
            }
            Wake { member } => _ = self.with_node(member.0, |node, now| node.wake(now)),
            SetMetadata { member, byte } => _ = self.set_metadata(member.0, &[byte; 5]),
            Forget { member, forgotten } => _ = self.forget_member(member.0, forgotten.0),
            Block { from, to } => self.network.block_link(from.0, to.0),
            Mute { member } => (0..self.len()).for_each(|to| self.network.block_link(member.0, to)),
            StopPolling { member } => self.network.stop_polling(member.0),
            Partition { ref side } => {
                let side: Vec<_> = side.iter().map(|name| name.0).collect();
                self.network.partition(&[&side]);
            }
            Heal => {
                self.network.heal_partitions();
                self.network.stop_rejecting();
            }
            Reject { member } => self.network.reject_inbound(member.0),
            LimitIcmp => self.limits_icmp = true,
            SetLoss { loss_permille, duplication_permille } => {
                self.network.link.loss_permille = loss_permille;
                self.network.link.duplication_permille = duplication_permille;
            }
            RotateKeys { steps } => self.rotate_keys(steps)?,
            RunLate { member, late_loop } => {
                self.processes[member.0].late_loop = Some(late_loop);
                self.oracle.allow_false_deaths();
            }
            KeepChangingMetadata { member, millis } => {
                let interval = Duration::from_millis(millis.max(1).into());
                if self.processes[member.0].metadata_interval.replace(interval).is_none() {
                    self.keep_changing_metadata(member.0, 0);
                }
            }
            StartAloneAfter { member, millis } => {
                let timeout = Duration::from_millis(millis.into());
                self.processes[member.0].start_alone_after = Some(timeout);
                self.with_node(member.0, |node, _| node.start_alone_after(timeout));
                if let Some(observers) = &mut self.observers {
                    observers.record_start_alone_timeout(member.0);
                }
            }
            DropNacks { member } => self.processes[member.0].drops_nacks = true,
            RemoveDead { member } => self.remove_dead_members(member.0),
            AwaitReports => self.await_crash_reports()?,
        }
        Ok(())
    }

    fn keep_changing_metadata(&mut self, node: usize, byte: u8) {
        let Some(interval) = self.processes[node].metadata_interval else { return };
        self.set_metadata(node, &[byte; 5]);
        let due = self.now + interval;
        let at = self.processes[node].late_loop.map_or(due, |it| it.next_run(due));
        // The values rise and fall, because the merge breaks a tie by content.
        let next = byte.wrapping_add(101);
        self.queue.push_callback(
            at,
            node,
            Box::new(move |it| it.keep_changing_metadata(node, next)),
        );
    }

    fn leave_and_exit(&mut self, node: usize) -> Result<(), Failure> {
        self.leave(node);
        let timeout = self.scenario.config.leave_timeout;
        let end = self.now.saturating_add(timeout);
        // Each step checks all lists, which is costly.
        let step = if self.node(node).is_some() { self.limits.interval / 100 } else { timeout };
        while self.now < end && !self.processes[node].has_left() {
            self.run_for(step)?;
        }
        self.crash_host(node);
        Ok(())
    }
}

impl Operation {
    pub(super) fn adds_node(&self) -> bool {
        matches!(self, Self::AddMember { .. } | Self::AddDuplicate { .. })
    }

    /// Multiplies the operation's time by `factor`.
    pub(super) fn stretch(&mut self, factor: u16) {
        match self {
            Self::Wait { millis }
            | Self::Freeze { millis, .. }
            | Self::KeepChangingMetadata { millis, .. }
            | Self::StartAloneAfter { millis, .. } => *millis *= u32::from(factor),
            Self::RunLate { late_loop, .. } => {
                late_loop.blocked_millis *= u32::from(factor);
                late_loop.free_millis *= u32::from(factor);
                late_loop.phase_millis *= u32::from(factor);
            }
            Self::JumpClock { millis, .. } => *millis *= i32::from(factor),
            Self::DelayReads { max_millis: time, .. } | Self::Sleep { seconds: time, .. } => {
                *time *= factor;
            }
            _ => {}
        }
    }

    /// Returns every name in the operation.
    pub(super) fn names_mut(&mut self) -> Vec<&mut Name> {
        use Operation::*;
        match self {
            Wait { .. }
            | OutlastTombstones
            | Heal
            | LimitIcmp
            | SetLoss { .. }
            | RotateKeys { .. }
            | AwaitReports => Vec::new(),
            AddMember { seed } => seed.iter_mut().collect(),
            Crash { member }
            | Kill { member }
            | SaveSnapshot { member }
            | RestartFromSnapshot { member }
            | ChangeAddress { member }
            | Freeze { member, .. }
            | DelayReads { member, .. }
            | JumpClock { member, .. }
            | Leave { member }
            | LeaveAndExit { member }
            | Rejoin { member }
            | Sleep { member, .. }
            | Wake { member }
            | SetMetadata { member, .. }
            | RunLate { member, .. }
            | KeepChangingMetadata { member, .. }
            | StartAloneAfter { member, .. }
            | DropNacks { member }
            | RemoveDead { member }
            | Mute { member }
            | Reject { member }
            | StopPolling { member } => vec![member],
            AddDuplicate { original: one, seed: other }
            | Join { member: one, seed: other }
            | CrashAllBut { survivors: [one, other] }
            | Restart { member: one, seed: other }
            | RestartAtNewAddress { member: one, seed: other }
            | RestartOnNewPort { member: one, seed: other }
            | Forget { member: one, forgotten: other }
            | Block { from: one, to: other } => vec![one, other],
            RestartAtAddressOf { member, former, seed } => vec![member, former, seed],
            Partition { side } => side.iter_mut().collect(),
        }
    }
}

/// Describes the operation as a line of a report. The name of a new node is not part of the
/// operation, so the description of one that adds a node has no subject.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use Operation::*;
        match self {
            Wait { millis } => write!(f, "{millis} ms pass"),
            OutlastTombstones => write!(f, "all tombstones expire"),
            AddMember { seed: None } => write!(f, "starts without a seed"),
            AddMember { seed: Some(seed) } => write!(f, "starts, with {seed} as its seed"),
            AddDuplicate { original, seed } => {
                write!(f, "starts with {original}'s ID, and {seed} as its seed")
            }
            Join { member, seed } => write!(f, "{member} joins through {seed}"),
            Crash { member } => write!(f, "{member} crashes with its host"),
            CrashAllBut { survivors: [one, other] } if one == other => {
                write!(f, "all hosts crash, except for {one}")
            }
            CrashAllBut { survivors: [one, other] } => {
                write!(f, "all hosts crash, except for {one} and {other}")
            }
            Kill { member } => write!(f, "{member}'s process is killed"),
            Restart { member, seed } => write!(f, "{member} restarts, with {seed} as its seed"),
            RestartAtNewAddress { member, seed } => {
                write!(f, "{member} restarts at a new address, with {seed} as its seed")
            }
            RestartOnNewPort { member, seed } => {
                write!(f, "{member} restarts on a new port, with {seed} as its seed")
            }
            RestartAtAddressOf { member, former, seed } => {
                write!(f, "{member} restarts at {former}'s address, with {seed} as its seed")
            }
            SaveSnapshot { member } => write!(f, "{member} saves a snapshot"),
            RestartFromSnapshot { member } => write!(f, "{member} restarts from its snapshot"),
            ChangeAddress { member } => write!(f, "{member} moves to a new address"),
            Freeze { member, millis } => write!(f, "{member} freezes for {millis} ms"),
            DelayReads { member, max_millis } => {
                write!(f, "{member} starts to read packets up to {max_millis} ms late")
            }
            JumpClock { member, millis } => write!(f, "{member}'s clock jumps by {millis:+} ms"),
            Leave { member } => write!(f, "{member} leaves"),
            LeaveAndExit { member } => write!(f, "{member} leaves, and then shuts down"),
            Rejoin { member } => write!(f, "{member} rejoins"),
            Sleep { member, seconds } => write!(f, "{member} announces a sleep of {seconds} s"),
            Wake { member } => write!(f, "{member} wakes"),
            SetMetadata { member, byte } => write!(f, "{member} fills its metadata with {byte}"),
            Forget { member, forgotten } => write!(f, "{member} loses its row of {forgotten}"),
            Block { from, to } => write!(f, "the link from {from} to {to} fails"),
            Mute { member } => write!(f, "{member} can no longer send"),
            StopPolling { member } => write!(f, "{member}'s driver stops polling for packets"),
            Partition { side } => write!(f, "a partition separates {side:?} from the others"),
            Reject { member } => write!(f, "{member}'s firewall starts to reject all packets"),
            LimitIcmp => write!(f, "hosts start to limit their ICMP errors"),
            Heal => write!(f, "all links and partitions heal"),
            SetLoss { loss_permille: loss, duplication_permille: duplication } => {
                write!(f, "links start to lose {loss} and duplicate {duplication} in 1000 packets")
            }
            RotateKeys { steps } => write!(f, "the key rotation advances by {steps} steps"),
            RunLate { member, late_loop } => write!(f, "{member} starts to run in a {late_loop:?}"),
            KeepChangingMetadata { member, millis } => {
                write!(f, "{member} starts to change its metadata every {millis} ms")
            }
            StartAloneAfter { member, millis } => {
                write!(f, "{member} may start alone after {millis} ms")
            }
            DropNacks { member } => write!(f, "{member} stops sending nacks"),
            RemoveDead { member } => write!(f, "{member} removes the members that are dead to it"),
            AwaitReports => write!(f, "time passes until all crashes are reported"),
        }
    }
}
