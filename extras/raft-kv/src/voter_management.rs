//! Drives Raft membership from swim. The leader promotes live nodes to voters, and replaces dead
//! voters with new nodes. When the leader fails, another node takes over immediately.
//!
//! A killed leader is suspected at once, because its host rejects connections and pings. A firewall
//! that rejects the packets of most voters therefore causes an election too.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::{EmptyNode, raft::TransferLeaderRequest};
use swim_tokio::{NodeId, Status, Swim};
use tokio::time::{sleep, timeout};

use crate::raft_transport::PeerClient;
use crate::{Metrics, NodeIdSet, Raft, Result};

const VOTERS: RangeInclusive<usize> = 3..=5;
/// How long a dead node stays a voter if there is no node to replace it.
const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// A learner that lags this many log entries or more behind the leader is not promoted.
const MAX_LAG: u64 = 100;
/// How long a follower waits for a majority to agree that the leader has failed.
const AGREEMENT_TIMEOUT: Duration = Duration::from_millis(500);
/// How often it asks each voter during that time.
const AGREEMENT_INTERVAL: Duration = Duration::from_millis(5);

/// Keeps Raft's voters in sync with the live members. Runs until this member shuts down.
pub async fn manage_voters(swim: Swim, raft: Raft) {
    // Include suspects, because a suspicion alone must not cost a node its vote.
    let nodes = swim.watch(|member| member.tag("role") == Some("kv")).with_suspected();
    // A suspicion does not change that list, so wait for events instead.
    let mut events = swim.events();
    let mut seen = BTreeMap::new();
    // Also wake up every second, to notice expired grace periods and caught-up learners, and to
    // retry failed membership changes.
    while !matches!(timeout(Duration::from_secs(1), events.next()).await, Ok(None)) {
        let (now, metrics) = (Instant::now(), raft.metrics().borrow_watched().clone());
        let live: NodeIdSet = nodes.list().iter().map(|node| node.id.number()).collect();
        // Track last-seen times here, because swim forgets dead members after a few minutes.
        metrics.membership_config.voter_ids().for_each(|id| _ = seen.entry(id).or_insert(now));
        seen.extend(live.iter().map(|id| (*id, now)));
        let gone = seen.iter().filter(|(_, at)| at.elapsed() > GRACE_PERIOD).map(|(id, _)| *id);
        let done = match metrics.current_leader {
            Some(id) if id == metrics.id => {
                update_voters(&raft, &metrics, &live, gone.collect()).await
            }
            Some(id) if has_failed(&swim, id) => {
                take_over_leadership(&swim, &raft, &metrics, id).await
            }
            _ => Ok(()),
        };
        let _ = done.inspect_err(|error| eprintln!("cannot update the voters: {error}"));
    }
}

/// Responds to a voter that asks whether a node has failed. If it has not, probes it, because the
/// gossip of a suspicion can take longer than the whole election.
pub async fn confirm_failure(swim: &Swim, id: u64) -> Result<bool> {
    if has_failed(swim, id) {
        return Ok(true);
    }
    swim.probe_now(NodeId::new(id)).await?;
    Ok(false)
}

/// Returns whether a node should be replaced as the leader. A killed node is a suspect for 5 s
/// before it is dead, so suspects count too. Paused ones are left to `leader_monitor.rs`.
fn has_failed(swim: &Swim, id: u64) -> bool {
    swim.member(NodeId::new(id)).is_some_and(|node| match node.status {
        Status::Suspect => !node.paused && !node.withheld,
        status => !status.is_live(),
    })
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

/// Replaces a failed leader by simulating a leadership transfer from that leader. The first healthy
/// voter campaigns immediately, and the others after a delay. Raft's log comparison still decides
/// the election, but no node waits for the old leader's lease to expire.
async fn take_over_leadership(
    swim: &Swim,
    raft: &Raft,
    metrics: &Metrics,
    leader: u64,
) -> Result<()> {
    let voters: NodeIdSet = metrics.membership_config.voter_ids().collect();
    let mut healthy = voters.iter().filter(|id| !has_failed(swim, **id));
    let Some(rank) = healthy.position(|id| *id == metrics.id) else { return Ok(()) };
    sleep(Duration::from_millis(100) * rank as u32).await;
    // Only campaign if a majority agrees. A partitioned follower suspects a healthy leader too. It
    // cannot win, and its higher term would later depose that leader.
    if timeout(AGREEMENT_TIMEOUT, wait_for_majority(swim, &voters, leader)).await != Ok(true) {
        return Ok(());
    }
    let request = TransferLeaderRequest::new(metrics.vote, metrics.id, None);
    // The request is rejected if another node has already replaced the leader.
    raft.handle_transfer_leader(request).await?.or(Ok(()))
}

/// Waits until a majority of the voters finds that the leader [has failed](has_failed). Returns
/// `false` if too few of them are reachable.
async fn wait_for_majority(swim: &Swim, voters: &NodeIdSet, leader: u64) -> bool {
    let followers = voters.iter().filter(|id| **id != leader);
    let responses: FuturesUnordered<_> =
        followers.map(|id| wait_for_agreement(PeerClient::new(swim, *id), leader)).collect();
    let majority = voters.len() / 2 + 1;
    responses.filter(|response| ready(response.is_ok())).take(majority).count().await == majority
}

async fn wait_for_agreement(mut voter: PeerClient, leader: u64) -> Result<()> {
    while voter.send_request_line(&format!("failed {leader}")).await? != "true" {
        sleep(AGREEMENT_INTERVAL).await;
    }
    Ok(())
}
