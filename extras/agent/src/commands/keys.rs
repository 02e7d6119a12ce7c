//! `swim keys`: lists and rotates the encryption keys of all members.

mod key_responses;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use swim_cluster::{key_file, text};
use swim_tokio::encryption::{KeyId, KeyRing, KeyTextError};
use tokio::time::timeout;

use super::{AgentTarget, remove};
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, JsonBody};
use crate::daemon::{Agent, KEYS_QUERY, KeyRequest, KeyResponse, KeyRotationStep, parse_key_id};
use crate::key_file_editing;
use crate::print::{NameResolver, member_name, quote_if_needed};
use crate::stderr;
use key_responses::ClusterKeyReport;

/// List or rotate the encryption keys of all members.
///
/// To rotate the cluster's key, --install a new key, --use it, and then --remove the old one. Each
/// step updates the key files of all members and takes effect immediately. A step is rejected if it
/// would lock out a member, even one that has died or left, because that member may return. All
/// members must be agents running with --key-file.
///
/// An agent that was offline during a key rotation needs the new key, and prints its ID. Copy
/// another member's key file to its machine, and run the first two steps there with --local-only.
/// The agent then rejoins automatically.
///
/// Anyone who has the old key can read the new key while it is being installed. If a key has
/// leaked, copy the new key into the key files manually instead, and send SIGHUP to the agents.
///
/// Run `swim remove NAME` for a member that is gone for good, or add --force to proceed without all
/// missing members. An agent that missed only --install recovers automatically, provided that it
/// returns before the cluster switches to the new key: it asks five members, and any of them that
/// has been running since the installation sends the key. An agent whose key all other members
/// reject says so in its output and in `swim info`, and fails /healthz and /readyz.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim keys
  swim keys --install             install a new key and print its ID, such as 1f0c2a9b
  swim keys --use 1f0c2a9b        encrypt with the new key
  swim keys --remove 5d3e8f70     remove the old key

On an agent that was offline during the rotation, using a copy of another member's key file:
  swim keys --install /tmp/swim.keys --local-only
  swim keys --use 1f0c2a9b --local-only")]
#[group(skip)]
pub struct Args {
    /// List the keys and how many members have each one. This is the default.
    #[arg(long, group = "step")]
    list: bool,

    /// Install a new key on all members, which then accept it. The key is read from FILE (- for
    /// standard input), or generated if no FILE is given.
    #[arg(long, value_name = "FILE", num_args = 0..=1, group = "step")]
    install: Option<Option<PathBuf>>,

    /// Make all members encrypt with this key.
    #[arg(long = "use", value_name = "ID", group = "step", value_parser = normalize_key_id)]
    use_key: Option<String>,

    /// Remove this key from all members, which then no longer accept it.
    #[arg(long, value_name = "ID", group = "step", value_parser = normalize_key_id)]
    remove: Option<String>,

    /// Proceed even if the step locks out some members.
    #[arg(long, requires = "step")]
    force: bool,

    /// Change only this agent's keys. Members that lack its new key will reject its packets.
    #[arg(long, requires = "step", conflicts_with = "force")]
    local_only: bool,
}

/// # Errors
///
/// Returns an error if the step is rejected, a member fails to apply it, or the agent does not
/// respond.
pub async fn run(args: Args, target: &AgentTarget) -> Result<(), CliError> {
    if args.local_only && matches!(args.install, Some(None)) {
        let reason = "--install --local-only needs the key file of another member, because no \
                      other member would have a newly generated key";
        return Err(CliError::Runtime(reason.to_owned()));
    }
    let client = target.client().await?;
    let installed = args.install.map(|file| read_or_generate_key(file.as_deref())).transpose()?;
    let installed_id = installed.as_deref().map(key_file_editing::key_id_of_line).transpose();
    let installed_id = installed_id
        .map_err(|error| CliError::Runtime(format!("the new key cannot be used: {error}")))?;
    let install = installed.map(KeyRotationStep::Install);
    let others =
        args.use_key.map(KeyRotationStep::Use).or(args.remove.map(KeyRotationStep::Remove));
    let report: ClusterKeyReport = match install.or(others) {
        Some(step) => {
            let command = KeyChangeRequest { step, force: args.force, local_only: args.local_only };
            client.post("/v1/keys", &command).await?
        }
        None => client.get("/v1/keys").await?,
    };
    target.print_text_or_json(&report, |report| format_report(report, installed_id))?;
    report_absent_and_failed_members(&report, installed_id.is_some())
}

/// Returns the first key line in `file`, or a newly generated key line if there is no file.
fn read_or_generate_key(file: Option<&Path>) -> Result<String, CliError> {
    let Some(file) = file else {
        let generated = key_file_editing::generate_key()
            .map_err(|error| CliError::Runtime(error.to_string()))?;
        return Ok(generated.1.to_string());
    };
    let text = match file.to_str() {
        Some("-") => {
            text::read(io::stdin(), key_file::MAX_FILE_LEN).map_err(|error| error.to_string())
        }
        _ => key_file::read_secret_for_agent(file).map_err(|error| error.to_string()),
    };
    let text = text.map_err(|error| CliError::Runtime(format!("{}: {error}", file.display())))?;
    let is_comment = |line: &str| matches!(KeyRing::from_text(line), Err(KeyTextError::NoKey));
    let key = text.lines().find(|line| !is_comment(line)).map(str::to_owned);
    key.ok_or_else(|| CliError::Runtime(format!("{}: the file contains no key", file.display())))
}

/// Formats the report with one line per key. After `--install`, only the new key is listed, so that
/// scripts can find its ID.
fn format_report(
    ClusterKeyReport { members, keys, .. }: &ClusterKeyReport,
    installed: Option<KeyId>,
) -> String {
    let installed = installed.map(|id| id.to_string());
    let keys = keys.iter().filter(|(id, _)| installed.as_ref().is_none_or(|new| new == *id));
    let lines = keys.map(|(id, uses)| {
        let encrypt = match uses.used_by {
            0 => String::new(),
            used_by => format!(", {used_by} encrypt with it"),
        };
        format!("{id}  accepted by {} of {members} members{encrypt}", uses.accepted_by)
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn report_absent_and_failed_members(
    report: &ClusterKeyReport,
    is_installed: bool,
) -> Result<(), CliError> {
    let ClusterKeyReport { failures, absent, .. } = report;
    if !absent.is_empty() {
        let names: Vec<_> = absent.keys().map(|name| quote_if_needed(name)).collect();
        let names = names.join(", ");
        let consequence = match is_installed {
            true => "will get the key when they return, unless all members use it by then",
            false => "need the current key file to rejoin",
        };
        stderr::print_message(&format!("members that have died or left {consequence}: {names}"));
    }
    let failures =
        failures.iter().map(|(name, reason)| format!("{}: {reason}", quote_if_needed(name)));
    match failures.collect::<Vec<_>>() {
        failures if failures.is_empty() => Ok(()),
        failures => Err(CliError::Runtime(failures.join("; "))),
    }
}

fn normalize_key_id(text: &str) -> Result<String, String> {
    parse_key_id(text).map(|id| id.to_string())
}

/// How long a rejected key change waits for all members to release its reservation.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The body of `POST /v1/keys`: one step of a key rotation.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyChangeRequest {
    /// The step, which appears in JSON as one of the fields `install`, `use` and `remove`.
    #[serde(flatten)]
    step: KeyRotationStep,
    /// Whether to proceed even if members that do not apply the step are locked out.
    #[serde(default)]
    force: bool,
    /// Whether to change only this agent's keys.
    #[serde(default)]
    local_only: bool,
}

/// Handles `GET /v1/keys`, which lists the keys of all members.
pub async fn handle_list_keys(
    State(agent): State<Agent>,
) -> Result<Json<ClusterKeyReport>, ApiError> {
    broadcast_key_request(&agent, KeyRequest::List).await.map(Json)
}

/// Handles `POST /v1/keys`, which changes the keys of all members unless that would lock one out.
/// With `local_only`, only this agent's keys are changed.
pub async fn handle_change_keys(
    State(agent): State<Agent>,
    JsonBody(KeyChangeRequest { step, force, local_only }): JsonBody<KeyChangeRequest>,
) -> Result<Json<ClusterKeyReport>, ApiError> {
    if local_only {
        return change_local_keys(&agent, step).await.map(Json);
    }
    if let KeyRotationStep::Use(id) | KeyRotationStep::Remove(id) = &step {
        reserve_keyrings(&agent, id, matches!(step, KeyRotationStep::Use(_)), force).await?;
    }
    let changed = broadcast_key_request(&agent, KeyRequest::Change(step)).await;
    if changed.is_err() {
        release_key_reservation(&agent).await;
    }
    changed.map(Json)
}

async fn change_local_keys(
    agent: &Agent,
    step: KeyRotationStep,
) -> Result<ClusterKeyReport, ApiError> {
    agent.keys.apply_step_locally(step, agent.swim.id()).await.map_err(ApiError::conflict)?;
    let mut report = ClusterKeyReport::default();
    report.record_member_keys("", agent.keys.key_id_strings());
    Ok(report)
}

/// Reserves the keyrings of all members for a key change. Fails if the change would lock out a
/// member, unless `force` is set.
async fn reserve_keyrings(
    agent: &Agent,
    id: &str,
    is_use: bool,
    force: bool,
) -> Result<(), ApiError> {
    let found = broadcast_key_request(agent, KeyRequest::Reserve).await?;
    let Err(reason) = found.check_no_lockout(id, is_use, force) else { return Ok(()) };
    release_key_reservation(agent).await;
    Err(ApiError::conflict(reason))
}

/// Releases the reservation on all members. If a member does not respond, its reservation expires
/// on its own.
async fn release_key_reservation(agent: &Agent) {
    let _ = timeout(RELEASE_TIMEOUT, broadcast_key_request(agent, KeyRequest::Release)).await;
}

/// Sends `request` to all members and collects their keys. The request is applied locally first,
/// and is not sent if this agent rejects it.
async fn broadcast_key_request(
    agent: &Agent,
    request: KeyRequest,
) -> Result<ClusterKeyReport, ApiError> {
    // Serializing a request to JSON cannot fail.
    let payload = serde_json::to_string(&request).unwrap_or_default();
    let (local, mut report) = (agent.swim.id(), ClusterKeyReport::default());
    agent.keys.handle_request(request, local).await.map_err(ApiError::conflict)?;
    report.record_member_keys(&agent.swim.name(local), agent.keys.key_id_strings());
    let mut query = agent.swim.query("", KEYS_QUERY, payload).await?;
    let (mut responded, mut absent) = (BTreeSet::from([local]), Vec::new());
    while let Some(response) = query.next().await {
        responded.insert(response.from.id);
        match serde_json::from_slice(&response.payload) {
            Ok(KeyResponse { keys, error, absent: others, .. }) => {
                absent.extend(others);
                match error {
                    None => report.record_member_keys(&member_name(&response.from), keys),
                    Some(error) => report.record_failure(&response.from, &error),
                }
            }
            Err(_) => report.record_failure(&response.from, "it is running a different version"),
        }
    }
    // List the dead and departed members only after the query, because a member may have died
    // during the query.
    absent.extend(agent.keys.absent_members());
    let mut unresponsive = agent.swim.members();
    unresponsive.retain(|member| member.status.is_live() && !responded.contains(&member.id));
    unresponsive.iter().for_each(|member| report.record_no_response(member, &query));
    absent.retain(|it| {
        !responded.contains(&it.id) && unresponsive.iter().all(|live| live.id != it.id)
    });
    let removed = absent.iter().filter(|it| !it.may_return).map(|it| it.id);
    let removed: BTreeSet<_> = removed.collect();
    for &id in &removed {
        agent.keys.mark_member_removed(id);
        // Announce the removal again, because members that started after the removal have not heard
        // of it.
        if absent.iter().any(|it| it.id == id && it.may_return) {
            let _ = remove::exclude_from_key_changes(&agent.swim, id).await;
        }
    }
    absent.retain(|it| !removed.contains(&it.id));
    report.record_absent_members(absent);
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_change_has_one_step_and_no_unknown_fields() {
        let is_valid = |text| serde_json::from_str::<KeyChangeRequest>(text).is_ok();
        assert!(is_valid(r#"{"use": "1f0c2a9b", "force": true}"#));
        for text in [r#"{}"#, r#"{"use": "a", "remove": "b"}"#, r#"{"use": "a", "forse": true}"#] {
            assert!(!is_valid(text), "{text}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_key_that_others_can_read_is_not_installed() {
        use std::fs;
        use std::os::unix::fs::PermissionsExt;

        let file = std::env::temp_dir().join(format!("swim-exposed-{}", std::process::id()));
        let (_, line) = key_file_editing::generate_key().unwrap();
        key_file_editing::create_key_file(&file, &format!("# prod\n{}", *line)).unwrap();
        assert_eq!(read_or_generate_key(Some(&file)).unwrap(), line.trim_end());
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        let error = read_or_generate_key(Some(&file)).unwrap_err().to_string();
        fs::remove_file(&file).unwrap();
        assert!(error.contains("chmod 600"), "{error}");
    }
}
