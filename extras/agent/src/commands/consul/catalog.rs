//! The nodes and services of all members as Consul's clients see them, with their indexes.
//!
//! It is the list of the library, which DNS and the page have too. But dead members stay with their
//! services until they are forgotten. Prometheus must report a target that is down: for one that
//! has vanished, no alert would come.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swim_services::{Instance, ServiceEntry, ServiceWatch};
use swim_tokio::{NodeId, Status, Swim};

use super::index::{Indexed, Indexes, Topic};
use super::shapes::{ItemIndexes, Node, Service};
use crate::clock::unix_ms;

/// Maximum memory for the instances of dead members. Further ones are gone, as in DNS. The limits
/// of the state do not count them, and a faulty member can invent members that die.
const DEAD_LEN_MAX: usize = 16 << 20;
/// The estimated memory of an instance beyond its entry, and of each word of the entry.
const DEAD_INSTANCE_LEN: usize = 1 << 10;
const DEAD_WORD_LEN: usize = 80;

/// The name of a service in lower case, a member, and the key of its entry.
type InstanceKey = (Arc<str>, NodeId, Arc<str>);

pub struct Catalog {
    swim: Swim,
    watch: ServiceWatch,
    /// The list of the library that this was made of. It is another one after each change of an
    /// instance or a member. `None` at first.
    seen: Option<Arc<[Instance]>>,
    nodes: BTreeMap<NodeId, Arc<Node>>,
    instances: BTreeMap<InstanceKey, Arc<Listed>>,
    indexes: Indexes,
}

/// An instance, with its node.
pub struct Listed {
    pub node: Arc<Node>,
    pub service: Service,
    source: Source,
}

/// What the service of an instance is made of.
#[derive(Clone, PartialEq)]
struct Source {
    value: Arc<[u8]>,
    /// Unlike the entry, it knows whether a reserve is needed.
    fails: bool,
    is_avoided: bool,
}

impl Catalog {
    pub fn new(services: &swim_services::Catalog) -> Self {
        Self {
            swim: services.swim().clone(),
            watch: services.services().with_failing(),
            seen: None,
            nodes: BTreeMap::new(),
            instances: BTreeMap::new(),
            indexes: Indexes::new(unix_ms()),
        }
    }

    /// The members that have not left.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(|node| &**node)
    }

    /// In the order of the names of their services.
    pub fn instances(&self) -> impl Iterator<Item = &Listed> {
        self.instances.values().map(|listed| &**listed)
    }

    /// The instances of the service with this name in lower case.
    pub fn named<'c>(&'c self, name: &'c str) -> impl Iterator<Item = &'c Listed> {
        let from_first = self.instances.range((name.into(), NodeId::new(0), Arc::default())..);
        from_first.take_while(move |((service, ..), _)| **service == *name).map(|(_, it)| &**it)
    }

    /// Returns whether they have changed.
    fn refresh_nodes(&mut self, index: u64) -> bool {
        let mut former = std::mem::take(&mut self.nodes);
        let mut is_changed = false;
        for member in self.swim.members().iter().filter(|it| it.status != Status::Left) {
            let mut node = Node::new(&self.swim, member, ItemIndexes::at(index));
            if let Some(before) = former.remove(&member.id) {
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
        is_changed || !former.is_empty()
    }

    /// Returns the names of the services that have changed.
    fn refresh_instances(&mut self, list: &[Instance], index: u64) -> BTreeSet<Arc<str>> {
        // 1. The instances of living members, and those that dead ones had.
        let mut sources = BTreeMap::new();
        for of_service in list.chunk_by(|one, next| one.service == next.service) {
            for (instance, is_avoided) in of_service.iter().zip(avoided(of_service)) {
                let Instance { service, member, key, value, failing, .. } = instance;
                let source = Source { value: value.clone(), fails: failing.is_some(), is_avoided };
                sources.insert((service.clone(), member.id, key.clone()), source);
            }
        }
        let mut former = std::mem::take(&mut self.instances);
        let mut dead_len = 0;
        for (key @ (_, member, entry_key), listed) in &former {
            if !self.nodes.get(member).is_some_and(|node| node.is_dead) {
                continue;
            }
            let words = listed.source.value.iter().filter(|byte| **byte == b' ').count();
            dead_len += entry_key.len() + listed.source.value.len();
            dead_len += DEAD_INSTANCE_LEN + words * DEAD_WORD_LEN;
            if dead_len <= DEAD_LEN_MAX {
                sources.insert(key.clone(), Source { is_avoided: false, ..listed.source.clone() });
            }
        }

        // 2. Only those that have changed get a new index: clients compare whole answers.
        let mut changed_names = BTreeSet::new();
        for (key, source) in sources {
            let (name, member, entry_key) = &key;
            let Some(node) = self.nodes.get(member) else { continue };
            let mut indexes = ItemIndexes::at(index);
            if let Some(before) = former.remove(&key) {
                if Arc::ptr_eq(&before.node, node) && before.source == source {
                    self.instances.insert(key, before);
                    continue;
                }
                indexes.create_index = before.service.indexes.create_index;
            }
            changed_names.insert(Arc::clone(name));
            let Some(service) = source.service(entry_key, indexes) else { continue };
            let listed = Listed { node: Arc::clone(node), service, source };
            self.instances.insert(key, Arc::new(listed));
        }

        // 3. The rest is gone.
        changed_names.extend(former.into_keys().map(|(name, ..)| name));
        changed_names
    }
}

impl Indexed for Catalog {
    const IS_VALUES: bool = false;

    fn refresh(&mut self) {
        let list = self.watch.list();
        if self.seen.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, &list)) {
            return;
        }
        let index = self.indexes.next();
        // After the list: a member whose instances are gone from it is dead here, or has left.
        let are_nodes_changed = self.refresh_nodes(index);
        let changed_names = self.refresh_instances(&list, index);
        self.seen = Some(list);
        if !are_nodes_changed && changed_names.is_empty() {
            return;
        }
        self.indexes.set(Topic::Everything, index);
        if are_nodes_changed {
            self.indexes.set(Topic::Nodes, index);
        }
        for name in changed_names {
            self.indexes.set(Topic::Name(&name), index);
        }
        self.indexes.announce(self.instances.len());
    }

    fn indexes(&mut self) -> &mut Indexes {
        &mut self.indexes
    }
}

impl Source {
    /// The library has read the same entry, so this does not fail.
    fn service(&self, key: &str, indexes: ItemIndexes) -> Option<Service> {
        let mut entry: ServiceEntry = String::from_utf8_lossy(&self.value).parse().ok()?;
        if !self.fails {
            entry.failing = None;
        }
        let mut service = Service::new(ServiceEntry::service_of(key)?, entry, indexes);
        if self.is_avoided {
            service.avoid();
        }
        Some(service)
    }
}

/// For each instance of one service, whether clients shall avoid it because its member is
/// suspected, asleep or unstable. As in DNS, a false suspicion never takes the last one, of the
/// service or of a tag.
fn avoided(instances: &[Instance]) -> Vec<bool> {
    if !instances.iter().any(|it| is_doubtful(it) || it.health().is_unstable()) {
        return vec![false; instances.len()];
    }
    // Clients filter by tag themselves, so one status must be right for the list of each tag.
    let mut lists = BTreeMap::<_, Vec<usize>>::new();
    for (position, instance) in instances.iter().enumerate() {
        for tag in instance.tags.iter().map(Some).chain([None]).collect::<BTreeSet<_>>() {
            lists.entry(tag).or_default().push(position);
        }
    }
    let mut avoided: Vec<_> = instances.iter().map(|it| it.failing.is_none()).collect();
    for positions in lists.values() {
        let list = positions.iter().map(|&position| &instances[position]);
        let has_present = list.clone().any(Instance::is_present);
        let is_healthy = Instance::healthy_among(list);
        for &position in positions {
            avoided[position] &= has_present && !is_healthy(&instances[position]);
        }
    }
    avoided
}

/// Whether its checks succeed, but its member does not answer.
fn is_doubtful(instance: &Instance) -> bool {
    instance.failing.is_none() && !instance.is_present()
}
