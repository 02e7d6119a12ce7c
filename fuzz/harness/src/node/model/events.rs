//! The events that do not follow from a member's row. Each must occur when its rule applies.

use swim_protocol::error::PacketError;
use swim_protocol::wire::{ParseError, VERSION};
use swim_protocol::{Event, Incarnation, NodeId, Status, Warning};

use super::timers::SECOND;
use super::{Micros, Model, NodeView};
use crate::node::setup::Addr;

#[derive(Default)]
pub struct Events {
    /// The events of the current step.
    emitted: Vec<Event<Addr>>,
    expected: Vec<(&'static str, Event<Addr>)>,
    /// The first incarnation of the node whose death would be news.
    pub first_unreported: Incarnation,
    /// The number of probes in a row that have failed without a witness.
    pub silent_probes: u32,
    /// The earliest times at which warnings are repeated.
    next_all_probes_failing: Micros,
    next_record_too_long: Micros,
    next_unknown_version: Micros,
}

impl Events {
    pub fn new(incarnation: Incarnation) -> Self {
        Self { first_unreported: incarnation, ..Self::default() }
    }

    pub fn start_step(&mut self, emitted: &[Event<Addr>]) {
        self.emitted = emitted.to_vec();
        self.expected.clear();
    }

    pub fn is_emitted(&self, is_match: impl Fn(&Event<Addr>) -> bool) -> bool {
        self.emitted.iter().any(is_match)
    }

    pub fn is_expected(&self, is_match: impl Fn(&Event<Addr>) -> bool) -> bool {
        self.expected.iter().any(|(_, event)| is_match(event))
    }
}

impl Model {
    pub(super) fn expect_event(&mut self, rule: &'static str, event: Event<Addr>) {
        self.note(rule);
        self.events.expected.push((rule, event));
    }

    /// **Death notice**, for a state of the node's own ID.
    pub(super) fn handle_own_state(&mut self, at: Incarnation, status: Status, by: NodeId) {
        let is_own = at.generation() == self.incarnation.generation();
        if is_own && self.is_active && !status.is_live() && at >= self.events.first_unreported {
            self.events.first_unreported = at.next();
            self.expect_event("Death notice: the event", Event::DeclaredDead { by });
        }
    }

    /// **Witness rule**
    pub(super) fn warn_of_failing_probes(&mut self) {
        if self.now >= self.events.next_all_probes_failing {
            self.events.next_all_probes_failing = self.now + 300 * SECOND;
            let warning = Event::Warning(Warning::AllProbesFailing);
            self.expect_event("Witness rule: the warning", warning);
        }
    }

    /// **Unknown version**. The warning is required for the next version with the plain label.
    pub(super) fn check_unknown_version(&mut self, error: PacketError, datagram: &[u8]) {
        let is_due = self.now >= self.events.next_unknown_version
            && matches!(error, PacketError::Malformed(ParseError::UnsupportedVersion(_)));
        if self.events.is_emitted(|it| matches!(it, Event::Warning(Warning::UnknownVersion { .. })))
        {
            self.note("Unknown version");
            assert!(is_due, "Unknown version: the warning is not due");
            self.events.next_unknown_version = self.now + 10 * SECOND;
        } else {
            let is_next_version = datagram.starts_with(&[VERSION + 1, 0, 0, 0, 0, 0]);
            assert!(!(is_due && is_next_version), "Unknown version: the warning is missing");
        }
    }

    pub(super) fn check_events(&mut self, node: &NodeView<'_>) {
        let is_isolated = self.appears_isolated();
        if core::mem::replace(&mut self.isolation.is_told, is_isolated) != is_isolated {
            let event = if is_isolated { Event::Isolated } else { Event::IsolationEnded };
            self.expect_event("Isolation", event);
        }
        self.check_long_records(node);
        let Events { emitted, expected, .. } = &self.events;
        for (rule, event) in expected {
            assert!(emitted.contains(event), "{rule}: {event:?} is missing");
        }
        for event in emitted.iter().filter(|event| is_predicted(event)) {
            assert!(self.events.is_expected(|it| it == event), "no rule calls for {event:?}");
        }
        for (id, member) in &mut self.members {
            let about = emitted.iter().filter(|it| it.member() == Some(*id));
            let about = about.filter(|it| !is_predicted(it) && !matches!(it, Event::Warning(_)));
            let about: Vec<_> = about.copied().collect();
            assert_eq!(about, member.take_events(*id), "Events: about {}", id.number());
            let is_warned = emitted.contains(&Event::Warning(Warning::MetadataTruncated(*id)));
            assert_eq!(is_warned, member.take_truncation_warning(), "Truncation: is it reported");
        }
    }

    /// **Long records**
    fn check_long_records(&mut self, node: &NodeView<'_>) {
        let is_due = node.stats.updates_too_long > self.stats.updates_too_long
            && self.now >= self.events.next_record_too_long;
        let is_emitted =
            self.events.is_emitted(|it| matches!(it, Event::Warning(Warning::RecordTooLong(_))));
        assert_eq!(is_emitted, is_due, "Long records: is a long record reported");
        if is_due {
            self.events.next_record_too_long = self.now + 60 * SECOND;
        }
    }
}

/// Returns whether all events of this kind pass through [`Model::expect_event`].
fn is_predicted(event: &Event<Addr>) -> bool {
    matches!(
        event,
        Event::JoinAccepted { .. }
            | Event::JoinRejected { .. }
            | Event::MemberForgotten(_)
            | Event::DeclaredDead { .. }
            | Event::Isolated
            | Event::IsolationEnded
            | Event::Asleep(_)
            | Event::LeftCluster(_)
            | Event::Warning(Warning::TableFull | Warning::AllProbesFailing | Warning::Congestion)
    )
}
