//! Remembers the service instances that were lost with their members.
//!
//! The member table forgets a dead member after ten minutes, and at a restart. Its service would
//! then look as if it had never existed, so the agent keeps a record of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_cluster::services::{Catalog, CatalogChanges, ChangeFeed, ServiceEntry};
use swim_tokio::{MemberInfo, NodeId, Status};

use super::data_dir::parse_id;
use super::lock;
use super::persistent_map::{ChangeError, PersistentMap};
use crate::agent_event::json_len;
use crate::print::member_name;
use crate::unix_time::{duration_to_ms, now_unix_ms};

/// As long as the members look for a lost peer.
const MAX_AGE: Duration = Duration::from_hours(24);
/// The limit on all records in JSON, in bytes. A further record replaces the oldest.
const MAX_LEN: usize = 16 << 20;

/// Clones share the same state.
#[derive(Clone)]
pub struct Outages(Arc<Mutex<Records>>);

struct Records {
    catalog: Catalog,
    feed: ChangeFeed,
    /// By the ID of the member.
    lost: PersistentMap<LostMember>,
}

/// A member that has died with instances, or has left with the last ones of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostMember {
    pub name: String,
    pub cause: LossCause,
    pub since_unix_ms: u64,
    pub instances: Vec<LostInstance>,
    /// The length of the record in JSON.
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LossCause {
    Dead,
    Left,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostInstance {
    /// In lowercase.
    pub service: String,
    pub id: String,
    pub address: SocketAddr,
    pub tags: Vec<String>,
    pub meta: BTreeMap<String, String>,
}

impl Outages {
    pub fn new(catalog: Catalog, lost: PersistentMap<LostMember>) -> Self {
        Self(Arc::new(Mutex::new(Records { feed: catalog.change_feed(), catalog, lost })))
    }

    /// Follows the catalog and saves the records, until the agent stops.
    pub async fn track(self) {
        let catalog = lock(&self.0).catalog.clone();
        catalog.on_change(|| lock(&self.0).update()).await;
    }

    /// Returns the members that have lost instances of `service`, or of any service, each with only
    /// those instances. Everything that reports an outage uses this function.
    ///
    /// A service that has an instance on a live member is not down. Its lost instances then count
    /// only while their member is listed as dead.
    pub fn lost_instances(&self, service: Option<&str>) -> Vec<(NodeId, LostMember)> {
        let mut records = lock(&self.0);
        records.update();
        let Records { catalog, lost, .. } = &*records;
        let mut is_gone = GoneServices::new(catalog);
        let mut members = Vec::new();
        for (id, member) in lost.values().iter().filter(|(_, it)| !it.is_expired()) {
            let Some(id) = parse_id(id) else { continue };
            let is_listed = catalog.swim().member(id).is_some_and(|it| it.status == Status::Dead);
            let instances = member.instances.iter().filter(|it| {
                service.is_none_or(|name| name.eq_ignore_ascii_case(&it.service))
                    && (is_listed || is_gone.check(&it.service))
            });
            let instances = Vec::from_iter(instances.cloned());
            if !instances.is_empty() {
                members.push((id, LostMember { name: member.name.clone(), instances, ..*member }));
            }
        }
        members
    }

    /// Drops the record of a member that will not return. Returns whether it had one.
    pub fn forget(&self, id: NodeId) -> bool {
        let mut records = lock(&self.0);
        records.update();
        let had_record = records.lost.values().contains_key(&id.to_string());
        records.lost.remove(&id.to_string());
        records.lost.queue_write();
        had_record
    }

    /// Saves the records, unless the file has them.
    pub async fn save(&self) -> Result<(), ChangeError> {
        let saving = lock(&self.0).lost.save();
        saving.await
    }
}

impl Records {
    fn update(&mut self) {
        let CatalogChanges { members, instances, .. } = self.feed.take_changes();
        let (added, removed): (Vec<_>, Vec<_>) = instances.iter().partition(|(_, it)| it.is_some());
        let had_instances = BTreeSet::from_iter(removed.iter().map(|(id, _)| id.member));
        let swim = self.catalog.swim().clone();
        let mut has_grown = false;
        for id in members.union(&had_instances).filter(|&&id| id != swim.id()) {
            let Some(member) = swim.member(*id) else { continue };
            has_grown |= self.update_member(&member, had_instances.contains(id));
        }
        let returned = added.into_iter().map(|(id, _)| &*id.service).collect();
        self.end_losses(&returned, |_, lost| lost.cause == LossCause::Left);
        // An instance that was withdrawn in good order had replaced those that died long before.
        let is_dead = |id| swim.member(id).is_some_and(|it| it.status == Status::Dead);
        let withdrawn = removed.into_iter().filter(|(id, _)| !is_dead(id.member));
        let withdrawn = withdrawn.map(|(id, _)| &*id.service).collect();
        self.end_losses(&withdrawn, |id, lost| lost.cause == LossCause::Dead && !is_dead(id));
        if has_grown {
            self.drop_oldest();
        }
        self.lost.queue_write();
    }

    /// Returns whether the member has a new record. `was_serving` says that the catalog has just
    /// dropped instances of it.
    fn update_member(&mut self, member: &MemberInfo, was_serving: bool) -> bool {
        let key = member.id.to_string();
        let recorded = self.lost.values().get(&key).map(|it| it.cause);
        let cause = match (member.status, recorded) {
            (Status::Left, _) if was_serving => LossCause::Left,
            (Status::Dead, _) if was_serving || recorded.is_none() => LossCause::Dead,
            (Status::Dead, _) | (Status::Left, Some(LossCause::Left)) => return false,
            // It has returned, or has been removed.
            _ => {
                self.lost.remove(&key);
                return false;
            }
        };
        let mut instances = self.last_instances_of(member);
        let mut is_gone = GoneServices::new(&self.catalog);
        instances.retain(|it| cause == LossCause::Dead || is_gone.check(&it.service));
        if instances.is_empty() {
            self.lost.remove(&key);
            return false;
        }
        let (name, since_unix_ms) = (member_name(member), now_unix_ms());
        let len = json_len(&instances);
        self.lost.insert(key, LostMember { name, cause, since_unix_ms, instances, len });
        true
    }

    /// Returns what the catalog would list if the member were alive.
    fn last_instances_of(&self, member: &MemberInfo) -> Vec<LostInstance> {
        let mut counts = BTreeMap::<_, usize>::new();
        let entries = self.catalog.swim().entries().list(member.id, ServiceEntry::PREFIX);
        let instances = entries.iter().filter_map(|(key, value)| {
            let service = ServiceEntry::service_name_from_key(key)?.to_ascii_lowercase();
            let count = counts.entry(service.clone()).or_default();
            *count += 1;
            if *count > ServiceEntry::MAX_INSTANCES || !self.catalog.permits(&service, member) {
                return None;
            }
            let entry: ServiceEntry = String::from_utf8_lossy(value).parse().ok()?;
            let ip = entry.ip.or(member.address.map(|it| it.ip()))?;
            let (id, address) = (entry.id_or_address(&service), SocketAddr::new(ip, entry.port));
            Some(LostInstance { service, id, address, tags: entry.tags, meta: entry.meta })
        });
        instances.collect()
    }

    /// Forgets the instances of `services` on the members that `has_ended` selects.
    fn end_losses(
        &mut self,
        services: &BTreeSet<&str>,
        has_ended: impl Fn(NodeId, &LostMember) -> bool,
    ) {
        if services.is_empty() {
            return;
        }
        let is_back = |it: &LostInstance| services.contains(&*it.service);
        for (key, member) in self.lost.values().clone().iter() {
            if member.instances.iter().any(is_back)
                && parse_id(key).is_some_and(|id| has_ended(id, member))
            {
                let mut member = member.clone();
                member.instances.retain(|it| !is_back(it));
                self.lost.insert(key.clone(), member);
            }
        }
    }

    fn drop_oldest(&mut self) {
        let records = self.lost.values().clone();
        let mut newest_first = Vec::from_iter(records.iter());
        newest_first.sort_by_key(|(_, it)| std::cmp::Reverse(it.since_unix_ms));
        let mut len = 0;
        for (key, member) in newest_first {
            len += member.len;
            if len > MAX_LEN || member.is_expired() || member.instances.is_empty() {
                self.lost.remove(key);
            }
        }
    }
}

impl LostMember {
    fn is_expired(&self) -> bool {
        now_unix_ms().abs_diff(self.since_unix_ms) > duration_to_ms(MAX_AGE)
    }
}

/// Tells whether services have no instance on a live member. It asks the catalog once for each.
struct GoneServices<'c>(&'c Catalog, BTreeMap<String, bool>);

impl<'c> GoneServices<'c> {
    const fn new(catalog: &'c Catalog) -> Self {
        Self(catalog, BTreeMap::new())
    }

    fn check(&mut self, service: &str) -> bool {
        let is_gone = || self.0.service(service).with_failing().is_empty();
        *self.1.entry(service.to_owned()).or_insert_with(is_gone)
    }
}

#[cfg(test)]
mod tests;
