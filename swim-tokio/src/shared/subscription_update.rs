//! [`Update`], the item type of an event subscription.

use std::fmt;
use std::net::SocketAddr;

use swim_protocol::{DisplayName, Event};

use crate::seeds::Seed;

use super::MemberInfo;

/// A membership event, or a notification about an unresponsive seed or missed events.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    /// A membership event. Events are delivered in the order in which the local node observed them.
    Event {
        /// The event.
        event: Event<SocketAddr>,
        /// A snapshot of the affected member at the time of the event. `None` if the event does not
        /// concern a member, or if the member has been removed from the member table.
        member: Option<MemberInfo>,
    },
    /// A seed is not responding. The member keeps retrying, and reports [`Event::Joined`] if the
    /// seed admits it. This update is reported once per outage; use
    /// [`Swim::seeds`](crate::Swim::seeds) for the status of all seeds.
    SeedUnresponsive {
        /// The seed.
        seed: Seed,
    },
    /// The subscriber fell behind, and its oldest events were dropped. The events that follow are
    /// either newer than the `members` snapshot or already reflected in it.
    Lagged {
        /// The number of events that were dropped.
        missed: u64,
        /// A snapshot of all current members.
        members: Vec<MemberInfo>,
    },
}

/// Formats the update as a log line, such as "cache-2 at 10.0.0.2:7946 joined".
impl fmt::Display for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event { event, member: Some(member) } => event.describe(member).fmt(f),
            Self::Event { event, member: None } => {
                event.describe(DisplayName::unnamed(event.member().unwrap_or_default())).fmt(f)
            }
            Self::SeedUnresponsive { seed } => write!(f, "seed {seed} is not responding"),
            Self::Lagged { missed, members } => {
                write!(f, "{missed} events were missed; {} members are known", members.len())
            }
        }
    }
}
