//! Checks that the events a node reports about a member form a valid sequence.

use swim_protocol::{Event, Status};

/// A member's state as implied by the events reported so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventImpliedState {
    /// No event about the member has been reported, or the member was removed from the table.
    #[default]
    Unknown,
    /// The member is live, with this status.
    Live(Status),
    /// The member is dead or has left.
    Gone(Status),
    /// The member's state is unknown because some of the node's membership events were never read.
    Missed,
}

impl EventImpliedState {
    /// Returns the state after `event`, or `None` if the event is not valid in this state.
    pub fn state_after<A: std::fmt::Debug>(self, event: &Event<A>) -> Option<Self> {
        use Status::{Alive, Dead, Left, Suspect};
        let is_live = matches!(self, Self::Live(_) | Self::Missed);
        let known = self != Self::Unknown;
        let (is_valid, after) = match event {
            Event::MemberJoined(_) => (!is_live || self == Self::Missed, Self::Live(Alive)),
            Event::MemberSuspected(_) => {
                (is_live && self != Self::Live(Suspect), Self::Live(Suspect))
            }
            Event::MemberRecovered(_) => (is_live && self != Self::Live(Alive), Self::Live(Alive)),
            Event::MemberDead { .. } => (known && self != Self::Gone(Dead), Self::Gone(Dead)),
            Event::MemberLeft(_) => (known && self != Self::Gone(Left), Self::Gone(Left)),
            Event::MemberRestarted(_) | Event::MemberUpdated(_) => (is_live, self),
            Event::MemberForgotten(_) => (is_live, Self::Unknown),
            // Other events do not affect a member's status.
            _ => (true, self),
        };
        is_valid.then_some(after)
    }

    /// Returns whether this state is consistent with the member's `status` in the table. A `status`
    /// of `None` means that the member is not in the table.
    pub fn matches_status(self, status: Option<Status>) -> bool {
        let live = status.filter(|status| status.is_live());
        match self {
            Self::Live(reported) => live == Some(reported),
            Self::Unknown | Self::Gone(_) => live.is_none(),
            Self::Missed => true,
        }
    }
}
