//! What swim does for Raft. The leader gives votes to living nodes. A newcomer takes the place of a
//! dead voter. When the leader dies, another node replaces it at once.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{EmptyNode, raft::TransferLeaderRequest};
use swim_tokio::{NodeId, Swim};
use tokio::time::{sleep, timeout};

use crate::{Metrics, Nodes, Raft, Result};

const VOTERS: RangeInclusive<usize> = 3..=5;
/// How long a dead node keeps its vote, if no other node can have it.
const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// A node without so many of the latest entries gets no vote.
const MISSING_MAX: u64 = 100;

/// Runs until this member ends.
pub async fn follow(swim: Swim, raft: Raft) {
    // A suspicion alone must not cost a node its vote.
    let mut nodes = swim.watch(|member| member.tag("role") == Some("kv")).with_suspected();
    let mut seen = BTreeMap::new();
    // Every second too: grace periods end, learners catch up, and changes of Raft can fail.
    while !matches!(timeout(Duration::from_secs(1), nodes.changed()).await, Ok(Err(_))) {
        let (now, metrics) = (Instant::now(), raft.metrics().borrow_watched().clone());
        let living: Nodes = nodes.iter().map(|node| node.id.number()).collect();
        // The member list forgets dead members after some minutes.
        metrics.membership_config.voter_ids().for_each(|id| _ = seen.entry(id).or_insert(now));
        seen.extend(living.iter().map(|id| (*id, now)));
        let gone = seen.iter().filter(|(_, at)| at.elapsed() > GRACE_PERIOD).map(|(id, _)| *id);
        let is_dead = |id| swim.member(NodeId::new(id)).is_some_and(|it| !it.status.is_live());
        let done = match metrics.current_leader {
            Some(id) if id == metrics.id => lead(&raft, &metrics, &living, gone.collect()).await,
            Some(id) if is_dead(id) => succeed(&raft, &metrics, &living).await,
            _ => Ok(()),
        };
        let _ = done.inspect_err(|error| eprintln!("the voters cannot change now: {error}"));
    }
}

/// Newcomers become learners, which get the log. They vote when they have it.
async fn lead(raft: &Raft, metrics: &Metrics, living: &Nodes, gone: Nodes) -> Result<()> {
    let (members, last) = (metrics.membership_config.membership(), metrics.last_log_index);
    for node in living.iter().filter(|node| members.get_node(node).is_none()) {
        raft.add_learner(*node, EmptyNode {}, false).await?;
    }
    let voters: Nodes = members.voter_ids().collect();
    let mut wanted: Nodes = voters.difference(&gone).copied().collect();
    let logs = metrics.replication.iter().flatten().filter(|(id, _)| !voters.contains(id));
    let whole = logs.filter(|(_, log)| log.is_some_and(|it| Some(it.index + MISSING_MAX) > last));
    let learner = { whole }.map(|(id, _)| *id).find(|id| living.contains(id));
    // The vote of a dead node raises the majority. So the node loses it at once to a newcomer, or
    // if the number of voters is even: then one voter less tolerates as many failures.
    let dead = wanted.difference(living).next().copied();
    if let Some(dead) = dead
        && (learner.is_some() || wanted.len().is_multiple_of(2))
    {
        wanted.remove(&dead);
    }
    if wanted.len() < *VOTERS.end() {
        wanted.extend(learner);
    }
    if wanted != voters && (wanted.len() >= *VOTERS.start() || wanted.is_superset(&voters)) {
        raft.change_membership(wanted, false).await?;
    }
    Ok(())
}

/// Takes over from a dead leader, as if it had asked for that: the first living voter at once, the
/// others later. The logs decide as always, but no node waits until the lease of the leader ends.
async fn succeed(raft: &Raft, metrics: &Metrics, living: &Nodes) -> Result<()> {
    let voters: Nodes = metrics.membership_config.voter_ids().collect();
    let living: Vec<_> = voters.intersection(living).collect();
    // A minority cannot win, but its higher term would later depose a healthy leader.
    let place = living.iter().position(|id| **id == metrics.id && 2 * living.len() > voters.len());
    let Some(place) = place else { return Ok(()) };
    sleep(Duration::from_millis(100) * place as u32).await;
    let request = TransferLeaderRequest::new(metrics.vote, metrics.id, None);
    // Rejected if another node has replaced the leader already.
    raft.handle_transfer_leader(request).await?.or(Ok(()))
}
