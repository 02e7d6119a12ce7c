//! The main process of `swim lead`: campaigns through the agent, and keeps the lease renewed.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use serde_json::json;
use tokio::time::{sleep, timeout};

use super::supervisor::{Deadlines, Outcome, Supervisor, now};
use super::{Args, CampaignId, CampaignRequest, tree};
use crate::agent::Standing;
use crate::client::Client;
use crate::commands::Target;
use crate::commands::views::NO_VIEW;
use crate::diagnostics;
use crate::failure::Failure;
use crate::signals::Signals;

/// The delay after a request that failed.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long to wait for the agent at the start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the agent to confirm a resignation. Without one, it resigns later.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);

/// A candidacy at the agent, for at most one term.
struct Campaign {
    client: Client,
    id: CampaignId,
}

/// Reports the state on standard error whenever it changes.
struct Status<'a> {
    role: &'a str,
    is_json: bool,
    last: String,
}

/// Runs until the command exits by itself, or until a signal arrives.
///
/// # Errors
///
/// The agent cannot be reached at the start or refuses the role, the command cannot be started or
/// fails, or a signal has ended it.
pub async fn run(args: Args, target: &Target) -> Result<(), Failure> {
    tree::adopt_orphans().map_err(cannot_supervise)?;
    let mut signals = Signals::listen().map_err(crate::agent::stop::no_signals)?;
    let mut status = Status { role: &args.role, is_json: target.json, last: String::new() };
    until_signal(&mut signals, wait_for_agent(target)).await?;
    // A wrong option must be an error. Later failures are restarts of the agent.
    let mut campaign = until_signal(&mut signals, Campaign::start(target, &args.role)).await??;
    loop {
        let outcome = serve_term(&args, &campaign, &mut signals, &mut status).await;
        campaign.resign().await;
        match outcome? {
            Outcome::Exited(0) => return Ok(()),
            Outcome::Exited(code) => return Err(Failure::Status(code)),
            Outcome::NotStarted(reason) => return Err(Failure::Runtime(reason)),
            // A term can also end at once, which must not become a busy loop.
            Outcome::Stopped => until_signal(&mut signals, sleep(RETRY_DELAY)).await?,
        }
        campaign = until_signal(&mut signals, Campaign::restart(target, &mut status)).await?;
    }
}

/// Waits for the lease, and runs the command under it. No process of the command is left when this
/// returns, even with an error.
async fn serve_term(
    args: &Args,
    campaign: &Campaign,
    signals: &mut Signals,
    status: &mut Status<'_>,
) -> Result<Outcome, Failure> {
    let elected = until_signal(signals, campaign.wait_for_lease(status)).await?;
    let Some((token, deadlines)) = elected else { return Ok(Outcome::Stopped) };
    status.report("leading", &format!("leading with fencing token {token}"));
    let supervisor = Supervisor::start(args, token, deadlines).map_err(cannot_supervise)?;
    let mut received = None;
    let stop_on_signal = async {
        received = Some(signals.next().await);
        supervisor.stop();
        pending::<Infallible>().await
    };
    let outcome = tokio::select! {
        biased;
        never = stop_on_signal => match never {},
        outcome = supervisor.wait() => outcome,
        never = campaign.keep_renewing(&supervisor) => match never {},
    };
    if let Some(signal) = received {
        return Err(Failure::Interrupted(signal));
    }
    if outcome == Outcome::Stopped {
        status.report("stopped", "no longer leading; the command was stopped");
    }
    Ok(outcome)
}

/// An agent that was started together with this command may not be listening yet.
async fn wait_for_agent(target: &Target) {
    let deadline = now() + STARTUP_TIMEOUT;
    while target.client().await.is_err() && now() < deadline {
        sleep(RETRY_DELAY).await;
    }
}

async fn until_signal<T>(
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        signal = signals.next() => Err(Failure::Interrupted(signal)),
        result = work => Ok(result),
    }
}

fn cannot_supervise(error: std::io::Error) -> Failure {
    Failure::Runtime(format!("cannot supervise the command: {error}"))
}

impl Campaign {
    async fn start(target: &Target, role: &str) -> Result<Self, Failure> {
        let client = target.client().await?;
        let id = client.post("/v1/lead", &CampaignRequest { role: role.to_owned() }).await?;
        Ok(Self { client, id })
    }

    async fn restart(target: &Target, status: &mut Status<'_>) -> Self {
        loop {
            match Self::start(target, status.role).await {
                Ok(campaign) => return campaign,
                Err(failure) => status.report("disconnected", &format!("{failure}; retrying")),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the token and the first deadlines, or `None` if the campaign has ended.
    async fn wait_for_lease(&self, status: &mut Status<'_>) -> Option<(u64, Deadlines)> {
        loop {
            let asked_at = now();
            let reason = match self.poll().await.ok()? {
                Standing::Leading { token, valid_for_ms, lease_duration_ms } => {
                    return Some((token, deadlines(asked_at, valid_for_ms, lease_duration_ms)));
                }
                Standing::Ended => return None,
                Standing::Waiting { has_view: false, .. } => NO_VIEW,
                // Often brief, as during a restart, so this must not suggest a forced bootstrap.
                Standing::Waiting { has_quorum: false, .. } => "no quorum; see `swim views`",
                Standing::Waiting { .. } => "waiting for the lease",
            };
            status.report("waiting", reason);
        }
    }

    /// Continues while the command shuts down, so that it can use all of its stop timeout.
    async fn keep_renewing(&self, supervisor: &Supervisor) -> Infallible {
        loop {
            let asked_at = now();
            match self.poll().await {
                Ok(Standing::Leading { valid_for_ms, lease_duration_ms, .. }) => {
                    supervisor.extend(deadlines(asked_at, valid_for_ms, lease_duration_ms));
                }
                Ok(_) => break,
                // If the agent stays away, the last deadlines stop the command.
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
        supervisor.stop();
        pending().await
    }

    async fn poll(&self) -> Result<Standing, Failure> {
        self.client.post("/v1/lead/poll", &self.id).await
    }

    /// Lets a successor start at once, so the command must have ended.
    async fn resign(&self) {
        let resigned = self.client.post::<Standing>("/v1/lead/resign", &self.id);
        let _ = timeout(RESIGN_TIMEOUT, resigned).await;
    }
}

/// A healthy lease always has more than half of its duration left. With the default of 4 s, SIGTERM
/// comes 1.25 s before the expiry, and SIGKILL 0.5 s before. That margin also covers the clock of
/// an agent on another machine.
fn deadlines(asked_at: Duration, valid_for_ms: u64, lease_duration_ms: u64) -> Deadlines {
    let expires_at = asked_at + Duration::from_millis(valid_for_ms);
    let lease_duration = Duration::from_millis(lease_duration_ms);
    Deadlines {
        terminate_at: expires_at.saturating_sub(lease_duration * 5 / 16),
        kill_at: expires_at.saturating_sub(lease_duration / 8),
    }
}

impl Status<'_> {
    fn report(&mut self, state: &str, message: &str) {
        if self.last == message {
            return;
        }
        message.clone_into(&mut self.last);
        let role = self.role;
        if self.is_json {
            let line = json!({ "role": role, "state": state, "message": message });
            diagnostics::write(&line.to_string());
        } else {
            diagnostics::say(&format!("{role}: {message}"));
        }
    }
}
