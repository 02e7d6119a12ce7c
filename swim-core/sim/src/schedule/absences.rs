//! Templates for the operations of a stateful service and of sleeping devices, which independent
//! operations rarely line up to.

use super::generator::Generator;
use super::{Machines, Schedule};
use crate::faults::operation;
use crate::faults::operation::Operation::{self, *};
use crate::name::Name;
use crate::trials::final_checks::FinalCheck;

/// An absence that outlasts any schedule.
const LONG_STOP_SECONDS: u32 = 8_000;
/// The pause tolerance of a store, as a percentage of the preset's: five minutes on a LAN.
const STORE_TOLERANCE_PERCENT: u16 = 6_000;

impl Generator {
    /// Inserts one template among the operations, in most cases for a cluster of servers.
    pub(super) fn add_absences(&mut self, schedule: &mut Schedule) {
        let setup = &mut schedule.setup;
        if !self.one_in(4) {
            (setup.machines, setup.rows) = (Machines::Servers, setup.rows.max(64));
        }
        let mut members: Vec<_> = (0..setup.members.into()).map(Name).collect();
        self.shuffle(&mut members);
        let mut operations = match self.rng.below(11) {
            0 | 8 => self.replacement(&members),
            1 | 9 => self.scale_down(&members),
            2 | 3 => self.stop_and_ordered_start(&members),
            4 => self.return_behind_partition(&members),
            5 => self.departure_after_start(&members),
            6 => self.departure_with_backlog(&members),
            7 => self.gateway_of_sleepers(&members),
            _ => self.long_outage(&members),
        };
        let has_crash = operations.iter().any(|it| matches!(it, Crash { .. } | Kill { .. }));
        if self.one_in(if has_crash { 2 } else { 8 }) {
            setup.tolerance_percents = [STORE_TOLERANCE_PERCENT; 3];
            // A trial would last for hours.
            schedule.final_checks.retain(|it| !matches!(it, FinalCheck::Liveness(_)));
        }
        for _ in 0..self.pick(&[0, 0, 1, 3]) {
            operations.insert(self.rng.below(operations.len() + 1), self.any());
        }
        operations.retain(|it| *it != OutlastTombstones);
        let template = Schedule { setup: *setup, operations, ..Schedule::default() }.stretched();
        if self.one_in(2) {
            // Later operations often repair what the template has provoked.
            schedule.operations.clear();
        }
        let len = schedule.operations.len();
        let anywhere = self.rng.below(len + 1);
        // Few members still run after most schedules.
        let position = self.pick(&[0, 0, anywhere, len]);
        schedule.operations.splice(position..position, template.operations);
    }

    /// Starts a process with a member's ID, and then stops or kills that member.
    fn replacement(&mut self, members: &[Name]) -> Vec<Operation> {
        let (member, seed) = (members[0], members[1]);
        let overlap = self.pick(&[0, 1, 300, 5_000, 40_000]);
        let exit = match self.rng.below(4) {
            0 => Crash { member },
            1 => Kill { member },
            _ => self.stop(member),
        };
        let millis = self.pick(&[1_000, 200_000]);
        vec![
            AddDuplicate { original: member, seed },
            Wait { millis: overlap },
            exit,
            Wait { millis },
        ]
    }

    /// Stops all members but a few. An operator may remove them, the survivor may be cut off, and
    /// one may return.
    fn scale_down(&mut self, members: &[Name]) -> Vec<Operation> {
        let survivors = self.pick(&[1, 1, 2]).min(members.len() - 1);
        let (member, stopped) = (members[0], &members[survivors..]);
        let mut operations = Vec::new();
        for &stopped in stopped {
            operations.extend([self.stop(stopped), Wait { millis: self.pick(&[1, 3_000]) }]);
        }
        operations.push(self.wait());
        if self.one_in(3) {
            operations.extend([Partition { side: vec![member] }, Wait { millis: 90_000 }, Heal]);
        }
        if self.one_in(2) {
            operations.extend(stopped.iter().map(|&target| Remove { member, target }));
        }
        operations.push(self.wait());
        let member = stopped[0];
        match self.rng.below(3) {
            // Its snapshot still has the others.
            0 => operations.extend([RestartFromSnapshot { member }, self.wait()]),
            // It knows of no member.
            1 => operations.push(Restart { member, seed: member }),
            _ => {}
        }
        operations
    }

    /// Stops the whole cluster, and starts its members one by one. One may never return, and one
    /// may have only an old state file, because it has crashed.
    fn stop_and_ordered_start(&mut self, members: &[Name]) -> Vec<Operation> {
        let mut operations = Vec::new();
        if self.one_in(4) {
            let member = members[0];
            operations.extend([SaveSnapshot { member }, self.wait(), Crash { member }]);
        }
        if self.one_in(4) {
            // A power cut.
            operations.extend(members.iter().map(|&member| SaveSnapshot { member }));
            operations.extend(members.iter().map(|&member| Crash { member }));
        } else if self.one_in(2) {
            operations.push(StopAll { seconds: self.pick(&[60, LONG_STOP_SECONDS]) });
        } else {
            for &member in members {
                operations.extend([self.stop(member), Wait { millis: self.pick(&[1, 2_000]) }]);
            }
        }
        operations.push(Wait { millis: self.pick(&[11_000, 30_000]) });
        let mut members = members.to_vec();
        self.shuffle(&mut members);
        let seed = self.one_in(2).then_some(members[0]);
        let returning = members.len() - usize::from(self.one_in(4));
        if self.one_in(4) {
            // The first to return has the address of the last.
            let (member, former) = (members[0], members[members.len() - 1]);
            operations
                .extend([RestartAtAddressOf { member, former, seed: member }, Crash { member }]);
        }
        for &member in &members[..returning] {
            operations.push(RestartFromSnapshot { member });
            operations.extend(seed.map(|seed| Join { member, seed }));
            operations.push(Wait { millis: self.pick(&[1, 1_000, 5_000, 25_000]) });
        }
        operations
    }

    /// Lets a stopped member return where only one other sees it, and maybe crash there.
    fn return_behind_partition(&mut self, members: &[Name]) -> Vec<Operation> {
        let (member, seed) = (members[0], members[1]);
        let is_host_up = self.one_in(2);
        let mut operations = vec![
            StopAndExit { member, seconds: LONG_STOP_SECONDS, is_host_up },
            Wait { millis: 5_000 },
            Partition { side: vec![member, seed] },
            if self.one_in(2) { Restart { member, seed } } else { RestartFromSnapshot { member } },
            Wait { millis: 2_000 },
        ];
        if !self.one_in(3) {
            operations.push(Crash { member });
        }
        operations.extend([Wait { millis: self.pick(&[20_000, 90_000]) }, Heal]);
        operations
    }

    /// Restarts a member, which departs before its seed has responded.
    fn departure_after_start(&mut self, members: &[Name]) -> Vec<Operation> {
        let (member, seed) = (members[0], members[1]);
        let start = [Restart { member, seed }, Wait { millis: self.pick(&[0, 0, 1, 20]) }];
        let mut operations = Vec::from(start);
        operations.extend([self.departure(member), self.wait()]);
        if self.one_in(2) {
            // The first requests are lost.
            operations.insert(0, Block { from: member, to: seed });
            operations.insert(4, Wait { millis: self.pick(&[100, 1_000, 8_000]) });
            operations.insert(5, Heal);
        }
        operations
    }

    /// Queues packets that take less or more than `leave_timeout` to send, and departs.
    fn departure_with_backlog(&mut self, members: &[Name]) -> Vec<Operation> {
        let member = members[0];
        let count = self.pick(&[1, 40, 300]);
        vec![QueuePackets { member, count }, self.departure(member), Wait { millis: 12_000 }]
    }

    /// Lets all members but one power down and return late. That one may restart meanwhile.
    fn gateway_of_sleepers(&mut self, members: &[Name]) -> Vec<Operation> {
        let mut operations = Vec::new();
        for &member in &members[1..] {
            let (seconds, late_percent) = (self.pick(&[20, 200]), self.pick(&[0, 50, 100]));
            operations.extend([PowerDown { member, seconds, late_percent }, Wait { millis: 700 }]);
        }
        if self.one_in(2) {
            let member = members[0];
            operations.extend([
                self.wait(),
                SaveSnapshot { member },
                RestartFromSnapshot { member },
            ]);
        }
        operations.push(Wait { millis: self.pick(&[30_000, 60_000]) });
        operations
    }

    /// Cuts a member off until it has given up on its peers, and waits until it has them back.
    /// It may reach one of them briefly in between.
    fn long_outage(&mut self, members: &[Name]) -> Vec<Operation> {
        let cut_off = [Partition { side: members[..1].into() }, Wait { millis: 65_000 }];
        let mut operations = Vec::from(cut_off.clone());
        if self.one_in(3) {
            let millis = self.pick(&[1_000, 3_000]);
            operations.extend([Partition { side: members[..2].into() }, Wait { millis }]);
            operations.extend(cut_off);
        }
        operations.extend([Heal, Wait { millis: 20_000 }]);
        operations
    }

    fn departure(&mut self, member: Name) -> Operation {
        match self.rng.below(3) {
            0 => LeaveAndExit { member },
            1 => PowerDown { member, seconds: 30, late_percent: 0 },
            _ => self.stop(member),
        }
    }

    fn stop(&mut self, member: Name) -> Operation {
        let any = self.draw(operation::stop_time);
        let seconds = self.pick(&[any, LONG_STOP_SECONDS]);
        StopAndExit { member, seconds, is_host_up: self.one_in(2) }
    }

    fn shuffle(&mut self, members: &mut [Name]) {
        for last in 1..members.len() {
            members.swap(last, self.rng.below(last + 1));
        }
    }
}
