//! `swim services`: what the members offer, and whether it works. `swim service` changes what the
//! agent offers.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use clap::Subcommand;
use serde::{Deserialize, Serialize};
use swim_services::{Catalog, CheckResult, CheckStatus, Instance};
use tokio::time::timeout;

use super::conclusion::Conclusion;
use super::members::table;
use super::why::Why;
use super::{Target, print};
use crate::agent::{Agent, Definition, START_TIME, Selection, ServiceTimes};
use crate::control::input::{Input, Refusal};
use crate::failure::Failure;
use crate::print::{name_of, printable};

/// The columns of the list.
const COLUMNS: [&str; 5] = ["service", "address", "member", "tags", "state"];

/// List the services of all living members, and why some do not work.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim agent --service 'web:8080 http=/health'
  swim service add db:5432
  swim services web --json | jq -r 'select(.failing == null).address'")]
pub struct Args {
    /// Only the service with this name.
    name: Option<String>,
}

/// Add, remove or pause services of the agent, while it runs.
///
/// An agent with --data-dir keeps all that after a restart. Services of its settings can be paused,
/// and change only there.
#[derive(clap::Args)]
pub struct ChangeArgs {
    #[command(subcommand)]
    change: ChangeCommand,
}

#[derive(Subcommand)]
enum ChangeCommand {
    /// Add a service, or replace the one with this name and port, or with its `id=`. Its text is
    /// that of --service of `swim agent`, without `script=`: commands only come from the settings
    /// of the agent.
    Add {
        #[arg(value_name = "NAME[:PORT]")]
        service: String,

        /// Such as `tag=primary` or `http=/health`. `remove-after=1h` removes the service when it
        /// has failed for so long.
        #[arg(value_name = "WORD")]
        words: Vec<String>,

        #[command(flatten)]
        target: Target,
    },
    /// Remove the services with this name, or the one at this port or with this id.
    Remove {
        #[arg(value_name = "NAME[:PORT]")]
        service: String,

        #[command(flatten)]
        target: Target,
    },
    /// Take the services with this name, or the one at this port, out of all answers, such as
    /// before a deployment. They run on, and all members see them as failing. Without --data-dir, a
    /// restart of the agent ends the pause.
    Pause {
        #[arg(value_name = "NAME[:PORT]")]
        service: String,

        /// What others see.
        #[arg(long, value_name = "TEXT", default_value = "")]
        reason: String,

        #[command(flatten)]
        target: Target,
    },
    /// End a pause: the checks decide again.
    Resume {
        #[arg(value_name = "NAME[:PORT]")]
        service: String,

        #[command(flatten)]
        target: Target,
    },
}

/// # Errors
///
/// The agent does not answer.
pub async fn run(Args { name }: Args, target: &Target) -> Result<(), Failure> {
    let mut services: Vec<ServiceState> = target.client().await?.get("/v1/services").await?;
    if let Some(name) = name {
        services.retain(|service| service.service.eq_ignore_ascii_case(&name));
    }
    list_in_words(target, &services)
}

/// # Errors
///
/// The text describes no service, or the agent refuses it or does not answer.
pub async fn change(ChangeArgs { change }: ChangeArgs) -> Result<(), Failure> {
    let (target, change) = match change {
        ChangeCommand::Add { service, words, target } => {
            let service = [vec![service], words].concat().join(" ");
            (target, ServiceChange { add: vec![service], ..ServiceChange::default() })
        }
        ChangeCommand::Remove { service, target } => {
            (target, ServiceChange { remove: vec![service], ..ServiceChange::default() })
        }
        ChangeCommand::Pause { service, reason, target } => {
            (target, ServiceChange { pause: vec![service], reason, ..ServiceChange::default() })
        }
        ChangeCommand::Resume { service, target } => {
            (target, ServiceChange { resume: vec![service], ..ServiceChange::default() })
        }
    };
    let own: Vec<ServiceState> = target.client().await?.post("/v1/services", &change).await?;
    list_in_words(&target, &own)
}

fn list_in_words(target: &Target, services: &[ServiceState]) -> Result<(), Failure> {
    if target.json {
        return services.iter().try_for_each(|service| target.print(service, |_| String::new()));
    }
    let row = |ServiceState { service, member, address, tags, failing, .. }: &ServiceState| {
        let state = failing.as_deref().unwrap_or("works");
        [service, address, member, &tags.join(" "), state].map(printable)
    };
    print(&table(COLUMNS, services.iter().map(row)))
}

/// An instance of a service.
#[derive(Debug, Serialize, Deserialize)]
pub struct ServiceState {
    service: String,
    /// The name of the member that offers it.
    member: String,
    address: String,
    tags: Vec<String>,
    /// What it is called among the instances of its member.
    #[serde(default)]
    id: String,
    #[serde(default)]
    meta: BTreeMap<String, String>,
    /// Empty if it has no id and one ordinary check: then `failing` says all.
    #[serde(default)]
    checks: Vec<CheckState>,
    /// Why it does not work. `null` if it does.
    failing: Option<String>,
    /// Since when it works or fails, in Unix time. `null` if the agent has not seen the change.
    since_unix_ms: Option<u64>,
}

/// The result of a check.
#[derive(Debug, Serialize, Deserialize)]
struct CheckState {
    id: String,
    name: String,
    status: CheckStatus,
    output: String,
    notes: String,
}

impl ServiceState {
    fn new(instance: &Instance, times: &ServiceTimes) -> Self {
        Self {
            service: instance.service.to_string(),
            member: name_of(&instance.member),
            address: instance.address.to_string(),
            tags: instance.tags.clone(),
            id: instance.id.clone(),
            meta: instance.meta.clone(),
            checks: instance.checks.iter().cloned().map(CheckState::from).collect(),
            failing: instance.failing.clone(),
            since_unix_ms: times.since(instance.member.id, &instance.key),
        }
    }
}

impl From<CheckResult> for CheckState {
    fn from(CheckResult { id, name, status, output, notes, .. }: CheckResult) -> Self {
        Self { id, name, status, output, notes }
    }
}

/// What a client changes: first removes, then adds, pauses and resumes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceChange {
    add: Vec<String>,
    remove: Vec<String>,
    pause: Vec<String>,
    /// Why services are paused.
    reason: String,
    resume: Vec<String>,
}

/// Returns the services of living members, in the order of their names.
pub async fn list(State(agent): State<Agent>) -> Result<Json<Vec<ServiceState>>, Refusal> {
    wait_for_others(&agent, "services").await?;
    Ok(Json(states(&agent.catalog, &agent.service_times, |_| true)))
}

/// An error while the agent lacks the services or values of others: a client would take a part of
/// the list, or that of the last run, for all of it.
pub async fn wait_for_others(
    Agent { swim, feed, .. }: &Agent,
    lacked: &str,
) -> Result<(), Refusal> {
    if timeout(START_TIME, feed.catalog_ready()).await.is_err() {
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, feed.not_ready(swim, lacked)));
    }
    Ok(())
}

/// Returns the services of the agent after the change.
pub async fn change_own(
    State(Agent { swim, catalog, services, service_times, .. }): State<Agent>,
    Input(change): Input<ServiceChange>,
) -> Result<Json<Vec<ServiceState>>, Refusal> {
    let add: Result<Vec<_>, _> = change.add.iter().map(|it| Definition::of_command(it)).collect();
    let add = add.map_err(Refusal::invalid)?;
    if !change.remove.is_empty() || !add.is_empty() {
        services.change(Selection::Named(&change.remove), add).await?;
    }
    if !change.pause.is_empty() {
        services.pause(Selection::Named(&change.pause), &change.reason).await?;
    }
    if !change.resume.is_empty() {
        services.resume(Selection::Named(&change.resume)).await?;
    }
    Ok(Json(states(&catalog, &service_times, |instance| instance.member.id == swim.id())))
}

fn states(
    catalog: &Catalog,
    times: &ServiceTimes,
    is_listed: impl Fn(&Instance) -> bool,
) -> Vec<ServiceState> {
    let instances = catalog.services().with_failing().list();
    let listed = instances.iter().filter(|instance| is_listed(instance));
    let mut states: Vec<_> = listed.map(|it| ServiceState::new(it, times)).collect();
    states.sort_by(|one, other| (&one.service, &one.member).cmp(&(&other.service, &other.member)));
    states
}

/// Explains the state of a service. `None` if no living member offers it.
pub fn explain(catalog: &Catalog, name: &str) -> Option<Why> {
    let instances = catalog.service(name).with_failing().list();
    let failing = instances.iter().filter_map(|it| Some((it, it.failing.as_deref()?)));
    let reasons: Vec<_> = failing
        .map(|(it, reason)| {
            // Other members choose these texts, which could look like lines of this command.
            let [member, reason] = [&name_of(&it.member), reason].map(printable);
            format!("{} on {member}: {reason}", it.address)
        })
        .collect();
    let (all, works) = (instances.len(), instances.len() - reasons.len());
    let (conclusion, explanation, advice) = match reasons.is_empty() {
        _ if all == 0 => return None,
        true => (
            Conclusion::ServiceWorks,
            "No check of an instance fails. An instance without a check always counts as working."
                .to_owned(),
            "There is nothing to do.".to_owned(),
        ),
        false => (
            Conclusion::ServiceFails,
            format!("Its member checks each instance. These do not work:\n{}", reasons.join("\n")),
            "Look at the service there, such as in its log. `swim service resume` ends a pause."
                .to_owned(),
        ),
    };
    Some(Why {
        name: name.to_owned(),
        address: None,
        status: Some(format!("a service, {works} of {all} instances work")),
        since_unix_ms: 0,
        history: Vec::new(),
        conclusion,
        explanation,
        advice,
    })
}

#[cfg(test)]
mod tests {
    use swim_tokio::Swim;

    use super::*;

    #[tokio::test]
    async fn the_reason_of_a_failing_service_adds_no_line() {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let reason = "1 failing=no answer\n2026-01-01T00:00:00.000Z  x db-1  dead";
        swim.entries().set("service/web/1", reason).await.unwrap();
        let explanation = explain(&Catalog::new(&swim), "web").unwrap().explanation;
        assert!(explanation.ends_with(r"no answer\n2026-01-01T00:00:00.000Z  x db-1  dead"));
    }
}
