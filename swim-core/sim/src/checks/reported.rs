//! What an application knows if it only follows its node's events. That must equal what queries
//! return, so an event that is missing fails a run just like one that is unfounded.

use core::mem::replace;
use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::{Event, Lifecycle, NodeId, Status, Warning};

use super::event_sequence::{EventImpliedState, ReportedRecord};
use crate::rule;
use crate::scenario::{SimAddress, SimNode};
use crate::violation::{Violation, require};

/// The sum of the events of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct Reported {
    states: BTreeMap<NodeId, EventImpliedState>,
    records: BTreeMap<NodeId, ReportedRecord<SimAddress>>,
    /// The members that have admitted the node.
    admitted_by: BTreeSet<NodeId>,
    is_isolated: bool,
    has_lost_id: bool,
    has_left: bool,
    sleeps: u64,
    were_all_probes_failing: bool,
    was_table_full: bool,
}

impl Reported {
    /// Checks that an event is consistent with the earlier ones, and adds it.
    pub fn add(&mut self, node: &SimNode, event: &Event<SimAddress>) -> Result<(), Violation> {
        let is_news = match *event {
            Event::Isolated => !replace(&mut self.is_isolated, true),
            Event::IsolationEnded => replace(&mut self.is_isolated, false),
            Event::IdLost { .. } => !replace(&mut self.has_lost_id, true),
            Event::IdRegained { .. } => replace(&mut self.has_lost_id, false),
            Event::Warning(Warning::TableFull) => !replace(&mut self.was_table_full, true),
            _ => true,
        };
        require(rule::EVENTS_ADD_UP, "a change of the node itself is reported once", is_news)?;
        match *event {
            Event::JoinAccepted { by, .. } => _ = self.admitted_by.insert(by),
            Event::LeftCluster(_) => self.has_left = true,
            Event::Asleep(_) => self.sleeps += 1,
            Event::Warning(Warning::AllProbesFailing) => self.were_all_probes_failing = true,
            _ => {}
        }
        let Some(id) = event.member() else { return Ok(()) };
        let state = self.states.entry(id).or_default();
        let expected = "each event is valid after the previous one";
        *state = state.state_after(event).ok_or(Violation::WrongEvents { id, expected })?;
        let Some(listed) = node.member(id) else { return Ok(()) };
        let record = self.records.entry(id).or_default();
        record.read(event, &listed).map_err(|expected| Violation::WrongEvents { id, expected })
    }

    /// Checks that the events so far add up to the node's own state and to its live records.
    pub fn check(&mut self, node: &SimNode) -> Result<(), Violation> {
        for listed in node.members().filter(|it| it.id != node.id() && it.status.is_live()) {
            let id = listed.id;
            let record = self.records.entry(id).or_default();
            record.check(&listed).map_err(|expected| Violation::WrongEvents { id, expected })?;
        }
        self.check_node(node)
    }

    /// Records that the application tells its node to rejoin, which has no event.
    pub fn record_rejoin(&mut self) {
        self.has_lost_id = false;
        self.has_left = false;
    }

    pub fn has_lost_id(&self) -> bool {
        self.has_lost_id
    }

    pub fn states(&self) -> &BTreeMap<NodeId, EventImpliedState> {
        &self.states
    }

    /// Returns the address of a member that was last reported as alive.
    pub fn address_if_alive(&self, id: NodeId) -> Option<SimAddress> {
        let is_alive = self.states.get(&id) == Some(&EventImpliedState::Live(Status::Alive));
        if is_alive { self.records.get(&id)?.address } else { None }
    }

    /// Returns whether a member may have responded as a seed. A revisit that finds a known member
    /// has no event.
    pub fn may_have_been_seed(&self, id: NodeId, is_seed: impl Fn(&SimAddress) -> bool) -> bool {
        self.admitted_by.contains(&id)
            || self.records.get(&id).is_some_and(|it| it.former_addresses.iter().any(is_seed))
    }

    fn check_node(&self, node: &SimNode) -> Result<(), Violation> {
        let lifecycle = node.lifecycle();
        let checks = [
            ("an isolation and its end are reported", self.is_isolated == node.is_isolated()),
            (
                "failing probes are reported first",
                self.were_all_probes_failing || !self.is_isolated,
            ),
            ("a lost ID is reported", self.has_lost_id || lifecycle != Lifecycle::IdLost),
            ("a regained ID is reported", !self.has_lost_id || lifecycle != Lifecycle::Alive),
            ("the end of a leave is reported", self.has_left || lifecycle != Lifecycle::Left),
            ("each sleep is reported", self.sleeps >= node.stats().sleeps),
            ("a full table is reported", self.was_table_full || !node.has_partial_view()),
        ];
        checks.into_iter().try_for_each(|(it, holds)| require(rule::EVENTS_ADD_UP, it, holds))
    }
}
