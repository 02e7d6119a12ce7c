//! The checks of the guarantees. They see a cluster only through a [`ClusterView`], and keep their
//! own state, so that no check can change the run that it judges.

mod absences;
pub(crate) mod contacts;
pub(crate) mod convergence;
mod duties;
mod event_sequence;
mod eviction;
pub(crate) mod exemption;
mod input_counters;
mod isolation;
pub(crate) mod lists;
pub(crate) mod observers;
pub(crate) mod oracle;
pub(crate) mod overlay_graph;
pub(crate) mod partial_views;
mod placement;
pub(crate) mod readiness;
mod reported;
pub(crate) mod tables;
pub(crate) mod time_limits;
pub(crate) mod view;

use std::collections::BTreeSet;

use swim_protocol::error::LeaveError;
use swim_protocol::wire::Packet;
use swim_protocol::{AnnouncementOutcome, Event, Instant, Member, NodeId};

use self::absences::AbsenceOracle;
use self::contacts::Contacts;
use self::input_counters::InputCounters;
use self::isolation::IsolationOracle;
use self::lists::ListOracle;
use self::observers::Observers;
use self::oracle::{ObservedRow, Oracle, check_table_counts};
use self::placement::PlacementOracle;
use self::view::ClusterView;
use crate::rule;
use crate::scenario::{CheckLevel, SimAddress};
use crate::violation::Violation;

/// With [`CheckLevel::Light`], this is the number of inputs that a node handles for each member
/// table row that the oracle checks.
const LIGHT_INPUTS_PER_ROW: usize = 16;

/// The guarantees and rules that a run has put to the test.
pub(crate) type CoveredRules = BTreeSet<&'static str>;

/// The state of all checks that follow a run, and the order in which they see each step.
pub(crate) struct Checks {
    pub oracle: Oracle,
    pub lists: ListOracle,
    pub contacts: Contacts,
    pub absences: AbsenceOracle,
    pub placement: PlacementOracle,
    /// The further checks of a schedule.
    pub observers: Option<Observers>,
    pub covered_rules: CoveredRules,
    /// Indexed by node, like the next field.
    isolation: Vec<IsolationOracle>,
    inputs: Vec<InputCounters>,
}

impl Checks {
    pub fn new(forbids_false_deaths: bool) -> Self {
        Self {
            oracle: Oracle::new(forbids_false_deaths),
            lists: ListOracle::default(),
            contacts: Contacts::default(),
            absences: AbsenceOracle::default(),
            placement: PlacementOracle::default(),
            observers: None,
            covered_rules: CoveredRules::new(),
            isolation: Vec::new(),
            inputs: Vec::new(),
        }
    }

    /// Registers the next node, and returns the index of its ID.
    pub fn register_node(&mut self, id: NodeId) -> usize {
        self.contacts.add_node();
        self.isolation.push(IsolationOracle::default());
        self.inputs.push(InputCounters::default());
        self.oracle.register_node(id)
    }

    /// Records that a new process of a node has started.
    pub fn record_start(&mut self, index: usize, now: Instant) {
        self.inputs[index].record_start();
        self.isolation[index] = IsolationOracle::default();
        self.contacts.record_start(index);
        self.placement.record_start(index, now);
        if let Some(observers) = &mut self.observers {
            observers.record_start(index);
        }
    }

    /// Records that the simulator has removed a row from a node's table, without an event.
    pub fn record_lost_row(&mut self, index: usize, id: NodeId) {
        self.oracle.clear_observed_row(index, id);
        self.contacts.remove(index, id);
    }

    /// Records the faults that are in effect now, and may last until `until`.
    pub fn record_faults_until(&mut self, cluster: &ClusterView<'_>, until: Instant) {
        self.lists.record_faults_until(cluster, until, &mut self.covered_rules);
    }

    /// Forgets the rows that a node may have removed during its last input.
    pub fn record_removed_rows(&mut self, cluster: &ClusterView<'_>, index: usize) {
        let Some(node) = cluster.node(index) else { return };
        if self.inputs[index].take_rows_removed_flag(node) {
            match cluster.scenario.checks {
                CheckLevel::Full => self.oracle.clear_observed_tombstones(index),
                // A scan for each removal would be quadratic in the size of the table.
                CheckLevel::Light => self.oracle.clear_observed_rows(index),
            }
        }
    }

    /// Checks a node whose packets and events have all been polled.
    pub fn check_end_of_output(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
    ) -> Result<(), Violation> {
        self.isolation[index].was_synchronized =
            cluster.node(index).is_some_and(|node| node.is_synchronized());
        if self.observers.is_none() {
            return Ok(());
        }
        self.placement.check_node(cluster, index, &mut self.covered_rules)
    }

    /// Checks the result of a leave or a sleep.
    pub fn check_departure(
        &self,
        cluster: &ClusterView<'_>,
        index: usize,
        result: Result<AnnouncementOutcome, LeaveError>,
    ) -> Result<(), Violation> {
        absences::check_result(cluster, index, result, self.isolation[index].was_synchronized)
    }

    /// Checks the list of every node. An error has the index of the first node that fails.
    pub fn check_lists(&mut self, cluster: &ClusterView<'_>) -> Result<(), (usize, Violation)> {
        for (observer, isolation) in self.isolation.iter_mut().enumerate() {
            let blame = |violation| (observer, violation);
            self.lists.check_list(cluster, &self.oracle, observer).map_err(blame)?;
            isolation
                .check_isolation_is_noticed(cluster, &self.lists, observer, &mut self.covered_rules)
                .map_err(blame)?;
            self.lists.record_coverage(cluster, observer, &mut self.covered_rules);
        }
        Ok(())
    }

    /// Checks an event that a node has just reported.
    pub fn check_event(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
        event: &Event<SimAddress>,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.node(index) else { return Ok(()) };
        if let Event::MemberForgotten(id) = *event {
            self.oracle.clear_observed_row(index, id);
        }
        if let Some(member) = event.member().and_then(|id| node.member(id)) {
            self.check_row(cluster, index, &member)?;
        }
        if matches!(event, Event::DeclaredDead { .. }) {
            self.oracle.check_declared_dead(node.id(), node.incarnation().generation())?;
        }
        if let Some(observers) = &mut self.observers {
            observers.check_event(index, &cluster.processes[index], event, cluster.now)?;
            // Joins alone are not yet a sequence.
            if event.member().is_some() && !matches!(event, Event::MemberJoined(_)) {
                self.covered_rules.insert(rule::EVENTS_ADD_UP);
            }
        }
        self.contacts.record_event(cluster, index, event);
        self.isolation[index].check_event(cluster, &self.lists, index, event)?;
        self.lists.check_event(cluster, &self.oracle, index, event)
    }

    /// Checks the response to the packet just delivered, and all rows that it may have changed.
    pub fn check_delivery(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
        packet: &Packet<'_, SimAddress>,
        is_accepted: bool,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.node(index) else { return Ok(()) };
        if let Some(observers) = &self.observers
            && is_accepted
        {
            observers.check_response(index, &cluster.processes[index], packet, cluster.now)?;
            self.absences.check_removals(node, packet)?;
        }
        let updated_ids = packet.updates().map(|update| update.id);
        for member in updated_ids.chain([packet.header.sender]).filter_map(|id| node.member(id)) {
            self.check_row(cluster, index, &member)?;
        }
        self.isolation[index].record_received(packet);
        Ok(())
    }

    /// Checks that a node's timers, which have just run, do not keep firing at the same instant.
    pub fn check_for_timer_loop(&mut self, index: usize, now: Instant) -> Result<(), Violation> {
        self.inputs[index].check_for_timer_loop(now)
    }

    /// Checks the size of a node's table, and from time to time all of its rows.
    pub fn check_after_input(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
    ) -> Result<(), Violation> {
        let node = cluster.node(index);
        let inputs_per_row = if cluster.uses_light_checks() { LIGHT_INPUTS_PER_ROW } else { 1 };
        // An isolated node presumes the death of a suspect without an event about that member.
        let is_isolated = node.is_some_and(|node| node.is_isolated());
        if self.inputs[index].is_table_check_due(node, inputs_per_row) || is_isolated {
            self.check_member_table(cluster, index)?;
        }
        let Some(live_count) = node.map(|node| node.live_count()) else { return Ok(()) };
        check_table_counts(live_count, cluster.processes[index].max_rows, live_count, live_count)
    }

    /// Checks every row of a node's member table, to detect unexpected changes.
    pub fn check_member_table(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
    ) -> Result<(), Violation> {
        let process = &cluster.processes[index];
        let Some(node) = &process.node else { return Ok(()) };
        if !cluster.uses_light_checks() {
            node.assert_invariants();
        }
        let (mut rows, mut live_rows) = (0, 0);
        for member in node.members() {
            rows += 1;
            // A node that is leaving still counts itself as live.
            live_rows += usize::from(member.status.is_live() || member.id == process.id);
            self.check_row(cluster, index, &member)?;
        }
        check_table_counts(rows, process.max_rows, live_rows, node.live_count())
    }

    fn check_row(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
        listed: &Member<'_, SimAddress>,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.node(index) else { return Ok(()) };
        self.oracle.check_row(index, ObservedRow::new(node, listed))?;
        let is_checked = self.observers.is_some() && listed.id != node.id();
        if is_checked && self.absences.check_row(cluster, node, listed)? {
            self.covered_rules.insert(rule::ABSENCE_KEEPS_ITS_PLACE);
        }
        Ok(())
    }
}
