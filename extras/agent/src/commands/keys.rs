//! `swim keys`: the keys of all members.

mod report;

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use swim_answers::key_editing;
use swim_tokio::{KeyId, key_file};
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::{Target, remove};
use crate::agent::{Agent, HeldKeys, KEYS, KeyRequest, KeyStep, id_of, is_shown};
use crate::control::input::{Input, Refusal};
use crate::diagnostics;
use crate::failure::Failure;
use crate::print::{Names, name_of, quoted};
use report::KeyReport;

/// What is read of standard input.
const INPUT_LEN_MAX: u64 = 64 << 10;

/// List or change the keys of all members.
///
/// To change the key of a cluster, install a new one, use it, and remove the old one. Each step
/// changes the key files of all members and takes effect at once. A step that would cut off a
/// member is refused, also if the member is dead or has left: it may return. Works if all members
/// are agents with --key-file.
///
/// An agent that was away during a change needs the key of the others. Copy the key file of one of
/// them to its machine, and take the first two steps there with --local-only. Then it joins again
/// by itself.
///
/// Any holder of the old key can read the new one when it is installed. If a key has leaked, copy
/// the new one into the files by hand, and send SIGHUP to the agents.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim keys
  swim keys --install             prints the id of the new key, such as 1f0c2a9b
  swim keys --use 1f0c2a9b
  swim keys --remove 5d3e8f70     the old one

On an agent that was away during the change, with the key file of another member:
  swim keys --install /tmp/swim.keys --local-only
  swim keys --use 1f0c2a9b --local-only")]
#[group(skip)]
pub struct Args {
    /// List the keys, and how many members have them. The default.
    #[arg(long, group = "step")]
    list: bool,

    /// All members accept a new key: that of FILE (- for standard input), or a generated one.
    #[arg(long, value_name = "FILE", num_args = 0..=1, group = "step")]
    install: Option<Option<PathBuf>>,

    /// All members encrypt with this key.
    #[arg(long = "use", value_name = "ID", group = "step", value_parser = id)]
    use_key: Option<String>,

    /// No member accepts this key any more.
    #[arg(long, value_name = "ID", group = "step", value_parser = id)]
    remove: Option<String>,

    /// Go on without the members that this step cuts off.
    #[arg(long, requires = "step")]
    force: bool,

    /// Change the keys of this agent only. Members that lack its new key reject its packets.
    #[arg(long, requires = "step", conflicts_with = "force")]
    local_only: bool,
}

/// # Errors
///
/// The step is refused, a member did not take it, or the agent does not answer.
pub async fn run(args: Args, target: &Target) -> Result<(), Failure> {
    if args.local_only && matches!(args.install, Some(None)) {
        let reason = "--install --local-only needs the key file of another member: no member has a \
                      generated key";
        return Err(Failure::Runtime(reason.to_owned()));
    }
    let client = target.client().await?;
    let installed = args.install.map(|file| new_key(file.as_deref())).transpose()?;
    let installed_id = installed.as_deref().map(key_editing::id).transpose();
    let installed_id = installed_id
        .map_err(|error| Failure::Runtime(format!("the new key cannot be used: {error}")))?;
    let install = installed.map(KeyStep::Install);
    let others = args.use_key.map(KeyStep::Use).or(args.remove.map(KeyStep::Remove));
    let report: KeyReport = match install.or(others) {
        Some(step) => {
            let command = KeyCommand { step, force: args.force, local_only: args.local_only };
            client.post("/v1/keys", &command).await?
        }
        None => client.get("/v1/keys").await?,
    };
    target.print(&report, |report| in_words(report, installed_id))?;
    result(&report, installed_id.is_some())
}

/// A line of a key file.
fn new_key(file: Option<&Path>) -> Result<String, Failure> {
    let Some(file) = file else {
        let generated =
            key_editing::generate().map_err(|error| Failure::Runtime(error.to_string()))?;
        return Ok(generated.1.to_string());
    };
    let text = match file.to_str() {
        Some("-") => io::read_to_string(io::stdin().take(INPUT_LEN_MAX))
            .map(Zeroizing::new)
            .map_err(|error| error.to_string()),
        _ => key_file::text_for_agent(file).map_err(|error| error.to_string()),
    };
    let text = text.map_err(|error| Failure::Runtime(format!("{}: {error}", file.display())))?;
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let key = lines.find(|line| !line.trim().is_empty()).map(str::to_owned);
    key.ok_or_else(|| Failure::Runtime(format!("{}: there is no key in it", file.display())))
}

/// All keys, or only the installed one, so that scripts find its id.
fn in_words(KeyReport { members, keys, .. }: &KeyReport, installed: Option<KeyId>) -> String {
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

fn result(report: &KeyReport, is_installed: bool) -> Result<(), Failure> {
    let KeyReport { failures, absent, .. } = report;
    if !absent.is_empty() {
        let names: Vec<_> = absent.keys().map(|name| quoted(name)).collect();
        let names = names.join(", ");
        let consequence = match is_installed {
            true => "get the key when they return, unless all use it by then",
            false => "need the same key file to return",
        };
        diagnostics::say(&format!("dead or left, and {consequence}: {names}"));
    }
    let failures = failures.iter().map(|(name, reason)| format!("{}: {reason}", quoted(name)));
    match failures.collect::<Vec<_>>() {
        failures if failures.is_empty() => Ok(()),
        failures => Err(Failure::Runtime(failures.join("; "))),
    }
}

fn id(text: &str) -> Result<String, String> {
    id_of(text).map(|id| id.to_string())
}

/// How long a refused change waits until its reservation has ended at all members.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// A change of the keys of all members.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyCommand {
    /// In JSON, one of the fields `install`, `use` and `remove`.
    #[serde(flatten)]
    step: KeyStep,
    /// Cut off the members that do not take the step.
    #[serde(default)]
    force: bool,
    /// Change the keys of this agent only.
    #[serde(default)]
    local_only: bool,
}

/// Lists the keys of all members.
pub async fn list(State(agent): State<Agent>) -> Result<Json<KeyReport>, Refusal> {
    ask_all(&agent, KeyRequest::List).await.map(Json)
}

/// Changes the keys of all members, unless that would cut one off, or those of this agent only.
pub async fn change(
    State(agent): State<Agent>,
    Input(KeyCommand { step, force, local_only }): Input<KeyCommand>,
) -> Result<Json<KeyReport>, Refusal> {
    if local_only {
        return change_own(&agent, step).await.map(Json);
    }
    if let KeyStep::Use(id) | KeyStep::Remove(id) = &step {
        reserve(&agent, id, matches!(step, KeyStep::Use(_)), force).await?;
    }
    let changed = ask_all(&agent, KeyRequest::Change(step)).await;
    if changed.is_err() {
        release(&agent).await;
    }
    changed.map(Json)
}

async fn change_own(agent: &Agent, step: KeyStep) -> Result<KeyReport, Refusal> {
    agent.keys.change_own(step, agent.swim.id()).await.map_err(Refusal::conflict)?;
    let mut report = KeyReport::default();
    report.note("", agent.keys.id_texts());
    Ok(report)
}

/// Reserves the keys of all members for a change that cuts none off, or only some if it is forced.
async fn reserve(agent: &Agent, id: &str, is_use: bool, force: bool) -> Result<(), Refusal> {
    let found = ask_all(agent, KeyRequest::Reserve).await?;
    let Err(reason) = found.allows(id, is_use, force) else { return Ok(()) };
    release(agent).await;
    Err(Refusal::conflict(reason))
}

/// Ends the reservation of all members. At one that does not answer, it ends by itself.
async fn release(agent: &Agent) {
    let _ = timeout(RELEASE_TIMEOUT, ask_all(agent, KeyRequest::Release)).await;
}

/// Asks all members, and lists their keys. This agent is the first. If it refuses, no other member
/// is asked.
async fn ask_all(agent: &Agent, request: KeyRequest) -> Result<KeyReport, Refusal> {
    // Every request can be written as JSON.
    let question = serde_json::to_string(&request).unwrap_or_default();
    let (local, mut report) = (agent.swim.id(), KeyReport::default());
    agent.keys.apply(request, local).await.map_err(Refusal::conflict)?;
    report.note(&agent.swim.name(local), agent.keys.id_texts());
    let mut query = agent.swim.query("", KEYS, question).await?;
    let (mut answered, mut absent) = (BTreeSet::from([local]), Vec::new());
    while let Some(answer) = query.next().await {
        answered.insert(answer.from.id);
        match serde_json::from_slice(&answer.payload) {
            Ok(HeldKeys { keys, error, absent: others, .. }) => {
                absent.extend(others);
                match error {
                    None => report.note(&name_of(&answer.from), keys),
                    Some(error) => report.fail(&answer.from, &error),
                }
            }
            Err(_) => report.fail(&answer.from, "it runs another version"),
        }
    }
    // Now, because a member may have died meanwhile.
    absent.extend(agent.keys.absent());
    let mut silent = agent.swim.members();
    silent.retain(|member| member.status.is_live() && !answered.contains(&member.id));
    silent.retain(|member| !is_shown(&agent.swim, member));
    silent.iter().for_each(|member| report.note_silent(member, &query));
    absent.retain(|it| !answered.contains(&it.id) && silent.iter().all(|live| live.id != it.id));
    let removed = absent.iter().filter(|it| !it.may_return).map(|it| it.id);
    let removed: BTreeSet<_> = removed.collect();
    for &id in &removed {
        agent.keys.note_removed(id);
        // Members that have started since the removal do not know of it.
        if absent.iter().any(|it| it.id == id && it.may_return) {
            let _ = remove::tell_others(&agent.swim, id).await;
        }
    }
    absent.retain(|it| !removed.contains(&it.id));
    report.note_absent(absent);
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_has_one_step_and_no_unknown_field() {
        let is_valid = |text| serde_json::from_str::<KeyCommand>(text).is_ok();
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
        let (_, line) = key_editing::generate().unwrap();
        key_editing::create(&file, &format!("# prod\n{}", *line)).unwrap();
        assert_eq!(new_key(Some(&file)).unwrap(), line.trim_end());
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        let error = new_key(Some(&file)).unwrap_err().to_string();
        fs::remove_file(&file).unwrap();
        assert!(error.contains("chmod 600"), "{error}");
    }
}
