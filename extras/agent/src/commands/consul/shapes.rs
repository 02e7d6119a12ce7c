//! Nodes, services and checks, and their JSON with the names of Consul.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::body::Bytes;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use swim_services::{CheckResult, CheckStatus, ServiceEntry};
use swim_tokio::{MemberInfo, NodeId, Status, Swim, Tags};

use super::memory::counted;
use crate::agent::PAUSED;
use crate::agent::definition::default_check_id;
use crate::agent::shown::ip_address_of;
use crate::print::name_of;

/// The id of the check of a paused service is this and the id of the service.
pub const MAINTENANCE: &str = "_service_maintenance:";
/// All instances get the same share.
const WEIGHTS: Weights = Weights { passing: 1, warning: 1 };

/// A member.
#[derive(PartialEq)]
pub struct Node {
    pub member: NodeId,
    /// The same in the form that clients expect.
    pub uuid: String,
    pub name: String,
    /// Empty if it is unknown.
    pub address: String,
    /// Its tags.
    pub meta: BTreeMap<String, String>,
    pub is_dead: bool,
    pub indexes: ItemIndexes,
}

/// An instance of a service.
pub struct Service {
    pub id: String,
    /// As it was registered, maybe with upper case.
    pub name: String,
    /// Empty for the address of its node.
    address: String,
    port: u16,
    pub tags: Vec<String>,
    meta: BTreeMap<String, String>,
    tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// One is critical if the instance does not work, and only then.
    checks: Vec<CheckResult>,
    pub indexes: ItemIndexes,
}

/// The indexes at which an item was added, and has changed last.
#[derive(Clone, Copy, PartialEq)]
pub struct ItemIndexes {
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
    /// The lists of the agent itself have no indexes.
    #[serde(skip_serializing_if = "is_zero")]
    create_index: u64,
    #[serde(skip_serializing_if = "is_zero")]
    modify_index: u64,
}

/// An instance in the catalog: the fields of its node and its own ones side by side.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct InstanceJson<'a> {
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
    pub fn new(swim: &Swim, member: &MemberInfo, indexes: ItemIndexes) -> Self {
        let id = member.id.number();
        let tags = member.tags().into_iter().flat_map(Tags::iter);
        Self {
            member: member.id,
            uuid: format!("00000000-0000-0000-{:04x}-{:012x}", id >> 48, id % (1 << 48)),
            name: name_of(member),
            address: text_of(ip_address_of(swim, member)),
            meta: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            is_dead: member.status == Status::Dead,
            indexes,
        }
    }

    pub fn json<'a>(&'a self, datacenter: &'a str) -> NodeJson<'a> {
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

    /// The check that Consul has for each node, in its words.
    pub fn check(&self) -> CheckJson<'_> {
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
    /// Clients of Consul look only at checks. So all that an entry says becomes one.
    pub fn new(name: &str, entry: ServiceEntry, indexes: ItemIndexes) -> Self {
        let id = entry.id_or_place(name);
        let mut checks = entry.checks;
        // The usual entry lists no check. That of a paused service does not say what it has found.
        if entry.id.is_none() && checks.is_empty() && !entry.is_paused {
            let status =
                entry.failing.as_ref().map_or(CheckStatus::Passing, |_| CheckStatus::Critical);
            let mut only = CheckResult::new(default_check_id(&id, None), status);
            only.output = entry.failing.clone().unwrap_or_default();
            checks.push(only);
        }
        let is_explained = checks.iter().any(|check| check.status == CheckStatus::Critical);
        match entry.failing {
            Some(reason) if entry.is_paused => {
                let mut check = failure(MAINTENANCE, &id, "Service Maintenance Mode");
                let reason = reason.strip_prefix(PAUSED).unwrap_or(&reason);
                check.notes = reason.strip_prefix(": ").unwrap_or(reason).to_owned();
                checks.push(check);
            }
            // Its checks succeed, but it is on probation.
            Some(reason) if !is_explained => {
                let mut check = failure("_service_failing:", &id, "Service Failing");
                check.output = reason;
                checks.push(check);
            }
            Some(_) => {}
            // A program can write any entry. DNS would list this instance, so all clients do.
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
            address: text_of(ip),
            port,
            tags,
            meta,
            tagged_addresses,
            checks,
            indexes,
        }
    }

    /// Lets it fail because its member does not answer.
    pub fn avoid(&mut self) {
        let mut check = failure("_service_suspected:", &self.id, "Agent Suspected");
        check.output = "its agent is unresponsive or unstable, and others are healthy".to_owned();
        self.checks.push(check);
    }

    /// That of its worst check.
    pub fn status(&self) -> CheckStatus {
        self.checks.iter().map(|check| check.status).max().unwrap_or(CheckStatus::Passing)
    }

    pub fn json(&self) -> ServiceJson<'_> {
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

    pub fn json_at<'a>(&'a self, node: &'a Node, datacenter: &'a str) -> InstanceJson<'a> {
        InstanceJson {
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

impl ItemIndexes {
    /// Those of an item that is new at this index.
    pub fn at(index: u64) -> Self {
        Self { create_index: index, modify_index: index }
    }
}

pub fn to_json(value: &impl Serialize) -> Bytes {
    // All maps here have texts as keys, so this does not fail.
    counted(serde_json::to_vec(value).unwrap_or_default())
}

pub fn json_response(json: Bytes) -> Response {
    ([(CONTENT_TYPE, "application/json")], json).into_response()
}

/// The same for a list that clients can wait for. Older clients in Go need all these headers.
pub fn with_index(mut response: Response, index: u64) -> Response {
    let headers = response.headers_mut();
    headers.insert("x-consul-index", index.into());
    headers.insert("x-consul-lastcontact", 0.into());
    headers.insert("x-consul-knownleader", HeaderValue::from_static("true"));
    response
}

fn failure(prefix: &str, service_id: &str, name: &str) -> CheckResult {
    let mut check = CheckResult::new(format!("{prefix}{service_id}"), CheckStatus::Critical);
    check.name = name.to_owned();
    check
}

fn text_of(ip: Option<IpAddr>) -> String {
    ip.map_or_else(String::new, |ip| ip.to_string())
}

fn is_zero(index: &u64) -> bool {
    *index == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_critical_if_the_instance_fails_and_only_then() {
        for (entry, expected) in [
            ("80", "service:web:80 passing "),
            ("80 failing=no way", "service:web:80 critical no way"),
            ("80 id=w", ""),
            ("80 paused failing=paused: deploy", "_service_maintenance:web:80 critical deploy"),
            ("80 id=w paused failing=paused", "_service_maintenance:w critical "),
            ("80 check=critical,b,,x check=warning,a failing=b: x", "a warning ,b critical x"),
            (
                "80 id=w check=passing,a reserve failing=y",
                "_service_failing:w critical y,a passing ",
            ),
            ("80 check=critical,a", "a warning "),
        ] {
            let service = Service::new("web", entry.parse().unwrap(), ItemIndexes::at(1));
            let checks =
                service.checks.iter().map(|CheckResult { id, status, output, notes, .. }| {
                    format!("{id} {} {output}{notes}", status.as_str())
                });
            assert_eq!(checks.collect::<Vec<_>>().join(","), expected);
        }
    }
}
