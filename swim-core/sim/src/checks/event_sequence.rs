//! Checks that the events a node reports about a member form a valid sequence, and announce
//! each change of its record.
//!
//! The fuzz harness compiles this file too, without the rest of the simulator, so it may import
//! only from `swim_protocol`.

use swim_protocol::{Capabilities, Event, Member, Status};

/// A member's state as implied by the events reported so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum EventImpliedState {
    /// No event about the member has been reported, or the member was removed from the table.
    #[default]
    Unknown,
    /// The member is live, with this status.
    Live(Status),
    /// The member is dead or has left.
    Gone(Status),
    /// The member's state is unknown because some of the node's membership events were never read.
    /// The simulator reads all events, so only the fuzzer enters this state.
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

/// What an application has read about a member at the events that announce a change of its record.
#[derive(Clone, Debug)]
pub(super) struct ReportedRecord<A> {
    generation: Option<u16>,
    pub address: Option<A>,
    pub former_addresses: Vec<A>,
    capabilities: Capabilities,
    metadata: Vec<u8>,
    is_asleep: bool,
}

impl<A: Copy + PartialEq> ReportedRecord<A> {
    /// Reads the fields whose change the event announces. An error is the broken promise.
    pub fn read(&mut self, event: &Event<A>, listed: &Member<'_, A>) -> Result<(), &'static str> {
        match event {
            Event::MemberRestarted(_) if self.generation == Some(listed.generation) => {
                return Err("only a new process is reported as a restart");
            }
            Event::MemberJoined(_) | Event::MemberRestarted(_) => {
                self.generation = Some(listed.generation);
            }
            Event::MemberUpdated(_) => {}
            _ => return Ok(()),
        }
        if self.address != listed.address {
            self.former_addresses.extend(self.address);
        }
        self.address = listed.address;
        self.capabilities = listed.capabilities;
        self.metadata = listed.metadata.to_vec();
        self.is_asleep = listed.asleep;
        Ok(())
    }

    /// Compares the record with the table's row. An error is the broken promise.
    pub fn check(&self, listed: &Member<'_, A>) -> Result<(), &'static str> {
        if self.generation != Some(listed.generation) {
            return Err("a restart is reported");
        }
        let is_current = self.address == listed.address
            && self.capabilities == listed.capabilities
            && self.metadata.iter().eq(listed.metadata)
            && self.is_asleep == listed.asleep;
        is_current.ok_or("a change of its record is reported")
    }
}

impl<A> Default for ReportedRecord<A> {
    fn default() -> Self {
        Self {
            generation: None,
            address: None,
            former_addresses: Vec::new(),
            capabilities: Capabilities::default(),
            metadata: Vec::new(),
            is_asleep: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swim_protocol::{DeathCause, NodeId};

    fn dead(id: NodeId) -> Event<u16> {
        Event::MemberDead { id, cause: DeathCause::Silence }
    }

    fn after(events: &[fn(NodeId) -> Event<u16>]) -> Option<EventImpliedState> {
        let id = NodeId::new(1);
        events.iter().try_fold(EventImpliedState::Unknown, |reported, event| {
            reported.state_after(&event(id))
        })
    }

    #[test]
    fn inconsistent_events_are_detected() {
        use Event::*;
        let is_live = Some(EventImpliedState::Live(Status::Alive));
        assert_eq!(after(&[MemberJoined, MemberSuspected, MemberRecovered]), is_live);
        assert_eq!(after(&[MemberJoined, dead, MemberJoined, MemberRestarted]), is_live);
        assert_eq!(after(&[MemberJoined, MemberForgotten, MemberJoined]), is_live);
        assert_eq!(after(&[MemberSuspected]), None);
        assert_eq!(after(&[MemberJoined, MemberJoined]), None);
        assert_eq!(after(&[MemberJoined, MemberRecovered]), None);
        assert_eq!(after(&[MemberJoined, dead, dead]), None);
        assert_eq!(after(&[MemberJoined, MemberLeft, MemberUpdated]), None);
    }

    #[test]
    fn the_checks_resume_with_the_first_status_after_missed_events() {
        let id = NodeId::new(1);
        let missed = EventImpliedState::Missed;
        assert_eq!(missed.state_after(&Event::<u16>::MemberUpdated(id)), Some(missed));
        let gone = missed.state_after(&dead(id)).unwrap();
        assert_eq!(gone.state_after(&dead(id)), None);
        assert!(!gone.matches_status(Some(Status::Alive)));
    }

    #[test]
    fn reported_state_is_compared_with_the_table() {
        let suspect = Some(Status::Suspect);
        assert!(EventImpliedState::Live(Status::Suspect).matches_status(suspect));
        assert!(!EventImpliedState::Live(Status::Alive).matches_status(suspect));
        assert!(
            EventImpliedState::Gone(Status::Dead).matches_status(None)
                && EventImpliedState::Unknown.matches_status(Some(Status::Left))
        );
        assert!(!EventImpliedState::Unknown.matches_status(suspect));
    }
}
