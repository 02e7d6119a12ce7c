//! The checks that follow the operations of a schedule. Most take minutes of virtual time, so each
//! schedule has only some of them.

use core::mem::replace;
use core::time::Duration;
use std::collections::BTreeSet;

use arbitrary::{Arbitrary, Unstructured};
use serde::{Deserialize, Serialize};

use super::connected_groups::ConnectedGroups;
use super::liveness::Trial;
use crate::cluster::Cluster;
use crate::convergence_check::{MAX_CONVERGENCE_TIME, POLL_INTERVAL};
use crate::failure::Failure;
use crate::rule;
use crate::scenario::SimNode;

/// How long the member tables of a connected group may differ.
const MAX_SETTLING_TIME: Duration = Duration::from_secs(30);
/// Maximum time for the cluster to rediscover a restarted node that does not know any members. The
/// limit is generous because the cluster may be trying to reconnect to many other dead members too.
const MAX_REDISCOVERY_TIME: Duration = Duration::from_secs(300);
/// How long the member tables must stay equal to count as settled.
const MIN_STABLE_TIME: Duration = Duration::from_secs(3);

/// A check that follows the operations of a schedule. They run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Arbitrary, Serialize, Deserialize)]
pub enum FinalCheck {
    /// Members that can find each other have equal tables within 30 s, before any is given a seed.
    /// While a member is isolated, they have the 120 s of the guarantee.
    Settling {
        /// The loss that remains when the other faults have ended.
        #[arbitrary(with = light_loss)]
        loss_permille: u16,
    },
    /// All temporary state expires. Members that are down stay down, so only time can clean up.
    Quiescence,
    /// With all members running again, the cluster passes a trial like a new one.
    Liveness(Trial),
    /// A second run has the same packets and events.
    Determinism,
}

pub(super) fn light_loss(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u16> {
    bytes.choose(&[0, 0, 5, 20]).copied()
}

impl Cluster {
    /// Ends all faults, waits for convergence, and runs the checks that need only one run.
    pub(super) fn converge_and_check(
        &mut self,
        checks: &BTreeSet<FinalCheck>,
    ) -> Result<(), Failure> {
        let mut trials = Vec::new();
        for &check in checks {
            match check {
                FinalCheck::Settling { loss_permille } => self.check_settling(loss_permille)?,
                FinalCheck::Liveness(trial) => trials.push(trial),
                FinalCheck::Quiescence | FinalCheck::Determinism => {}
            }
        }
        self.heal_and_converge()?;
        if checks.contains(&FinalCheck::Quiescence) {
            self.check_quiescence()?;
        }
        self.check_liveness(&trials)?;
        self.checked_rule = None;
        Ok(())
    }

    /// The time limit restarts when two groups discover each other, when a node reclaims its ID,
    /// and when an isolation ends, because the missing members then have time to return.
    fn check_settling(&mut self, loss_permille: u16) -> Result<(), Failure> {
        self.checked_rule = Some(rule::TABLES_CONVERGE);
        self.clear_all_faults()?;
        self.network.link.loss_permille = loss_permille;
        let mut groups = ConnectedGroups::from_cluster(self);
        let mut grouped_at = self.now;
        let mut start = self.now;
        let mut differed_at = self.now;
        let mut isolated = self.count_nodes(SimNode::is_isolated);
        loop {
            let isolated_before = replace(&mut isolated, self.count_nodes(SimNode::is_isolated));
            if groups.update(self) {
                grouped_at = self.now;
                start = self.now;
            } else if isolated < isolated_before {
                start = self.now;
            }
            let elapsed = self.now.saturating_duration_since(start);
            if !groups.tables_agree(self) {
                differed_at = self.now;
                // An isolated node pings one lost peer at a time, until it finds one that runs.
                let limit = if isolated > 0 { MAX_CONVERGENCE_TIME } else { MAX_SETTLING_TIME };
                self.expect("connected members agree in time", elapsed < limit)?;
            }
            let is_stable = self.now.saturating_duration_since(differed_at) >= MIN_STABLE_TIME;
            if is_stable && !groups.has_pending_reconnect(self) {
                return Ok(());
            }
            // No isolation restarts this limit, or one that keeps recurring would never fail.
            let searched = self.now.saturating_duration_since(grouped_at);
            self.expect("a lost peer is found in time", searched < MAX_REDISCOVERY_TIME)?;
            self.run_for(POLL_INTERVAL)?;
        }
    }

    fn count_nodes(&self, filter: fn(&SimNode) -> bool) -> usize {
        (0..self.len()).filter(|&node| self.node(node).is_some_and(filter)).count()
    }

    /// Checks that all temporary state expires, and that only probes and reconnect pings go on.
    fn check_quiescence(&mut self) -> Result<(), Failure> {
        // A node that reclaims its ID meanwhile may have no working seed left.
        self.run_for(MAX_CONVERGENCE_TIME)?;
        self.heal_and_converge()?;
        self.narrate("the cluster is left alone".to_owned());
        self.run_for(2 * self.scenario.config.tombstone_timeout + Duration::from_secs(120))?;
        self.checked_rule = Some(rule::TABLES_CONVERGE);
        self.expect("all agree on every field", self.all_see_the_truth())?;
        let count = self.live_nodes().count();
        // A sole survivor cannot tell that the others are gone.
        if count > 1 {
            for node in self.live_nodes().filter_map(|node| self.node(node)) {
                let has_expired = node.members().count() == count;
                self.expect_rule(rule::TOMBSTONES, "tombstones expire", has_expired)?;
                let is_healthy = node.healthy_members(|_| true).count() == count;
                self.expect_rule(rule::FLAP_DAMPING, "all are healthy again", is_healthy)?;
                let has_recovered = node.health_score() == 0 && !node.is_isolated();
                self.expect_rule(rule::LOCAL_HEALTH, "local health recovers", has_recovered)?;
                let is_complete = node.is_synchronized() && !node.has_partial_view();
                self.expect("the list is complete", is_complete)?;
            }
        }
        let before = self.repair_count();
        self.take_events();
        self.run_for(Duration::from_secs(30))?;
        self.expect("nothing changes", self.repair_count() == before)?;
        let is_silent = self.events().iter().all(|it| it.event.member().is_none());
        self.expect("nothing is reported", is_silent)
    }

    fn repair_count(&self) -> u64 {
        self.sum_stat(|stats| stats.updates_applied + stats.refutations + stats.digest_mismatches)
    }
}
