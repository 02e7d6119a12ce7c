//! Watches of the instances of services.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use swim_tokio::{DerivedList, NodeId, Watch};

use crate::catalog::Catalog;
use crate::instance::{Endpoint, Instance};

/// The healthy instances of one service or of all: made by [`Catalog::service`] and
/// [`Catalog::services`]. It has all methods of a [`Watch`].
///
/// Instances are listed in the order of their services, members and keys. An instance has changed
/// if its entry or its member has, or if it is a reserve that is needed now or no longer.
#[derive(Clone, Debug)]
pub struct ServiceWatch {
    watch: Watch<Instance>,
    selection: Selection,
    /// The arguments of [`batched`](Self::batched).
    batching: Option<(Duration, Duration)>,
}

/// Which instances are listed.
#[derive(Clone, Debug)]
struct Selection {
    catalog: Catalog,
    /// In lower case. `None` for all services.
    name: Option<Arc<str>>,
    with_failing: bool,
}

struct Instances {
    selection: Selection,
    /// The latest results without and with suspected members.
    filtered: [Mutex<Filtered>; 2],
}

/// The selected instances, and the list of the catalog that they were taken from.
#[derive(Default)]
struct Filtered {
    instances: Arc<[Instance]>,
    from: Arc<[Instance]>,
}

impl Catalog {
    /// Watches the healthy instances of a service. Names are compared without regard to ASCII case.
    pub fn service(&self, name: &str) -> ServiceWatch {
        let name = Some(name.to_ascii_lowercase().into());
        ServiceWatch::new(Selection { catalog: self.clone(), name, with_failing: false })
    }

    /// Watches the healthy instances of all services.
    pub fn services(&self) -> ServiceWatch {
        ServiceWatch::new(Selection { catalog: self.clone(), name: None, with_failing: false })
    }
}

impl ServiceWatch {
    fn new(selection: Selection) -> Self {
        let instances = Instances { selection: selection.clone(), filtered: Default::default() };
        Self { watch: selection.catalog.swim().watch_derived(instances), selection, batching: None }
    }

    /// A watch that also lists the instances of suspected and sleeping members.
    #[must_use]
    pub fn with_suspected(self) -> Self {
        Self { watch: self.watch.with_suspected(), ..self }
    }

    /// A watch of all instances of live members: also those that fail, and those of suspected and
    /// sleeping members.
    #[must_use]
    pub fn with_failing(self) -> Self {
        let watch = Self::new(Selection { with_failing: true, ..self.selection });
        match self.batching {
            Some((quiet_period, max_delay)) => watch.batched(quiet_period, max_delay),
            None => watch,
        }
    }

    /// A watch that reports changes together: see [`Watch::batched`].
    #[must_use]
    pub fn batched(self, quiet_period: Duration, max_delay: Duration) -> Self {
        let watch = self.watch.batched(quiet_period, max_delay);
        Self { watch, batching: Some((quiet_period, max_delay)), ..self }
    }

    /// The addresses at which the service works, the nearest group first. The first one is that of
    /// a random member of this group, however many instances each member has.
    ///
    /// [With suspected members](Self::with_suspected), these are the addresses of DNS: their
    /// instances count only if no other one works, so a false suspicion does not take the last one.
    ///
    /// Each call shuffles anew. On a `TestNetwork`, the order follows from its seed.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        // `Endpoint::of` excludes unstable members itself. Given the list of this watch, from which
        // some are gone already, it would exclude another quarter.
        let listed = self.list();
        let all = self.selection.catalog.instances(self.selection.name.as_deref());
        let services = all.chunk_by(|one, next| one.service == next.service).filter(|instances| {
            listed.binary_search_by_key(&&instances[0].service, |it| &it.service).is_ok()
        });
        let mut endpoints: Vec<_> = services.flat_map(Endpoint::of).collect();
        // Clients prefer the first address. They must not all prefer the same one. The agent has
        // the same rule for DNS, where answers can be cut.
        endpoints.sort_by_key(|endpoint| (endpoint.distance, endpoint.member));
        let mut rng = self.selection.catalog.fork_rng();
        let mut ranked = Vec::with_capacity(endpoints.len());
        for of_member in endpoints.chunk_by_mut(|one, next| one.member == next.member) {
            of_member.rotate_left(rng.usize(..of_member.len()));
            let place = rng.u64(..);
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

impl Deref for ServiceWatch {
    type Target = Watch<Instance>;

    fn deref(&self) -> &Watch<Instance> {
        &self.watch
    }
}

impl DerefMut for ServiceWatch {
    fn deref_mut(&mut self) -> &mut Watch<Instance> {
        &mut self.watch
    }
}

impl DerivedList for Instances {
    type Item = Instance;
    type Key = (NodeId, Arc<str>);

    fn list(&self, with_suspected: bool) -> Arc<[Instance]> {
        let Selection { catalog, name, with_failing } = &self.selection;
        let instances = catalog.instances(name.as_deref());
        if *with_failing {
            return instances;
        }
        let filtered = self.filtered[usize::from(with_suspected)].lock();
        let mut filtered = filtered.unwrap_or_else(PoisonError::into_inner);
        if !Arc::ptr_eq(&filtered.from, &instances) {
            let services = instances.chunk_by(|one, next| one.service == next.service);
            filtered.instances =
                services.flat_map(|it| listed(it, with_suspected)).cloned().collect();
            filtered.from = instances;
        }
        Arc::clone(&filtered.instances)
    }

    fn key(instance: &Instance) -> Self::Key {
        (instance.member.id, Arc::clone(&instance.key))
    }

    fn is_same(one: &Instance, other: &Instance) -> bool {
        one.value == other.value
            && one.failing == other.failing
            && one.member.is_same(&other.member)
    }
}

/// Selects from the instances of one service.
fn listed(instances: &[Instance], with_suspected: bool) -> impl Iterator<Item = &Instance> {
    let is_healthy = Instance::healthy_among(instances);
    instances
        .iter()
        .filter(move |it| if with_suspected { it.failing.is_none() } else { is_healthy(it) })
}
