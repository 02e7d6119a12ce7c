//! The lists of the catalog and of health, and blocking queries for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use serde::Serialize;
use swim_services::CheckStatus;
use swim_tokio::NodeId;

use super::Api;
use super::catalog::{Catalog, Listed};
use super::index::Topic;
use super::memory::bounded_json;
use super::request::{Parameters, Problem};
use super::shapes::{CheckJson, Node, NodeJson, ServiceJson, json_response, with_index};
use crate::agent::lock;

/// A list that clients can wait for.
#[derive(Clone, Copy, Debug)]
pub enum List {
    Nodes,
    /// A node, and its services by their ids.
    Node,
    /// The same with an array of its services.
    NodeServices,
    /// The names of all services, with the tags of their instances.
    Services,
    /// The instances of a service.
    Instances,
    /// The same with their checks.
    Health,
    ChecksOfService,
    ChecksOfNode,
    ChecksWithStatus,
}

/// What a client asks. Equal queries have the same answer.
#[derive(Clone, Debug)]
struct Query {
    list: List,
    /// What the path names, in lower case.
    name: String,
    /// An instance must have all of them. In lower case, as in DNS.
    tags: BTreeSet<String>,
    /// The same for the tags of its member: `role:db`.
    node_meta: BTreeSet<String>,
    only_passing: bool,
    is_nearest_first: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HealthJson<'a> {
    node: NodeJson<'a>,
    service: ServiceJson<'a>,
    checks: Vec<CheckJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeWith<'a, S> {
    node: NodeJson<'a>,
    services: S,
}

/// Answers when the list has another index than the client, or after the time of its `wait`.
///
/// # Errors
///
/// A parameter is wrong, or the agent lacks the services of the others.
pub async fn answer(
    api: &Api,
    list: List,
    name: &str,
    parameters: &Parameters,
) -> Result<Response, Problem> {
    let query = Query::new(api, list, name, parameters)?;
    // Distances change without a change of the catalog, so their order is not part of the version.
    let unsorted = Query { is_nearest_first: false, ..query.clone() };
    let respond = |catalog: &Catalog, topic_index| {
        let write = || unsorted.write(catalog, api);
        let mut response = lock(&api.cache).get(format!("{unsorted:?}"), topic_index, write)?;
        if query.is_nearest_first {
            response.body = query.write(catalog, api)?;
        }
        Ok(response)
    };
    let (response, index) =
        api.blocking_query(&api.catalog, query.topic(), parameters, respond).await?;
    Ok(with_index(json_response(response.body), index))
}

impl Query {
    fn new(api: &Api, list: List, name: &str, parameters: &Parameters) -> Result<Self, Problem> {
        if matches!(list, List::ChecksWithStatus)
            && !matches!(name, "any" | "unknown")
            && CheckStatus::named(name).is_none()
        {
            let reason = format!("the state {name:?} is not any, passing, warning or critical");
            return Err(Problem::invalid(reason));
        }
        let is_nearest_first = match parameters.get("near") {
            None | Some("") => false,
            Some(near) if near == "_agent" || NodeId::from_name(near) == api.agent.swim.id() => {
                true
            }
            Some(near) => {
                let reason = "swim knows only the distances from this agent: use near=_agent";
                return Err(Problem::invalid(format!("near={near}: {reason}")));
            }
        };
        Ok(Self {
            list,
            name: name.to_ascii_lowercase(),
            tags: parameters.all("tag").map(str::to_ascii_lowercase).collect(),
            node_meta: parameters.all("node-meta").map(str::to_owned).collect(),
            only_passing: parameters.is_set("passing")?,
            is_nearest_first,
        })
    }

    fn topic(&self) -> Topic<'_> {
        match self.list {
            List::Nodes => Topic::Nodes,
            List::Instances | List::Health | List::ChecksOfService => Topic::Name(&self.name),
            List::Node
            | List::NodeServices
            | List::Services
            | List::ChecksOfNode
            | List::ChecksWithStatus => Topic::Everything,
        }
    }

    fn write(&self, catalog: &Catalog, api: &Api) -> Result<Bytes, Problem> {
        let datacenter = &*api.datacenter;
        match self.list {
            List::Nodes => {
                let nodes = self.nodes(catalog, api).into_iter();
                bounded_json(&nodes.map(|node| node.json(datacenter)).collect::<Vec<_>>())
            }
            List::Node => bounded_json(&self.node(catalog).map(|(node, services)| {
                let services = services.iter().map(|it| (&it.service.id, it.service.json()));
                NodeWith { node: node.json(datacenter), services: BTreeMap::from_iter(services) }
            })),
            List::NodeServices => bounded_json(&self.node(catalog).map(|(node, services)| {
                let services = services.iter().map(|it| it.service.json());
                NodeWith { node: node.json(datacenter), services: Vec::from_iter(services) }
            })),
            List::Services => bounded_json(&self.names_with_tags(catalog)),
            List::Instances => {
                let instances = self.instances(catalog, api).into_iter();
                let flat = instances.map(|it| it.service.json_at(&it.node, datacenter));
                bounded_json(&flat.collect::<Vec<_>>())
            }
            List::Health => {
                let instances = self.instances(catalog, api).into_iter();
                let entries = instances.map(|Listed { node, service, .. }| HealthJson {
                    node: node.json(datacenter),
                    service: service.json(),
                    checks: [node.check()].into_iter().chain(service.checks(node)).collect(),
                });
                bounded_json(&entries.collect::<Vec<_>>())
            }
            List::ChecksOfService => bounded_json(&checks_of(&[], &self.instances(catalog, api))),
            List::ChecksOfNode => match self.node(catalog) {
                Some((node, services)) => bounded_json(&checks_of(&[node], &services)),
                None => bounded_json(&checks_of(&[], &[])),
            },
            List::ChecksWithStatus => {
                let instances = catalog.instances().filter(|it| self.has_node(&it.node));
                let mut checks = checks_of(&self.nodes(catalog, api), &Vec::from_iter(instances));
                checks.retain(|check| self.name == "any" || self.name == check.status.as_str());
                if self.is_nearest_first {
                    checks.sort_by_cached_key(|check| self.distance(api, check.member));
                }
                bounded_json(&checks)
            }
        }
    }

    /// The selected nodes, in the order of their names or distances.
    fn nodes<'c>(&self, catalog: &'c Catalog, api: &Api) -> Vec<&'c Node> {
        let mut nodes: Vec<_> = catalog.nodes().filter(|node| self.has_node(node)).collect();
        nodes.sort_by_cached_key(|node| (self.distance(api, node.member), &node.name));
        nodes
    }

    /// The node with the name, and its services.
    fn node<'c>(&self, catalog: &'c Catalog) -> Option<(&'c Node, Vec<&'c Listed>)> {
        let node = catalog.nodes().find(|node| node.name.eq_ignore_ascii_case(&self.name))?;
        Some((node, catalog.instances().filter(|it| it.node.member == node.member).collect()))
    }

    /// The selected instances of the service with the name, in the order of their nodes.
    fn instances<'c>(&'c self, catalog: &'c Catalog, api: &Api) -> Vec<&'c Listed> {
        let mut instances = Vec::new();
        for listed @ Listed { node, service, .. } in catalog.named(&self.name) {
            let is_passing = !node.is_dead && service.status() == CheckStatus::Passing;
            let mut tags = self.tags.iter();
            let has_tags =
                tags.all(|tag| service.tags.iter().any(|it| it.eq_ignore_ascii_case(tag)));
            if has_tags && self.has_node(node) && (is_passing || !self.only_passing) {
                instances.push(listed);
            }
        }
        instances.sort_by_cached_key(|Listed { node, service, .. }| {
            (self.distance(api, node.member), &node.name, &service.id)
        });
        instances
    }

    fn names_with_tags<'c>(&self, catalog: &'c Catalog) -> BTreeMap<&'c str, BTreeSet<&'c str>> {
        let mut names = BTreeMap::<_, BTreeSet<_>>::new();
        let mut name = "";
        for Listed { service, .. } in catalog.instances().filter(|it| self.has_node(&it.node)) {
            // `Web` and `web` are one service. Under two names, clients would have it twice.
            if !service.name.eq_ignore_ascii_case(name) {
                name = &service.name;
            }
            names.entry(name).or_default().extend(service.tags.iter().map(String::as_str));
        }
        names
    }

    fn has_node(&self, node: &Node) -> bool {
        self.node_meta.iter().all(|pair| {
            let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
            node.meta.get(key).is_some_and(|own| own == value)
        })
    }

    /// The same for all members if the client has not asked for the nearest ones.
    fn distance(&self, api: &Api, member: NodeId) -> Duration {
        let swim = &api.agent.swim;
        if !self.is_nearest_first || member == swim.id() {
            return Duration::ZERO;
        }
        swim.member(member).and_then(|member| member.round_trip).unwrap_or(Duration::MAX)
    }
}

fn checks_of<'c>(nodes: &[&'c Node], instances: &[&'c Listed]) -> Vec<CheckJson<'c>> {
    let of_services = instances.iter().flat_map(|it| it.service.checks(&it.node));
    nodes.iter().map(|node| node.check()).chain(of_services).collect()
}
