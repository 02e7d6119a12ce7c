//! Command-line options for consistent views, and logging of their status.

use std::path::Path;
use std::time::Duration;

use swim_tokio::views::{DiskStatus, RestoreOutcome, Views, ViewsConfig};
use tokio::time::sleep;

use super::EncryptionArgs;
use crate::cli_error::CliError;

/// How often the disk status and the quorum are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Options for consistent views.
#[derive(clap::Args)]
pub struct ViewsArgs {
    /// Take part in consistent views, which `swim lead` needs. Requires --key-file. A voter (the
    /// default) may be chosen as one of up to five voters, and requires --data-dir. A non-voter can
    /// become leader, but never votes.
    #[arg(long, value_enum, value_name = "MODE", num_args = 0..=1,
        default_missing_value = "voter")]
    views: Option<VotingMode>,

    /// Lease duration, from 500ms to 1h. A longer lease survives longer outages, but delays
    /// failover. The bootstrapping agent's value applies to the whole cluster. [default: 4s]
    #[arg(long, value_name = "TIME", requires = "views", value_parser = humantime::parse_duration)]
    lease_duration: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum VotingMode {
    Voter,
    NonVoter,
}

impl ViewsArgs {
    /// Validates the options.
    ///
    /// # Errors
    ///
    /// Returns [`CliError::Usage`] if views are enabled without an option that they require.
    pub fn validate(&self, keys: &EncryptionArgs, data_dir: Option<&Path>) -> Result<(), CliError> {
        let reason = match self.views {
            Some(_) if keys.accepts_cleartext() => {
                "--views needs --key-file and --encryption require, because one forged packet \
                 could take over a lease; create a key with `swim keygen`"
            }
            Some(VotingMode::Voter) if data_dir.is_none() => {
                "--views needs --data-dir, because a voter must save its votes; an agent without a \
                 disk can use --views=non-voter"
            }
            _ => return Ok(()),
        };
        Err(CliError::Usage(reason.to_owned()))
    }

    pub fn to_config(&self) -> Option<ViewsConfig> {
        let defaults = ViewsConfig::default();
        Some(ViewsConfig {
            may_vote: self.views? == VotingMode::Voter,
            lease_duration: self.lease_duration.unwrap_or(defaults.lease_duration),
            ..defaults
        })
    }
}

/// Logs whether the saved votes were restored, and then logs every change of the disk status or
/// quorum.
pub async fn log_view_status(views: Views) {
    const NEW_VOTER: &str = "this agent starts as a new voter";
    match views.restore_outcome() {
        RestoreOutcome::Intact => tracing::info!("the saved votes are intact"),
        RestoreOutcome::Missing => tracing::info!("there are no saved votes"),
        RestoreOutcome::Foreign => {
            tracing::warn!("the saved votes are from another cluster; {NEW_VOTER}")
        }
        _ => tracing::warn!("the saved votes are damaged; {NEW_VOTER}"),
    }
    let mut last_problem = None;
    let mut had_quorum = false;
    loop {
        let problem = disk_error(&views);
        if problem != last_problem {
            match &problem {
                Some(problem) => tracing::warn!("{problem}"),
                None => tracing::warn!("votes can be saved again"),
            }
        }
        last_problem = problem;
        let has_quorum = views.has_quorum();
        match (had_quorum, has_quorum) {
            (true, false) => tracing::warn!("lost the quorum; `swim views` shows the voters"),
            (false, true) => tracing::info!("this agent has a quorum"),
            _ => {}
        }
        had_quorum = has_quorum;
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns an error message if a disk problem prevents this agent from voting.
pub fn disk_error(views: &Views) -> Option<String> {
    let reason = match views.disk_status() {
        DiskStatus::Failed => views.disk_error().unwrap_or_default(),
        DiskStatus::Hung => "the disk does not respond".to_owned(),
        _ => return None,
    };
    Some(format!("this agent does not vote, because it cannot write to --data-dir: {reason}"))
}
