//! Checks that a node knows the owners of keys when it begins to *serve*: when it becomes
//! synchronized, or its isolation ends. Also checks that a replacement gets its ID in time.
//!
//! Faults can make any list short, and any wait long. So both checks apply only to waits during
//! which links and processes have worked, whatever has happened before.

use core::time::Duration;
use std::collections::BTreeSet;

use swim_protocol::{Incarnation, Instant, Lifecycle, Member, NodeId, Status};

use super::CoveredRules;
use super::view::ClusterView;
use crate::network::entry_or_default;
use crate::rule::{ABSENCE_KEEPS_ITS_PLACE, ID_CHECK, READINESS};
use crate::scenario::SimNode;
use crate::violation::{Violation, require};

#[derive(Debug, Default)]
pub(crate) struct PlacementOracle {
    nodes: Vec<NodeWaits>,
}

#[derive(Clone, Debug, Default)]
struct NodeWaits {
    is_serving: bool,
    /// What the node placed when it was cut off, if no peer has been able to respond since.
    placed_before_outage: Option<BTreeSet<NodeId>>,
    /// The members that all serving nodes have placed since this one began to wait.
    placed: Option<BTreeSet<NodeId>>,
    /// The members that the last snapshot must keep as absent, and those of the restored one.
    saved: Vec<NodeId>,
    restored: Vec<NodeId>,
    started_at: Instant,
    saved_at: Instant,
    /// Since when nothing has kept the node from regaining its ID.
    id_free_since: Option<Instant>,
}

impl PlacementOracle {
    pub fn record_start(&mut self, index: usize, now: Instant) {
        let waits = entry_or_default(&mut self.nodes, index);
        let saved = core::mem::take(&mut waits.saved);
        let (started_at, saved_at) = (now, waits.saved_at);
        *waits =
            NodeWaits { saved, saved_at, started_at, is_serving: true, ..NodeWaits::default() };
    }

    /// Records which members a snapshot must keep as absent.
    pub fn record_snapshot(&mut self, cluster: &ClusterView<'_>, index: usize) {
        let Some(node) = cluster.node(index) else { return };
        let has_stopped = node.local().asleep && cluster.is_server(index);
        let is_saved = |it: &Member<'_, _>| {
            let is_away = it.asleep && is_stopped(cluster, it.id);
            let is_store = it.pause_tolerance > Some(Duration::from_secs(30));
            it.status == Status::Alive && (is_away || ((has_stopped || is_store) && !it.asleep))
        };
        self.nodes[index].saved_at = cluster.now;
        self.nodes[index].saved = node.members().filter(is_saved).map(|it| it.id).collect();
    }

    pub fn record_restore(&mut self, index: usize) {
        self.nodes[index].restored = self.nodes[index].saved.clone();
    }

    /// Records a fault that takes no time, such as a crash or a move.
    pub fn record_disturbance(&mut self) {
        for waits in &mut self.nodes {
            (waits.placed, waits.id_free_since) = (None, None);
        }
    }

    /// Records the faults that are in effect now, and checks the waits for an ID.
    pub fn check_waits(&mut self, cluster: &ClusterView<'_>) -> Result<(), (usize, Violation)> {
        let is_disturbed = is_disturbed(cluster);
        if is_disturbed {
            self.record_disturbance();
        }
        for (index, waits) in self.nodes.iter_mut().enumerate() {
            waits.follow_outage(cluster, index, is_disturbed);
            if is_disturbed || !is_id_free(cluster, index) {
                waits.id_free_since = None;
                continue;
            }
            let waited = cluster.time_since(*waits.id_free_since.get_or_insert(cluster.now));
            require(
                ID_CHECK,
                "a replacement gets its ID in time",
                waited < cluster.limits.takeover,
            )
            .map_err(|violation| (index, violation))?;
        }
        Ok(())
    }

    /// Returns whether a node is waiting for an ID that it must get.
    pub fn is_id_owed(&self) -> bool {
        self.nodes.iter().any(|waits| waits.id_free_since.is_some())
    }

    /// Checks a node whose output has been polled.
    pub fn check_node(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
        covered_rules: &mut CoveredRules,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.node(index) else { return Ok(()) };
        let waits = &mut self.nodes[index];
        if core::mem::replace(&mut waits.is_serving, is_serving(node)) == waits.is_serving {
            return Ok(());
        }
        if !waits.is_serving {
            waits.placed = (!is_disturbed(cluster) && !node.is_isolated())
                .then(|| placed_by_others(cluster, index));
            return Ok(());
        }
        let restored = core::mem::take(&mut waits.restored);
        let Some(mut placed) = waits.placed.take() else { return Ok(()) };
        if (0..cluster.len()).any(|it| cluster.may_have_partial_view(it))
            || cluster.processes[index].start_alone_after.is_some()
        {
            return Ok(());
        }
        let still_placed = placed_by_others(cluster, index);
        placed.retain(|id| still_placed.contains(id));
        let mut others = serving_others(cluster, index);
        // Otherwise the node has not joined a running cluster.
        if others.any(|other| {
            let listed = node.member(other.id()).filter(|it| it.status.is_live());
            placed.contains(&other.id())
                && listed.is_some_and(|it| it.generation == other.local().generation)
        }) {
            // Restored nodes that meet each other first may found a cluster, and merge later.
            let may_have_founded = !cluster.processes[index].restored.is_empty()
                && cluster
                    .live_nodes()
                    .filter(|&it| it != index)
                    .any(|it| !placed.contains(&cluster.id(it)) && places(node, cluster.id(it)));
            let is_complete = may_have_founded || placed.iter().all(|&id| places(node, id));
            require(READINESS, "a node that begins to serve places all members", is_complete)?;
            let is_outdated = |id| {
                restored.contains(&id)
                    && serving_others(cluster, index).all(|other| !places(other, id))
                    && serving_others(cluster, index).any(|other| other.member(id).is_some())
            };
            // Only a saved absence has such a low incarnation.
            let is_revived = node.members().any(|it| {
                it.asleep
                    && it.incarnation == Incarnation::new(0, it.generation, 0)
                    && is_outdated(it.id)
            });
            let expected = "a running cluster overrules a saved absence";
            require(ABSENCE_KEEPS_ITS_PLACE, expected, !is_revived)?;
        }
        let saved_at = self.nodes[index].saved_at;
        let has_kept_running = |it: &usize| *it != index && self.nodes[*it].started_at <= saved_at;
        let earlier = (0..cluster.len()).filter(has_kept_running).filter_map(|it| cluster.node(it));
        let trusted: Vec<_> = serving_others(cluster, index).chain(earlier).collect();
        for id in restored {
            // A member that has run again has ended the absence that the snapshot keeps.
            let is_down = cluster.processes.iter().zip(&self.nodes).all(|(it, waits)| {
                let is_gone = it.removed_at.or(it.left_at).is_some();
                it.id != id || (it.node.is_none() && !is_gone && waits.started_at <= saved_at)
            });
            let is_alive =
                |it: &&SimNode| it.member(id).is_some_and(|it| it.status == Status::Alive);
            if is_down && trusted.iter().all(is_alive) {
                covered_rules.insert(ABSENCE_KEEPS_ITS_PLACE);
                // A tombstone is newer than the snapshot.
                let expected = "a restored node places the absent members";
                require(ABSENCE_KEEPS_ITS_PLACE, expected, node.member(id).is_some())?;
            }
        }
        Ok(())
    }
}

impl NodeWaits {
    /// Starts the wait of a server when its outage ends together with all other faults. A device
    /// resumes at its first contact.
    fn follow_outage(&mut self, cluster: &ClusterView<'_>, index: usize, is_disturbed: bool) {
        let Some(node) = cluster.node(index).filter(|_| cluster.is_server(index)) else { return };
        let mut peers = (0..cluster.len()).filter(|&peer| peer != index);
        if is_disturbed && !peers.any(|peer| cluster.can_respond(peer, index)) {
            let live = node.members().filter(|it| it.status.is_live()).map(|it| it.id);
            self.placed_before_outage.get_or_insert_with(|| live.collect());
        } else if let Some(before) = self.placed_before_outage.take()
            && !is_disturbed
            && !self.is_serving
        {
            // A member that has joined meanwhile is missed like any other gossip.
            let mut placed = placed_by_others(cluster, index);
            placed.retain(|id| before.contains(id) || !node.is_synchronized());
            self.placed = Some(placed);
        }
    }
}

fn is_disturbed(cluster: &ClusterView<'_>) -> bool {
    !cluster.network.is_fault_free()
        || cluster.scenario.mixed_datagrams.is_some_and(|it| it.drops_longer)
        || cluster.processes.iter().any(|process| {
            process.is_frozen()
                || cluster.now < process.link_up_at
                || process.is_late()
                || process.drops_nacks
                || process.clock.is_catching_up(cluster.now)
        })
}

fn is_serving(node: &SimNode) -> bool {
    node.lifecycle() == Lifecycle::Alive && node.is_synchronized() && !node.is_isolated()
}

/// Returns whether a watch that includes suspects lists the member.
fn places(node: &SimNode, id: NodeId) -> bool {
    node.member(id).is_some_and(|it| it.status.is_live())
}

fn serving_others<'c>(
    cluster: &ClusterView<'c>,
    index: usize,
) -> impl Iterator<Item = &'c SimNode> {
    let others = (0..cluster.len()).filter(move |&other| cluster.id(other) != cluster.id(index));
    others.filter_map(|other| cluster.node(other)).filter(|other| is_serving(other))
}

/// Returns the running and the absent members that all other serving nodes list as alive.
fn placed_by_others(cluster: &ClusterView<'_>, index: usize) -> BTreeSet<NodeId> {
    let Some(first) = serving_others(cluster, index).next() else { return BTreeSet::new() };
    let members = first.members().filter(|listed| {
        let is_running = cluster
            .live_nodes()
            .filter_map(|it| cluster.node(it))
            .any(|it| (it.id(), it.incarnation()) == (listed.id, listed.incarnation));
        let was_removed =
            cluster.processes.iter().any(|it| it.id == listed.id && it.removed_at.is_some());
        (is_running || (listed.asleep && is_stopped(cluster, listed.id)))
            && !was_removed
            && serving_others(cluster, index).all(|other| {
                other.member(listed.id).is_some_and(|it| {
                    (it.status, it.incarnation) == (Status::Alive, listed.incarnation)
                })
            })
    });
    members.map(|listed| listed.id).collect()
}

/// Returns whether a member has announced an absence that still runs, and has exited.
fn is_stopped(cluster: &ClusterView<'_>, id: NodeId) -> bool {
    let mut processes = cluster.processes.iter().filter(|process| process.id == id);
    processes
        .all(|it| it.node.is_none() && it.removed_at.is_none() && cluster.now < it.absent_until)
}

/// Returns whether a node has lost its ID to a process that is gone, and has a seed to ask.
fn is_id_free(cluster: &ClusterView<'_>, index: usize) -> bool {
    let is_rival = |&other: &usize| other != index && cluster.id(other) == cluster.id(index);
    let can_ask = |seed| {
        cluster.has_seed(index, seed)
            && cluster.are_timers_running(seed)
            && cluster.node(seed).is_some_and(is_serving)
    };
    // A device that sleeps keeps its ID, because its process usually goes on.
    let keeps_id = |other| {
        let is_listed_asleep =
            |it: &SimNode| it.member(cluster.id(other)).is_some_and(|it| it.asleep);
        cluster.node(other).is_some()
            || (!cluster.is_server(other) && serving_others(cluster, index).any(is_listed_asleep))
    };
    cluster.node(index).is_some_and(|node| node.lifecycle() == Lifecycle::IdLost)
        && !(0..cluster.len()).filter(is_rival).any(keeps_id)
        && (0..cluster.len()).any(can_ask)
}
