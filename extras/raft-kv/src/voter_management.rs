//! Drives Raft membership from swim. The leader promotes live nodes to voters, and replaces dead
//! voters with new nodes. When the leader dies, another node takes over immediately.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{EmptyNode, raft::TransferLeaderRequest};
use swim_tokio::{NodeId, Swim};
use tokio::time::{sleep, timeout};

use crate::{Metrics, NodeIdSet, Raft, Result};

const VOTERS: RangeInclusive<usize> = 3..=5;
/// How long a dead node stays a voter if there is no node to replace it.
const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// A learner that lags this many log entries or more behind the leader is not promoted.
const MAX_LAG: u64 = 100;

/// Keeps Raft's voters in sync with the live members. Runs until this member shuts down.
pub async fn manage_voters(swim: Swim, raft: Raft) {
    // Include suspects, because a suspicion alone must not cost a node its vote.
    let mut nodes = swim.watch(|member| member.tag("role") == Some("kv")).with_suspected();
    let mut seen = BTreeMap::new();
    // Also wake up every second, to notice expired grace periods and caught-up learners, and to
    // retry failed membership changes.
    while !matches!(timeout(Duration::from_secs(1), nodes.changed()).await, Ok(Err(_))) {
        let (now, metrics) = (Instant::now(), raft.metrics().borrow_watched().clone());
        let live: NodeIdSet = nodes.list().iter().map(|node| node.id.number()).collect();
        // Track last-seen times here, because swim forgets dead members after a few minutes.
        metrics.membership_config.voter_ids().for_each(|id| _ = seen.entry(id).or_insert(now));
        seen.extend(live.iter().map(|id| (*id, now)));
        let gone = seen.iter().filter(|(_, at)| at.elapsed() > GRACE_PERIOD).map(|(id, _)| *id);
        let is_dead = |id| swim.member(NodeId::new(id)).is_some_and(|it| !it.status.is_live());
        let done = match metrics.current_leader {
            Some(id) if id == metrics.id => {
                update_voters(&raft, &metrics, &live, gone.collect()).await
            }
            Some(id) if is_dead(id) => take_over_leadership(&raft, &metrics, &live).await,
            _ => Ok(()),
        };
        let _ = done.inspect_err(|error| eprintln!("cannot update the voters: {error}"));
    }
}

/// Runs on the leader. Adds new nodes as learners, and promotes them once they have caught up.
async fn update_voters(
    raft: &Raft,
    metrics: &Metrics,
    live: &NodeIdSet,
    gone: NodeIdSet,
) -> Result<()> {
    let (members, last) = (metrics.membership_config.membership(), metrics.last_log_index);
    for node in live.iter().filter(|node| members.get_node(node).is_none()) {
        raft.add_learner(*node, EmptyNode {}, false).await?;
    }
    let voters: NodeIdSet = members.voter_ids().collect();
    let mut wanted: NodeIdSet = voters.difference(&gone).copied().collect();
    let logs = metrics.replication.iter().flatten().filter(|(id, _)| !voters.contains(id));
    let caught_up = logs.filter(|(_, log)| log.is_some_and(|it| Some(it.index + MAX_LAG) > last));
    let learner = { caught_up }.map(|(id, _)| *id).find(|id| live.contains(id));
    // A dead voter still counts toward the quorum size, so remove it immediately if a learner can
    // replace it. Also remove it if the number of voters is even, because the next lower odd number
    // tolerates as many failures.
    let dead = wanted.difference(live).next().copied();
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

/// Replaces a dead leader by simulating a leadership transfer from that leader. The first live
/// voter campaigns immediately, and the others after a delay. Raft's log comparison still decides
/// the election, but no node waits for the old leader's lease to expire.
async fn take_over_leadership(raft: &Raft, metrics: &Metrics, live: &NodeIdSet) -> Result<()> {
    let voters: NodeIdSet = metrics.membership_config.voter_ids().collect();
    let live: Vec<_> = voters.intersection(live).collect();
    // Only campaign if a majority is alive. A candidate in a minority cannot win, and its higher
    // term would later depose a healthy leader.
    let rank = live.iter().position(|id| **id == metrics.id && 2 * live.len() > voters.len());
    let Some(rank) = rank else { return Ok(()) };
    sleep(Duration::from_millis(100) * rank as u32).await;
    let request = TransferLeaderRequest::new(metrics.vote, metrics.id, None);
    // The request is rejected if another node has already replaced the leader.
    raft.handle_transfer_leader(request).await?.or(Ok(()))
}
