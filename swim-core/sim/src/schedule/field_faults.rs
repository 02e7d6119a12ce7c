//! Adds what happens to boards in the field: tags that outgrow some tables, crash loops, and wrong
//! clocks.

use super::Schedule;
use super::generator::Generator;
use crate::faults::operation::Operation::*;
use crate::name::Name;
use crate::trials::final_checks::FinalCheck;
use crate::trials::liveness::Trial;

impl Generator {
    /// Lets members set tags at the start and at random times.
    pub(super) fn add_long_tags(&mut self, schedule: &mut Schedule) {
        let members = usize::from(schedule.setup.members);
        // A server among devices has a higher metadata limit in any case.
        schedule.setup.has_mixed_metadata =
            schedule.setup.machines.servers_among_devices() == 0 || self.one_in(2);
        for _ in 0..=self.rng.below(6) {
            let (member, bits) = (Name(self.rng.below(members)), self.rng.below(8) as u8);
            let position = self.rng.below(schedule.operations.len() + 1);
            schedule.operations.insert(position, SetTags { member, bits });
        }
        for member in (0..members).map(Name) {
            let bits = self.pick(&[0b010, 0b110, 0b111]);
            schedule.operations.insert(0, SetTags { member, bits });
        }
    }

    /// Lets a member boot once with a wall clock that is far ahead, or without one.
    pub(super) fn add_wrong_clock(&mut self, schedule: &mut Schedule) {
        let [member, seed] = [(); 2].map(|()| Name(self.rng.below(schedule.setup.members.into())));
        let lead_secs = self.pick(&[None, Some(3_600), Some(300_000_000)]);
        let boot = [
            SetWallClock { member, lead_secs },
            Restart { member, seed },
            SetWallClock { member, lead_secs: Some(0) },
        ];
        let position = self.rng.below(schedule.operations.len() + 1);
        schedule.operations.splice(position..position, boot);
    }

    /// Inserts a crash loop among the other faults, and its trial if there are others.
    pub(super) fn add_crash_loop(&mut self, schedule: &mut Schedule) {
        let setup = schedule.setup;
        let [member, seed] = [(); 2].map(|()| Name(self.rng.below(setup.members.into())));
        let crash = if self.one_in(2) { Crash { member } } else { Kill { member } };
        let [down, up] = [[100, 1_000, 3_000], [20, 300, 2_000]].map(|it| self.pick(&it));
        let cycle = [crash, Wait { millis: down }, Restart { member, seed }, Wait { millis: up }];
        let operations = cycle.iter().cycle().take(4 * (3 + self.rng.below(4))).cloned().collect();
        let crash_loop = Schedule { setup, operations, ..Schedule::default() }.stretched();
        let position = self.rng.below(schedule.operations.len() + 1);
        schedule.operations.splice(position..position, crash_loop.operations);
        if schedule.final_checks.iter().any(|check| matches!(check, FinalCheck::Liveness(_))) {
            schedule.final_checks.insert(FinalCheck::Liveness(Trial::CrashLoop));
        }
    }
}
