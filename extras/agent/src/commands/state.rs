//! `swim state`: reads and writes per-node state entries.

pub mod set;

use std::io::{self, IsTerminal, Write};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use clap::Subcommand;
use serde::{Deserialize, Serialize};
use swim_tokio::{DisplayName, MemberInfo};

use super::info::warn_if_isolated;
use super::members::find_member;
use super::services::require_whole_lists;
use super::{AgentTarget, ArgsWithAgentTarget, percent_encode, print, run_until_stdout_closed};
use crate::cli_error::CliError;
use crate::control::extractors::ApiError;
use crate::control::sse::sse_response;
use crate::daemon::Agent;
use crate::print::{escape_unprintable, member_name, payload_to_string, quote_if_needed};
use set::{DeleteArgs, SetArgs, delete, set};

/// Read or write per-node state: key-value entries that each member publishes to all others.
///
/// Without a subcommand, lists all entries of one member. Every agent has a copy of all entries, so
/// reading sends nothing to other members. Entries set by this command survive a restart of the
/// agent. A dead member's entries remain readable until the member is forgotten. Until the agent is
/// synchronized, it refuses to read the entries of other members.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Examples:
  swim state db-1                              list all entries of db-1
  swim state set load=0.3 shard/7=primary
  swim state delete shard/7
  swim state set plan --file plan.bin
  swim state get plan --member db-1 > plan.bin
  swim state find grpc                         list the members that have this key, with values
  swim state watch shard/ --json")]
pub struct Args {
    /// The name of the member. [default: this agent]
    name: Option<String>,

    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand)]
enum Action {
    Set(ArgsWithAgentTarget<SetArgs>),
    Delete(ArgsWithAgentTarget<DeleteArgs>),
    Get(ArgsWithAgentTarget<GetArgs>),
    Find(ArgsWithAgentTarget<FindArgs>),
    Watch(ArgsWithAgentTarget<WatchArgs>),
}

/// Print the value of an entry. Files and pipes get the raw bytes, without a trailing newline.
#[derive(clap::Args)]
struct GetArgs {
    key: String,

    /// The name of the member. [default: this agent]
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
}

/// List the live members that have an entry with this key, and their values. Exits with status 1 if
/// there are none.
#[derive(clap::Args)]
struct FindArgs {
    key: String,
}

/// Print the entries of all members and then every change, until interrupted with Ctrl-C.
#[derive(clap::Args)]
struct WatchArgs {
    /// Only watch keys that start with this prefix. [default: all keys]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

/// The length in bytes above which a listing shows a value's size instead of its contents.
const MAX_LISTED_VALUE_LEN: usize = 512;

/// # Errors
///
/// Returns an error if the agent does not respond, does not know the member, or rejects an entry as
/// too large.
pub async fn run(Args { name, action }: Args, target: &AgentTarget) -> Result<(), CliError> {
    match action {
        None => {
            let entries = fetch_entries(target, name.as_deref(), "").await?;
            entries.iter().try_for_each(|entry| target.print_text_or_json(entry, format_entry))
        }
        Some(Action::Set(ArgsWithAgentTarget { args, target })) => set(args, &target).await,
        Some(Action::Delete(ArgsWithAgentTarget { args, target })) => delete(args, &target).await,
        Some(Action::Get(ArgsWithAgentTarget { args, target })) => get(args, &target).await,
        Some(Action::Find(ArgsWithAgentTarget { args: FindArgs { key }, target })) => {
            let path = format!("/v1/state-find/{}", percent_encode(&key));
            let client = target.client().await?;
            let entries: Vec<StateEntryRecord> = client.get(&path).await?;
            warn_if_isolated(&client).await;
            if entries.is_empty() {
                return Err(CliError::Runtime(format!("no live member has an entry {key:?}")));
            }
            entries.iter().try_for_each(|entry| target.print_text_or_json(entry, format_entry))
        }
        Some(Action::Watch(ArgsWithAgentTarget { args: WatchArgs { prefix }, target })) => {
            run_until_stdout_closed(watch(&prefix, &target)).await
        }
    }
}

async fn get(GetArgs { key, member }: GetArgs, target: &AgentTarget) -> Result<(), CliError> {
    if target.json {
        let entries = fetch_entries(target, member.as_deref(), &key).await?;
        let entry = entries.iter().find(|entry| entry.key == key);
        let missing = || CliError::Runtime(format!("no entry {key:?} exists"));
        return target.print_text_or_json(entry.ok_or_else(missing)?, format_entry);
    }
    let member =
        member.map(|name| format!("?member={}", percent_encode(&name))).unwrap_or_default();
    let path = format!("/v1/state-value/{}{member}", percent_encode(&key));
    print_value(&target.client().await?.get_bytes(&path).await?)
}

/// Prints a value to standard output. The value is escaped for a terminal because other members
/// control it; files and pipes get the raw bytes.
fn print_value(value: &[u8]) -> Result<(), CliError> {
    if io::stdout().is_terminal() {
        return print(&escape_unprintable(&payload_to_string(value)));
    }
    io::stdout().write_all(value).map_err(CliError::stdout_write_failed)
}

async fn fetch_entries(
    target: &AgentTarget,
    name: Option<&str>,
    prefix: &str,
) -> Result<Vec<StateEntryRecord>, CliError> {
    let path = name.map(|name| format!("/{}", percent_encode(name))).unwrap_or_default();
    target.client().await?.get(&format!("/v1/state{path}?prefix={}", percent_encode(prefix))).await
}

async fn watch(prefix: &str, target: &AgentTarget) -> Result<(), CliError> {
    let client = target.client().await?;
    let path = format!("/v1/state-changes?prefix={}", percent_encode(prefix));
    let mut changes = client.clone().get_stream(&path).await?;
    while let Some(change) = changes.next::<WatchEvent>().await? {
        target.print_text_or_json(&change, |change| match change {
            WatchEvent::Entry(entry) => format_entry(entry),
            WatchEvent::Complete { .. } => "= end of current entries; changes follow".to_owned(),
        })?;
        io::stdout().flush().map_err(CliError::stdout_write_failed)?;
    }
    Err(CliError::Runtime(format!("the agent at {client} exited or closed the connection")))
}

/// A member's state entry, or a deleted entry, as returned by the state endpoints.
#[derive(Debug, Serialize, Deserialize)]
pub struct StateEntryRecord {
    /// The name of the member.
    name: String,
    key: String,
    /// The value, or `null` if the entry was deleted. Invalid UTF-8 is replaced with �.
    value: Option<String>,
    /// The length of the value in bytes. Present only if the value is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    len: Option<usize>,
}

/// An item in the stream of `GET /v1/state-changes`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum WatchEvent {
    Entry(StateEntryRecord),
    /// Marks the end of the initial entries. All later items are changes.
    Complete {
        complete: bool,
    },
}

impl StateEntryRecord {
    /// Creates a record for the member `name`. `value` is `None` if the entry was deleted.
    fn new(name: String, key: &str, value: Option<&[u8]>) -> Self {
        let len = value.and_then(len_if_binary);
        Self { name, key: key.to_owned(), value: value.map(payload_to_string), len }
    }
}

/// Returns the length of `value` in bytes if it is not valid UTF-8. Clients cannot get this length
/// from the string form, in which invalid bytes are replaced.
fn len_if_binary(value: &[u8]) -> Option<usize> {
    str::from_utf8(value).is_err().then_some(value.len())
}

fn format_entry(StateEntryRecord { name, key, value, len }: &StateEntryRecord) -> String {
    format!("{}  {}", quote_if_needed(name), format_key_value(key, value.as_deref(), *len))
}

/// Formats a key and value, such as `load = 0.3`. A long value is shown only as its size, so that
/// it does not crowd out the others; `get` and `--json` print it in full.
fn format_key_value(key: &str, value: Option<&str>, binary_len: Option<usize>) -> String {
    let key = escape_unprintable(key);
    let Some(value) = value else { return format!("{key} removed") };
    match binary_len.unwrap_or(value.len()) {
        len if len > MAX_LISTED_VALUE_LEN => format!("{key}: {len} bytes"),
        _ => format!("{key} = {}", escape_unprintable(value)),
    }
}

/// The query parameters of all state endpoints. `routes` defines which ones each path accepts.
#[derive(Deserialize)]
pub struct StateQueryParams {
    #[serde(default)]
    prefix: String,
    member: Option<String>,
    #[serde(default)]
    until_reboot: bool,
}

/// Handles `GET /v1/state`, which lists the entries of the named member or of this agent.
pub async fn handle_list(
    State(agent): State<Agent>,
    name: Option<Path<String>>,
    Query(StateQueryParams { prefix, .. }): Query<StateQueryParams>,
) -> Result<Json<Vec<StateEntryRecord>>, ApiError> {
    let swim = &agent.swim;
    let member = match name {
        Some(Path(name)) => find_owner(&agent, &name).await?,
        None => swim.member(swim.id()).ok_or_else(ApiError::shutting_down)?,
    };
    let (name, entries) = (member_name(&member), swim.entries().list(member.id, &prefix));
    let entries =
        entries.iter().map(|(key, value)| StateEntryRecord::new(name.clone(), key, Some(value)));
    Ok(Json(entries.collect()))
}

/// Looks up a member whose entries this agent has in full.
async fn find_owner(agent: &Agent, name: &str) -> Result<MemberInfo, ApiError> {
    if DisplayName::parse_id(name) != agent.swim.id() {
        require_whole_lists(agent, "entries").await?;
    }
    find_member(&agent.swim, name)
}

/// Handles `GET /v1/state-value/KEY`, which returns the raw bytes of an entry's value.
pub async fn handle_get(
    State(agent): State<Agent>,
    Path(key): Path<String>,
    Query(StateQueryParams { member, .. }): Query<StateQueryParams>,
) -> Result<Vec<u8>, ApiError> {
    let swim = &agent.swim;
    let owner = match &member {
        Some(name) => find_owner(&agent, name).await?.id,
        None => swim.id(),
    };
    let value = swim.entries().get(owner, &key).map(|value| value.to_vec());
    value.ok_or_else(|| {
        let owner_name = member.as_deref().unwrap_or("the agent");
        ApiError::not_found(format!("{owner_name} has no entry {key:?}"))
    })
}

/// Handles `GET /v1/state-find/KEY`, which returns each live member's entry for the key, sorted by
/// member name.
pub async fn handle_find_by_key(
    State(agent): State<Agent>,
    Path(key): Path<String>,
) -> Result<Json<Vec<StateEntryRecord>>, ApiError> {
    require_whole_lists(&agent, "entries").await?;
    let swim = &agent.swim;
    let mut entries = Vec::new();
    // Include suspected members, as `swim state watch` and event handlers do.
    for entry in &swim.entries().watch(&key).with_suspected() {
        if *entry.key == key
            && let Some(member) = swim.member(entry.member)
        {
            entries.push(StateEntryRecord::new(member_name(&member), &key, Some(&entry.value)));
        }
    }
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Json(entries))
}

/// Handles `GET /v1/state-changes`, which streams the current entries of all members, then
/// [`WatchEvent::Complete`], and then every change.
pub async fn handle_watch(
    State(Agent { swim, feed, .. }): State<Agent>,
    Query(StateQueryParams { prefix, .. }): Query<StateQueryParams>,
) -> Response {
    let mut entries = swim.entries().watch(&prefix).with_suspected();
    sse_response(async move |lines| {
        let mut is_complete = false;
        loop {
            let (changes, is_last) = tokio::select! {
                changes = feed.serve_with_name(entries.changed()) => {
                    // End the stream instead of reporting that all entries were removed.
                    let Ok(changes) = changes else { return };
                    (changes, false)
                }
                () = feed.wait_for_cluster(), if !is_complete => {
                    (Ok(entries.take_changes()), true)
                }
                () = lines.closed() => return,
            };
            let Ok(changes) = changes else { return };
            for (name, key, value) in feed.flatten_state_changes(changes) {
                if lines.send(&StateEntryRecord::new(name, &key, value.as_deref())).await.is_err() {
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
