//! Consul's `/v1/catalog` and `/v1/health` endpoints, which support blocking queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use serde::Serialize;
use swim_cluster::services::CheckStatus;
use swim_tokio::{DisplayName, NodeId};

use super::ApiState;
use super::catalog::Catalog;
use super::change_index::WatchTopic;
use super::coordinate_api::current_coordinates;
use super::instance_table::CatalogInstance;
use super::json_types::{
    CheckJson, Node, NodeJson, ServiceJson, json_response, with_index_headers,
};
use super::request::{ConsulError, QueryParameters};
use super::response_memory_limit::to_json_within_memory_limit;
use crate::daemon::{Coordinates, lock};

/// A catalog or health endpoint. All of these endpoints support blocking queries.
#[derive(Clone, Copy, Debug)]
pub enum CatalogEndpoint {
    Nodes,
    /// A node, with its services in a map keyed by service ID.
    Node,
    /// A node, with its services in an array.
    NodeServices,
    /// The names of all services, with the tags of their instances.
    Services,
    /// The instances of one service.
    Instances,
    /// The instances of one service, with their checks.
    Health,
    ServiceChecks,
    NodeChecks,
    ChecksWithStatus,
}

/// A parsed catalog or health request. Equal queries produce the same response.
#[derive(Clone, Debug)]
struct CatalogQuery {
    endpoint: CatalogEndpoint,
    /// The service, node or check state from the request path, in lowercase.
    name: String,
    /// The tags that an instance must have. They are lowercase, because tags are case-insensitive
    /// as in DNS.
    tags: BTreeSet<String>,
    /// The member tags that an instance's node must have, such as `role:db`.
    node_meta: BTreeSet<String>,
    only_passing: bool,
    near: Option<Origin>,
}

/// The member by whose RTTs a list is sorted.
#[derive(Clone, Debug)]
enum Origin {
    /// This agent, which measures its RTTs.
    Agent,
    /// Another member, with the coordinates at the start of the request. Collecting them after a
    /// blocking query would delay the news of a failure.
    Node(NodeId, Arc<Coordinates>),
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
struct NodeServicesJson<'a, S> {
    node: NodeJson<'a>,
    services: S,
}

/// Handles a catalog or health request. Blocks until the result's index differs from the client's
/// index or the `wait` timeout expires.
///
/// # Errors
///
/// Returns an error if a parameter is invalid, or if the agent has not yet received the services of
/// the other members.
pub async fn handle_request(
    api: &ApiState,
    endpoint: CatalogEndpoint,
    name: &str,
    parameters: &QueryParameters,
) -> Result<Response, ConsulError> {
    let query = CatalogQuery::new(api, endpoint, name, parameters).await?;
    // RTTs change even when the catalog does not, so the version is computed without sorting by
    // distance.
    let unsorted = CatalogQuery { near: None, ..query.clone() };
    let respond = |catalog: &Catalog, topic_index, is_synchronized: bool| {
        if !is_synchronized && !query.is_about_this_agent(catalog, api) {
            return Err(api.not_synchronized_error());
        }
        let render = || unsorted.render_json(catalog, api);
        let mut response =
            lock(&api.cache).get_or_render(format!("{unsorted:?}"), topic_index, render)?;
        if query.near.is_some() {
            response.body = query.render_json(catalog, api)?;
        }
        Ok(response)
    };
    let (response, index) = api.blocking_query(query.watch_topic(), parameters, respond).await?;
    Ok(with_index_headers(json_response(response.body), index))
}

impl CatalogQuery {
    async fn new(
        api: &ApiState,
        endpoint: CatalogEndpoint,
        name: &str,
        parameters: &QueryParameters,
    ) -> Result<Self, ConsulError> {
        if matches!(endpoint, CatalogEndpoint::ChecksWithStatus)
            && !matches!(name, "any" | "unknown")
            && CheckStatus::from_name(name).is_none()
        {
            let reason = format!("invalid state {name:?}: use any, passing, warning or critical");
            return Err(ConsulError::bad_request(reason));
        }
        let near = match parameters.get("near") {
            None | Some("") => None,
            Some("_ip") => {
                return Err(ConsulError::bad_request("near=_ip is not supported: use near=_agent"));
            }
            Some(near) if near == "_agent" || NodeId::from_name(near) == api.agent.swim.id() => {
                Some(Origin::Agent)
            }
            Some(near) => {
                let _permit = api.try_acquire_read_permit()?;
                Some(Origin::Node(DisplayName::parse_id(near), current_coordinates(api).await?))
            }
        };
        Ok(Self {
            endpoint,
            name: name.to_ascii_lowercase(),
            tags: parameters.get_all("tag").map(str::to_ascii_lowercase).collect(),
            node_meta: parameters.get_all("node-meta").map(str::to_owned).collect(),
            only_passing: parameters.get_bool("passing")?,
            near,
        })
    }

    fn watch_topic(&self) -> WatchTopic<'_> {
        match self.endpoint {
            CatalogEndpoint::Nodes => WatchTopic::Nodes,
            CatalogEndpoint::Instances
            | CatalogEndpoint::Health
            | CatalogEndpoint::ServiceChecks => WatchTopic::Name(&self.name),
            CatalogEndpoint::Node | CatalogEndpoint::NodeServices | CatalogEndpoint::NodeChecks => {
                WatchTopic::Node(&self.name)
            }
            CatalogEndpoint::Services if self.node_meta.is_empty() => WatchTopic::Services,
            CatalogEndpoint::Services | CatalogEndpoint::ChecksWithStatus => WatchTopic::Everything,
        }
    }

    fn render_json(&self, catalog: &Catalog, api: &ApiState) -> Result<Bytes, ConsulError> {
        let datacenter = &*api.datacenter;
        match self.endpoint {
            CatalogEndpoint::Nodes => {
                let nodes = self.matching_nodes(catalog.nodes(), api).into_iter();
                to_json_within_memory_limit(
                    &nodes.map(|node| node.to_json(datacenter)).collect::<Vec<_>>(),
                )
            }
            CatalogEndpoint::Node => to_json_within_memory_limit(
                &self.find_node_with_services(catalog).map(|(node, services)| {
                    let services = services.iter().map(|it| (&it.service.id, it.service.to_json()));
                    NodeServicesJson {
                        node: node.to_json(datacenter),
                        services: BTreeMap::from_iter(services),
                    }
                }),
            ),
            CatalogEndpoint::NodeServices => to_json_within_memory_limit(
                &self.find_node_with_services(catalog).map(|(node, services)| {
                    let services = services.iter().map(|it| it.service.to_json());
                    NodeServicesJson {
                        node: node.to_json(datacenter),
                        services: Vec::from_iter(services),
                    }
                }),
            ),
            CatalogEndpoint::Services => {
                to_json_within_memory_limit(&self.service_names_with_tags(catalog))
            }
            CatalogEndpoint::Instances => {
                let instances = self.matching_instances(catalog, api).into_iter();
                let flat = instances.map(|it| it.service.to_catalog_json(&it.node, datacenter));
                to_json_within_memory_limit(&flat.collect::<Vec<_>>())
            }
            CatalogEndpoint::Health => {
                let instances = self.matching_instances(catalog, api).into_iter();
                let entries = instances.map(|CatalogInstance { node, service, .. }| HealthJson {
                    node: node.to_json(datacenter),
                    service: service.to_json(),
                    checks: [node.serf_health_check()]
                        .into_iter()
                        .chain(service.checks(node))
                        .collect(),
                });
                to_json_within_memory_limit(&entries.collect::<Vec<_>>())
            }
            CatalogEndpoint::ServiceChecks => to_json_within_memory_limit(&collect_checks(
                &[],
                &self.matching_instances(catalog, api),
            )),
            CatalogEndpoint::NodeChecks => match self.find_node_with_services(catalog) {
                Some((node, services)) => {
                    to_json_within_memory_limit(&collect_checks(&[node], &services))
                }
                None => to_json_within_memory_limit(&collect_checks(&[], &[])),
            },
            CatalogEndpoint::ChecksWithStatus => {
                let (nodes, mut instances) = if matches!(&*self.name, "any" | "passing") {
                    let nodes = self.matching_nodes(catalog.nodes(), api);
                    (nodes, Vec::from_iter(catalog.instances().all()))
                } else {
                    let nodes = self.matching_nodes(catalog.dead_nodes(), api);
                    (nodes, Vec::from_iter(catalog.instances().not_passing()))
                };
                instances.retain(|it| self.matches_node_meta(&it.node));
                let mut checks = collect_checks(&nodes, &instances);
                checks.retain(|check| self.name == "any" || self.name == check.status.as_str());
                if self.near.is_some() {
                    checks.sort_by_cached_key(|check| self.rtt_sort_key(api, check.member));
                }
                to_json_within_memory_limit(&checks)
            }
        }
    }

    /// Returns whether the response is whole without the other members.
    fn is_about_this_agent(&self, catalog: &Catalog, api: &ApiState) -> bool {
        matches!(self.watch_topic(), WatchTopic::Node(name)
            if catalog.find_node(name).is_some_and(|node| node.member == api.agent.swim.id()))
    }

    /// Returns the matching nodes, sorted by name, or by distance if the query has `near`.
    fn matching_nodes<'c>(
        &self,
        nodes: impl Iterator<Item = &'c Node>,
        api: &ApiState,
    ) -> Vec<&'c Node> {
        let mut nodes: Vec<_> = nodes.filter(|node| self.matches_node_meta(node)).collect();
        nodes.sort_by_cached_key(|node| (self.rtt_sort_key(api, node.member), &node.name));
        nodes
    }

    /// Returns the node with the name or ID in the query, and its services.
    fn find_node_with_services<'c>(
        &self,
        catalog: &'c Catalog,
    ) -> Option<(&'c Node, Vec<&'c CatalogInstance>)> {
        let node = catalog.find_node(&self.name)?;
        Some((node, catalog.instances().of_member(node.member).map(|(_, it)| it).collect()))
    }

    /// Returns the matching instances of the service named in the query, sorted by node.
    fn matching_instances<'c>(
        &'c self,
        catalog: &'c Catalog,
        api: &ApiState,
    ) -> Vec<&'c CatalogInstance> {
        let mut instances = Vec::new();
        for instance @ CatalogInstance { node, service, .. } in
            catalog.instances().of_service(&self.name)
        {
            let is_passing = !node.is_dead && service.worst_check_status() == CheckStatus::Passing;
            let mut tags = self.tags.iter();
            let has_tags =
                tags.all(|tag| service.tags.iter().any(|it| it.eq_ignore_ascii_case(tag)));
            if has_tags && self.matches_node_meta(node) && (is_passing || !self.only_passing) {
                instances.push(instance);
            }
        }
        api.agent.catalog.measure_rtts(instances.iter().map(|instance| instance.node.member));
        instances.sort_by_cached_key(|CatalogInstance { node, service, .. }| {
            (self.rtt_sort_key(api, node.member), &node.name, &service.id)
        });
        instances
    }

    fn service_names_with_tags<'c>(
        &self,
        catalog: &'c Catalog,
    ) -> BTreeMap<&'c str, BTreeSet<&'c str>> {
        if self.node_meta.is_empty() {
            let names = catalog.instances().names_with_tags();
            return names.map(|(name, tags)| (name, tags.collect())).collect();
        }
        let mut names = BTreeMap::<_, BTreeSet<_>>::new();
        let mut name = "";
        for CatalogInstance { service, .. } in
            catalog.instances().all().filter(|it| self.matches_node_meta(&it.node))
        {
            // `Web` and `web` are the same service. If both spellings were listed, clients would
            // see the service twice.
            if !service.name.eq_ignore_ascii_case(name) {
                name = &service.name;
            }
            names.entry(name).or_default().extend(service.tags.iter().map(String::as_str));
        }
        names
    }

    fn matches_node_meta(&self, node: &Node) -> bool {
        self.node_meta.iter().all(|pair| {
            let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
            node.meta.get(key).is_some_and(|actual| actual == value)
        })
    }

    /// Returns the RTT to `member` as a sort key, or zero for every member if the query does not
    /// have `near`.
    fn rtt_sort_key(&self, api: &ApiState, member: NodeId) -> Duration {
        let swim = &api.agent.swim;
        if let Some(Origin::Node(origin, coordinates)) = &self.near {
            return coordinates.rtt(*origin, member).unwrap_or(Duration::MAX);
        }
        if self.near.is_none() || member == swim.id() {
            return Duration::ZERO;
        }
        swim.member(member).and_then(|member| member.rtt).unwrap_or(Duration::MAX)
    }
}

fn collect_checks<'c>(nodes: &[&'c Node], instances: &[&'c CatalogInstance]) -> Vec<CheckJson<'c>> {
    let of_services = instances.iter().flat_map(|it| it.service.checks(&it.node));
    nodes.iter().map(|node| node.serf_health_check()).chain(of_services).collect()
}
