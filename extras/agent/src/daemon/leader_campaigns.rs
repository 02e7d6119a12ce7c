//! Leader election campaigns that the agent runs on behalf of clients such as `swim lead`.
//!
//! A client polls its campaign. While the client is the leader, each response promises that it
//! keeps the lease for a limited time. The agent resigns only when the client confirms that its
//! work has stopped, or when the client has stopped polling and the last promise has expired. A
//! campaign covers at most one term, so a delayed request cannot affect a later term.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_cluster::views::{CampaignError, Candidate, Lease, Views};
use swim_protocol::Instant;
use swim_tokio::error::CallError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::lock;

/// How long a poll waits for the lease when the client is not the leader.
const MAX_POLL_WAIT: Duration = Duration::from_secs(1);
/// How many times per lease duration the agent responds to the polls of a client that is the
/// leader.
const POLLS_PER_LEASE: u32 = 16;
/// A client that does not poll again within this time after a response is presumed crashed or
/// suspended.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of requests queued for one campaign. Additional requests wait on their
/// connections.
const MAX_QUEUED_REQUESTS: usize = 4;

/// All running campaigns, by ID. The library limits how many campaigns can run at once. Clones
/// share the same state.
#[derive(Clone, Default)]
pub struct Campaigns(Arc<Mutex<BTreeMap<String, mpsc::Sender<CampaignRequest>>>>);

/// The state of a campaign, as returned by a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum CampaignState {
    /// The client is not the leader yet.
    Waiting { has_view: bool, has_quorum: bool },
    Leading {
        token: u64,
        /// The remaining lease time, measured from when the agent received the poll. The client
        /// counts this time from when it *sent* the poll. Network delay can therefore only shorten
        /// the client's lease, and no shared clock is needed.
        valid_for_ms: u64,
        lease_duration_ms: u64,
    },
    /// The lease was lost, or the campaign is unknown. The client may still use the lease time that
    /// earlier responses promised.
    Ended,
}

enum CampaignRequest {
    Poll(oneshot::Sender<CampaignState>),
    Resign,
}

struct Campaign {
    views: Views,
    candidate: Candidate,
    /// The leader lease. This handle is kept even after leadership is lost, so that the agent waits
    /// for the client before leaving the cluster.
    lease: Option<Lease>,
    /// The latest expiry time that may have been promised to the client.
    promised_until: Instant,
}

impl Campaigns {
    /// Starts a campaign, and returns its ID.
    ///
    /// # Errors
    ///
    /// See [`Views::campaign`].
    pub fn start(&self, views: Views, role: &str) -> Result<String, CallError<CampaignError>> {
        let candidate = views.campaign(role)?;
        // The ID is random, so that a client of a previous agent process cannot reach a campaign of
        // this process.
        let id = format!("{:016x}", RandomState::new().hash_one(role));
        let (sender, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let mut campaigns = lock(&self.0);
        campaigns.retain(|_, campaign| !campaign.is_closed());
        campaigns.insert(id.clone(), sender);
        let campaign = Campaign { views, candidate, lease: None, promised_until: Instant::ZERO };
        tokio::spawn(campaign.run(requests));
        Ok(id)
    }

    /// Waits briefly for a change, and returns the state of the campaign.
    pub async fn wait_for_state(&self, id: &str) -> CampaignState {
        let (reply, state) = oneshot::channel();
        self.send_request(id, CampaignRequest::Poll(reply)).await;
        state.await.unwrap_or(CampaignState::Ended)
    }

    /// Resigns from a campaign. The client must have stopped all its work.
    pub async fn resign(&self, id: &str) {
        self.send_request(id, CampaignRequest::Resign).await;
    }

    async fn send_request(&self, id: &str, request: CampaignRequest) {
        let campaign = lock(&self.0).get(id).cloned();
        if let Some(campaign) = campaign {
            // Sending fails only if the campaign is already over.
            let _ = campaign.send(request).await;
        }
    }
}

impl Campaign {
    /// Serves the client's requests. Returning drops the lease and the candidate, which lets a
    /// successor take over immediately.
    async fn run(mut self, mut requests: mpsc::Receiver<CampaignRequest>) {
        let mut request = self.wait_for_client_request(&mut requests).await;
        while let Some(CampaignRequest::Poll(reply)) = request {
            let received_at = self.views.now();
            let next = tokio::select! {
                () = self.wait_for_change() => None,
                Some(next) = requests.recv() => Some(next),
            };
            // Sending fails only if the client has disconnected.
            let _ = reply.send(self.report_state_and_promise_lease(received_at));
            request = match next {
                Some(next) => Some(next),
                None => self.wait_for_client_request(&mut requests).await,
            };
        }
    }

    /// Waits for the client's next request. Returns `None` once the client has stopped polling and
    /// can no longer be using the lease.
    async fn wait_for_client_request(
        &self,
        requests: &mut mpsc::Receiver<CampaignRequest>,
    ) -> Option<CampaignRequest> {
        let deadline = self.views.now().saturating_add(IDLE_TIMEOUT).max(self.promised_until);
        while self.views.now() < deadline {
            tokio::select! {
                biased;
                Some(request) = requests.recv() => return Some(request),
                () = sleep(deadline.saturating_duration_since(self.views.now())) => {}
            }
        }
        None
    }

    async fn wait_for_change(&mut self) {
        match &self.lease {
            Some(lease) => _ = timeout(self.lease_duration() / POLLS_PER_LEASE, lease.lost()).await,
            None => match timeout(MAX_POLL_WAIT, self.candidate.lead()).await {
                Ok(Ok(lease)) => self.lease = Some(lease),
                // The agent is about to exit. Sleep so that the client does not busy-loop until
                // then.
                Ok(Err(_)) => sleep(MAX_POLL_WAIT).await,
                Err(_) => {}
            },
        }
    }

    fn report_state_and_promise_lease(&mut self, received_at: Instant) -> CampaignState {
        let Some(lease) = &self.lease else {
            let has_view = self.views.current().is_some();
            return CampaignState::Waiting { has_view, has_quorum: self.views.has_quorum() };
        };
        if !lease.is_valid() {
            return CampaignState::Ended;
        }
        self.promised_until = lease.expires_at();
        CampaignState::Leading {
            token: lease.token(),
            valid_for_ms: self.promised_until.saturating_duration_since(received_at).as_millis()
                as u64,
            lease_duration_ms: self.lease_duration().as_millis() as u64,
        }
    }

    fn lease_duration(&self) -> Duration {
        self.views.current().map_or(Duration::ZERO, |view| view.lease_duration())
    }
}
