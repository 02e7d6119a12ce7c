//! Replaces a leader that hangs, long before Raft's election timeout. Each follower monitors the
//! leader, and an election begins only if a majority finds it silent.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use swim_tokio::{NodeId, Swim};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::network::Peer;
use crate::{Metrics, Nodes, Raft, Result};

/// Followers ping the leader at this interval, and give up on it at this suspicion level.
const INTERVAL: Duration = Duration::from_millis(100);
const THRESHOLD: f64 = 8.0;
/// A leader that responds again within this time had only paused. Raft alone waits about as long.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// How long a pause makes this node more patient, with any leader.
const PATIENCE_TIME: Duration = Duration::from_secs(600);

/// The leader that this node has given up on. Other nodes ask for it with the request `hung`.
pub type HungLeader = watch::Sender<Option<u64>>;

/// Runs until this node ends.
pub async fn replace_if_hung(swim: Swim, raft: Raft, hung: HungLeader) -> Result<()> {
    let mut patience = Duration::ZERO;
    let mut paused_at = Instant::now();
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        let Some(leader) = metrics.current_leader.filter(|id| *id != metrics.id) else {
            leader_changed(&raft, &metrics).await?;
            continue;
        };
        let mut monitor = swim.monitor(NodeId::new(leader), INTERVAL).await?;
        tokio::select! {
            silent = monitor.above(THRESHOLD) => silent?,
            changed = leader_changed(&raft, &metrics) => {
                changed?;
                continue;
            }
        }
        let silent_since = Instant::now();
        if paused_at.elapsed() > PATIENCE_TIME {
            patience = Duration::ZERO;
        }
        let replace = async {
            sleep(patience).await;
            hung.send_replace(Some(leader));
            tokio::select! {
                campaigned = campaign(&swim, &raft, &metrics, leader) => campaigned?,
                changed = leader_changed(&raft, &metrics) => changed?,
            }
            // Keep watching the old leader, to learn whether the election was needless.
            sleep_until(silent_since + PAUSE_MAX).await;
            Result::<()>::Ok(())
        };
        tokio::select! {
            replaced = replace => replaced?,
            responded = monitor.below(THRESHOLD) => responded?,
        }
        hung.send_replace(None);
        // φ cannot foresee pauses, and the next leader probably has the same ones.
        if silent_since.elapsed() < PAUSE_MAX {
            patience = patience.max(2 * (silent_since.elapsed() + INTERVAL));
            paused_at = Instant::now();
        }
    }
}

async fn leader_changed(raft: &Raft, old: &Metrics) -> Result<()> {
    let is_changed =
        |new: &Metrics| new.vote != old.vote || new.current_leader != old.current_leader;
    raft.wait(None).metrics(is_changed, "another leader").await?;
    Ok(())
}

/// Takes over once a majority of the voters has given up on the leader. Without that check, a
/// partitioned follower would raise its term, and depose a healthy leader when it returns.
async fn campaign(swim: &Swim, raft: &Raft, metrics: &Metrics, leader: u64) -> Result<()> {
    let voters: Nodes = metrics.membership_config.voter_ids().collect();
    let followers = voters.iter().filter(|id| **id != leader);
    let Some(rank) = followers.clone().position(|id| *id == metrics.id) else { return Ok(()) };
    // Candidates are staggered, so that usually one election is enough.
    sleep(2 * INTERVAL * rank as u32).await;
    let mut peers: Vec<_> = followers.map(|id| Peer::new(swim, *id)).collect();
    loop {
        let mut agreeing = 0;
        for peer in &mut peers {
            if let Ok(Ok(answer)) = timeout(INTERVAL, peer.call("hung")).await {
                agreeing += usize::from(answer.parse() == Ok(leader));
            }
        }
        if 2 * agreeing > voters.len() {
            break;
        }
        sleep(INTERVAL / 4).await;
    }
    let request = TransferLeaderRequest::new(metrics.vote, metrics.id, None);
    // Rejected if another node has replaced the leader already.
    raft.handle_transfer_leader(request).await?.or(Ok(()))
}
