//! Checks the guarantee "An absence keeps its place": what lists say about a member that has
//! announced a sleep, and what the result of a departure claims.

use core::time::Duration;
use std::collections::{HashMap, HashSet};

use swim_protocol::error::LeaveError;
use swim_protocol::unstable::NodeExt;
use swim_protocol::wire::{Header, Message, Packet};
use swim_protocol::{AnnouncementOutcome, Incarnation, Instant, Member, NodeId, Status};

use super::view::ClusterView;
use crate::network::entry_or_default;
use crate::rule::{ABSENCE_KEEPS_ITS_PLACE, DEPARTURE};
use crate::scenario::{SimAddress, SimNode};
use crate::violation::{Violation, require};

/// The sleeps that the nodes have announced.
#[derive(Debug, Default)]
pub(crate) struct AbsenceOracle {
    /// For each incarnation that announces a sleep, until when no member may suspect it.
    announced: HashMap<(NodeId, Incarnation), Instant>,
    /// The announcements that each process, by ID and generation, has had in its table.
    heard: HashSet<((NodeId, u16), NodeId, Incarnation)>,
    /// The due time of the latest sleep that each node was asked for.
    requested: Vec<Instant>,
    /// A node whose clock jumps forward ends absences early, and tells the others.
    has_clock_jumped: bool,
}

impl AbsenceOracle {
    /// Records that `node` will announce a sleep, and may stay away for `absence`.
    pub fn record_request(
        &mut self,
        cluster: &ClusterView<'_>,
        node: usize,
        absence: Duration,
        was_asleep: bool,
    ) {
        // The sleeper and each observer add a margin. Clocks drift by less than a thousandth.
        let tolerated = absence + 2 * cluster.scenario.config.sleep_margin;
        let due = cluster.now + tolerated * 999 / 1_000;
        let requested = entry_or_default(&mut self.requested, node);
        // While the new sleep waits for a flush, the earlier one can get a new incarnation.
        *requested = if was_asleep { due.min(*requested) } else { due };
    }

    /// Records the incarnation of a node that is about to send packets.
    pub fn record_incarnation(&mut self, index: usize, node: &SimNode) {
        if let Some(&due) = self.requested.get(index).filter(|_| node.local().asleep) {
            self.announced.entry((node.id(), node.incarnation())).or_insert(due);
        }
    }

    /// Returns until when no member may suspect a node in its current sleep.
    pub fn due(&self, node: &SimNode) -> Instant {
        let due = self.announced.get(&(node.id(), node.incarnation()));
        due.copied().filter(|_| !self.has_clock_jumped).unwrap_or_default()
    }

    pub fn record_clock_jump(&mut self) {
        self.has_clock_jumped = true;
    }

    /// Returns whether every member must keep the place of a member that is listed like this.
    fn is_running(&self, cluster: &ClusterView<'_>, listed: &Member<'_, SimAddress>) -> bool {
        let due = self.announced.get(&(listed.id, listed.incarnation));
        due.is_some_and(|&due| cluster.now < due)
            && !self.has_clock_jumped
            && cluster.processes.iter().all(|process| {
                let ended_at = process.removed_at.max(process.left_at);
                process.id != listed.id || ended_at < Some(listed.incarnation)
            })
    }

    /// Checks a row of `node`, and returns whether it is that of a running absence.
    pub fn check_row(
        &mut self,
        cluster: &ClusterView<'_>,
        node: &SimNode,
        listed: &Member<'_, SimAddress>,
    ) -> Result<bool, Violation> {
        if !self.announced.contains_key(&(listed.id, listed.incarnation)) {
            return Ok(false);
        }
        // A node can hear of a suspicion without the record that it is about.
        let is_alive = node.gossiped_status(listed.id) == Some(Status::Alive);
        if is_alive {
            self.heard.insert((process_of(node), listed.id, listed.incarnation));
        }
        let knows = is_alive || listed.asleep;
        let rule = ABSENCE_KEEPS_ITS_PLACE;
        require(rule, "an absent member is never available", !(knows && listed.is_available()))?;
        let is_running = self.is_running(cluster, listed);
        require(
            rule,
            "an absent member is not suspected before it is due",
            is_alive || !is_running,
        )?;
        Ok(is_running)
    }

    /// Checks that a node has believed the removals of absent members in a packet of its peer.
    pub fn check_removals(
        &self,
        node: &SimNode,
        packet: &Packet<'_, SimAddress>,
    ) -> Result<(), Violation> {
        let Header { sender, incarnation, .. } = packet.header;
        // The updates are dropped if the packet is misdirected, or its sender must be admitted.
        let is_misdirected =
            matches!(packet.message, Some(Message::Ping(it)) if it.target != node.id());
        if is_misdirected
            || !node
                .member(sender)
                .is_some_and(|it| it.is_available() && it.incarnation == incarnation)
        {
            return Ok(());
        }
        let leaves = packet.updates().filter(|it| it.state.status == Status::Left);
        let mut ended = leaves.map(|it| (it.id, it.state.incarnation));
        let is_ignored = ended.any(|(id, incarnation)| {
            let listed = node.member(id).filter(|it| it.id != node.id());
            listed.is_some_and(|it| it.asleep && it.incarnation == incarnation)
                // A suspect's row can lack the record of its latest incarnation.
                && self.heard.contains(&(process_of(node), id, incarnation))
        });
        require(ABSENCE_KEEPS_ITS_PLACE, "a removed absent member has left", !is_ignored)
    }
}

fn process_of(node: &SimNode) -> (NodeId, u16) {
    (node.id(), node.incarnation().generation())
}

/// Checks that the result of a node's departure claims only what is so.
pub(super) fn check_result(
    cluster: &ClusterView<'_>,
    index: usize,
    result: Result<AnnouncementOutcome, LeaveError>,
    was_synchronized: bool,
) -> Result<(), Violation> {
    let (Some(node), Ok(outcome)) = (&cluster.processes[index].node, result) else { return Ok(()) };
    let has_flushed = node.layers.1.as_ref().is_none_or(|backlog| backlog.len == 0);
    require(DEPARTURE, "a departure succeeds only if the layers have sent all", has_flushed)?;
    // A synchronized node cannot know of members that it has lost or never met.
    if outcome != AnnouncementOutcome::NoPeers || was_synchronized || !node.is_alone() {
        return Ok(());
    }
    let is_listed =
        cluster.live_nodes().filter(|&peer| cluster.id(peer) != node.id()).any(|peer| {
            cluster.has_seed(index, peer)
                && cluster.status_seen_by(peer, index).is_some_and(Status::is_live)
        });
    require(
        DEPARTURE,
        "a node that its seed lists does not report that it has no peers",
        !is_listed,
    )
}
