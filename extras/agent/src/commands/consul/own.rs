//! What clients ask the agent about itself, and how they change its services.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use swim_services::CheckStatus;
use swim_tokio::{MemberInfo, Status};

use super::request::{Parameters, Problem};
use super::shapes::{ItemIndexes, MAINTENANCE, Node, Service, json_response, to_json};
use super::{Api, registration};
use crate::agent::{ChangeError, Edit, Selection};
use crate::control::input::Refusal;

/// Programs compare the version to learn which functions Consul has. Nomad needs this one.
const VERSION: &str = "1.8.0";

/// An answer that no client can wait for.
#[derive(Clone, Copy)]
pub enum Reading {
    Datacenters,
    Leader,
    Peers,
    Agent,
    Members,
    Services,
    Service,
    Checks,
    HealthByName,
    HealthById,
}

/// A change of the services of the agent.
#[derive(Clone, Copy)]
pub enum Change {
    Register,
    Deregister,
    Maintain,
    AddCheck,
    RemoveCheck,
    /// A report for a check with a time to live, in the body.
    Update,
    /// The same in the path.
    Report(CheckStatus),
}

/// # Errors
///
/// The agent has no such service, or lacks the other members.
pub async fn read(
    api: &Api,
    reading: Reading,
    name: &str,
    parameters: &Parameters,
) -> Result<Response, Problem> {
    let swim = &api.agent.swim;
    let local = swim.member(swim.id()).ok_or_else(Refusal::ended)?;
    let node = Node::new(swim, &local, ItemIndexes::at(0));
    let json = match reading {
        Reading::Datacenters => to_json(&json!([api.datacenter])),
        // Programs ask for a leader to learn whether lists work. Each agent answers for itself.
        Reading::Leader if api.ready().await.is_err() => to_json(&json!("")),
        Reading::Leader => to_json(&json!(swim.advertised())),
        Reading::Peers => to_json(&json!([swim.advertised()])),
        Reading::Agent => to_json(&json!({
            "Config": {
                "Datacenter": api.datacenter,
                "NodeName": node.name,
                "NodeID": node.uuid,
                "Revision": "swim",
                "Server": false,
                "Version": VERSION,
            },
            "Member": member_json(api, &local),
            "Stats": { "build": { "version": VERSION, "revision": "swim" } },
            "Meta": node.meta,
        })),
        Reading::Members => {
            api.ready().await?;
            to_json(&Value::from_iter(swim.members().iter().map(|it| member_json(api, it))))
        }
        Reading::Services => {
            let services = services(api).await;
            to_json(&BTreeMap::from_iter(services.iter().map(|it| (&it.id, it.json()))))
        }
        Reading::Service => {
            let found = services(api).await.into_iter().find(|service| service.id == name);
            let reason = format!("unknown service ID: {name}");
            to_json(&found.ok_or_else(|| Problem::unknown(reason))?.json())
        }
        Reading::Checks => {
            let services = services(api).await;
            let checks = services.iter().flat_map(|service| service.checks(&node));
            to_json(&BTreeMap::from_iter(checks.map(|check| (check.check_id, check))))
        }
        Reading::HealthByName | Reading::HealthById => {
            let is_by_id = matches!(reading, Reading::HealthById);
            return health(services(api).await, &node, is_by_id, name, parameters);
        }
    };
    Ok(json_response(json))
}

/// # Errors
///
/// The request is malformed, needs what swim does not have, or names what the agent does not have.
pub async fn change(
    api: &Api,
    change: Change,
    id: &str,
    parameters: &Parameters,
    body: &[u8],
) -> Result<(), Problem> {
    let services = &api.agent.services;
    let changed = match change {
        Change::Register => {
            let mut service = registration::service(body).map_err(Problem::invalid)?;
            services.resolve(&mut service).await.map_err(Problem::invalid)?;
            let id = service.id();
            if parameters.is_set("replace-existing-checks")? {
                services.edit(&id, &Edit::Replace(service)).await
            } else {
                services.edit(&id, &Edit::Merge(service)).await
            }
        }
        Change::Deregister => services.change(Selection::Id(id), Vec::new()).await,
        Change::Maintain if parameters.get("enable").is_none_or(str::is_empty) => {
            return Err(Problem::invalid("Missing value for enable"));
        }
        Change::Maintain if parameters.is_set("enable")? => {
            services.pause(Selection::Id(id), parameters.get("reason").unwrap_or_default()).await
        }
        Change::Maintain => services.resume(Selection::Id(id)).await,
        Change::AddCheck => {
            let (service_id, check) = registration::check(body).map_err(Problem::invalid)?;
            services.edit(&service_id, &Edit::AddCheck(check)).await
        }
        Change::RemoveCheck => remove_check(api, id).await,
        Change::Update => {
            let (status, output) = registration::report(body).map_err(Problem::invalid)?;
            services.report(id, status, &output).await
        }
        Change::Report(status) => {
            services.report(id, status, parameters.get("note").unwrap_or_default()).await
        }
    };
    Ok(changed?)
}

/// The services of the agent, also those that others do not accept from it.
async fn services(api: &Api) -> Vec<Service> {
    let mut services = Vec::new();
    for (name, entry) in api.local_services().await {
        services.push(Service::new(&name, entry, ItemIndexes::at(0)));
    }
    services
}

fn member_json(api: &Api, member: &MemberInfo) -> Value {
    let node = Node::new(&api.agent.swim, member, ItemIndexes::at(0));
    // The numbers of Serf.
    let status = match member.status {
        Status::Alive | Status::Suspect => 1,
        Status::Left => 3,
        Status::Dead => 4,
    };
    // `consul members` shows these tags, and Nomad reads the version in `build`.
    let mut tags = json!(node.meta);
    tags["role"] = json!("node");
    tags["build"] = json!(format!("{VERSION}:swim"));
    tags["dc"] = json!(api.datacenter);
    tags["id"] = json!(node.uuid);
    tags["vsn"] = json!("2");
    json!({
        "Name": node.name,
        "Addr": node.address,
        "Port": member.address.map_or(0, |address| address.port()),
        "Tags": tags,
        "Status": status,
        "ProtocolMin": 1,
        "ProtocolMax": 5,
        "ProtocolCur": 2,
        "DelegateMin": 2,
        "DelegateMax": 5,
        "DelegateCur": 4,
    })
}

/// The status of the answer is that of the worst service, for load balancers that only look at it.
fn health(
    mut services: Vec<Service>,
    node: &Node,
    is_by_id: bool,
    name: &str,
    parameters: &Parameters,
) -> Result<Response, Problem> {
    services.retain(|it| if is_by_id { it.id == name } else { it.name.eq_ignore_ascii_case(name) });
    let Some(worst) = services.iter().map(Service::status).max() else {
        let field = if is_by_id { "ServiceId" } else { "ServiceName" };
        return Err(Problem::unknown(format!("{field} {name} not found")));
    };
    let status = match worst {
        CheckStatus::Passing => StatusCode::OK,
        CheckStatus::Warning => StatusCode::TOO_MANY_REQUESTS,
        CheckStatus::Critical => StatusCode::SERVICE_UNAVAILABLE,
    };
    if parameters.get("format") == Some("text") {
        return Ok((status, worst.as_str()).into_response());
    }
    let all = Value::from_iter(services.iter().map(|service| {
        let checks: Vec<_> = service.checks(node).collect();
        json!({ "AggregatedStatus": service.status(), "Service": service.json(), "Checks": checks })
    }));
    Ok((status, json_response(to_json(if is_by_id { &all[0] } else { &all }))).into_response())
}

async fn remove_check(api: &Api, id: &str) -> Result<(), ChangeError> {
    let services = &api.agent.services;
    if let Some(service_id) = id.strip_prefix(MAINTENANCE) {
        return services.resume(Selection::Id(service_id)).await;
    }
    let Some(service_id) = services.id_with_check(id).await else {
        return Err(ChangeError::Unknown(format!("the agent has no check {id:?}")));
    };
    services.edit(&service_id, &Edit::RemoveCheck(id.to_owned())).await
}
