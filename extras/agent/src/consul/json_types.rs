//! Nodes, services and health checks, and their representation in Consul's JSON format.
//!
//! # Differences from Consul
//!
//! Responses were compared field by field only with Consul 1.7.3.
//!
//! Nodes:
//!
//! - `Meta` has the member's tags. In `agent/members`, the tags `role`, `build`, `dc`, `id` and
//!   `vsn` are those of a Consul client.
//! - Node IDs and indexes have different values, and each agent reports itself as the leader.
//! - `Version` is `1.8.0`, because clients compare versions, and `Revision` is `swim`.
//! - The `serfHealth` of a killed agent becomes critical after about 6 s. Its instances fail
//!   `_service_suspected:ID` within about a second, but a service's last instance passes for 5 s
//!   more.
//! - A dead node and its services remain for ten minutes rather than 72 hours, with a critical
//!   `serfHealth`. An agent that starts later does not have these services.
//!
//! Services:
//!
//! - `Proxy`, `Connect`, `ContentHash`, `lan_ipv4` and `wan_ipv4` are absent. `TaggedAddresses` has
//!   only the registered addresses, at most 16.
//! - Empty `Meta` and `ServiceTags` are never `null`, and `EnableTagOverride` is always `false`.
//! - The default `ID` of a `--service` is its name and port, such as `web:8080`.
//! - The service `consul` lists the agents whose `--consul` address is not loopback. It is absent
//!   from `agent/services`.
//! - A host name in `Address` becomes one of its IP addresses, which checks also use. The name is
//!   resolved again every 1 to 5 s. The address is kept if the name stops resolving, and is
//!   replaced by another of the name's addresses only if it refuses connections. It is empty if a
//!   name other than `localhost` resolves to loopback.
//! - A write to an unknown service or check gets status 404, as in newer versions of Consul.
//!
//! Checks:
//!
//! - `Type` and `Definition` are absent, `ServiceTags` are always current, and the order of checks
//!   may differ. Maintenance without a reason has empty `Notes`.
//! - `Output` is one line of at most 200 characters, and is empty for a passing HTTP or TCP check.
//!   If only the output changes, other agents learn of it once a minute.
//! - A new HTTP or TCP check runs before the registration returns. If it takes more than 1 s, it
//!   is critical until it completes.
//! - An HTTP check that gets status 429 is critical. So is one that is redirected to another host
//!   or to `https`.
//! - A closed port is critical immediately, even with a TTL check. A service without checks always
//!   passes.
//! - An instance on probation has the critical check `_service_failing:ID`. One whose agent is
//!   suspected or flapping has `_service_suspected:ID`, provided that other instances are healthy,
//!   including one for each of its tags.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::body::Bytes;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use swim_cluster::services::{CheckResult, CheckStatus, ServiceEntry};
use swim_tokio::{MemberInfo, NodeId, Status, Tags};

use super::response_memory_limit::track_response_memory;
use crate::daemon::MAINTENANCE_REASON_PREFIX;
use crate::daemon::definition::default_check_id;
use crate::print::member_name;

/// The prefix of the ID of a maintenance check. The service ID follows the prefix.
pub const MAINTENANCE_CHECK_PREFIX: &str = "_service_maintenance:";
/// The load-balancing weights, which are the same for all instances.
const WEIGHTS: Weights = Weights { passing: 1, warning: 1 };

/// A cluster member, represented as a Consul node.
#[derive(PartialEq)]
pub struct Node {
    pub member: NodeId,
    /// The member ID formatted as a UUID, which is what Consul clients expect.
    pub uuid: String,
    pub name: String,
    /// The member's IP address, or an empty string if the address is unknown.
    pub address: String,
    /// The member's tags.
    pub meta: BTreeMap<String, String>,
    pub is_dead: bool,
    pub indexes: CreateModifyIndexes,
}

/// A service instance, represented as a Consul service.
pub struct Service {
    pub id: String,
    /// The service name as it was registered, which may contain uppercase letters.
    pub name: String,
    /// The instance's IP address, or an empty string if the instance uses the address of its node.
    address: String,
    port: u16,
    pub tags: Vec<String>,
    meta: BTreeMap<String, String>,
    tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// The check results. At least one check is critical if and only if the instance is unhealthy.
    checks: Vec<CheckResult>,
    /// Whether the last check is the one from [`set_avoided`](Self::set_avoided).
    is_avoided: bool,
    pub indexes: CreateModifyIndexes,
}

/// The indexes at which a node or service was created and last modified.
#[derive(Clone, Copy, PartialEq)]
pub struct CreateModifyIndexes {
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    tagged_addresses: TaggedAddresses<'a>,
    meta: &'a BTreeMap<String, String>,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: &'a [String],
    address: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tagged_addresses: &'a BTreeMap<String, ServiceAddress>,
    meta: &'a BTreeMap<String, String>,
    port: u16,
    weights: Weights,
    enable_tag_override: bool,
    /// Omitted from the responses of the `/v1/agent` endpoints, which have no indexes.
    #[serde(skip_serializing_if = "is_zero")]
    create_index: u64,
    #[serde(skip_serializing_if = "is_zero")]
    modify_index: u64,
}

/// A service instance as returned by `/v1/catalog/service`, with the node fields and the service
/// fields in one flat object.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CatalogServiceJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    tagged_addresses: TaggedAddresses<'a>,
    node_meta: &'a BTreeMap<String, String>,
    service_kind: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    service_address: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    service_tagged_addresses: &'a BTreeMap<String, ServiceAddress>,
    service_weights: Weights,
    service_meta: &'a BTreeMap<String, String>,
    service_port: u16,
    service_enable_tag_override: bool,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CheckJson<'a> {
    #[serde(skip)]
    pub member: NodeId,
    node: &'a str,
    #[serde(rename = "CheckID")]
    pub check_id: &'a str,
    name: &'a str,
    pub status: CheckStatus,
    notes: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceAddress {
    address: String,
    port: u16,
}

#[derive(Serialize)]
struct TaggedAddresses<'a> {
    lan: &'a str,
    wan: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u8,
    warning: u8,
}

impl Node {
    pub fn new(member: &MemberInfo, indexes: CreateModifyIndexes) -> Self {
        let id = member.id.number();
        let tags = member.tags().into_iter().flat_map(Tags::iter);
        Self {
            member: member.id,
            uuid: format!("00000000-0000-0000-{:04x}-{:012x}", id >> 48, id % (1 << 48)),
            name: member_name(member),
            address: format_ip(member.address.map(|address| address.ip())),
            meta: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            is_dead: member.status == Status::Dead,
            indexes,
        }
    }

    pub fn to_json<'a>(&'a self, datacenter: &'a str) -> NodeJson<'a> {
        NodeJson {
            id: &self.uuid,
            node: &self.name,
            address: &self.address,
            datacenter,
            tagged_addresses: TaggedAddresses { lan: &self.address, wan: &self.address },
            meta: &self.meta,
            create_index: self.indexes.create_index,
            modify_index: self.indexes.modify_index,
        }
    }

    /// Returns the `serfHealth` check that Consul has for every node, with Consul's wording.
    pub fn serf_health_check(&self) -> CheckJson<'_> {
        let (status, output) = if self.is_dead {
            (CheckStatus::Critical, "Agent not live or unreachable")
        } else {
            (CheckStatus::Passing, "Agent alive and reachable")
        };
        CheckJson {
            member: self.member,
            node: &self.name,
            check_id: "serfHealth",
            name: "Serf Health Status",
            status,
            notes: "",
            output,
            service_id: "",
            service_name: "",
            service_tags: &[],
            create_index: self.indexes.create_index,
            modify_index: self.indexes.modify_index,
        }
    }
}

impl Service {
    /// Converts a swim service entry to a Consul service. Consul clients judge health only by
    /// checks, so everything that affects the service's health is reported as a check.
    pub fn new(name: &str, entry: ServiceEntry, indexes: CreateModifyIndexes) -> Self {
        let id = entry.id_or_address(name);
        let mut checks = entry.checks;
        // A typical entry does not list its single default check, so synthesize that check. The
        // entry of a service in maintenance does not reveal the check's result.
        if entry.id.is_none() && checks.is_empty() && !entry.in_maintenance {
            let status =
                entry.failing.as_ref().map_or(CheckStatus::Passing, |_| CheckStatus::Critical);
            let mut only = CheckResult::new(default_check_id(&id, None), status);
            only.output = entry.failing.clone().unwrap_or_default();
            checks.push(only);
        }
        let is_explained = checks.iter().any(|check| check.status == CheckStatus::Critical);
        match entry.failing {
            Some(reason) if entry.in_maintenance => {
                let mut check =
                    critical_check(MAINTENANCE_CHECK_PREFIX, &id, "Service Maintenance Mode");
                let reason = reason.strip_prefix(MAINTENANCE_REASON_PREFIX).unwrap_or(&reason);
                check.notes = reason.strip_prefix(": ").unwrap_or(reason).to_owned();
                checks.push(check);
            }
            // The service's checks pass, but the service is on probation.
            Some(reason) if !is_explained => {
                let mut check = critical_check("_service_failing:", &id, "Service Failing");
                check.output = reason;
                checks.push(check);
            }
            Some(_) => {}
            // An application can publish an entry that has a critical check but is not marked as
            // failing. DNS treats such an instance as healthy, so downgrade the check to give
            // Consul clients the same view.
            None => {
                checks.iter_mut().for_each(|it| it.status = it.status.min(CheckStatus::Warning));
            }
        }
        for check in checks.iter_mut().filter(|check| check.name.is_empty()) {
            check.name = format!("Service '{name}' check");
        }
        checks.sort_by(|one, other| one.id.cmp(&other.id));
        let ServiceEntry { ip, port, tags, meta, tagged_addresses, .. } = entry;
        let tagged_addresses = tagged_addresses
            .into_iter()
            .map(|(name, (address, port))| (name, ServiceAddress { address, port }))
            .collect();
        Self {
            id,
            name: name.to_owned(),
            address: format_ip(ip),
            port,
            tags,
            meta,
            tagged_addresses,
            checks,
            is_avoided: false,
            indexes,
        }
    }

    /// Adds or removes a critical check that makes clients avoid this instance because its member
    /// is unresponsive or flapping.
    pub fn set_avoided(&mut self, is_avoided: bool) {
        if std::mem::replace(&mut self.is_avoided, is_avoided) {
            self.checks.pop();
        }
        if is_avoided {
            let mut check = critical_check("_service_suspected:", &self.id, "Agent Suspected");
            check.output =
                "its agent is unresponsive or flapping, and others are healthy".to_owned();
            self.checks.push(check);
        }
    }

    pub fn is_avoided(&self) -> bool {
        self.is_avoided
    }

    /// Returns the worst status among the service's checks.
    pub fn worst_check_status(&self) -> CheckStatus {
        self.checks.iter().map(|check| check.status).max().unwrap_or(CheckStatus::Passing)
    }

    pub fn to_json(&self) -> ServiceJson<'_> {
        ServiceJson {
            id: &self.id,
            service: &self.name,
            tags: &self.tags,
            address: &self.address,
            tagged_addresses: &self.tagged_addresses,
            meta: &self.meta,
            port: self.port,
            weights: WEIGHTS,
            enable_tag_override: false,
            create_index: self.indexes.create_index,
            modify_index: self.indexes.modify_index,
        }
    }

    pub fn to_catalog_json<'a>(
        &'a self,
        node: &'a Node,
        datacenter: &'a str,
    ) -> CatalogServiceJson<'a> {
        CatalogServiceJson {
            id: &node.uuid,
            node: &node.name,
            address: &node.address,
            datacenter,
            tagged_addresses: TaggedAddresses { lan: &node.address, wan: &node.address },
            node_meta: &node.meta,
            service_kind: "",
            service_id: &self.id,
            service_name: &self.name,
            service_tags: &self.tags,
            service_address: &self.address,
            service_tagged_addresses: &self.tagged_addresses,
            service_weights: WEIGHTS,
            service_meta: &self.meta,
            service_port: self.port,
            service_enable_tag_override: false,
            create_index: self.indexes.create_index,
            modify_index: self.indexes.modify_index,
        }
    }

    pub fn checks<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = CheckJson<'a>> {
        self.checks.iter().map(|check| CheckJson {
            member: node.member,
            node: &node.name,
            check_id: &check.id,
            name: &check.name,
            status: check.status,
            notes: &check.notes,
            output: &check.output,
            service_id: &self.id,
            service_name: &self.name,
            service_tags: &self.tags,
            create_index: self.indexes.create_index,
            modify_index: self.indexes.modify_index,
        })
    }
}

impl CreateModifyIndexes {
    /// Returns the `CreateIndex` and `ModifyIndex` of a new node or service, both set to `index`.
    pub fn new(index: u64) -> Self {
        Self { create_index: index, modify_index: index }
    }
}

pub fn to_json(value: &impl Serialize) -> Bytes {
    // Serialization cannot fail, because all maps in these responses have string keys.
    track_response_memory(serde_json::to_vec(value).unwrap_or_default())
}

pub fn json_response(json: Bytes) -> Response {
    ([(CONTENT_TYPE, "application/json")], json).into_response()
}

/// Adds the headers of a blocking-query response, including `X-Consul-Index`. Older Go clients
/// require all three headers.
pub fn with_index_headers(mut response: Response, index: u64) -> Response {
    let headers = response.headers_mut();
    headers.insert("x-consul-index", index.into());
    headers.insert("x-consul-lastcontact", 0.into());
    headers.insert("x-consul-knownleader", HeaderValue::from_static("true"));
    response
}

fn critical_check(prefix: &str, service_id: &str, name: &str) -> CheckResult {
    let mut check = CheckResult::new(format!("{prefix}{service_id}"), CheckStatus::Critical);
    check.name = name.to_owned();
    check
}

fn format_ip(ip: Option<IpAddr>) -> String {
    ip.map_or_else(String::new, |ip| ip.to_string())
}

fn is_zero(index: &u64) -> bool {
    *index == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_critical_if_and_only_if_the_instance_is_unhealthy() {
        for (entry, expected) in [
            ("80", "service:web:80 passing "),
            ("80 failing=no way", "service:web:80 critical no way"),
            ("80 id=w", ""),
            (
                "80 maintenance failing=maintenance: deploy",
                "_service_maintenance:web:80 critical deploy",
            ),
            ("80 id=w maintenance failing=maintenance", "_service_maintenance:w critical "),
            ("80 check=critical,b,,x check=warning,a failing=b: x", "a warning ,b critical x"),
            (
                "80 id=w check=passing,a probation failing=y",
                "_service_failing:w critical y,a passing ",
            ),
            ("80 check=critical,a", "a warning "),
        ] {
            let service = Service::new("web", entry.parse().unwrap(), CreateModifyIndexes::new(1));
            let checks =
                service.checks.iter().map(|CheckResult { id, status, output, notes, .. }| {
                    format!("{id} {} {output}{notes}", status.as_str())
                });
            assert_eq!(checks.collect::<Vec<_>>().join(","), expected);
        }
    }
}
