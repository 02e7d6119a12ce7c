//! `swim state`: the entries of members.

pub mod set;

use std::io::{self, IsTerminal, Write};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use clap::Subcommand;
use serde::{Deserialize, Serialize};

use super::info::warn_if_isolated;
use super::members::find;
use super::{ForAgent, Target, encoded, print, while_read};
use crate::agent::Agent;
use crate::control::input::Refusal;
use crate::control::stream::stream;
use crate::failure::Failure;
use crate::print::{name_of, printable, quoted, text_of};
use set::{DeleteArgs, SetArgs, delete, set};

/// Show or change entries: what each member has published for all others.
///
/// Without a command, prints all entries of a member. Every agent has a copy of them, so nothing is
/// sent. An agent that starts again with --data-dir keeps the entries that commands have set. Those
/// of a dead member can be read until it is forgotten. `swim values` has what belongs to no member.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Examples:
  swim state db-1                              all entries of db-1
  swim state set load=0.3 shard/7=primary
  swim state delete shard/7
  swim state set plan --file plan.bin
  swim state get plan --member db-1 > plan.bin
  swim state find grpc                         which members have it, and its values
  swim state watch shard/ --json")]
pub struct Args {
    /// The name of the member. [default: the agent itself]
    name: Option<String>,

    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand)]
enum Action {
    Set(ForAgent<SetArgs>),
    Delete(ForAgent<DeleteArgs>),
    Get(ForAgent<GetArgs>),
    Find(ForAgent<FindArgs>),
    Watch(ForAgent<WatchArgs>),
}

/// Print the value of an entry: to files and programs its bytes, without a newline.
#[derive(clap::Args)]
struct GetArgs {
    key: String,

    /// The name of the member. [default: the agent itself]
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
}

/// Print the living members that have an entry, with its value. Status 1 if there are none.
#[derive(clap::Args)]
struct FindArgs {
    key: String,
}

/// Print the entries of all members, and then every change. Ctrl-C ends it.
#[derive(clap::Args)]
struct WatchArgs {
    /// Only keys that begin with this text. [default: all]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
}

/// Longer values are printed as their length, in bytes.
const SHOWN_LEN_MAX: usize = 512;

/// # Errors
///
/// The agent does not answer, does not know the member, or refuses an entry that is too long.
pub async fn run(Args { name, action }: Args, target: &Target) -> Result<(), Failure> {
    match action {
        None => {
            let entries = entries(target, name.as_deref(), "").await?;
            entries.iter().try_for_each(|entry| target.print(entry, in_words))
        }
        Some(Action::Set(ForAgent { args, target })) => set(args, &target).await,
        Some(Action::Delete(ForAgent { args, target })) => delete(args, &target).await,
        Some(Action::Get(ForAgent { args, target })) => get(args, &target).await,
        Some(Action::Find(ForAgent { args: FindArgs { key }, target })) => {
            let path = format!("/v1/state-find/{}", encoded(&key));
            let client = target.client().await?;
            let entries: Vec<NamedEntry> = client.get(&path).await?;
            warn_if_isolated(&client).await;
            if entries.is_empty() {
                return Err(Failure::Runtime(format!("no living member has an entry {key:?}")));
            }
            entries.iter().try_for_each(|entry| target.print(entry, in_words))
        }
        Some(Action::Watch(ForAgent { args: WatchArgs { prefix }, target })) => {
            while_read(watch(&prefix, &target)).await
        }
    }
}

async fn get(GetArgs { key, member }: GetArgs, target: &Target) -> Result<(), Failure> {
    if target.json {
        let entries = entries(target, member.as_deref(), &key).await?;
        let entry = entries.iter().find(|entry| entry.key == key);
        let missing = || Failure::Runtime(format!("there is no entry {key:?}"));
        return target.print(entry.ok_or_else(missing)?, in_words);
    }
    let member = member.map(|name| format!("?member={}", encoded(&name))).unwrap_or_default();
    let path = format!("/v1/state-value/{}{member}", encoded(&key));
    print_value(&target.client().await?.get_content(&path).await?)
}

/// Other members choose the value. Only programs get it as it is.
pub fn print_value(value: &[u8]) -> Result<(), Failure> {
    if io::stdout().is_terminal() {
        return print(&printable(&text_of(value)));
    }
    io::stdout().write_all(value).map_err(Failure::no_output)
}

async fn entries(
    target: &Target,
    name: Option<&str>,
    prefix: &str,
) -> Result<Vec<NamedEntry>, Failure> {
    let path = name.map(|name| format!("/{}", encoded(name))).unwrap_or_default();
    target.client().await?.get(&format!("/v1/state{path}?prefix={}", encoded(prefix))).await
}

async fn watch(prefix: &str, target: &Target) -> Result<(), Failure> {
    let client = target.client().await?;
    let path = format!("/v1/state-changes?prefix={}", encoded(prefix));
    let mut changes = client.clone().get_stream(&path).await?;
    while let Some(change) = changes.next::<Change>().await? {
        target.print(&change, |change| match change {
            Change::Entry(entry) => in_words(entry),
            Change::Complete { .. } => "= these are all entries; changes follow".to_owned(),
        })?;
        io::stdout().flush().map_err(Failure::no_output)?;
    }
    Err(Failure::Runtime(format!("the agent at {client} has ended or hung up")))
}

/// An entry of a member, or its removal.
#[derive(Debug, Serialize, Deserialize)]
pub struct NamedEntry {
    /// The name of the member.
    name: String,
    key: String,
    /// `null` if the entry was removed. Other bytes than UTF-8 are replaced by �.
    value: Option<String>,
    /// Length of the value in bytes, if it is no UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    len: Option<usize>,
}

/// What a client that watches gets.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Change {
    Entry(NamedEntry),
    /// The client has all entries that were there.
    Complete {
        complete: bool,
    },
}

impl NamedEntry {
    /// `value` is `None` if the entry was removed.
    fn new(name: String, key: &str, value: Option<&[u8]>) -> Self {
        let len = value.and_then(len_if_binary);
        Self { name, key: key.to_owned(), value: value.map(text_of), len }
    }
}

/// The length of a value that is no UTF-8: its text has another one.
pub fn len_if_binary(value: &[u8]) -> Option<usize> {
    str::from_utf8(value).is_err().then_some(value.len())
}

fn in_words(NamedEntry { name, key, value, len }: &NamedEntry) -> String {
    format!("{}  {}", quoted(name), with_value(key, value.as_deref(), *len))
}

/// `load = 0.3`. Long values would hide the others; `get` and `--json` have them.
pub fn with_value(key: &str, value: Option<&str>, binary_len: Option<usize>) -> String {
    let key = printable(key);
    let Some(value) = value else { return format!("{key} removed") };
    match binary_len.unwrap_or(value.len()) {
        len if len > SHOWN_LEN_MAX => format!("{key}: {len} bytes"),
        _ => format!("{key} = {}", printable(value)),
    }
}

/// The parameters of all paths here. `routes` has those of each path.
#[derive(Deserialize)]
pub struct Parameters {
    #[serde(default)]
    prefix: String,
    member: Option<String>,
    #[serde(default)]
    until_reboot: bool,
}

/// Returns the entries of a member, or of the agent.
pub async fn list(
    State(Agent { swim, .. }): State<Agent>,
    name: Option<Path<String>>,
    Query(Parameters { prefix, .. }): Query<Parameters>,
) -> Result<Json<Vec<NamedEntry>>, Refusal> {
    let member = match name {
        Some(Path(name)) => find(&swim, &name)?,
        None => swim.member(swim.id()).ok_or_else(Refusal::ended)?,
    };
    let (name, entries) = (name_of(&member), swim.entries().of(member.id, &prefix));
    let entries =
        entries.iter().map(|(key, value)| NamedEntry::new(name.clone(), key, Some(value)));
    Ok(Json(entries.collect()))
}

/// Returns the value of an entry as it is.
pub async fn value(
    State(Agent { swim, .. }): State<Agent>,
    Path(key): Path<String>,
    Query(Parameters { member, .. }): Query<Parameters>,
) -> Result<Vec<u8>, Refusal> {
    let owner = match &member {
        Some(name) => find(&swim, name)?.id,
        None => swim.id(),
    };
    let value = swim.entries().get(owner, &key).map(|value| value.to_vec());
    value.ok_or_else(|| {
        let of = member.as_deref().unwrap_or("the agent");
        Refusal::unknown(format!("{of} has no entry {key:?}"))
    })
}

/// Returns the entries of this key of all living members, in the order of their names.
pub async fn with_key(
    State(Agent { swim, .. }): State<Agent>,
    Path(key): Path<String>,
) -> Json<Vec<NamedEntry>> {
    let mut entries = Vec::new();
    // A suspicion changes nothing here, as for `swim state watch` and handlers.
    for entry in &swim.entries().watch(&key).with_suspected() {
        if *entry.key == key
            && let Some(member) = swim.member(entry.member)
        {
            entries.push(NamedEntry::new(name_of(&member), &key, Some(&entry.value)));
        }
    }
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Json(entries)
}

/// Streams the present entries of all members, [`Change::Complete`], and then every change.
pub async fn changes(
    State(Agent { swim, feed, .. }): State<Agent>,
    Query(Parameters { prefix, .. }): Query<Parameters>,
) -> Response {
    let mut entries = swim.entries().watch(&prefix).with_suspected();
    stream(async move |lines| {
        let mut is_complete = false;
        loop {
            let (changes, is_last) = tokio::select! {
                changes = entries.changed() => (changes, false),
                () = feed.complete(), if !is_complete => (Ok(entries.take_changes()), true),
                () = lines.closed() => return,
            };
            let Ok(changes) = changes else { return };
            for (name, key, value) in feed.named(changes) {
                if lines.send(&NamedEntry::new(name, &key, value.as_deref())).await.is_err() {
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
