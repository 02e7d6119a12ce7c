//! The one list of all instances, with an index by the name of their service.
//!
//! Readers bring it up to date when they read. The runner never takes its lock, so no reader can
//! delay the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swim_tokio::{MemberInfo, NodeId, Swim};
use tokio::time::Instant;

use crate::admitted::Admitted;
use crate::entry::ServiceEntry;
use crate::instance::{Instance, is_about_equal, use_reserves};
use crate::offered_by::OfferedBy;

/// Round trips change without notice. So the instances of a service are read again after this time.
const ROUND_TRIP_TIME: Duration = Duration::from_secs(1);
/// The same for the list of all services, which can be long and is not used to choose a near one.
const ALL_TIME: Duration = Duration::from_secs(60);

/// The instances of all living members.
pub(crate) struct Index {
    swim: Swim,
    offered_by: Vec<OfferedBy>,
    /// `None` until the first reader: a program without services copies no entries.
    entries: Option<Admitted>,
    /// By their names in lower case.
    services: BTreeMap<Arc<str>, Service>,
    all: Option<Cached>,
    /// The round trips that count: see [`member`](Self::member).
    round_trips: BTreeMap<NodeId, Duration>,
}

/// The entries below one name.
#[derive(Debug, Default)]
struct Service {
    /// The member and the key of each.
    keys: BTreeSet<(NodeId, Arc<str>)>,
    /// `None` if the service was not asked for since an entry has changed.
    cached: Option<Cached>,
}

#[derive(Debug)]
struct Cached {
    instances: Arc<[Instance]>,
    /// The version of the member table of which they were made, and when.
    version: u64,
    made_at: Instant,
}

impl Index {
    pub(crate) fn new(swim: Swim, offered_by: Vec<OfferedBy>) -> Self {
        Self {
            swim,
            offered_by,
            entries: None,
            services: BTreeMap::new(),
            all: None,
            round_trips: BTreeMap::new(),
        }
    }

    /// The instances of a service, in the order of members and keys. `name` is in lower case.
    pub(crate) fn named(&mut self, name: &str) -> Arc<[Instance]> {
        self.catch_up();
        // Before the table is read: a change in between makes the list old, and is not missed.
        let version = self.swim.members_version();
        let Some((name, service)) = self.services.get_key_value(name) else { return [].into() };
        if let Some(instances) = Cached::current(&service.cached, version, ROUND_TRIP_TIME) {
            return instances;
        }
        let name = Arc::clone(name);
        let instances: Arc<[Instance]> = self.read(&name).into();
        if let Some(service) = self.services.get_mut(&name) {
            service.cached = Some(Cached::new(&instances, version));
        }
        instances
    }

    /// The instances of all services, in the order of names, members and keys.
    pub(crate) fn all(&mut self) -> Arc<[Instance]> {
        self.catch_up();
        let version = self.swim.members_version();
        if let Some(instances) = Cached::current(&self.all, version, ALL_TIME) {
            return instances;
        }
        let names: Vec<_> = self.services.keys().cloned().collect();
        let instances = names.iter().flat_map(|name| self.read(name)).collect();
        self.all = Some(Cached::new(&instances, version));
        instances
    }

    /// Number of entries below the prefix of services, also of those that are no instances.
    pub(crate) fn entry_count(&mut self) -> usize {
        self.catch_up();
        self.entries.as_ref().map_or(0, Admitted::published_count)
    }

    fn catch_up(&mut self) {
        let entries = self.entries.get_or_insert_with(|| Admitted::new(self.swim.clone()));
        for (member, key) in entries.catch_up() {
            let Some(name) = ServiceEntry::service_of(&key) else { continue };
            let name: Arc<str> = name.to_ascii_lowercase().into();
            self.all = None;
            let service = self.services.entry(Arc::clone(&name)).or_default();
            service.cached = None;
            if entries.get(member, &key).is_some() {
                service.keys.insert((member, key));
            } else {
                service.keys.remove(&(member, key));
            }
            if service.keys.is_empty() {
                self.services.remove(&name);
            }
        }
        let swim = &self.swim;
        if self.round_trips.len() > 2 * swim.live_count() {
            self.round_trips.retain(|id, _| swim.member(*id).is_some_and(|it| it.status.is_live()));
        }
    }

    fn read(&mut self, name: &Arc<str>) -> Vec<Instance> {
        let mut instances = Vec::new();
        let mut first = Some(NodeId::new(0));
        while let Some(id) = first.and_then(|first| self.next_member(name, first)) {
            first = id.number().checked_add(1).map(NodeId::new);
            let Some(member) = self.member(id) else { continue };
            if !OfferedBy::permits(&self.offered_by, name, member.name()) {
                continue;
            }
            let (Some(service), Some(entries)) = (self.services.get(name), &self.entries) else {
                break;
            };
            let health = self.swim.health(&member);
            let keys = service.keys.range((id, Arc::default())..).take_while(|key| key.0 == id);
            for (_, key) in keys.take(ServiceEntry::INSTANCES_MAX) {
                let Some(value) = entries.get(id, key) else { continue };
                instances.extend(Instance::new(name, &member, health, key, value));
            }
        }
        use_reserves(&mut instances);
        instances
    }

    /// The first member from this id on that has entries below the name. A search, so that the
    /// ignored entries of a member cost no time.
    fn next_member(&self, name: &str, first: NodeId) -> Option<NodeId> {
        let (id, _) = self.services.get(name)?.keys.range((first, Arc::default())..).next()?;
        Some(*id)
    }

    /// A living member. A round trip that is similar to its former one changes nothing: otherwise
    /// instances would go from one group of distances to another all the time.
    fn member(&mut self, id: NodeId) -> Option<MemberInfo> {
        let mut member = self.swim.member(id).filter(|it| it.status.is_live())?;
        if id == self.swim.id() {
            member.round_trip = Some(Duration::ZERO);
        } else if let Some(measured) = member.round_trip {
            let former = self.round_trips.entry(id).or_insert(measured);
            if !is_about_equal(*former, measured) {
                *former = measured;
            }
            member.round_trip = Some(*former);
        }
        Some(member)
    }
}

impl Cached {
    fn new(instances: &Arc<[Instance]>, version: u64) -> Self {
        Self { instances: Arc::clone(instances), version, made_at: Instant::now() }
    }

    /// The instances, if they still hold for this version of the member table.
    fn current(cached: &Option<Self>, version: u64, age_max: Duration) -> Option<Arc<[Instance]>> {
        let cached = cached.as_ref()?;
        let is_current = cached.version == version && cached.made_at.elapsed() < age_max;
        is_current.then(|| Arc::clone(&cached.instances))
    }
}
