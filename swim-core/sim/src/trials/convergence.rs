//! Ends all faults, and runs a cluster until its member tables have converged.

use swim_protocol::{Incarnation, NodeId};

use crate::checks::convergence::{
    ConvergenceWait, agree_but_for_absences, is_connected, lists_exactly_itself,
};
use crate::checks::exemption::Exemption;
use crate::checks::readiness::{READY_IN_TIME, are_all_with_peers_ready};
use crate::engine::cluster::{Cluster, POLLS_PER_INTERVAL};
use crate::engine::failure::Failure;
use crate::name::Name;
use crate::rule;

/// How long the member tables must stay equal to count as settled.
const MIN_STABLE_INTERVALS: u32 = 3;

impl Cluster {
    /// Runs until the nodes that are joining have formed a cluster, and every promise about their
    /// member lists applies.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if that takes too long or an invariant is violated.
    pub fn run_until_formed(&mut self) -> Result<(), Failure> {
        let outer_rule = self.checked_rule.replace(rule::TABLES_CONVERGE);
        self.expect_within(self.limits.convergence, "the cluster forms", Self::all_tables_agree)?;
        self.checked_rule = outer_rule;
        self.run_for(self.limits.recovery)
    }

    /// Clears all faults and runs until all member tables are equal. Once the faults are cleared,
    /// declaring a healthy member dead fails the run again.
    ///
    /// The nodes must find each other on their own, unless two groups of nodes have no current
    /// address for each other. In that case, one group is given a seed from the other group, as an
    /// operator would do. Once the tables agree on the members that are down but still listed as
    /// asleep, the operator removes those.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if the tables do not converge in the time that `docs/guarantees.md`
    /// allows, or if an invariant is violated. Both cases indicate a bug in the protocol core.
    pub fn heal_and_converge(&mut self) -> Result<(), Failure> {
        let outer_rule = self.checked_rule.replace(rule::TABLES_CONVERGE);
        self.clear_all_faults()?;
        if self.scenario.false_deaths_forbidden {
            self.checks.oracle.forbid_new_false_deaths();
        }
        let mut wait = ConvergenceWait::new(self.now);
        let tombstones = self.spreading_tombstones();
        while !self.all_tables_agree() || !is_connected(&self.view()) {
            if self.are_absences_agreed() {
                self.check_absences_are_current(&tombstones)?;
                self.remove_absent_members();
                wait = ConvergenceWait::new(self.now);
            }
            let groups = self.checks.contacts.groups(&self.view());
            self.check_time_limit(&mut wait, &groups)?;
            if groups.len() > 1 && self.view().grants(Exemption::Strangers) {
                let has_new_seed = self.introduce(&groups);
                if has_new_seed {
                    wait = ConvergenceWait::new(self.now);
                }
            }
            self.run_for(self.limits.interval / POLLS_PER_INTERVAL)?;
        }
        self.checked_rule = outer_rule;
        Ok(())
    }

    /// Ends all faults but a light loss, and runs until the members that know of each other agree.
    /// No node is given a seed, whose sync could repair what the protocol would not have.
    pub(crate) fn check_settling(&mut self, loss_permille: u16) -> Result<(), Failure> {
        self.checked_rule = Some(rule::TABLES_CONVERGE);
        self.clear_all_faults()?;
        self.network.link.loss_permille = loss_permille;
        let mut wait = ConvergenceWait::new(self.now);
        let mut differed_at = self.now;
        let tombstones = self.spreading_tombstones();
        while self.view().time_since(differed_at) < MIN_STABLE_INTERVALS * self.limits.interval {
            let groups = self.checks.contacts.groups(&self.view());
            if !groups.iter().all(|group| lists_exactly_itself(&self.view(), group)) {
                differed_at = self.now;
                self.check_time_limit(&mut wait, &groups)?;
            }
            self.run_for(self.limits.interval / POLLS_PER_INTERVAL)?;
        }
        self.settling_time = Some(differed_at.saturating_duration_since(wait.started_at));
        self.check_absences_are_current(&tombstones)
    }

    /// Runs until no node that lists a live peer is waiting. All faults must have ended.
    pub(crate) fn check_readiness(&mut self) -> Result<(), Failure> {
        let outer_rule = self.checked_rule.replace(rule::READINESS);
        self.expect_within(self.limits.convergence, READY_IN_TIME, |cluster| {
            are_all_with_peers_ready(&cluster.view())
        })?;
        self.checked_rule = outer_rule;
        Ok(())
    }

    /// Returns the tombstones that must reach every member.
    fn spreading_tombstones(&self) -> Vec<(NodeId, Incarnation)> {
        let is_one_group = self.checks.contacts.groups(&self.view()).len() == 1;
        let must_spread = is_one_group && !self.may_have_partial_views();
        if must_spread { self.view().recent_tombstones() } else { Vec::new() }
    }

    /// Checks that none of the `tombstones` is newer than a listed absence. Tables also come to
    /// agree if the witness of a death forgets it, and copies the old absence again.
    fn check_absences_are_current(
        &self,
        tombstones: &[(NodeId, Incarnation)],
    ) -> Result<(), Failure> {
        let absences = self.view().listed_absences().into_iter();
        let mut rows = absences.filter_map(|(node, it)| self.node(node)?.member(self.id(it)));
        let is_outdated = rows.any(|row| {
            tombstones.iter().any(|&(id, ended)| id == row.id && ended > row.incarnation)
        });
        self.expect("no member lists an absence that another knows to be over", !is_outdated)
    }

    /// Returns whether the tables list absent members, and agree on all else.
    fn are_absences_agreed(&self) -> bool {
        !self.view().listed_absences().is_empty()
            && agree_but_for_absences(&self.view())
            && !self.checks.placement.is_id_owed()
    }

    fn remove_absent_members(&mut self) {
        self.narrate("an operator removes the absent members".to_owned());
        let mut absences = self.view().listed_absences();
        let first = absences[0].0;
        // A partial view that misses the gossip would list a member until it is due.
        let has_partial_views = self.may_have_partial_views();
        absences.retain(|&(node, _)| node == first || has_partial_views);
        absences.into_iter().for_each(|(node, absent)| _ = self.remove(node, absent));
    }

    fn may_have_partial_views(&self) -> bool {
        self.live_nodes().any(|it| self.view().may_have_partial_view(it))
    }

    /// Checks that tables may still differ.
    fn check_time_limit(
        &mut self,
        wait: &mut ConvergenceWait,
        groups: &[Vec<usize>],
    ) -> Result<(), Failure> {
        if groups.iter().any(|group| group.len() > 1) {
            self.checks.covered_rules.insert(rule::TABLES_CONVERGE);
        }
        let outcome = wait.check(&self.view(), &self.checks.contacts, groups);
        outcome.map_err(|violation| self.build_failure(violation, None))
    }

    /// Connects the first two groups with a seed. Returns whether a node has accepted one.
    fn introduce(&mut self, groups: &[Vec<usize>]) -> bool {
        let [first, other] = [groups[0][0], groups[1][0]];
        // The seed list of either may be full.
        for (node, seed) in [(other, first), (first, other)] {
            if self.join(node, seed) {
                self.narrate(format!(
                    "an operator lets {} join through {}",
                    Name(node),
                    Name(seed)
                ));
                return true;
            }
        }
        false
    }
}
