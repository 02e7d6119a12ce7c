//! `swim services` lists the cluster's services and their health. `swim service` changes the
//! services registered on the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use clap::Subcommand;
use serde::{Deserialize, Serialize};
use swim_cluster::services::{CheckResult, CheckStatus, Instance, ServiceEntry};
use swim_protocol::unstable::MemberExt;
use swim_tokio::swim_protocol::unstable::MemberHealth;
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use super::member_diagnosis::{Diagnosis, DiagnosisReport};
use super::members::format_table;
use super::{AgentTarget, percent_encode, print};
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, JsonBody};
use crate::daemon::{
    Access, Agent, HealthTransitionTimes, INITIAL_SYNC_TIMEOUT, LossCause, LostInstance,
    LostMember, ServiceDefinition, ServiceFilter, ServiceSelector,
};
use crate::print::{escape_unprintable, member_name};

/// The column headers of the service list.
const COLUMNS: [&str; 5] = ["service", "address", "member", "tags", "state"];

/// List the services of all live members, with the reason for any that are unhealthy.
///
/// A service whose members have all died stays in the list until one returns or all are removed,
/// for up to a day. The command fails until the agent is synchronized.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim agent --bind 127.0.0.1 --service 'web:8080 http=/health'
  swim service add db:5432
  swim services web --json | jq -r 'select(.failing == null).address'")]
pub struct Args {
    /// Only list the service with this name.
    name: Option<String>,
}

/// Add or remove services on a running agent, or put them in maintenance.
///
/// The agent keeps these changes across restarts. Services defined in its configuration can be put
/// in maintenance, but any other change must be made in the configuration.
#[derive(clap::Args)]
pub struct ServiceChangeArgs {
    #[command(subcommand)]
    change: ServiceSubcommand,
}

#[derive(Subcommand)]
enum ServiceSubcommand {
    /// Add a service, replacing any that has the same name and port or the same `id=`. The syntax
    /// is that of `swim agent --service`, except that `script=` is not allowed: only the agent's
    /// configuration can run commands.
    Add {
        #[arg(value_name = "NAME[:PORT]")]
        service: String,

        /// Service options, such as `tag=primary` or `http=/health`. `remove-after=1h` removes the
        /// service once it has been unhealthy for that long.
        #[arg(value_name = "OPTION")]
        options: Vec<String>,

        #[command(flatten)]
        target: AgentTarget,
    },
    /// Remove all services with this name, or only the one with this port or ID.
    Remove {
        #[arg(value_name = "NAME[:PORT]")]
        service: String,

        #[command(flatten)]
        target: AgentTarget,
    },
    /// Put all services with this name, or only the one on this port, in maintenance, for example
    /// before a deployment. They keep running, but all members see them as unhealthy and leave them
    /// out of lookups.
    Maintenance {
        /// The name of the service, optionally with the port of one instance.
        #[arg(value_name = "NAME[:PORT]")]
        service: String,

        /// The reason for the maintenance, which other members can see.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        reason: String,

        #[command(flatten)]
        target: AgentTarget,
    },
    /// Take services out of maintenance, so that their checks determine their health again.
    Resume {
        #[arg(value_name = "NAME[:PORT]")]
        service: String,

        #[command(flatten)]
        target: AgentTarget,
    },
}

/// # Errors
///
/// Returns an error if the agent does not respond, or is not synchronized.
pub async fn run(Args { name }: Args, target: &AgentTarget) -> Result<(), CliError> {
    let client = target.client().await?;
    let query = name.as_ref().map(|name| format!("?name={}", percent_encode(name)));
    let path = format!("/v1/services{}", query.unwrap_or_default());
    let services: Vec<ServiceInstanceStatus> = client.get(&path).await?;
    super::info::warn_if_isolated(&client).await;
    print_services(target, &services)
}

/// # Errors
///
/// Returns an error if the service definition is invalid, or if the agent rejects the change or
/// does not respond.
pub async fn run_service_subcommand(
    ServiceChangeArgs { change }: ServiceChangeArgs,
) -> Result<(), CliError> {
    let (target, change) = match change {
        ServiceSubcommand::Add { service, options, target } => {
            let service = [vec![service], options].concat().join(" ");
            (target, ServiceChangeRequest { add: vec![service], ..ServiceChangeRequest::default() })
        }
        ServiceSubcommand::Remove { service, target } => (
            target,
            ServiceChangeRequest { remove: vec![service], ..ServiceChangeRequest::default() },
        ),
        ServiceSubcommand::Maintenance { service, reason, target } => (
            target,
            ServiceChangeRequest {
                maintenance: vec![service],
                reason,
                ..ServiceChangeRequest::default()
            },
        ),
        ServiceSubcommand::Resume { service, target } => (
            target,
            ServiceChangeRequest { resume: vec![service], ..ServiceChangeRequest::default() },
        ),
    };
    let local_services: Vec<ServiceInstanceStatus> =
        target.client().await?.post("/v1/services", &change).await?;
    print_services(&target, &local_services)
}

fn print_services(
    target: &AgentTarget,
    services: &[ServiceInstanceStatus],
) -> Result<(), CliError> {
    if target.json {
        return services
            .iter()
            .try_for_each(|service| target.print_text_or_json(service, |_| String::new()));
    }
    let row = |instance: &ServiceInstanceStatus| {
        let ServiceInstanceStatus { service, member, address, tags, failing, .. } = instance;
        let state = failing.as_deref().unwrap_or("healthy");
        [service, address, member, &tags.join(" "), state].map(escape_unprintable)
    };
    print(&format_table(COLUMNS, services.iter().map(row)))
}

/// A service instance and its health, as returned by `GET /v1/services`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ServiceInstanceStatus {
    service: String,
    /// The name of the member that registered the instance.
    member: String,
    address: String,
    tags: Vec<String>,
    /// The ID that distinguishes this instance from others on the same member.
    #[serde(default)]
    id: String,
    #[serde(default)]
    meta: BTreeMap<String, String>,
    /// The results of the instance's health checks. Empty if the instance has no ID and a single
    /// ordinary check, because the `failing` field already gives that check's result.
    #[serde(default)]
    checks: Vec<HealthCheckReport>,
    /// The reason why the instance is unhealthy, or `null` if it is healthy.
    failing: Option<String>,
    /// When the instance last became healthy or unhealthy, in Unix milliseconds, or `null` if the
    /// agent did not observe the change.
    since_unix_ms: Option<u64>,
    /// Set if the instance was lost with its member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lost: Option<LossCause>,
}

/// The result of a health check.
#[derive(Debug, Serialize, Deserialize)]
struct HealthCheckReport {
    id: String,
    name: String,
    status: CheckStatus,
    output: String,
    notes: String,
}

impl ServiceInstanceStatus {
    fn new(instance: &Instance, failing: Option<&str>, times: &HealthTransitionTimes) -> Self {
        Self {
            service: instance.service.to_string(),
            member: member_name(&instance.member),
            address: instance.address.to_string(),
            tags: instance.tags.clone(),
            id: instance.id.clone(),
            meta: instance.meta.clone(),
            checks: instance.checks.iter().cloned().map(HealthCheckReport::from).collect(),
            failing: failing.map(str::to_owned),
            // Only the transitions of the health checks are tracked.
            since_unix_ms: times
                .last_transition_unix_ms(instance.member.id, &instance.key)
                .filter(|_| failing == instance.failing.as_deref()),
            lost: None,
        }
    }

    fn lost_with(member: &LostMember, instance: &LostInstance) -> Self {
        let LostInstance { service, id, address, tags, meta } = instance.clone();
        let reason = match member.cause {
            LossCause::Dead => "its member is dead",
            LossCause::Left => "its member has left",
        };
        Self {
            service,
            member: member.name.clone(),
            address: address.to_string(),
            tags,
            id,
            meta,
            checks: Vec::new(),
            failing: Some(reason.to_owned()),
            since_unix_ms: Some(member.since_unix_ms),
            lost: Some(member.cause),
        }
    }
}

impl From<CheckResult> for HealthCheckReport {
    fn from(CheckResult { id, name, status, output, notes, .. }: CheckResult) -> Self {
        Self { id, name, status, output, notes }
    }
}

/// The body of `POST /v1/services`. Changes are applied in the order `remove`, `add`,
/// `maintenance`, `resume`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceChangeRequest {
    add: Vec<String>,
    remove: Vec<String>,
    maintenance: Vec<String>,
    /// The reason for putting services in maintenance.
    reason: String,
    resume: Vec<String>,
}

/// The query parameters of `GET /v1/services`.
#[derive(Deserialize)]
pub struct ServiceQueryParams {
    name: Option<String>,
    /// Whether to list all lost instances, and not only those of a service that is down.
    #[serde(default)]
    all_lost: bool,
}

/// Handles `GET /v1/services`, which lists one service or all of them, sorted by name.
pub async fn handle_list_services(
    State(agent): State<Agent>,
    Extension(access): Extension<Access>,
    Query(ServiceQueryParams { name, all_lost }): Query<ServiceQueryParams>,
) -> Result<Json<Vec<ServiceInstanceStatus>>, ApiError> {
    require_whole_lists(&agent, "services").await?;
    let watch =
        name.as_ref().map_or_else(|| agent.catalog.services(), |it| agent.catalog.service(it));
    let instances = watch.with_failing().list().to_vec();
    // In this order, a member that dies meanwhile is in both lists, and not in neither.
    let lost = agent.outages.lost_instances(name.as_deref());
    let lost_ids = BTreeSet::from_iter(lost.iter().map(|(id, _)| *id));
    let is_live = |it: &Instance| !lost_ids.contains(&it.member.id);
    let mut listed = list_instance_statuses(&agent, access, instances, is_live).await;
    let running = BTreeSet::from_iter(listed.iter().map(|it| it.service.to_ascii_lowercase()));
    for (_, member) in &lost {
        let is_down =
            |it: &LostInstance| member.cause == LossCause::Dead && !running.contains(&it.service);
        let instances = member.instances.iter().filter(|it| all_lost || is_down(it));
        listed.extend(instances.map(|it| ServiceInstanceStatus::lost_with(member, it)));
    }
    sort_by_name(&mut listed);
    Ok(Json(listed))
}

/// Waits briefly for the sync with the other members. `missing` names the requested data.
///
/// # Errors
///
/// Returns status 503 if a list may be partial, because a client would take it as whole.
pub async fn require_whole_lists(
    Agent { swim, feed, .. }: &Agent,
    missing: &str,
) -> Result<(), ApiError> {
    let _ = timeout(INITIAL_SYNC_TIMEOUT, feed.wait_catalog_ready()).await;
    if !feed.knows_cluster() {
        let reason = feed.not_ready_message(swim, missing);
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason));
    }
    Ok(())
}

/// Handles `POST /v1/services`, and responds with the agent's own services after the change.
pub async fn handle_change_services(
    State(agent): State<Agent>,
    Extension(access): Extension<Access>,
    JsonBody(change): JsonBody<ServiceChangeRequest>,
) -> Result<Json<Vec<ServiceInstanceStatus>>, ApiError> {
    let Agent { swim, services, .. } = &agent;
    let mut add = Vec::new();
    for text in &change.add {
        // DNS and probes run on this thread too.
        consume_budget().await;
        add.push(ServiceDefinition::parse_untrusted(text).map_err(ApiError::bad_request)?);
    }
    if !change.remove.is_empty() || !add.is_empty() {
        services.remove_and_add(ServiceSelector::Named(&change.remove), add).await?;
    }
    if !change.maintenance.is_empty() {
        services
            .enable_maintenance(ServiceSelector::Named(&change.maintenance), &change.reason)
            .await?;
    }
    if !change.resume.is_empty() {
        services.disable_maintenance(ServiceSelector::Named(&change.resume)).await?;
    }
    let mut instances = agent.catalog.instances_of(swim.id());
    // Whether DNS uses the instances of an impaired member depends on those of the others.
    if instances.iter().any(|it| it.member.health() != MemberHealth::Healthy) {
        instances = instances_of_local_services(&agent).await;
    }
    let is_local = |instance: &Instance| instance.member.id == swim.id();
    Ok(Json(list_instance_statuses(&agent, access, instances, is_local).await))
}

/// Returns the instances on all members of the services that this agent has.
async fn instances_of_local_services(Agent { swim, catalog, .. }: &Agent) -> Vec<Instance> {
    let entries = swim.entries().list(swim.id(), ServiceEntry::PREFIX);
    let names = entries.iter().filter_map(|(key, _)| ServiceEntry::service_name_from_key(key));
    let names: BTreeSet<_> = names.map(str::to_ascii_lowercase).collect();
    let mut instances = Vec::new();
    for name in names {
        consume_budget().await;
        instances.extend_from_slice(&catalog.service(&name).with_failing().list());
    }
    instances
}

async fn list_instance_statuses(
    agent: &Agent,
    access: Access,
    mut instances: Vec<Instance>,
    is_listed: impl Fn(&Instance) -> bool,
) -> Vec<ServiceInstanceStatus> {
    let times = &agent.health_transitions;
    add_script_output(&mut instances, agent, access).await;
    let listed = with_failure_reasons(&instances).filter(|(instance, _)| is_listed(instance));
    let mut states: Vec<_> =
        listed.map(|(it, failing)| ServiceInstanceStatus::new(it, failing, times)).collect();
    sort_by_name(&mut states);
    states
}

fn sort_by_name(states: &mut [ServiceInstanceStatus]) {
    states.sort_by(|one, other| (&one.service, &one.member).cmp(&(&other.service, &other.member)));
}

/// Replaces the published failure reasons of the agent's own instances with the output of their
/// scripts, if the client may see it.
async fn add_script_output(instances: &mut [Instance], agent: &Agent, access: Access) {
    let is_own_failure = |it: &Instance| it.failing.is_some() && it.member.id == agent.swim.id();
    if access != Access::Full || !instances.iter().any(is_own_failure) {
        return;
    }
    let keys = instances.iter().filter(|it| is_own_failure(it)).map(|it| Arc::clone(&it.key));
    let filter = ServiceFilter::Keys(keys.collect());
    let local = agent.services.list(filter, access).await;
    let mut local: BTreeMap<_, _> =
        local.into_iter().map(|(name, it)| (it.key(&name), it)).collect();
    for instance in instances.iter_mut().filter(|it| is_own_failure(it)) {
        // The service may have recovered since the catalog was read.
        let entry = local.remove(&*instance.key).filter(|entry| entry.failing.is_some());
        let Some(entry) = entry else { continue };
        instance.failing = entry.failing;
        if !instance.checks.is_empty() {
            instance.checks = entry.checks;
        }
    }
}

/// Pairs each instance with the reason why DNS leaves it out of its service, if it does.
fn with_failure_reasons(instances: &[Instance]) -> impl Iterator<Item = (&Instance, Option<&str>)> {
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for instance in instances {
        services.entry(instance.service.to_ascii_lowercase()).or_default().push(instance);
    }
    services.into_values().flat_map(|instances| {
        let is_usable = Instance::usable_filter(&instances);
        instances.into_iter().map(move |it| {
            let reason = match it.failing.as_deref() {
                None if is_usable(it) => None,
                None if it.health().is_flapping() => Some("its member is flapping"),
                None => Some("its member is unresponsive"),
                failing => failing,
            };
            (it, reason)
        })
    })
}

/// Explains the health of a service for `swim why`. Returns `None` if no live member has registered
/// it.
pub async fn explain_service_health(
    agent: &Agent,
    access: Access,
    name: &str,
) -> Option<DiagnosisReport> {
    let mut instances = agent.catalog.service(name).with_failing().list().to_vec();
    add_script_output(&mut instances, agent, access).await;
    explain_instances(name, &instances)
}

fn explain_instances(name: &str, instances: &[Instance]) -> Option<DiagnosisReport> {
    let failing = with_failure_reasons(instances).filter_map(|(it, reason)| Some((it, reason?)));
    let reasons: Vec<_> = failing
        .map(|(it, reason)| {
            // Escape these strings, because other members control them and could forge lines of
            // output.
            let [member, reason] = [&member_name(&it.member), reason].map(escape_unprintable);
            format!("{} on {member}: {reason}", it.address)
        })
        .collect();
    let (all, healthy) = (instances.len(), instances.len() - reasons.len());
    let (diagnosis, explanation, advice) = match reasons.is_empty() {
        _ if all == 0 => return None,
        true => (
            Diagnosis::ServiceHealthy,
            "All health checks pass. An instance without a check always counts as healthy."
                .to_owned(),
            "No action needed.".to_owned(),
        ),
        false => (
            Diagnosis::ServiceUnhealthy,
            format!("These instances are unhealthy:\n{}", reasons.join("\n")),
            "On those members, check the service's log, or run `swim services` to see the output \
             of a script check. Also try `swim why MEMBER`. `swim service resume` ends maintenance."
                .to_owned(),
        ),
    };
    Some(DiagnosisReport {
        name: name.to_owned(),
        address: None,
        status: Some(format!("a service, {healthy} of {all} instances healthy")),
        since_unix_ms: 0,
        history: Vec::new(),
        diagnosis,
        explanation,
        advice,
    })
}

#[cfg(test)]
mod tests {
    use swim_cluster::services::Catalog;

    use super::*;

    /// Attack: putting line breaks in service names, addresses or failure reasons. Commands escape
    /// control characters.
    #[tokio::test]
    async fn the_reason_of_a_failing_service_adds_no_line() {
        let swim = crate::start_test_member().await;
        let reason = "1 failing=no answer\n2026-01-01T00:00:00.000Z  x db-1  dead";
        swim.entries().set("service/web/1", reason).await.unwrap();
        let instances = Catalog::new(&swim).service("web").with_failing().list();
        let explanation = explain_instances("web", &instances).unwrap().explanation;
        assert!(explanation.ends_with(r"no answer\n2026-01-01T00:00:00.000Z  x db-1  dead"));
    }
}
