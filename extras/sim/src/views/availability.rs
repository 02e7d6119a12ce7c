//! Checks during faults that a healthy majority has a leader.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::Instant;
use swim_protocol::unstable::NodeExt;
use swim_sim::{Cluster, Failure};
use swim_views::View;

use super::{ConsistentViews, view_oracle};
use crate::application::machine;
use crate::view_oracle::LeaseTarget;
use crate::views_host::DiskFault;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_VACANT_LEASES: u32 = 3;

/// Fails if the role has no leader for three leases, during which a candidate and a majority of the
/// latest view's voters are running and connected without loss, with their votes and healthy disks.
#[derive(Default)]
pub(super) struct AvailabilityCheck {
    /// Since when each such group has been without a leader. The key is the candidate, and a bit
    /// mask of the voters.
    vacant_since: BTreeMap<(usize, u32), Instant>,
    /// The start count of each node at the last check.
    start_counts: Vec<u32>,
}

impl AvailabilityCheck {
    pub(super) fn run_for(
        &mut self,
        cluster: &mut Cluster,
        mut left: Duration,
    ) -> Result<(), Failure> {
        self.check(cluster)?;
        while !left.is_zero() {
            let step = left.min(CHECK_INTERVAL);
            cluster.run_for(step)?;
            self.check(cluster)?;
            left -= step;
        }
        Ok(())
    }

    fn check(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let Some(view) = view_oracle(cluster).latest_view() else { return Ok(()) };
        let has_leader =
            (0..cluster.len()).any(|it| cluster.holds_lease(it, LeaseTarget::ROLE_LEADER));
        let groups = if has_leader { Vec::new() } else { self.healthy_groups(cluster, view) };
        let since = |group| (group, *self.vacant_since.get(&group).unwrap_or(&cluster.now()));
        self.vacant_since = groups.into_iter().map(since).collect();
        self.start_counts =
            (0..cluster.len()).map(|it| machine(cluster, it).views.start_count).collect();
        let oldest = cluster.now().saturating_sub(view.lease_duration() * MAX_VACANT_LEASES);
        cluster.expect(
            "a healthy majority has a leader",
            self.vacant_since.values().all(|&it| it >= oldest),
        )
    }

    fn healthy_groups(&self, cluster: &Cluster, view: &View) -> Vec<(usize, u32)> {
        let host = |node: usize| &machine(cluster, node).views;
        let running = (0..cluster.len()).filter(|&node| {
            cluster.is_running_member(node)
                && cluster.node(node).is_some_and(|it| !it.is_leave_pending())
                && cluster.is_responsive(node)
                && self.start_counts.get(node) == Some(&host(node).start_count)
        });
        let voters = running.clone().filter(|&node| {
            host(node).fault == DiskFault::None
                && cluster.views(node).is_some_and(|views| views.is_voter_in(view))
        });
        let voters: u32 = voters.map(|node| 1 << node).sum();
        let quorum = view.voters().count() as u32 / 2 + 1;
        // The old voters may fail before they have told any of the new ones.
        let has_latest_voters = |known: &View| {
            BTreeSet::from_iter(known.voters()) == BTreeSet::from_iter(view.voters())
        };
        let is_connected = |mask: u32| {
            let nodes = || (0..cluster.len()).filter(|node| mask & (1 << node) != 0);
            let is_reliable = |from, to| {
                cluster.network.is_reachable(from, to)
                    && cluster.network.is_within(from, to, 0, Duration::MAX)
            };
            nodes().all(|from| nodes().all(|to| from == to || is_reliable(from, to)))
                && nodes().filter_map(|node| cluster.views(node)?.view()).any(has_latest_voters)
        };
        let candidates = running.filter(|&node| host(node).candidacy.is_some());
        (0..=voters)
            .filter(|mask| mask & !voters == 0 && mask.count_ones() == quorum)
            .flat_map(|mask| candidates.clone().map(move |candidate| (candidate, mask)))
            .filter(|(candidate, mask)| is_connected(mask | (1 << candidate)))
            .collect()
    }
}
