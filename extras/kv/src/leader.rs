//! Replaces a leader that hangs, long before Raft's election timeout. Each follower monitors the
//! leader, and an election begins only if a majority finds it silent.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use swim_tokio::{NodeId, Swim};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{Metrics, Raft, Result};

/// Followers ping the leader at this interval, and give up on it at this suspicion level.
const INTERVAL: Duration = Duration::from_millis(100);
const THRESHOLD: f64 = 8.0;
/// A leader that responds again within this time had only paused. Raft alone waits about as long.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// How long a pause makes this node more patient, with any leader.
const PATIENCE_TIME: Duration = Duration::from_secs(600);

/// Runs until this node ends.
pub async fn replace_if_hung(swim: Swim, raft: Raft) -> Result<()> {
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
            tokio::select! {
                failed = campaign(&raft, &metrics, leader, patience) => failed?,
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

/// Asks for pre-votes until it is cancelled. A node grants them only if it has given up on the
/// leader too, so a partitioned follower never raises the term.
async fn campaign(raft: &Raft, metrics: &Metrics, leader: u64, patience: Duration) -> Result<()> {
    sleep(patience).await;
    let voters = metrics.membership_config.voter_ids();
    let rank = voters.filter(|id| *id != leader && *id < metrics.id).count() as u32;
    loop {
        // A transfer to the leader itself only ends its lease on this node.
        let request = TransferLeaderRequest::new(metrics.vote, leader, None);
        raft.handle_transfer_leader(request).await??;
        // Candidates are staggered, so that usually one election is enough.
        sleep(INTERVAL / 4 + 2 * INTERVAL * rank).await;
        raft.trigger().elect(true).await?;
        sleep(INTERVAL / 4).await;
    }
}
