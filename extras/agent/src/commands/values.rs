//! `swim values`: the values of the cluster.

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
use swim_tokio::Value;

use super::backup;
use super::state::set::read_file;
use super::state::{len_if_binary, print_value, with_value};
use super::{ForAgent, Target, encoded, key_and_value, while_read};
use crate::agent::Agent;
use crate::clock::at_unix_ms;
use crate::control::input::{Content, Input, Refusal};
use crate::control::stream::stream;
use crate::diagnostics;
use crate::failure::Failure;
use crate::print::{printable, quoted, text_of};

/// Show or change values of the cluster, such as configuration and feature flags.
///
/// Without a command, prints the values, each with its time and the member that has set it. Every
/// agent has all values, and changes any. They outlive the agent that has set them, and with
/// --data-dir also the stop of all agents. If two agents change a value at the same time, or at
/// both sides of a cut, the later change wins, and neither agent is told.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Examples:
  swim values                                  all values
  swim values flags/                           those whose keys begin with flags/
  swim values set flags/beta=on db/primary=db-2
  swim values delete flags/beta
  swim values set plan --file plan.bin
  swim values get plan > plan.bin
  swim values watch flags/ --json
  swim values export > backup.json
  swim values import backup.json")]
pub struct Args {
    /// Only keys that begin with this text. [default: all]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand)]
enum Action {
    Set(ForAgent<SetArgs>),
    Delete(ForAgent<DeleteArgs>),
    Get(ForAgent<GetArgs>),
    Watch(ForAgent<WatchArgs>),
    Export(ForAgent<backup::ExportArgs>),
    Import(ForAgent<backup::ImportArgs>),
}

/// Set and delete values. Other members get all of these changes together.
///
/// Succeeds when another agent has the changes, or when they are in --data-dir. Otherwise it fails
/// after 2 s, and the changes have taken effect on this agent only.
///
/// All values of the cluster have room for 1 MiB, where each counts 64 bytes more than its key and
/// its content.
#[derive(clap::Args)]
struct SetArgs {
    /// The key, at most 254 bytes, and the value. With --file, only the key.
    #[arg(value_name = "KEY=VALUE", required_unless_present = "delete")]
    values: Vec<String>,

    /// Set the value KEY to the content of a file: any bytes. - is standard input.
    #[arg(long, value_name = "PATH", conflicts_with = "delete")]
    file: Option<PathBuf>,

    /// Delete a value. Repeatable.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
}

/// Delete values, all together. It is no error if there are none.
#[derive(clap::Args)]
struct DeleteArgs {
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
}

/// Print a value: to files and programs its bytes, without a newline. Status 1 if there is none.
#[derive(clap::Args)]
struct GetArgs {
    key: String,
}

/// Print the values, and then every change. Ctrl-C ends it.
#[derive(clap::Args)]
struct WatchArgs {
    /// Only keys that begin with this text. [default: all]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

/// # Errors
///
/// The agent does not answer, has no such value, or refuses a change.
pub async fn run(Args { prefix, action }: Args, target: &Target) -> Result<(), Failure> {
    match action {
        None => list_in_words(&prefix, target).await,
        Some(Action::Set(ForAgent { args, target })) => set(args, &target).await,
        Some(Action::Delete(ForAgent { args: DeleteArgs { keys }, target })) => {
            delete(keys, &target).await
        }
        Some(Action::Get(ForAgent { args: GetArgs { key }, target })) => get(&key, &target).await,
        Some(Action::Watch(ForAgent { args: WatchArgs { prefix }, target })) => {
            while_read(watch(&prefix, &target)).await
        }
        Some(Action::Export(ForAgent { args, target })) => backup::export(args, &target).await,
        Some(Action::Import(ForAgent { args, target })) => backup::import(args, &target).await,
    }
}

async fn list_in_words(prefix: &str, target: &Target) -> Result<(), Failure> {
    let values = values(target, prefix).await?;
    // Such as after `swim values list`, or `swim values a=b` without `set`.
    if values.is_empty() && !prefix.is_empty() && !target.json {
        let commands = "the commands are set, get, delete, watch, export and import";
        diagnostics::say(&format!("no key begins with {prefix:?}; {commands}"));
    }
    print_all(target, &values)
}

async fn delete(keys: Vec<String>, target: &Target) -> Result<(), Failure> {
    send(target, ValueChange { delete: keys.clone(), set: BTreeMap::new() }).await?;
    for folder in keys.iter().filter(|key| key.ends_with('/')) {
        if values(target, folder).await.is_ok_and(|below| !below.is_empty()) {
            diagnostics::say(&format!("the values below {folder:?} stay: name each of their keys"));
        }
    }
    Ok(())
}

async fn values(target: &Target, prefix: &str) -> Result<Vec<NamedValue>, Failure> {
    target.client().await?.get(&format!("/v1/values?prefix={}", encoded(prefix))).await
}

async fn set(SetArgs { values, file, delete }: SetArgs, target: &Target) -> Result<(), Failure> {
    let Some(file) = file else {
        let set: Result<_, _> = values.iter().map(|value| key_and_value(value)).collect();
        let set = set.map_err(|error| Failure::Usage(error.to_owned()))?;
        return send(target, ValueChange { delete, set }).await;
    };
    let [key] = &values[..] else {
        return Err(Failure::Usage("--file sets one value: expected one KEY".to_owned()));
    };
    let content = read_file(&file)?;
    let path = format!("/v1/value/{}", encoded(key));
    let written: Written = target.client().await?.post_content(&path, content).await?;
    target.print(&written, |Written { key, len }| format!("{}: {len} bytes", printable(key)))
}

async fn send(target: &Target, change: ValueChange) -> Result<(), Failure> {
    let values: Vec<NamedValue> = target.client().await?.post("/v1/values", &change).await?;
    print_all(target, &values)
}

async fn get(key: &str, target: &Target) -> Result<(), Failure> {
    if target.json {
        let values = values(target, key).await?;
        let Some(value) = values.iter().find(|value| value.key == key) else {
            return Err(Failure::Runtime(format!("there is no value {key:?}")));
        };
        return target.print(value, in_words);
    }
    print_value(&target.client().await?.get_content(&format!("/v1/value/{}", encoded(key))).await?)
}

async fn watch(prefix: &str, target: &Target) -> Result<(), Failure> {
    let client = target.client().await?;
    let path = format!("/v1/value-changes?prefix={}", encoded(prefix));
    let mut changes = client.clone().get_stream(&path).await?;
    while let Some(change) = changes.next::<Change>().await? {
        target.print(&change, |change| match change {
            Change::Value(value) => in_words(value),
            Change::Complete { .. } => "= these are all values; changes follow".to_owned(),
        })?;
        io::stdout().flush().map_err(Failure::no_output)?;
    }
    Err(Failure::Runtime(format!("the agent at {client} has ended or hung up")))
}

fn print_all(target: &Target, values: &[NamedValue]) -> Result<(), Failure> {
    values.iter().try_for_each(|value| target.print(value, in_words))
}

/// `2026-03-01T12:00:01Z  db-1  flags/beta = on`
fn in_words(NamedValue { key, value, len, unix_ms, writer }: &NamedValue) -> String {
    let change = with_value(key, value.as_deref(), *len);
    let (Some(unix_ms), Some(writer)) = (unix_ms, writer) else { return change };
    format!("{}  {}  {change}", format_rfc3339_seconds(at_unix_ms(*unix_ms)), quoted(writer))
}

/// A value, or its removal.
#[derive(Debug, Serialize, Deserialize)]
pub struct NamedValue {
    key: String,
    /// `null` if the value was removed. Other bytes than UTF-8 are replaced by �.
    value: Option<String>,
    /// Length of the value in bytes, if it is no UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    len: Option<usize>,
    /// The time of the change, and the name of the member that has made it. Both are `null` if no
    /// member has removed the value, but the agent has dropped it.
    unix_ms: Option<u64>,
    writer: Option<String>,
}

/// What a client that watches gets.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Change {
    Value(NamedValue),
    /// The client has all values that were there.
    Complete {
        complete: bool,
    },
}

/// What a client changes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ValueChange {
    #[serde(default)]
    delete: Vec<String>,
    #[serde(default)]
    set: BTreeMap<String, String>,
}

/// A value that was set to any bytes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Written {
    key: String,
    /// Length of the value, in bytes.
    len: usize,
}

#[derive(Deserialize)]
pub struct Parameters {
    #[serde(default)]
    pub prefix: String,
}

impl NamedValue {
    fn new(agent: &Agent, value: &Value) -> Self {
        Self {
            key: value.key.to_string(),
            value: Some(text_of(&value.value)),
            len: len_if_binary(&value.value),
            unix_ms: Some(value.time),
            writer: Some(agent.feed.name_or_id(value.writer)),
        }
    }

    fn removed(agent: &Agent, key: &str) -> Self {
        let removal = agent.swim.values().removal(key);
        Self {
            key: key.to_owned(),
            value: None,
            len: None,
            unix_ms: removal.map(|removal| removal.time),
            writer: removal.map(|removal| agent.feed.name_or_id(removal.writer)),
        }
    }
}

/// An error while the agent lacks the values of the cluster: a client would take them for missing.
pub async fn wait_for_values(agent: &Agent) -> Result<(), Refusal> {
    let checked = agent.feed.check_values().await;
    checked.map_err(|reason| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, reason))
}

/// Returns the values whose keys begin with a prefix.
pub async fn list(
    State(agent): State<Agent>,
    Query(Parameters { prefix }): Query<Parameters>,
) -> Result<Json<Vec<NamedValue>>, Refusal> {
    wait_for_values(&agent).await?;
    let values = agent.swim.values().list(&prefix);
    Ok(Json(values.iter().map(|value| NamedValue::new(&agent, value)).collect()))
}

/// Returns a value as it is.
pub async fn value(
    State(agent): State<Agent>,
    Path(key): Path<String>,
) -> Result<Vec<u8>, Refusal> {
    wait_for_values(&agent).await?;
    if let Some(value) = agent.swim.values().get(&key) {
        return Ok(value.value.to_vec());
    }
    let mut reason = format!("there is no value {key:?}");
    if let Some(removal) = agent.swim.values().removal(&key) {
        let writer = agent.feed.name_or_id(removal.writer);
        let time = format_rfc3339_seconds(at_unix_ms(removal.time));
        reason += &format!(": {} has deleted it at {time}", quoted(&writer));
    }
    Err(Refusal::unknown(reason))
}

/// Sets a value to any bytes.
pub async fn set_value(
    State(agent): State<Agent>,
    Path(key): Path<String>,
    Content(value): Content,
) -> Result<Json<Written>, Refusal> {
    wait_for_values(&agent).await?;
    agent.swim.values().set(&key, &value).await?;
    Ok(Json(Written { key, len: value.len() }))
}

/// Returns the values that were set.
pub async fn change(
    State(agent): State<Agent>,
    Input(ValueChange { delete, set }): Input<ValueChange>,
) -> Result<Json<Vec<NamedValue>>, Refusal> {
    // A change must know the value that it replaces, whose time may be ahead of the clock here.
    wait_for_values(&agent).await?;
    let values = agent.swim.values();
    let deleted = delete.iter().map(|key| (key, None));
    values.update(deleted.chain(set.iter().map(|(key, value)| (key, Some(value))))).await?;
    let written = set.keys().filter_map(|key| values.get(key));
    Ok(Json(written.map(|value| NamedValue::new(&agent, &value)).collect()))
}

/// Streams the present values, [`Change::Complete`], and then every change.
pub async fn changes(
    State(agent): State<Agent>,
    Query(Parameters { prefix }): Query<Parameters>,
) -> Response {
    let mut values = agent.swim.values().watch(&prefix);
    stream(async move |lines| {
        let mut is_complete = false;
        loop {
            let (changes, is_last) = tokio::select! {
                changes = values.changed() => (changes, false),
                () = agent.feed.complete(), if !is_complete => (Ok(values.take_changes()), true),
                () = lines.closed() => return,
            };
            let Ok(changes) = changes else { return };
            let removed = changes.removed.iter().map(|it| NamedValue::removed(&agent, &it.key));
            let set = changes.added.iter().chain(&changes.changed);
            for value in removed.chain(set.map(|it| NamedValue::new(&agent, it))) {
                if lines.send(&value).await.is_err() {
                    return;
                }
            }
            if is_last && lines.send(&Change::Complete { complete: true }).await.is_err() {
                return;
            }
            is_complete |= is_last;
        }
    })
}
