//! The handle for consistent views.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::{Instant, NodeId};
use swim_views::{Bootstrap, CampaignError, DiskStatus, Restored, Stats, View};
use thiserror::Error;
use tokio::time;

use super::Swim;
use super::lease::Candidate;
use crate::shared::{CallError, Closed, Command, SharedViews};

/// How long a bootstrap waits for peers to respond and for the first save.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a bootstrap waits until its view is on disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// A voter that has answered none of this many probes counts as unresponsive.
const MAX_PROBES: u32 = 4;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Consistent views and leases: see the [module documentation](crate::views). Cheap to clone.
#[derive(Clone, Debug)]
pub struct Views {
    swim: Swim,
    shared: Arc<SharedViews>,
}

/// Waits for new views: see [`Views::watch`].
#[derive(Clone, Debug)]
pub struct ViewWatch {
    shared: Arc<SharedViews>,
    /// The number of the view that was returned last.
    seen: Option<u64>,
}

/// A voter, and whether it responds: see [`Views::probe_voters`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VoterStatus {
    /// The voter.
    pub id: NodeId,
    /// Whether it has confirmed this member's view.
    pub is_responding: bool,
}

/// The member was started without views.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("views are disabled for this member; enable them with `Builder::views`")]
pub struct ViewsDisabled;

/// [`Views::bootstrap`] failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BootstrapFailure {
    /// No view was created.
    #[error(transparent)]
    Refused(#[from] swim_views::BootstrapError),
    /// The view was created, but is not on disk yet. The member keeps trying to save it.
    #[error("the view was created but could not be saved; check the disk of this member")]
    NotSaved,
    /// The member has ended.
    #[error(transparent)]
    Closed(#[from] Closed),
}

/// # Views and leases
impl Swim {
    /// The handle for [consistent views and leases](crate::views).
    ///
    /// # Errors
    ///
    /// The member was started without [`Builder::views`](crate::Builder::views).
    pub fn views(&self) -> Result<Views, ViewsDisabled> {
        let shared = self.shared.views.clone().ok_or(ViewsDisabled)?;
        Ok(Views { swim: self.clone(), shared })
    }
}

impl Views {
    /// The latest view that this member knows, or `None` before it has found one.
    ///
    /// Use it for routing. It can be outdated, so acting as a leader or an owner needs a
    /// [`Lease`](super::lease::Lease).
    pub fn current(&self) -> Option<Arc<View>> {
        self.shared.lock().view.clone()
    }

    /// Returns a watch that waits for new views.
    pub fn watch(&self) -> ViewWatch {
        ViewWatch { shared: Arc::clone(&self.shared), seen: None }
    }

    /// Whether a majority of the voters has confirmed this member's view within the last lease
    /// duration. False in the minority of a partition.
    pub fn has_quorum(&self) -> bool {
        self.shared.with(|state, now| !state.is_closed && state.layer.has_quorum(now))
    }

    /// Makes this member a candidate for a role. The oldest candidate leads, and all candidates
    /// share the role's keys. This does not wait, and works before there is a view.
    ///
    /// # Errors
    ///
    /// The name is invalid, the member has too many candidacies, or it has ended.
    pub fn campaign(&self, role: &str) -> Result<Candidate, CallError<CampaignError>> {
        let candidacy = self.shared.change(|state, now| match state.is_closed {
            true => Err(CallError::Closed),
            false => state.layer.campaign(role, now).map_err(CallError::Rejected),
        })?;
        Ok(Candidate::new(Arc::clone(&self.shared), candidacy))
    }

    /// Creates a view with this member as its only voter, and returns its number once it is on
    /// disk. All other members then join it.
    ///
    /// Call this on the command of an operator, and never automatically at startup: a member that
    /// starts with an empty disk during a partition would create a second cluster.
    ///
    /// # Errors
    ///
    /// See [`BootstrapFailure`]. If the peers or the disk are not ready, this first retries for
    /// five seconds.
    pub async fn bootstrap(&self, purpose: Bootstrap) -> Result<u64, BootstrapFailure> {
        use swim_views::BootstrapError::{DiskUnavailable, PeersUnknown};

        let deadline = time::Instant::now() + BOOTSTRAP_TIMEOUT;
        let number = loop {
            match self.swim.call(|reply| Command::BootstrapViews(purpose, reply)).await? {
                Err(PeersUnknown | DiskUnavailable) if time::Instant::now() < deadline => {
                    time::sleep(RETRY_INTERVAL).await;
                }
                result => break result?,
            }
        };
        let saved = self.shared.wait_for(|state, _| state.layer.is_saved().then_some(()));
        time::timeout(SAVE_TIMEOUT, saved).await.map_err(|_| BootstrapFailure::NotSaved)??;
        Ok(number)
    }

    /// Asks all voters of the current view to confirm it. Returns when all have responded, or after
    /// one second. The list is empty if there is no view.
    pub async fn probe_voters(&self) -> Vec<VoterStatus> {
        // The layer rounds the time of a request down to milliseconds.
        let since = self.now().before(Duration::from_millis(1));
        let all_respond = |layer: &swim_views::Views| {
            voter_status(layer, since).iter().all(|voter| voter.is_responding).then_some(())
        };
        for _ in 0..MAX_PROBES {
            self.shared.change(|state, now| state.layer.probe_voters(now));
            let responded = self.shared.wait_for(|state, _| all_respond(&state.layer));
            if time::timeout(RETRY_INTERVAL, responded).await.is_ok() {
                break;
            }
        }
        voter_status(&self.shared.lock().layer, since)
    }

    /// Whether this member is one of the voters of its view.
    pub fn is_voter(&self) -> bool {
        self.shared.lock().layer.is_voter()
    }

    /// Whether this member can save its votes. It does not vote while it cannot.
    pub fn disk_status(&self) -> DiskStatus {
        self.shared.with(|state, now| state.layer.disk_status(now))
    }

    /// Why the last save failed, unless one has succeeded since.
    pub fn disk_error(&self) -> Option<String> {
        self.shared.lock().save_error.clone()
    }

    /// What became of the votes that the previous process had saved.
    pub fn restored(&self) -> Restored {
        self.shared.lock().layer.restored()
    }

    /// The counters of the layer.
    pub fn stats(&self) -> Stats {
        self.shared.lock().layer.stats()
    }

    /// The time on the clock of [`Lease::expires_at`](super::lease::Lease::expires_at).
    pub fn now(&self) -> Instant {
        self.shared.clock.now()
    }
}

impl ViewWatch {
    /// Waits for a view that this watch has not returned yet, starting with the current one. A slow
    /// caller skips views. Cancel safe.
    ///
    /// # Errors
    ///
    /// The member has ended.
    pub async fn changed(&mut self) -> Result<Arc<View>, Closed> {
        let is_new = |view: &Arc<View>| Some(view.number()) != self.seen;
        let view = self.shared.wait_for(|state, _| state.view.clone().filter(is_new)).await?;
        self.seen = Some(view.number());
        Ok(view)
    }
}

fn voter_status(layer: &swim_views::Views, since: Instant) -> Vec<VoterStatus> {
    let voters = layer.view().into_iter().flat_map(View::voters);
    voters
        .map(|id| VoterStatus { id, is_responding: layer.last_grant(id) >= Some(since) })
        .collect()
}
