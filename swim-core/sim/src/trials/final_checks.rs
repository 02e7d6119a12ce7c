//! The checks that follow the operations of a schedule. Most take minutes of virtual time, so each
//! schedule has only some of them.

use std::collections::BTreeSet;

use arbitrary::{Arbitrary, Unstructured};
use serde::{Deserialize, Serialize};

use super::liveness::{Trial, cluster_events};
use crate::checks::convergence::can_id_circulate;
use crate::checks::exemption::Exemption;
use crate::engine::cluster::Cluster;
use crate::engine::failure::Failure;
use crate::rule;

/// A check that follows the operations of a schedule. They run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Arbitrary, Serialize, Deserialize)]
pub enum FinalCheck {
    /// Members that know of each other come to agree before any is given a seed.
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

pub(crate) fn light_loss(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u16> {
    bytes.choose(&[0, 0, 5, 20]).copied()
}

impl Cluster {
    /// Ends all faults, waits for convergence, and runs the checks that need only one run.
    pub(crate) fn converge_and_check(
        &mut self,
        checks: &BTreeSet<FinalCheck>,
    ) -> Result<(), Failure> {
        if can_id_circulate(&self.view()) && self.view().grants(Exemption::DuplicatesAsSeeds) {
            return self.heal_and_converge();
        }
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

    /// Checks that all temporary state expires, and that only probes and reconnect pings go on.
    fn check_quiescence(&mut self) -> Result<(), Failure> {
        // A node that reclaims its ID meanwhile may have no working seed left. A new seed can cost
        // it the ID again, which then passes to the next duplicate that has waited for it.
        for _ in 0..self.len() {
            self.run_for(self.limits.convergence)?;
            let has_stayed_converged = self.all_tables_agree();
            self.heal_and_converge()?;
            if has_stayed_converged {
                break;
            }
        }
        self.narrate("the cluster is left alone".to_owned());
        self.run_for(2 * self.scenario.config.tombstone_timeout + 120 * self.limits.interval)?;
        self.checked_rule = Some(rule::TABLES_CONVERGE);
        self.expect("all agree on every field", self.all_see_the_truth())?;
        let count = self.live_nodes().count();
        if count > 1 || !self.view().grants(Exemption::SoleSurvivor) {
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
        self.run_for(30 * self.limits.interval)?;
        self.expect("nothing changes", self.repair_count() == before)?;
        let is_silent = cluster_events(self).all(|it| it.event.member().is_none());
        self.expect("nothing is reported", is_silent)
    }

    fn repair_count(&self) -> u64 {
        self.sum_stat(|stats| stats.updates_applied + stats.refutations + stats.digest_mismatches)
    }
}
