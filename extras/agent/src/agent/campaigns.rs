//! Candidacies that the agent holds on behalf of clients such as `swim lead`.
//!
//! A client polls its campaign, and each response promises it the lease for some time. The agent
//! resigns only when the client confirms that its work has stopped, or when it has stopped polling
//! and the last promise has expired. A campaign has at most one term, so a request that arrives
//! late cannot affect a later one.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::Instant;
use swim_tokio::CallError;
use swim_tokio::views::{CampaignError, Candidate, Lease, Views};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::lock;

/// A poll of a candidate that does not lead waits this long for the lease.
const MAX_POLL_WAIT: Duration = Duration::from_secs(1);
/// A leader gets a response this many times in a lease duration.
const POLLS_PER_LEASE: u32 = 16;
/// A client that has not polled for this time after a response has crashed or is stopped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Requests that wait for one campaign. Further ones wait in their connections.
const MAX_QUEUED_REQUESTS: usize = 4;

/// All campaigns, by id. The views layer limits their number. Clones share them.
#[derive(Clone, Default)]
pub struct Campaigns(Arc<Mutex<BTreeMap<String, mpsc::Sender<Request>>>>);

/// The response to a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Standing {
    /// The client does not lead yet.
    Waiting { has_view: bool, has_quorum: bool },
    Leading {
        token: u64,
        /// Counted from when the agent received the poll. The client counts it from when it *sent*
        /// the poll, which is safe whatever was delayed, and needs no common clock.
        valid_for_ms: u64,
        lease_duration_ms: u64,
    },
    /// The lease is lost, or the campaign is unknown. Earlier promises still hold.
    Ended,
}

enum Request {
    Poll(oneshot::Sender<Standing>),
    Resign,
}

struct Campaign {
    views: Views,
    candidate: Candidate,
    /// Kept even when it is lost, so that a leave of the agent waits for the client.
    lease: Option<Lease>,
    /// The latest expiry that the client may have been told.
    promised_until: Instant,
}

impl Campaigns {
    /// Starts a campaign, and returns its id.
    ///
    /// # Errors
    ///
    /// See [`Views::campaign`].
    pub fn start(&self, views: Views, role: &str) -> Result<String, CallError<CampaignError>> {
        let candidate = views.campaign(role)?;
        // Random, so that a client of the previous process cannot reach a campaign of this one.
        let id = format!("{:016x}", RandomState::new().hash_one(role));
        let (sender, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let mut campaigns = lock(&self.0);
        campaigns.retain(|_, campaign| !campaign.is_closed());
        campaigns.insert(id.clone(), sender);
        let campaign = Campaign { views, candidate, lease: None, promised_until: Instant::ZERO };
        tokio::spawn(campaign.run(requests));
        Ok(id)
    }

    /// Waits briefly for a change, and returns the standing of a campaign.
    pub async fn poll(&self, id: &str) -> Standing {
        let (reply, standing) = oneshot::channel();
        self.send(id, Request::Poll(reply)).await;
        standing.await.unwrap_or(Standing::Ended)
    }

    /// Ends a campaign whose client has stopped all its work.
    pub async fn resign(&self, id: &str) {
        self.send(id, Request::Resign).await;
    }

    async fn send(&self, id: &str, request: Request) {
        let campaign = lock(&self.0).get(id).cloned();
        if let Some(campaign) = campaign {
            // An error if the campaign has ended.
            let _ = campaign.send(request).await;
        }
    }
}

impl Campaign {
    /// Returning drops the lease and the candidate, which lets a successor start at once.
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut request = self.next_request(&mut requests).await;
        while let Some(Request::Poll(reply)) = request {
            let received_at = self.views.now();
            let next = tokio::select! {
                () = self.wait_for_change() => None,
                Some(next) = requests.recv() => Some(next),
            };
            // An error if the client has hung up.
            let _ = reply.send(self.promise(received_at));
            request = match next {
                Some(next) => Some(next),
                None => self.next_request(&mut requests).await,
            };
        }
    }

    /// `None` once the client has vanished and can no longer be using the lease.
    async fn next_request(&self, requests: &mut mpsc::Receiver<Request>) -> Option<Request> {
        let deadline = self.views.now().after(IDLE_TIMEOUT).max(self.promised_until);
        while self.views.now() < deadline {
            tokio::select! {
                biased;
                Some(request) = requests.recv() => return Some(request),
                () = sleep(deadline.since(self.views.now())) => {}
            }
        }
        None
    }

    async fn wait_for_change(&mut self) {
        match &self.lease {
            Some(lease) => _ = timeout(self.lease_duration() / POLLS_PER_LEASE, lease.lost()).await,
            None => match timeout(MAX_POLL_WAIT, self.candidate.lead()).await {
                Ok(Ok(lease)) => self.lease = Some(lease),
                // The agent is about to exit, and the client must not spin until then.
                Ok(Err(_)) => sleep(MAX_POLL_WAIT).await,
                Err(_) => {}
            },
        }
    }

    fn promise(&mut self, received_at: Instant) -> Standing {
        let Some(lease) = &self.lease else {
            let has_view = self.views.current().is_some();
            return Standing::Waiting { has_view, has_quorum: self.views.has_quorum() };
        };
        if !lease.is_valid() {
            return Standing::Ended;
        }
        self.promised_until = lease.expires_at();
        Standing::Leading {
            token: lease.token(),
            valid_for_ms: self.promised_until.since(received_at).as_millis() as u64,
            lease_duration_ms: self.lease_duration().as_millis() as u64,
        }
    }

    fn lease_duration(&self) -> Duration {
        self.views.current().map_or(Duration::ZERO, |view| view.lease_duration())
    }
}
