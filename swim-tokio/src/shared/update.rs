//! Events for subscribers.

use std::fmt;
use std::net::SocketAddr;

use swim_protocol::{DisplayName, Event};

use crate::seeds::Seed;

use super::MemberInfo;

/// An event, or the notice that events were missed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    /// An event, in the order in which this member learned of it.
    Event {
        /// The event.
        event: Event<SocketAddr>,
        /// The member that it is about, as it was then. `None` if the event is not about a member,
        /// or the member was removed from the table.
        member: Option<MemberInfo>,
    },
    /// A seed does not answer. It is contacted again, and [`Event::Joined`] follows if it admits
    /// this member. Reported once for each silence; [`Swim::seeds`](crate::Swim::seeds) shows all
    /// seeds.
    SeedUnresponsive {
        /// The seed.
        seed: Seed,
    },
    /// The subscriber was too slow, and missed the oldest events. Later events are newer than the
    /// snapshot, or part of it.
    Lagged {
        /// How many events it missed.
        missed: u64,
        /// All members now.
        members: Vec<MemberInfo>,
    },
}

/// One line for a log: "cache-2 at 10.0.0.2:7946 joined".
impl fmt::Display for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event { event, member: Some(member) } => event.describe(member).fmt(f),
            Self::Event { event, member: None } => {
                event.describe(DisplayName::unnamed(event.member().unwrap_or_default())).fmt(f)
            }
            Self::SeedUnresponsive { seed } => write!(f, "seed {seed} does not answer"),
            Self::Lagged { missed, members } => {
                write!(f, "{missed} events were missed; {} members are known", members.len())
            }
        }
    }
}
