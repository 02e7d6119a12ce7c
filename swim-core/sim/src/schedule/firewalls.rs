//! Gives the members of a schedule a fallback, and blocks the primary channel among its faults.

use arbitrary::Arbitrary;

use super::Schedule;
use crate::faults::operation::Operation::{BlockPrimary, UnblockPrimary};
use crate::name::Name;
use crate::network::second_channel::{Fallback, Filter};

#[derive(Clone, Copy, Debug, Arbitrary)]
pub(super) struct Firewalls {
    fallback: Fallback,
    first: Change,
    others: [Option<Change>; 3],
}

#[derive(Clone, Copy, Debug, Arbitrary)]
struct Change {
    /// The number of operations that come first. It wraps around.
    position: u8,
    scope: Scope,
    filter: Filter,
}

#[derive(Clone, Copy, Debug, Arbitrary)]
enum Scope {
    All,
    From(Name),
    To(Name),
    Host(Name),
    Link(Name, Name),
    None,
}

impl Firewalls {
    pub fn insert_into(self, schedule: &mut Schedule) {
        schedule.setup.fallback = Some(self.fallback);
        let operations = &mut schedule.operations;
        // A block that comes first lasts through all other faults.
        let first = Change { position: self.first.position.saturating_sub(128), ..self.first };
        for Change { position, scope, filter } in self.others.into_iter().flatten().chain([first]) {
            let block = |from, to| BlockPrimary { from, to, filter };
            let inserted = match scope {
                Scope::All => vec![block(None, None)],
                Scope::From(member) => vec![block(Some(member), None)],
                Scope::To(member) => vec![block(None, Some(member))],
                Scope::Host(member) => vec![block(Some(member), None), block(None, Some(member))],
                Scope::Link(from, to) => vec![block(Some(from), Some(to))],
                Scope::None => vec![UnblockPrimary],
            };
            let position = usize::from(position) % (operations.len() + 1);
            operations.splice(position..position, inserted);
        }
    }
}
