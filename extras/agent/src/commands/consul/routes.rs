//! The paths of Consul's API, and the reasons for those that swim does not have.

use std::sync::Arc;

use axum::body::HttpBody;
use axum::extract::{FromRequest, Request};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use percent_encoding::percent_decode_str;
use swim_services::CheckStatus::{Critical, Passing, Warning};

use super::lists::{self, List};
use super::own::{self, Change, Reading};
use super::request::{Parameters, Problem};
use super::{Api, access, kv, memory};
use crate::control::input::{Content, Refusal};

/// What a path does.
#[derive(Clone, Copy)]
enum Route {
    List(List),
    Read(Reading),
    Change(Change),
}

/// The parameters of all lists, and further ones of the lists of instances.
const LIST: &[&str] = &["near", "node-meta"];
const INSTANCES: &[&str] = &["near", "node-meta", "tag"];
const HEALTH: &[&str] = &["near", "node-meta", "tag", "passing"];

/// Each path below `/v1/`, with its parameters. A name follows a path that ends with `/`.
const ROUTES: &[(&str, Route, &[&str])] = &[
    ("catalog/datacenters", Route::Read(Reading::Datacenters), &[]),
    ("catalog/nodes", Route::List(List::Nodes), LIST),
    ("catalog/node/", Route::List(List::Node), &[]),
    ("catalog/node-services/", Route::List(List::NodeServices), &[]),
    ("catalog/services", Route::List(List::Services), LIST),
    ("catalog/service/", Route::List(List::Instances), INSTANCES),
    ("health/service/", Route::List(List::Health), HEALTH),
    ("health/checks/", Route::List(List::ChecksOfService), LIST),
    ("health/node/", Route::List(List::ChecksOfNode), &[]),
    ("health/state/", Route::List(List::ChecksWithStatus), LIST),
    ("status/leader", Route::Read(Reading::Leader), &[]),
    ("status/peers", Route::Read(Reading::Peers), &[]),
    ("agent/self", Route::Read(Reading::Agent), &[]),
    ("agent/members", Route::Read(Reading::Members), &[]),
    ("agent/services", Route::Read(Reading::Services), &[]),
    ("agent/service/", Route::Read(Reading::Service), &[]),
    ("agent/checks", Route::Read(Reading::Checks), &[]),
    ("agent/health/service/name/", Route::Read(Reading::HealthByName), &["format"]),
    ("agent/health/service/id/", Route::Read(Reading::HealthById), &["format"]),
    ("agent/service/register", Route::Change(Change::Register), &["replace-existing-checks"]),
    ("agent/service/deregister/", Route::Change(Change::Deregister), &[]),
    ("agent/service/maintenance/", Route::Change(Change::Maintain), &["enable", "reason"]),
    ("agent/check/register", Route::Change(Change::AddCheck), &[]),
    ("agent/check/deregister/", Route::Change(Change::RemoveCheck), &[]),
    ("agent/check/update/", Route::Change(Change::Update), &[]),
    ("agent/check/pass/", Route::Change(Change::Report(Passing)), &["note"]),
    ("agent/check/warn/", Route::Change(Change::Report(Warning)), &["note"]),
    ("agent/check/fail/", Route::Change(Change::Report(Critical)), &["note"]),
];

/// The beginnings of paths, and why swim does not have them.
const MISSING: &[(&[&str], &str)] = &[
    (&["txn"], "has no transactions: they need servers with a quorum"),
    (&["session"], "has no sessions and no locks; to run one leader, use `swim lead`"),
    (&["acl", "agent/token"], "has no access lists: see --http-token-file and --offered-by"),
    (
        &["connect", "agent/connect", "catalog/connect", "health/connect", "config", "peering"],
        "has no service mesh",
    ),
    (&["query"], "has no prepared queries: ask /v1/health/service/NAME?near=_agent"),
    (&["coordinate"], "has no coordinates: use `swim rtt`, or near=_agent"),
    (&["operator", "snapshot"], "has no servers, and no log of Raft"),
    (&["/ui"], "has a page of its own: use `swim page`"),
    (&["event"], "has events of its own: use `swim event`"),
    (
        &["catalog/register", "catalog/deregister"],
        "has no services without an agent: use /v1/agent/service/register with an Address",
    ),
    (&["agent/maintenance"], "pauses services, not nodes: use /v1/agent/service/maintenance/ID"),
    (
        &["agent/join", "agent/leave", "agent/force-leave", "agent/monitor", "agent/reload"],
        "has commands of its own: `swim join`, `leave`, `remove` and `monitor`, and SIGHUP",
    ),
];

/// # Errors
///
/// The client has no access, swim does not have what it asks for, or its request is wrong.
pub async fn answer(api: &Arc<Api>, request: Request) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let parameters = Parameters::of(&head.uri)?;
    access::check(api.agent.token.as_ref(), &head, &parameters).await?;
    let path = percent_decode_str(head.uri.path()).decode_utf8();
    let path = path.map_err(|_| Problem::invalid("the path is not UTF-8"))?.into_owned();
    for name in ["x-consul-namespace", "x-consul-partition"] {
        if head.headers.get(name).is_some_and(|value| !value.is_empty() && value != "default") {
            return Err(Problem::invalid("swim has no namespaces and no partitions"));
        }
    }
    let request = Request::from_parts(head, body);
    // Programs join a base and a name that both have a slash. Consul redirects such paths, but
    // many clients repeat a redirected PUT as a GET.
    let merged = merge_slashes(&path);
    if let Some(key) = merged.strip_prefix("/v1/kv/").or((merged == "/v1/kv").then_some("")) {
        let literal = path.split_once("kv/").map_or(key, |(_, literal)| literal);
        let key = kv::resolve(api, literal, request.method(), &parameters).await?;
        return answer_for_key(api, &key, &parameters, request).await;
    }
    let mut found = find(request.method(), &merged)?;
    // The id of a service or a check can contain a URL.
    if !matches!(found.0, Route::List(_)) {
        found = find(request.method(), &path).unwrap_or(found);
    }
    let (route, known, name) = found;
    parameters.check(known, &api.datacenter)?;
    match route {
        Route::List(list) => lists::answer(api, list, name, &parameters).await,
        Route::Read(reading) => {
            let _slot = api.read_slot()?;
            api.turns.take().await;
            let response = own::read(api, reading, name, &parameters).await?;
            memory::admit(response.body().size_hint().lower())?;
            Ok(response)
        }
        Route::Change(change) => {
            let Content(body) = Content::from_request(request, &()).await?;
            let (shared, name) = (Arc::clone(api), name.to_owned());
            let change =
                async move { own::change(&shared, change, &name, &parameters, &body).await };
            api.main.spawn(change).await.map_err(|_| Refusal::ended())??;
            Ok(Response::default())
        }
    }
}

/// Unlike other paths, that of a key has three methods.
async fn answer_for_key(
    api: &Api,
    key: &str,
    parameters: &Parameters,
    request: Request,
) -> Result<Response, Problem> {
    match *request.method() {
        Method::GET => {
            parameters.check(kv::READ, &api.datacenter)?;
            kv::read(api, key, parameters).await
        }
        Method::PUT => {
            parameters.check(kv::SET, &api.datacenter)?;
            let Content(value) = Content::from_request(request, &()).await?;
            kv::set(api, key, parameters, value).await
        }
        Method::DELETE => {
            parameters.check(kv::DELETE, &api.datacenter)?;
            kv::delete(api, key, parameters).await
        }
        _ => {
            let reason = "method not allowed: a key has GET, PUT and DELETE";
            Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, reason))
        }
    }
}

fn merge_slashes(path: &str) -> String {
    let mut merged = String::with_capacity(path.len());
    for letter in path.chars() {
        if letter != '/' || !merged.ends_with('/') {
            merged.push(letter);
        }
    }
    merged
}

/// The route of a request, its parameters, and the name in its path.
fn find<'p>(
    method: &Method,
    whole: &'p str,
) -> Result<(Route, &'static [&'static str], &'p str), Problem> {
    let path = whole.strip_prefix("/v1/").unwrap_or(whole);
    // `agent/service/register` is no service with the id `register`.
    let fitting = ROUTES
        .iter()
        .filter(|(start, ..)| path == *start || start.ends_with('/') && path.starts_with(start));
    if let Some((start, route, parameters)) = fitting.max_by_key(|(start, ..)| start.len()) {
        let needed = if let Route::Change(_) = route { Method::PUT } else { Method::GET };
        if method != needed {
            let reason = format!("method {method} not allowed: this path has {needed}");
            return Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, reason));
        }
        if path == *start && start.ends_with('/') {
            return Err(Problem::invalid(format!("Missing name or id after {whole}")));
        }
        return Ok((*route, parameters, &path[start.len()..]));
    }
    let mut missing = MISSING.iter();
    let reason = missing.find(|(starts, _)| starts.iter().any(|start| path.starts_with(start)));
    let reason = reason.map_or("does not have this part of Consul's API", |(_, reason)| reason);
    Err(Problem::unsupported(format!("{whole}: this agent is swim, which {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guide_has_all_paths() {
        let guide = include_str!("../../../../../docs/from-consul.md");
        for (path, ..) in ROUTES {
            let mut ends = ["`", "NAME`", "ID`", "STATUS`"].iter();
            assert!(ends.any(|end| guide.contains(&format!("`{path}{end}"))), "{path}");
        }
    }
}
