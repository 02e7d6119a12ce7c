//! The oracle for tables that are smaller than the cluster: which member a full table evicts, and
//! what even the smallest tables converge to.

use core::time::Duration;

use swim_protocol::unstable::RingPosition;
use swim_protocol::{Instant, Member, NodeId, Status};

use super::Operation;
use super::observers::require;
use super::reported::Reported;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::name::Name;
use crate::oracle::Violation;
use crate::process::Process;
use crate::rule;
use crate::scenario::{SimAddress, SimNode};

/// A larger table compares a new member with only a sample of its rows.
const MAX_COMPARED_ROWS: usize = 48;
/// The table size that the guide recommends for a fleet.
pub(super) const FLEET_ROWS: u8 = 32;
/// How many devices leave in the trial of a fleet.
const FLEET_LEAVES: usize = 5;

impl Cluster {
    /// Ends all faults, and runs until every table is current and has no row to spare for a member
    /// that it could find. The tables need not be connected.
    pub(super) fn converge_partial_views(&mut self) -> Result<(), Failure> {
        self.checked_rule = Some(rule::PARTIAL_VIEWS);
        self.clear_all_faults()?;
        let limit = self.limits.convergence + self.time_to_probe_large_tables();
        self.expect_within(limit, "partial views are current", |cluster| {
            let mut rows = cluster.live_nodes().flat_map(|node| cluster.live_rows(node));
            rows.all(|listed| cluster.process_with_record(&listed).is_some())
        })?;
        self.expect_within(
            self.max_fill_time(),
            "a table with a free row lists what its peers list",
            |cluster| cluster.live_nodes().all(|node| cluster.is_filled(node)),
        )?;
        self.checked_rule = None;
        Ok(())
    }

    /// Lets devices of a converged fleet leave one at a time. No exemption excuses a death here.
    pub(super) fn check_leaves_in_fleet(&mut self) -> Result<(), Failure> {
        self.checked_rule = Some(rule::A_LEAVE_IS_NOT_A_DEATH);
        self.covered_rules.insert(rule::A_LEAVE_IS_NOT_A_DEATH);
        self.run_for(self.limits.recovery)?;
        // The first member is the gateway.
        let mut devices: Vec<_> = self.live_nodes().skip(1).collect();
        // A process that has lost its ID would take it back after the leave.
        devices.retain(|&node| {
            (0..self.len()).all(|other| other == node || self.id(other) != self.id(node))
        });
        for _ in 0..FLEET_LEAVES.min(devices.len()) {
            let device = devices.swap_remove(self.rng.below(devices.len()));
            self.take_events();
            self.apply(&Operation::LeaveAndExit { member: Name(device) })?;
            self.expect_within(self.limits.convergence, "all notice the leave", |cluster| {
                let mut statuses = cluster.statuses_seen_by_peers(device);
                statuses.all(|(_, status)| !status.is_some_and(Status::is_live))
            })?;
            let is_dead = self.events().iter().any(|event| event.is_death_of(self.id(device)));
            self.expect("a member that has left is not reported dead", !is_dead)?;
        }
        self.checked_rule = None;
        Ok(())
    }

    /// A member of a fleet may have to probe each crashed member itself. The convergence limit
    /// covers that only for the tables of devices.
    fn time_to_probe_large_tables(&self) -> Duration {
        let is_large = |&node: &usize| self.live_rows(node).count() > FLEET_ROWS.into();
        let times = self.live_nodes().filter(is_large).map(|node| self.time_to_probe_all(node));
        times.max().unwrap_or_default()
    }

    fn is_filled(&self, node: usize) -> bool {
        if self.live_rows(node).count() == self.processes[node].max_rows {
            return true;
        }
        let peers = self.live_rows(node).filter_map(|listed| self.process_with_record(&listed));
        let mut theirs = peers.flat_map(|peer| self.live_rows(peer));
        theirs.all(|member| self.live_rows(node).any(|listed| listed.id == member.id))
    }

    fn live_rows(&self, node: usize) -> impl Iterator<Item = Member<'_, SimAddress>> {
        self.node(node).into_iter().flat_map(SimNode::members).filter(|it| it.status.is_live())
    }

    fn process_with_record(&self, listed: &Member<'_, SimAddress>) -> Option<usize> {
        self.live_nodes().find(|&index| {
            let Some(node) = self.node(index) else { return false };
            node.id() == listed.id
                && node.incarnation() == listed.incarnation
                && listed.status == Status::Alive
                && listed.address == Some(node.address())
                && listed.metadata == node.local().metadata
        })
    }
}

/// Checks the eviction of a member whose death was not withheld. `reported` lacks the events of the
/// packet that caused it.
pub(super) fn check_eviction(
    process: &Process,
    node: &SimNode,
    reported: &Reported,
    evicted: NodeId,
    now: Instant,
) -> Result<(), Violation> {
    let rule = rule::NEAREST_MEMBERS;
    require(rule, "only a full table evicts", node.members().count() == process.max_rows)?;
    let Some(address) = reported.address_if_alive(evicted) else {
        return require(rule, "a suspect is not evicted", false);
    };
    require(rule, "a seed is not evicted", !process.seeds.contains(&address))?;
    if process.max_rows > MAX_COMPARED_ROWS {
        return Ok(());
    }
    let peers = || node.members().filter(|it| it.id != node.id() && it.status.is_live());
    let offset = |id: &NodeId| id.sort_key().wrapping_sub(node.id().sort_key()) as u32;
    let ids = || peers().map(|it| it.id);
    let neighbors = [ids().min_by_key(offset), ids().max_by_key(offset)];
    for kept in node.members().filter(|it| !neighbors.contains(&Some(it.id))) {
        let Some(kept_address) = kept.address else { continue };
        let is_seed = |address: &SimAddress| process.seeds.contains(address);
        let may_be_seed = is_seed(&kept_address) || reported.may_have_been_seed(kept.id, is_seed);
        // The same packet may have moved a member, or refuted its suspicion, after the eviction.
        let was_evictable = node.gossiped_status(kept.id) == Some(Status::Alive)
            && reported.address_if_alive(kept.id) == kept.address
            && kept.since < now;
        if was_evictable && !may_be_seed {
            let is_nearer =
                distance(node, kept.id, kept_address) <= distance(node, evicted, address);
            require(rule, "the farthest member is evicted", is_nearer)?;
        }
    }
    Ok(())
}

/// Returns the shorter distance on the ring of hosts and the ring of IDs.
fn distance(node: &SimNode, id: NodeId, address: SimAddress) -> u32 {
    let own = RingPosition::new(node.id(), node.address());
    let offset = RingPosition::new(id, address).distance_from(own);
    // The members of one host form a ring of their own, in the low 40 bits.
    let by_host = if address.ip() == node.address().ip() { offset >> 8 } else { offset >> 32 };
    let by_id = id.sort_key().wrapping_sub(node.id().sort_key());
    (by_host as i32).unsigned_abs().min((by_id as i32).unsigned_abs())
}
