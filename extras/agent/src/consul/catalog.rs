//! The catalog that Consul clients see: the nodes and services of all members, with their indexes.
//!
//! The catalog is built from the `swim_cluster::services` instance list, which DNS and the web UI
//! also use. That list drops a dead member's services, but the catalog keeps the member and its
//! services until the member is forgotten. The reason is that Prometheus alerts on a target that is
//! down, but not on a target that disappears.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swim_cluster::Cluster;
use swim_cluster::services::{Instance, ServiceEntry, ServiceWatch};
use swim_tokio::{NodeId, Status};

use super::change_index::{TopicIndexes, WatchTopic};
use super::json_types::{CreateModifyIndexes, Node, Service};
use crate::unix_time::now_unix_ms;

/// Maximum memory for the service instances of dead members, in bytes. Instances beyond this limit
/// are dropped from the catalog. A separate limit is needed because the per-node state limits do
/// not cover dead members, and a faulty member could create many fake members that then die.
const MAX_DEAD_INSTANCES_MEMORY: usize = 16 << 20;
/// The estimated memory overhead of a dead member's instance, and of each field of its entry, in
/// bytes.
const DEAD_INSTANCE_OVERHEAD: usize = 1 << 10;
const DEAD_FIELD_OVERHEAD: usize = 80;

/// Identifies an instance by its lowercase service name, its member, and the key of its state
/// entry.
type InstanceKey = (Arc<str>, NodeId, Arc<str>);

pub struct Catalog {
    swim: Cluster,
    watch: ServiceWatch,
    /// The instance list that the catalog was last built from, or `None` before the first refresh.
    /// `swim_cluster::services` returns a new list after every change to an instance or a member.
    last_list: Option<Arc<[Instance]>>,
    nodes: BTreeMap<NodeId, Arc<Node>>,
    instances: BTreeMap<InstanceKey, Arc<CatalogInstance>>,
    indexes: TopicIndexes,
}

/// A service instance together with the node that it runs on.
pub struct CatalogInstance {
    pub node: Arc<Node>,
    pub service: Service,
    source: InstanceInputs,
}

/// The inputs from which an instance's [`Service`] is built.
#[derive(Clone, PartialEq)]
struct InstanceInputs {
    value: Arc<[u8]>,
    /// Whether the instance counts as unhealthy. A recently recovered instance is still published
    /// as failing, but counts as healthy here if clients need it as a fallback.
    is_unhealthy: bool,
    is_avoided: bool,
}

impl Catalog {
    pub fn new(services: &swim_cluster::services::Catalog) -> Self {
        Self {
            swim: services.swim().clone(),
            watch: services.services().with_failing(),
            last_list: None,
            nodes: BTreeMap::new(),
            instances: BTreeMap::new(),
            indexes: TopicIndexes::new(now_unix_ms()),
        }
    }

    /// Returns the nodes of all members that have not left the cluster.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(|node| &**node)
    }

    /// Returns all instances, sorted by service name.
    pub fn instances(&self) -> impl Iterator<Item = &CatalogInstance> {
        self.instances.values().map(|instance| &**instance)
    }

    /// Returns the instances of the service `name`, which must be lowercase.
    pub fn service_instances<'c>(
        &'c self,
        name: &'c str,
    ) -> impl Iterator<Item = &'c CatalogInstance> {
        let from_first = self.instances.range((name.into(), NodeId::new(0), Arc::default())..);
        from_first.take_while(move |((service, ..), _)| **service == *name).map(|(_, it)| &**it)
    }

    /// Rebuilds the node list, and returns `true` if any node has changed.
    fn refresh_nodes(&mut self, index: u64) -> bool {
        let mut previous = std::mem::take(&mut self.nodes);
        let mut is_changed = false;
        for member in self.swim.members().iter().filter(|it| it.status != Status::Left) {
            let mut node = Node::new(member, CreateModifyIndexes::new(index));
            if let Some(before) = previous.remove(&member.id) {
                node.indexes = before.indexes;
                if node == *before {
                    self.nodes.insert(member.id, before);
                    continue;
                }
                node.indexes.modify_index = index;
            }
            self.nodes.insert(member.id, Arc::new(node));
            is_changed = true;
        }
        is_changed || !previous.is_empty()
    }

    /// Rebuilds the instance list, and returns the names of the services that have changed.
    fn refresh_instances(&mut self, list: &[Instance], index: u64) -> BTreeSet<Arc<str>> {
        // 1. Collect the instances of live members, and the last known instances of dead members.
        let mut sources = BTreeMap::new();
        for of_service in list.chunk_by(|one, next| one.service == next.service) {
            for (instance, is_avoided) in of_service.iter().zip(instances_to_avoid(of_service)) {
                let Instance { service, member, key, value, failing, .. } = instance;
                let source = InstanceInputs {
                    value: value.clone(),
                    is_unhealthy: failing.is_some(),
                    is_avoided,
                };
                sources.insert((service.clone(), member.id, key.clone()), source);
            }
        }
        let mut previous = std::mem::take(&mut self.instances);
        let mut dead_len = 0;
        for (key @ (_, member, entry_key), listed) in &previous {
            if !self.nodes.get(member).is_some_and(|node| node.is_dead) {
                continue;
            }
            let fields = listed.source.value.iter().filter(|byte| **byte == b' ').count();
            dead_len += entry_key.len() + listed.source.value.len();
            dead_len += DEAD_INSTANCE_OVERHEAD + fields * DEAD_FIELD_OVERHEAD;
            if dead_len <= MAX_DEAD_INSTANCES_MEMORY {
                sources.insert(
                    key.clone(),
                    InstanceInputs { is_avoided: false, ..listed.source.clone() },
                );
            }
        }

        // 2. Assign the new index only to instances that have changed, because clients compare
        //    whole responses.
        let mut changed_names = BTreeSet::new();
        for (key, source) in sources {
            let (name, member, entry_key) = &key;
            let Some(node) = self.nodes.get(member) else { continue };
            let mut indexes = CreateModifyIndexes::new(index);
            if let Some(before) = previous.remove(&key) {
                if Arc::ptr_eq(&before.node, node) && before.source == source {
                    self.instances.insert(key, before);
                    continue;
                }
                indexes.create_index = before.service.indexes.create_index;
            }
            changed_names.insert(Arc::clone(name));
            let Some(service) = source.to_service(entry_key, indexes) else { continue };
            let listed = CatalogInstance { node: Arc::clone(node), service, source };
            self.instances.insert(key, Arc::new(listed));
        }

        // 3. The instances that remain from the previous refresh have been removed.
        changed_names.extend(previous.into_keys().map(|(name, ..)| name));
        changed_names
    }

    /// Applies pending changes and wakes the blocked clients.
    pub fn refresh(&mut self) {
        let list = self.watch.list();
        if self.last_list.as_ref().is_some_and(|last_list| Arc::ptr_eq(last_list, &list)) {
            return;
        }
        let index = self.indexes.next_index();
        // Read the members after the instance list, so that a member whose instances have
        // disappeared from the list is already seen as dead or as having left.
        let are_nodes_changed = self.refresh_nodes(index);
        let changed_names = self.refresh_instances(&list, index);
        self.last_list = Some(list);
        if !are_nodes_changed && changed_names.is_empty() {
            return;
        }
        self.indexes.record_change(WatchTopic::Everything, index);
        if are_nodes_changed {
            self.indexes.record_change(WatchTopic::Nodes, index);
        }
        for name in changed_names {
            self.indexes.record_change(WatchTopic::Name(&name), index);
        }
        self.indexes.notify_watchers(self.instances.len());
    }

    pub fn indexes(&self) -> &TopicIndexes {
        &self.indexes
    }
}

impl InstanceInputs {
    /// Builds a [`Service`] from the per-node state entry that describes the instance. Parsing
    /// cannot fail in practice, because `swim_cluster::services` has already parsed the same entry.
    fn to_service(&self, key: &str, indexes: CreateModifyIndexes) -> Option<Service> {
        let mut entry: ServiceEntry = String::from_utf8_lossy(&self.value).parse().ok()?;
        if !self.is_unhealthy {
            entry.failing = None;
        }
        let mut service = Service::new(ServiceEntry::service_name_from_key(key)?, entry, indexes);
        if self.is_avoided {
            service.add_failing_suspicion_check();
        }
        Some(service)
    }
}

/// Decides which instances of a service clients should avoid because their member is suspected,
/// asleep or flapping. Returns one flag per instance. As in DNS, a false suspicion never removes
/// the last instance of a service or of a tag.
fn instances_to_avoid(instances: &[Instance]) -> Vec<bool> {
    if !instances.iter().any(|it| is_passing_but_unresponsive(it) || it.health().is_flapping()) {
        return vec![false; instances.len()];
    }
    // An instance has only one status, but clients filter instances by tag. Group the instances by
    // tag, so that the status is correct for every tag filter.
    let mut lists = BTreeMap::<_, Vec<usize>>::new();
    for (position, instance) in instances.iter().enumerate() {
        for tag in instance.tags.iter().map(Some).chain([None]).collect::<BTreeSet<_>>() {
            lists.entry(tag).or_default().push(position);
        }
    }
    let mut avoided: Vec<_> = instances.iter().map(|it| it.failing.is_none()).collect();
    for positions in lists.values() {
        let list = positions.iter().map(|&position| &instances[position]);
        let has_responsive = list.clone().any(Instance::is_responsive);
        let is_healthy = Instance::healthy_filter(list);
        for &position in positions {
            avoided[position] &= has_responsive && !is_healthy(&instances[position]);
        }
    }
    avoided
}

/// Returns `true` if the instance's checks pass but its member is unresponsive.
fn is_passing_but_unresponsive(instance: &Instance) -> bool {
    instance.failing.is_none() && !instance.is_responsive()
}
