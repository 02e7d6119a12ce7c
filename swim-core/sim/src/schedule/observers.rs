//! The checks of events, memory and send rate that run throughout every schedule, in addition to
//! the oracles. Other tests attack or overload their nodes on purpose.

use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::storage::MAX_LOST_PEERS;
use swim_protocol::{Event, Instant, Member, NodeId};

use super::event_sequence::EventImpliedState;
use crate::cluster::Cluster;
use crate::exemption::Exemption;
use crate::network::entry_or_default;
use crate::oracle::Violation;
use crate::rule;
use crate::scenario::{SimAddress, SimNode};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most that a node may send for every seven members. The worst of 4 000 schedules with up to
/// seven members reached 23 205.
const MAX_BYTES_PER_SECOND: u64 = 50_000;
/// A frozen node that resumes responds at once to every request in its backlog, with up to three
/// times its size. If the node has been replaced, each response earns a JoinRequired, to which it
/// responds too.
const BACKLOG_FACTOR: u64 = 2 * 3;

/// What has been observed of each node.
#[derive(Debug, Default)]
pub(crate) struct Observers {
    checked_at: Instant,
    nodes: Vec<Observed>,
    has_layer: bool,
}

#[derive(Clone, Debug, Default)]
struct Observed {
    /// The state of each member according to the events of the current process.
    reported: BTreeMap<NodeId, EventImpliedState>,
    /// The bytes that the node had sent at the last check.
    sent: u64,
    /// The bytes that the node had not yet read at the last two checks. If it resumes just before a
    /// check, its second responses come after that check.
    backlogs: [u64; 2],
}

impl Observers {
    /// Checks that an event of `node` is consistent with its earlier ones.
    pub fn check_event(&mut self, node: usize, event: &Event<SimAddress>) -> Result<(), Violation> {
        let Some(id) = event.member() else { return Ok(()) };
        let state = entry_or_default(&mut self.nodes, node).reported.entry(id).or_default();
        let expected = "each event is valid after the previous one";
        *state = state.state_after(event).ok_or(Violation::WrongEvents { id, expected })?;
        Ok(())
    }

    /// Ends the check of the send rate, because a layer may send as much as it likes.
    pub fn record_layer(&mut self) {
        self.has_layer = true;
    }

    /// Records that the application of `node` starts from scratch.
    pub fn record_start(&mut self, node: usize) {
        entry_or_default(&mut self.nodes, node).reported.clear();
    }

    /// Records that a row was removed without an event.
    pub fn record_lost_row(&mut self, node: usize, id: NodeId) {
        entry_or_default(&mut self.nodes, node).reported.remove(&id);
    }
}

impl Cluster {
    /// Checks every node, unless the last check is less than a second old.
    pub(crate) fn observe_nodes(&mut self) {
        let now = self.now;
        let is_due = |it: &mut Observers| now >= it.checked_at.saturating_add(CHECK_INTERVAL);
        let Some(mut observers) = self.observers.take_if(is_due) else { return };
        let elapsed = now.saturating_duration_since(observers.checked_at);
        observers.checked_at = now;
        for (index, observed) in observers.nodes.iter_mut().enumerate() {
            if !observers.has_layer {
                let outcome = self.check_send_rate(index, observed, elapsed);
                self.record_first_violation(index, outcome);
            }
            let outcome = self.check_table_of(index, observed);
            self.record_first_violation(index, outcome);
        }
        self.observers = Some(observers);
    }

    fn check_send_rate(
        &self,
        index: usize,
        observed: &mut Observed,
        elapsed: Duration,
    ) -> Result<(), Violation> {
        let rate = MAX_BYTES_PER_SECOND * self.oracle.id_count().div_ceil(7) as u64;
        let [earlier, latest] = observed.backlogs;
        let budget = rate * elapsed.as_millis() as u64 / 1_000;
        let allowance = BACKLOG_FACTOR * earlier.max(latest);
        let sent = self.node_traffic(index).bytes_out - observed.sent;
        observed.sent += sent;
        observed.backlogs = [latest, self.unread_bytes(index)];
        let is_bounded =
            sent <= budget || (sent <= budget + allowance && self.grants(Exemption::Backlog));
        require(rule::COST_IS_BOUNDED, "the send rate is bounded", is_bounded)
    }

    fn check_table_of(&self, index: usize, observed: &Observed) -> Result<(), Violation> {
        let Some(node) = self.node(index) else { return Ok(()) };
        check_events_add_up(self, node, &observed.reported)?;
        check_memory(node, self.processes[index].max_rows)?;
        check_exclusion_cap(node, self.id(0))
    }
}

fn check_events_add_up(
    cluster: &Cluster,
    node: &SimNode,
    reported: &BTreeMap<NodeId, EventImpliedState>,
) -> Result<(), Violation> {
    let listed = node.members().map(|member| member.id);
    for id in listed.chain(reported.keys().copied()).filter(|&id| id != node.id()) {
        let state = reported.get(&id).copied().unwrap_or_default();
        let status = node.member(id).map(|member| member.status);
        let is_unreported =
            status.is_some_and(|it| !it.is_live() && state != EventImpliedState::Gone(it));
        if !state.matches_status(status)
            || (is_unreported && !cluster.grants(Exemption::SilentTombstone))
        {
            let expected = "the events end in the status that a query returns";
            return Err(Violation::WrongEvents { id, expected });
        }
    }
    Ok(())
}

fn check_memory(node: &SimNode, max_rows: usize) -> Result<(), Violation> {
    let rule = rule::COST_IS_BOUNDED;
    require(rule, "the table is within its capacity", node.members().count() <= max_rows)?;
    let remembered = node.snapshot().count();
    require(rule, "few lost peers are remembered", remembered <= max_rows + MAX_LOST_PEERS)?;
    require(rule, "the outbox drops no packet", node.stats().outbox_full == 0)
}

/// Checks the full healthy list, and the one without the member `filtered`.
fn check_exclusion_cap(node: &SimNode, filtered: NodeId) -> Result<(), Violation> {
    if !node.members().any(|member| member.is_unstable()) {
        return Ok(());
    }
    for skipped in [None, Some(filtered)] {
        let filter = |member: &Member<'_, SimAddress>| Some(member.id) != skipped;
        let members = node.members().filter(filter);
        let responsive = members.filter(|member| member.health().is_responsive()).count();
        let excluded = responsive - node.healthy_members(filter).count();
        require(rule::EXCLUSION_CAP, "at most a third is excluded", excluded <= responsive / 3)?;
    }
    Ok(())
}

fn require(rule: &'static str, expected: &'static str, holds: bool) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::Broken { rule, expected }) }
}
