//! SIGHUP: reads the keys, the token and the settings again.

use std::sync::Arc;

use clap::FromArgMatches;
use swim_tokio::{TagsBuf, blocking};
use tokio::sync::mpsc;

use super::{Args, check_state, tags};
use crate::agent::sources::keys;
use crate::agent::{Agent, Definition, KeySource};
use crate::configuration::CommandLine;
use crate::failure::Failure;
use crate::report::AgentEvent;
use crate::signals::Hangups;

/// The settings that take effect without a restart.
const IN_FORCE_AT_ONCE: [&str; 6] =
    ["tag", "state", "service", "on", "handler-timeout", "handlers-without-key"];

/// What can be read again while an agent runs.
pub struct Reload {
    pub agent: Agent,
    /// The settings with which the agent was started.
    pub line: Arc<CommandLine>,
    /// The options for encryption, which only a restart changes.
    pub keys: KeySource,
    /// The name and the tags of the settings in force.
    pub tags: TagsBuf,
    /// The entries of the settings in force.
    pub state: Vec<(String, String)>,
    /// The services of the settings in force.
    pub services: Vec<Definition>,
}

impl Reload {
    /// Reads everything again after each signal, and sends the results. Runs until the agent ends.
    pub async fn run(mut self, mut hangups: Hangups, results: mpsc::Sender<AgentEvent>) {
        loop {
            hangups.next().await;
            let mut results_now = match self.agent.keys.has_file() {
                true => keys::reload(&self.agent.keys).await,
                false => Vec::new(),
            };
            let token = match self.agent.token.clone() {
                Some(token) => off_thread(move || token.reload()).await,
                None => Ok(()),
            };
            let failure =
                |failure: Failure| AgentEvent::ReloadError { reason: failure.to_string() };
            results_now.extend(token.err().map(failure));
            results_now.push(self.read_settings().await.unwrap_or_else(failure));
            for result in results_now {
                if results.send(result).await.is_err() {
                    return;
                }
            }
        }
    }

    async fn read_settings(&mut self) -> Result<AgentEvent, Failure> {
        let first = Arc::clone(&self.line);
        let line = off_thread(move || first.read_again()).await?;
        let differences = line.differences(&self.line);
        let args = line.agent().map(Args::from_arg_matches).transpose();
        let args = args.map_err(|error| Failure::Usage(error.to_string()))?;
        if let Some(args) = args {
            self.take_over(args).await?;
        }
        let takes_effect = |option: &String| IN_FORCE_AT_ONCE.contains(&option.as_str());
        let (changed, needs_restart) = differences.into_iter().partition(takes_effect);
        Ok(AgentEvent::Reloaded { changed, needs_restart })
    }

    /// All or nothing.
    async fn take_over(&mut self, args: Args) -> Result<(), Failure> {
        let agent = &self.agent;
        let keys = self.keys.clone();
        // This runs a shell, which looks for the programs on disk.
        let args = off_thread(move || args.handlers.check(&keys).map(|()| args)).await?;
        args.services.check()?;
        check_state(&args.state)?;
        let tags = tags::tags(self.tags.as_tags().name(), &args.tag)?;
        let followed = agent.tags.follow(&agent.swim, &self.tags, &tags).await;
        followed.map_err(Failure::Runtime)?;
        if let Err(error) = agent.state.follow(&self.state, &args.state).await {
            // The former tags fit.
            let _ = agent.tags.follow(&agent.swim, &tags, &self.tags).await;
            return Err(Failure::Runtime(format!("--state: {error}")));
        }
        if let Err(error) = agent.services.follow(&self.services, &args.services.service).await {
            // The former entries and tags fit.
            let _ = agent.state.follow(&args.state, &self.state).await;
            let _ = agent.tags.follow(&agent.swim, &tags, &self.tags).await;
            return Err(Failure::Runtime(format!("--service: {error}")));
        }
        (self.tags, self.state, self.services) = (tags, args.state, args.services.service);
        agent.handlers.replace(&args.handlers);
        Ok(())
    }
}

/// Runs `work`, which accesses the disk, away from the thread that serves checks and DNS.
async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let outcome = blocking::run(move || Ok(work())).await;
    outcome.map_err(|error| Failure::Runtime(error.to_string()))?
}
