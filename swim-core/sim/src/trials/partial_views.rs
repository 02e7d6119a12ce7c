//! The trials for tables that are smaller than the cluster.

use swim_protocol::Status;

use crate::checks::convergence::max_fill_time;
use crate::checks::partial_views::{
    are_views_current, are_views_filled, time_to_probe_large_tables,
};
use crate::engine::cluster::Cluster;
use crate::engine::failure::Failure;
use crate::faults::operation::Operation;
use crate::name::Name;
use crate::rule;

/// How many devices leave in the trial of a fleet.
const FLEET_LEAVES: usize = 5;

impl Cluster {
    /// Ends all faults, and runs until every table is current and has no row to spare for a member
    /// that it could find. The tables need not be connected.
    pub(crate) fn converge_partial_views(&mut self) -> Result<(), Failure> {
        self.checked_rule = Some(rule::PARTIAL_VIEWS);
        self.clear_all_faults()?;
        let limit = self.limits.convergence + time_to_probe_large_tables(&self.view());
        self.expect_within(limit, "partial views are current", |cluster| {
            are_views_current(&cluster.view())
        })?;
        self.expect_within(
            max_fill_time(&self.view()),
            "a table with a free row lists what its peers list",
            |cluster| are_views_filled(&cluster.view()),
        )?;
        self.checked_rule = None;
        Ok(())
    }

    /// Lets devices of a converged fleet leave one at a time. No exemption excuses a death here.
    pub(crate) fn check_leaves_in_fleet(&mut self) -> Result<(), Failure> {
        self.checked_rule = Some(rule::A_LEAVE_IS_NOT_A_DEATH);
        self.checks.covered_rules.insert(rule::A_LEAVE_IS_NOT_A_DEATH);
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
}
