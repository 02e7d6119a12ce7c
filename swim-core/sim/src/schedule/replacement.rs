//! The replacement of all members, one at a time, as in a rolling deployment. It leaves no original
//! ID, address or seed, and more tombstones and lost peers than a device can hold.
//!
//! A replacement expands to ordinary operations, so that it shrinks like any others.

use arbitrary::Arbitrary;

use super::Schedule;
use crate::faults::operation;
use crate::faults::operation::Operation::*;
use crate::name::Name;

#[derive(Clone, Copy, Debug, Arbitrary)]
pub(super) struct Replacement {
    /// The number of operations that come first. It wraps around.
    position: u8,
    /// Whether the successors are replaced too.
    is_repeated: bool,
    exit: Exit,
    /// For how long a member runs beside its successor.
    #[arbitrary(with = overlap)]
    overlap_millis: u32,
}

#[derive(Clone, Copy, Debug, Arbitrary)]
enum Exit {
    Leave,
    Crash,
    Kill,
}

fn overlap(bytes: &mut arbitrary::Unstructured<'_>) -> arbitrary::Result<u32> {
    Ok(operation::millis(bytes)? / 8)
}

impl Replacement {
    /// Inserts the replacement. The operations after it apply to the successors.
    pub fn insert_into(self, schedule: &mut Schedule) {
        let operations = &mut schedule.operations;
        let mut later = operations.split_off(usize::from(self.position) % (operations.len() + 1));
        let added = operations.iter().filter(|it| it.adds_node()).count();
        let nodes = usize::from(schedule.setup.members) + added;
        let replaced = if self.is_repeated { 2 * nodes } else { nodes };
        for member in (0..replaced).map(Name) {
            let newest = Name(member.0 + nodes - 1);
            operations.push(AddMember { seed: Some(newest) });
            operations.push(Wait { millis: self.overlap_millis });
            operations.push(match self.exit {
                Exit::Leave => LeaveAndExit { member },
                Exit::Crash => Crash { member },
                Exit::Kill => Kill { member },
            });
        }
        for name in later.iter_mut().flat_map(|it| it.names_mut()) {
            name.0 = replaced + name.0 % nodes;
        }
        operations.extend(later);
    }
}
