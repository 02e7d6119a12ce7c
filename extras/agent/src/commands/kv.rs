//! `swim kv`: reads and writes the cluster-wide key-value store.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use clap::Subcommand;
use humantime::format_rfc3339_seconds;
use serde::{Deserialize, Serialize};
use swim_cluster::state::Value;

use super::kv_backup;
use super::state::set::read_value_file;
use super::state::{format_key_value, len_if_binary, print_value};
use super::{
    AgentTarget, ArgsWithAgentTarget, parse_key_value, percent_encode, run_until_stdout_closed,
};
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, JsonBody, RawBody};
use crate::control::sse::sse_response;
use crate::daemon::Agent;
use crate::print::{escape_unprintable, payload_to_string, quote_if_needed};
use crate::stderr;
use crate::unix_time::from_unix_ms;

/// Read or write the cluster-wide key-value store, for data such as configuration and feature
/// flags.
///
/// Without a subcommand, lists the values, each with the time it was set and the member that set
/// it. Every agent has a full copy of the store and can write any key. Values outlive the agent
/// that set them, and with --data-dir they also survive a shutdown of all agents. If two agents
/// write the same key concurrently, or on opposite sides of a partition, the last write wins and
/// neither agent is notified.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Examples:
  swim kv                                      list all values
  swim kv flags/                               list the keys that start with flags/
  swim kv set flags/beta=on db/primary=db-2
  swim kv delete flags/beta
  swim kv set plan --file plan.bin
  swim kv get plan > plan.bin
  swim kv watch flags/ --json
  swim kv export > backup.json
  swim kv import backup.json")]
pub struct Args {
    /// Only list keys that start with this prefix. [default: all keys]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand)]
enum Action {
    Set(ArgsWithAgentTarget<SetArgs>),
    Delete(ArgsWithAgentTarget<DeleteArgs>),
    Get(ArgsWithAgentTarget<GetArgs>),
    Watch(ArgsWithAgentTarget<WatchArgs>),
    Export(ArgsWithAgentTarget<kv_backup::ExportArgs>),
    Import(ArgsWithAgentTarget<kv_backup::ImportArgs>),
}

/// Set and delete values. Other members receive all of the changes together.
///
/// The command succeeds once another agent has the changes, or once they are saved in --data-dir.
/// If neither happens within 2 s, it fails, and the changes have taken effect only on this agent.
///
/// The store holds 1 MiB in total. Each value counts as the size of its key and contents plus 64
/// bytes.
#[derive(clap::Args)]
struct SetArgs {
    /// The key (at most 254 bytes) and its value. With --file, give only the key.
    #[arg(value_name = "KEY=VALUE", required_unless_present = "delete")]
    values: Vec<String>,

    /// Set KEY to the contents of a file, which may be binary. Use - for standard input.
    #[arg(long, value_name = "PATH", conflicts_with = "delete")]
    file: Option<PathBuf>,

    /// Delete a key. Repeatable.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
}

/// Delete keys in a single write. Deleting a key that does not exist is not an error.
#[derive(clap::Args)]
struct DeleteArgs {
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
}

/// Print the value of a key. Files and pipes get the raw bytes, without a trailing newline. Exits
/// with status 1 if the key does not exist.
#[derive(clap::Args)]
struct GetArgs {
    key: String,
}

/// Print the current values and then every change, until interrupted with Ctrl-C.
#[derive(clap::Args)]
struct WatchArgs {
    /// Only watch keys that start with this prefix. [default: all keys]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

/// # Errors
///
/// Returns an error if the agent does not respond, the key does not exist, or the agent rejects a
/// write.
pub async fn run(Args { prefix, action }: Args, target: &AgentTarget) -> Result<(), CliError> {
    match action {
        None => list_values(&prefix, target).await,
        Some(Action::Set(ArgsWithAgentTarget { args, target })) => set(args, &target).await,
        Some(Action::Delete(ArgsWithAgentTarget { args: DeleteArgs { keys }, target })) => {
            delete(keys, &target).await
        }
        Some(Action::Get(ArgsWithAgentTarget { args: GetArgs { key }, target })) => {
            get(&key, &target).await
        }
        Some(Action::Watch(ArgsWithAgentTarget { args: WatchArgs { prefix }, target })) => {
            run_until_stdout_closed(watch(&prefix, &target)).await
        }
        Some(Action::Export(ArgsWithAgentTarget { args, target })) => {
            kv_backup::export(args, &target).await
        }
        Some(Action::Import(ArgsWithAgentTarget { args, target })) => {
            kv_backup::import(args, &target).await
        }
    }
}

async fn list_values(prefix: &str, target: &AgentTarget) -> Result<(), CliError> {
    let values = fetch_values(target, prefix).await?;
    // The prefix may be a mistyped subcommand, as in `swim kv list`, or `swim kv a=b` without
    // `set`.
    if values.is_empty() && !prefix.is_empty() && !target.json {
        let commands = "the subcommands are set, get, delete, watch, export and import";
        stderr::print_message(&format!("no key begins with {prefix:?}; {commands}"));
    }
    print_values(target, &values)
}

async fn delete(keys: Vec<String>, target: &AgentTarget) -> Result<(), CliError> {
    send_update(target, KvUpdateRequest { delete: keys.clone(), set: BTreeMap::new() }).await?;
    for prefix in keys.iter().filter(|key| key.ends_with('/')) {
        if fetch_values(target, prefix).await.is_ok_and(|below| !below.is_empty()) {
            stderr::print_message(&format!("keys under {prefix:?} were kept; delete each by name"));
        }
    }
    Ok(())
}

async fn fetch_values(target: &AgentTarget, prefix: &str) -> Result<Vec<KvRecord>, CliError> {
    target.client().await?.get(&format!("/v1/kv?prefix={}", percent_encode(prefix))).await
}

async fn set(
    SetArgs { values, file, delete }: SetArgs,
    target: &AgentTarget,
) -> Result<(), CliError> {
    let Some(file) = file else {
        let set: Result<_, _> = values.iter().map(|value| parse_key_value(value)).collect();
        let set = set.map_err(|error| CliError::Usage(error.to_owned()))?;
        return send_update(target, KvUpdateRequest { delete, set }).await;
    };
    let [key] = &values[..] else {
        return Err(CliError::Usage(
            "--file sets a single value, so it needs exactly one KEY".to_owned(),
        ));
    };
    let content = read_value_file(&file)?;
    let path = format!("/v1/kv/{}", percent_encode(key));
    let written: SetValueResponse = target.client().await?.post_bytes(&path, content).await?;
    target.print_text_or_json(&written, |SetValueResponse { key, len }| {
        format!("{}: {len} bytes", escape_unprintable(key))
    })
}

async fn send_update(target: &AgentTarget, change: KvUpdateRequest) -> Result<(), CliError> {
    let values: Vec<KvRecord> = target.client().await?.post("/v1/kv", &change).await?;
    print_values(target, &values)
}

async fn get(key: &str, target: &AgentTarget) -> Result<(), CliError> {
    if target.json {
        let values = fetch_values(target, key).await?;
        let Some(value) = values.iter().find(|value| value.key == key) else {
            return Err(CliError::Runtime(format!("the key {key:?} does not exist")));
        };
        return target.print_text_or_json(value, format_record);
    }
    print_value(
        &target.client().await?.get_bytes(&format!("/v1/kv/{}", percent_encode(key))).await?,
    )
}

async fn watch(prefix: &str, target: &AgentTarget) -> Result<(), CliError> {
    let client = target.client().await?;
    let path = format!("/v1/kv-changes?prefix={}", percent_encode(prefix));
    let mut changes = client.clone().get_stream(&path).await?;
    while let Some(change) = changes.next::<WatchEvent>().await? {
        target.print_text_or_json(&change, |change| match change {
            WatchEvent::Value(value) => format_record(value),
            WatchEvent::Complete { .. } => "= end of current values; changes follow".to_owned(),
        })?;
        io::stdout().flush().map_err(CliError::stdout_write_failed)?;
    }
    Err(CliError::Runtime(format!("the agent at {client} exited or closed the connection")))
}

fn print_values(target: &AgentTarget, values: &[KvRecord]) -> Result<(), CliError> {
    values.iter().try_for_each(|value| target.print_text_or_json(value, format_record))
}

/// Formats a value as a line such as `2026-03-01T12:00:01Z  db-1  flags/beta = on`.
fn format_record(KvRecord { key, value, len, unix_ms, writer }: &KvRecord) -> String {
    let change = format_key_value(key, value.as_deref(), *len);
    let (Some(unix_ms), Some(writer)) = (unix_ms, writer) else { return change };
    format!(
        "{}  {}  {change}",
        format_rfc3339_seconds(from_unix_ms(*unix_ms)),
        quote_if_needed(writer)
    )
}

/// A key with its value, or a deleted key, as returned by the KV endpoints.
#[derive(Debug, Serialize, Deserialize)]
pub struct KvRecord {
    key: String,
    /// The value, or `null` if the key was deleted. Invalid UTF-8 is replaced with �.
    value: Option<String>,
    /// The length of the value in bytes. Present only if the value is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    len: Option<usize>,
    /// The time of the change, in Unix milliseconds. Both this field and `writer` (the member that
    /// made the change) are `null` if the agent dropped the value although no member deleted it.
    unix_ms: Option<u64>,
    writer: Option<String>,
}

/// An item in the stream of `GET /v1/kv-changes`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum WatchEvent {
    Value(KvRecord),
    /// Marks the end of the initial values. All later items are changes.
    Complete {
        complete: bool,
    },
}

/// The body of `POST /v1/kv`: the keys to delete and the values to set.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KvUpdateRequest {
    #[serde(default)]
    delete: Vec<String>,
    #[serde(default)]
    set: BTreeMap<String, String>,
}

/// The response to `POST /v1/kv/KEY`, which sets a value to raw bytes.
#[derive(Debug, Serialize, Deserialize)]
pub struct SetValueResponse {
    key: String,
    /// The length of the value, in bytes.
    len: usize,
}

#[derive(Deserialize)]
pub struct PrefixQueryParams {
    #[serde(default)]
    pub prefix: String,
}

impl KvRecord {
    fn new(agent: &Agent, value: &Value) -> Self {
        Self {
            key: value.key.to_string(),
            value: Some(payload_to_string(&value.value)),
            len: len_if_binary(&value.value),
            unix_ms: Some(value.time),
            writer: Some(agent.feed.name_or_id(value.writer)),
        }
    }

    fn for_deleted_key(agent: &Agent, key: &str) -> Self {
        let tombstone = agent.swim.kv().tombstone(key);
        Self {
            key: key.to_owned(),
            value: None,
            len: None,
            unix_ms: tombstone.map(|tombstone| tombstone.time),
            writer: tombstone.map(|tombstone| agent.feed.name_or_id(tombstone.writer)),
        }
    }
}

/// Waits until the agent has synced the KV store, or fails with status 503. Before the sync, a
/// client could not tell a key that has not arrived yet from a key that does not exist.
pub async fn wait_for_kv_ready(agent: &Agent) -> Result<(), ApiError> {
    let checked = agent.feed.ensure_kv_ready().await;
    checked.map_err(|reason| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason))
}

/// Handles `GET /v1/kv`, which lists the values whose keys start with a prefix.
pub async fn handle_list(
    State(agent): State<Agent>,
    Query(PrefixQueryParams { prefix }): Query<PrefixQueryParams>,
) -> Result<Json<Vec<KvRecord>>, ApiError> {
    wait_for_kv_ready(&agent).await?;
    let values = agent.swim.kv().list(&prefix);
    Ok(Json(values.iter().map(|value| KvRecord::new(&agent, value)).collect()))
}

/// Handles `GET /v1/kv/KEY`, which returns the raw bytes of a value.
pub async fn handle_get(
    State(agent): State<Agent>,
    Path(key): Path<String>,
) -> Result<Vec<u8>, ApiError> {
    wait_for_kv_ready(&agent).await?;
    if let Some(value) = agent.swim.kv().get(&key) {
        return Ok(value.value.to_vec());
    }
    let mut reason = format!("the key {key:?} does not exist");
    if let Some(tombstone) = agent.swim.kv().tombstone(&key) {
        let writer = agent.feed.name_or_id(tombstone.writer);
        let time = format_rfc3339_seconds(from_unix_ms(tombstone.time));
        reason += &format!(": {} deleted it at {time}", quote_if_needed(&writer));
    }
    Err(ApiError::not_found(reason))
}

/// Handles `POST /v1/kv/KEY`, which sets a value to the raw bytes of the request body.
pub async fn handle_set(
    State(agent): State<Agent>,
    Path(key): Path<String>,
    RawBody(value): RawBody,
) -> Result<Json<SetValueResponse>, ApiError> {
    wait_for_kv_ready(&agent).await?;
    agent.swim.kv().set(&key, &value).await?;
    Ok(Json(SetValueResponse { key, len: value.len() }))
}

/// Handles `POST /v1/kv`, and responds with the values that were set.
pub async fn handle_update(
    State(agent): State<Agent>,
    JsonBody(KvUpdateRequest { delete, set }): JsonBody<KvUpdateRequest>,
) -> Result<Json<Vec<KvRecord>>, ApiError> {
    // Sync before writing. The existing value's timestamp may be ahead of the local clock, so the
    // agent must know that timestamp to overwrite the value.
    wait_for_kv_ready(&agent).await?;
    let values = agent.swim.kv();
    let deleted = delete.iter().map(|key| (key, None));
    values.update(deleted.chain(set.iter().map(|(key, value)| (key, Some(value))))).await?;
    let written = set.keys().filter_map(|key| values.get(key));
    Ok(Json(written.map(|value| KvRecord::new(&agent, &value)).collect()))
}

/// Handles `GET /v1/kv-changes`, which streams the current values, then [`WatchEvent::Complete`],
/// and then every change.
pub async fn handle_watch(
    State(agent): State<Agent>,
    Query(PrefixQueryParams { prefix }): Query<PrefixQueryParams>,
) -> Response {
    let mut values = agent.swim.kv().watch(&prefix);
    sse_response(async move |lines| {
        let mut is_complete = false;
        loop {
            let (changes, is_last) = tokio::select! {
                changes = agent.feed.serve_with_name(values.changed()) => {
                    // End the stream, because it would miss all further changes.
                    let Ok(changes) = changes else { return };
                    (changes, false)
                }
                () = agent.feed.wait_synchronized(), if !is_complete => {
                    (Ok(values.take_changes()), true)
                }
                () = lines.closed() => return,
            };
            let Ok(changes) = changes else { return };
            let removed =
                changes.removed.iter().map(|it| KvRecord::for_deleted_key(&agent, &it.key));
            let set = changes.added.iter().chain(&changes.changed);
            for value in removed.chain(set.map(|it| KvRecord::new(&agent, it))) {
                if lines.send(&value).await.is_err() {
                    return;
                }
            }
            if is_last && lines.send(&WatchEvent::Complete { complete: true }).await.is_err() {
                return;
            }
            is_complete |= is_last;
        }
    })
}
