//! `swim state set` and `swim state delete`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{self, PathBuf};

use axum::Json;
use axum::extract::{Path, Query, State};
use serde::{Deserialize, Serialize};

use super::{NamedEntry, Parameters, encoded, in_words};
use crate::agent::{Agent, Change, SERVICES, SavedEntry};
use crate::commands::{Target, key_and_value};
use crate::control::input::{BODY_LEN_MAX, Content, Input, Refusal};
use crate::failure::Failure;
use crate::print::{Names, printable, quoted};

/// Set and delete entries of the agent. Other members see all of these changes together.
///
/// An agent with --data-dir keeps them after a restart, but for entries that its --state sets then.
#[derive(clap::Args)]
pub struct SetArgs {
    /// The key, at most 255 bytes, and the value. With --file, only the key.
    #[arg(value_name = "KEY=VALUE", required_unless_present = "delete")]
    entries: Vec<String>,

    /// Set the entry KEY to the content of a file: any bytes, up to 1 MiB. - is standard input.
    #[arg(long, value_name = "PATH", conflicts_with = "delete")]
    file: Option<PathBuf>,

    /// Delete an entry. Repeatable.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,

    /// Forget these entries when the machine starts again. For a service that sets its own entry
    /// whenever it starts. On other systems than Linux, the agent forgets them when it ends.
    #[arg(long)]
    until_reboot: bool,
}

/// Delete entries of the agent, all together. It is no error if there are none.
#[derive(clap::Args)]
pub struct DeleteArgs {
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
}

pub async fn set(args: SetArgs, target: &Target) -> Result<(), Failure> {
    let SetArgs { entries, file, delete, until_reboot } = args;
    let Some(file) = file else {
        let set = entries.iter().map(|entry| key_and_value(entry));
        let set =
            set.collect::<Result<_, _>>().map_err(|error| Failure::Usage(error.to_owned()))?;
        return send(target, StateChange { delete, set, until_reboot }).await;
    };
    let [key] = &entries[..] else {
        return Err(Failure::Usage("--file sets one entry: expected one KEY".to_owned()));
    };
    let content = read_file(&file)?;
    let path = format!("/v1/state-value/{}?until_reboot={until_reboot}", encoded(key));
    let written: Written = target.client().await?.post_content(&path, content).await?;
    target.print(&written, |Written { name, key, len }| {
        format!("{}  {}: {len} bytes", quoted(name), printable(key))
    })
}

pub async fn delete(DeleteArgs { keys }: DeleteArgs, target: &Target) -> Result<(), Failure> {
    send(target, StateChange { delete: keys, ..StateChange::default() }).await
}

async fn send(target: &Target, change: StateChange) -> Result<(), Failure> {
    let entries: Vec<NamedEntry> = target.client().await?.post("/v1/state", &change).await?;
    entries.iter().try_for_each(|entry| target.print(entry, in_words))
}

/// The content of a file, or of standard input.
pub fn read_file(file: &path::Path) -> Result<Vec<u8>, Failure> {
    read(file).map_err(|error| Failure::Runtime(format!("cannot read {}: {error}", file.display())))
}

/// An agent may refuse what is too long before the reason can be read, so nothing is sent then.
fn read(file: &path::Path) -> io::Result<Vec<u8>> {
    let (mut content, len_max) = (Vec::new(), BODY_LEN_MAX as u64 + 1);
    match file == path::Path::new("-") {
        true => io::stdin().take(len_max).read_to_end(&mut content)?,
        false => File::open(file)?.take(len_max).read_to_end(&mut content)?,
    };
    match content.len() > BODY_LEN_MAX {
        true => Err(io::Error::other(format!("it is longer than {BODY_LEN_MAX} bytes"))),
        false => Ok(content),
    }
}

/// An entry that was set to any bytes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Written {
    name: String,
    key: String,
    /// Length of the value, in bytes.
    len: usize,
}

/// What a client changes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StateChange {
    #[serde(default)]
    delete: Vec<String>,
    #[serde(default)]
    set: BTreeMap<String, String>,
    #[serde(default)]
    until_reboot: bool,
}

/// Sets an entry to any bytes.
pub async fn set_value(
    State(agent): State<Agent>,
    Path(key): Path<String>,
    Query(Parameters { until_reboot, .. }): Query<Parameters>,
    Content(value): Content,
) -> Result<Json<Written>, Refusal> {
    let len = value.len();
    let entry = SavedEntry::new(value.to_vec(), until_reboot);
    let change = Change { delete: Vec::new(), set: BTreeMap::from([(key.clone(), entry)]) };
    let name = update(&agent, change).await?;
    Ok(Json(Written { name, key, len }))
}

/// Returns the entries that were set.
pub async fn change(
    State(agent): State<Agent>,
    Input(StateChange { delete, set, until_reboot }): Input<StateChange>,
) -> Result<Json<Vec<NamedEntry>>, Refusal> {
    let saved = |(key, value): (&String, &String)| {
        (key.clone(), SavedEntry::new(value.clone().into_bytes(), until_reboot))
    };
    let change = Change { delete, set: set.iter().map(saved).collect() };
    let name = update(&agent, change).await?;
    let entry = |(key, value): (&String, &String)| {
        NamedEntry::new(name.clone(), key, Some(value.as_bytes()))
    };
    Ok(Json(set.iter().map(entry).collect()))
}

/// Returns the name of the agent.
async fn update(agent: &Agent, change: Change<SavedEntry>) -> Result<String, Refusal> {
    if change.delete.iter().chain(change.set.keys()).any(|key| key.starts_with(SERVICES)) {
        let reason = "the agent checks what is below service/: use `swim service`";
        return Err(Refusal::conflict(reason));
    }
    agent.state.change(change).await?;
    Ok(agent.swim.name(agent.swim.id()))
}
