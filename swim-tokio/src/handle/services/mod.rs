//! Services: what members offer, and at which addresses it works.

mod admitted;
pub(crate) mod catalog;
pub(crate) mod entry;
pub(crate) mod instance;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use swim_protocol::NodeId;
use tokio::sync::watch::Receiver;

use crate::lock::Lock;
use crate::random::random;
use crate::shared::View;

use super::Swim;
use super::changes::{Changes, Tracked};
use super::member_watch;
use super::watch::{Scope, Source, Tracker, Watch};
use catalog::Catalog;
use instance::{Endpoint, Instance};

/// The instances of one service or of all that work: made by [`Swim::service`] and
/// [`Swim::services`].
///
/// Of one member, only the first [`INSTANCES_MAX`](crate::ServiceEntry::INSTANCES_MAX) entries of a
/// service count, and only if [`Options::offered_by`](crate::Options::offered_by) permits them. An
/// instance has changed if its entry or its member has, or if it is a reserve that is needed now or
/// no longer.
///
/// All instances together have a memory budget of 8 MiB plus 1 MiB for each member with services,
/// at most 256 MiB. A plain instance counts 2 KiB. Beyond the budget, the members with the most
/// instances lose those with the last keys.
pub type ServiceWatch = Watch<Instance>;

/// Which instances are listed.
#[derive(Clone)]
struct Instances {
    /// In lower case. `None` for all services.
    name: Option<String>,
    scope: Scope,
    catalog: Arc<Lock<Catalog>>,
    view: Arc<View>,
    selected: Arc<Lock<Selected>>,
}

/// The instances in the scope, and the list of the catalog that they were taken from.
#[derive(Default)]
struct Selected {
    instances: Arc<[Instance]>,
    from: Arc<[Instance]>,
}

struct InstanceTracker {
    source: Instances,
    /// The list of the catalog that `instances` were made of.
    seen: Arc<[Instance]>,
    instances: Tracked<(NodeId, Arc<str>), Instance>,
}

/// # Services
impl Swim {
    /// The instances of a service that work, and notice when they change. Names are equal in upper
    /// and lower case. An agent publishes an instance with `--service web:8080`, a program with a
    /// [`ServiceEntry`](crate::ServiceEntry):
    ///
    /// ```no_run
    /// # async fn run(swim: swim_tokio::Swim) -> Result<(), Box<dyn std::error::Error>> {
    /// swim.entries().set("service/web/8080", "8080").await?;
    ///
    /// let mut web = swim.service("web");
    /// let address = web.first(); // any of the nearest instances that work
    /// loop {
    ///     web.changed().await?;
    ///     println!("web is at {:?}", web.addresses());
    /// }
    /// # }
    /// ```
    pub fn service(&self, name: &str) -> ServiceWatch {
        self.instances(Some(name.to_ascii_lowercase()))
    }

    /// The instances of all services that work.
    pub fn services(&self) -> ServiceWatch {
        self.instances(None)
    }

    fn instances(&self, name: Option<String>) -> ServiceWatch {
        let catalog = Arc::clone(&self.catalog);
        let view = Arc::clone(&self.shared.view);
        Watch::new(Instances {
            name,
            scope: Scope::Working,
            catalog,
            view,
            selected: Arc::default(),
        })
    }
}

impl ServiceWatch {
    /// A watch of all instances of living members: also those that fail, and those of suspected and
    /// sleeping members.
    #[must_use]
    pub fn with_failing(self) -> Self {
        self.with_scope(Scope::Failing)
    }

    /// The addresses at which the service works, the nearest group first. The first one is that of
    /// a random member of this group, however many instances each member has.
    ///
    /// [With suspected members](Watch::with_suspected), these are the addresses of DNS: their
    /// instances count only if no other one works, so a false suspicion does not take the last one.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let instances = self.list();
        let services = instances.chunk_by(|one, next| one.service == next.service);
        let mut endpoints: Vec<_> = services.flat_map(Endpoint::of).collect();
        // Clients prefer the first address. They must not all prefer the same one. The agent has
        // the same rule for DNS, where answers can be cut.
        endpoints.sort_by_key(|endpoint| (endpoint.distance, endpoint.member));
        let mut ranked = Vec::with_capacity(endpoints.len());
        for of_member in endpoints.chunk_by_mut(|one, next| one.member == next.member) {
            of_member.rotate_left(random() as usize % of_member.len());
            let place = random();
            let numbered = of_member.iter().enumerate();
            ranked.extend(numbered.map(|(number, it)| (it.distance, number, place, it.address)));
        }
        ranked.sort_unstable();
        let mut seen = BTreeSet::new();
        ranked.into_iter().map(|(.., address)| address).filter(|it| seen.insert(*it)).collect()
    }

    /// The first of the [`addresses`](Self::addresses): any of the nearest group.
    pub fn first(&self) -> Option<SocketAddr> {
        self.addresses().first().copied()
    }
}

impl Instances {
    fn of_catalog(&self) -> Arc<[Instance]> {
        let mut catalog = self.catalog.lock();
        match &self.name {
            Some(name) => catalog.named(name),
            None => catalog.all(),
        }
    }

    fn has(&self, instance: &Instance) -> bool {
        match self.scope {
            Scope::Working => instance.is_present(),
            Scope::Living => instance.failing.is_none(),
            Scope::Failing => true,
        }
    }
}

impl Source<Instance> for Instances {
    fn list(&self) -> Arc<[Instance]> {
        let instances = self.of_catalog();
        if self.scope == Scope::Failing {
            return instances;
        }
        let mut selected = self.selected.lock();
        if !Arc::ptr_eq(&selected.from, &instances) {
            selected.instances = instances.iter().filter(|it| self.has(it)).cloned().collect();
            selected.from = instances;
        }
        Arc::clone(&selected.instances)
    }

    fn tracker(&self) -> Box<dyn Tracker<Instance>> {
        let instances = Tracked::new(is_same);
        Box::new(InstanceTracker { source: self.clone(), seen: [].into(), instances })
    }

    fn notices(&self) -> Receiver<()> {
        self.view.notices.subscribe()
    }

    fn with_scope(&self, scope: Scope) -> Arc<dyn Source<Instance>> {
        Arc::new(Self { scope: scope.max(self.scope), selected: Arc::default(), ..self.clone() })
    }
}

impl Tracker<Instance> for InstanceTracker {
    fn catch_up(&mut self) {
        let present = self.source.of_catalog();
        if Arc::ptr_eq(&present, &self.seen) {
            return;
        }
        let listed = present.iter().filter(|instance| self.source.has(instance));
        let keyed = listed.map(|it| ((it.member.id, Arc::clone(&it.key)), it.clone()));
        self.instances.replace(.., keyed.collect::<BTreeMap<_, _>>());
        self.seen = present;
    }

    fn report(&mut self) -> Changes<Instance> {
        self.instances.report(|_, instance| instance)
    }
}

fn is_same(one: &Instance, other: &Instance) -> bool {
    one.value == other.value
        && one.failing == other.failing
        && member_watch::is_same(&one.member, &other.member)
}
