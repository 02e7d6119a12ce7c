//! [`ServiceWatch`], which lists the instances of a service and reports changes to them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swim_tokio::NodeId;

use super::catalog::Catalog;
use super::instance::{Instance, RankedEndpoint};
use crate::Watch;
use crate::watch::derived_watch::{DerivedList, is_same_member};

/// Watches the healthy instances of one service or of all services.
///
/// Created by [`Catalog::service`] and [`Catalog::services`]. It dereferences to a [`Watch`], so
/// all of that type's methods are available.
///
/// Instances are sorted by service name, member ID and key. An instance is reported as changed when
/// its entry or its member changes, or when it is on probation and starts or stops serving as a
/// fallback.
#[derive(Clone, Debug)]
pub struct ServiceWatch {
    watch: Watch<Instance>,
    /// The same without batching.
    current: Watch<Instance>,
    selection: InstanceSelector,
    /// The quiet period and maximum delay that were passed to [`batched`](Self::batched).
    batching: Option<(Duration, Duration)>,
}

/// The criteria that select the instances that a watch lists.
#[derive(Clone, Debug)]
struct InstanceSelector {
    catalog: Catalog,
    /// The lowercase service name, or `None` for all services.
    name: Option<Arc<str>>,
    with_failing: bool,
}

struct WatchedInstanceList {
    selection: InstanceSelector,
    /// The cached filter results: index 0 excludes suspected members, and index 1 includes them.
    filtered: [Mutex<FilteredInstances>; 2],
}

/// A filtered list of instances, and the catalog list that it was computed from.
#[derive(Default)]
struct FilteredInstances {
    instances: Arc<[Instance]>,
    source: Arc<[Instance]>,
}

impl Catalog {
    /// Watches the healthy instances of a service. Service names are ASCII case-insensitive.
    pub fn service(&self, name: &str) -> ServiceWatch {
        let name = Some(name.to_ascii_lowercase().into());
        ServiceWatch::new(InstanceSelector { catalog: self.clone(), name, with_failing: false })
    }

    /// Watches the healthy instances of all services.
    pub fn services(&self) -> ServiceWatch {
        ServiceWatch::new(InstanceSelector {
            catalog: self.clone(),
            name: None,
            with_failing: false,
        })
    }
}

impl ServiceWatch {
    fn new(selection: InstanceSelector) -> Self {
        let instances =
            WatchedInstanceList { selection: selection.clone(), filtered: Default::default() };
        let watch = selection.catalog.swim().watch_derived(instances);
        Self { current: watch.clone(), watch, selection, batching: None }
    }

    /// Returns a watch that also lists the instances on suspected and sleeping members.
    #[must_use]
    pub fn with_suspected(self) -> Self {
        Self { watch: self.watch.with_suspected(), current: self.current.with_suspected(), ..self }
    }

    /// Returns a watch that lists all instances on live members, including unhealthy instances and
    /// those on suspected and sleeping members.
    #[must_use]
    pub fn with_failing(self) -> Self {
        let watch = Self::new(InstanceSelector { with_failing: true, ..self.selection });
        match self.batching {
            Some((quiet_period, max_delay)) => watch.batched(quiet_period, max_delay),
            None => watch,
        }
    }

    /// Returns a watch that reports changes in batches. See [`Watch::batched`]. Batching does not
    /// delay [`addresses`](Self::addresses).
    #[must_use]
    pub fn batched(self, quiet_period: Duration, max_delay: Duration) -> Self {
        let watch = self.watch.batched(quiet_period, max_delay);
        Self { watch, batching: Some((quiet_period, max_delay)), ..self }
    }

    /// Returns the addresses of the healthy instances, nearest distance group first.
    ///
    /// The first address belongs to a random member of the nearest group. Each of those members is
    /// equally likely, regardless of how many instances it has.
    ///
    /// After [`with_suspected`](Self::with_suspected), the result matches what the agent's DNS
    /// server returns: instances on suspected members are included only if no other instance is
    /// healthy, so a false suspicion cannot remove the last address.
    ///
    /// A member without an RTT counts as near, and is [measured](Catalog::measure_rtts) for later
    /// calls.
    ///
    /// Every call reshuffles the addresses. On a `TestNetwork`, the order is determined by the
    /// network's seed.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        // Start from the unfiltered instances. This watch and
        // `RankedEndpoint::from_usable_instances` each exclude up to a third of the instances for
        // being on flapping members, and that filter must not be applied twice.
        let listed = self.current.list();
        let unmeasured = listed.iter().filter(|instance| instance.member.rtt.is_none());
        self.selection.catalog.measure_rtts(unmeasured.map(|instance| instance.member.id));
        let all = self.selection.catalog.instances(self.selection.name.as_deref());
        let services = all.chunk_by(|one, next| one.service == next.service).filter(|instances| {
            listed.binary_search_by_key(&&instances[0].service, |it| &it.service).is_ok()
        });
        let mut endpoints: Vec<_> =
            services.flat_map(RankedEndpoint::from_usable_instances).collect();
        // Clients prefer the first address, so shuffle the addresses to spread the load. The agent
        // applies the same rule to DNS responses, which can be truncated.
        endpoints.sort_by_key(|endpoint| (endpoint.distance, endpoint.member));
        let mut rng = self.selection.catalog.fork_rng();
        let mut ranked = Vec::with_capacity(endpoints.len());
        for member_endpoints in endpoints.chunk_by_mut(|one, next| one.member == next.member) {
            member_endpoints.rotate_left(rng.usize(..member_endpoints.len()));
            let member_rank = rng.u64(..);
            let numbered = member_endpoints.iter().enumerate();
            ranked.extend(
                numbered.map(|(number, it)| (it.distance, number, member_rank, it.address)),
            );
        }
        ranked.sort_unstable();
        let mut seen = BTreeSet::new();
        ranked.into_iter().map(|(.., address)| address).filter(|it| seen.insert(*it)).collect()
    }

    /// Returns the first of the [`addresses`](Self::addresses), which is a random address from the
    /// nearest group, or `None` if there are no addresses.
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

impl DerivedList for WatchedInstanceList {
    type Item = Instance;
    type Key = (NodeId, Arc<str>);

    fn list(&self, with_suspected: bool) -> Arc<[Instance]> {
        let InstanceSelector { catalog, name, with_failing } = &self.selection;
        let instances = catalog.instances(name.as_deref());
        if *with_failing {
            return instances;
        }
        let mut filtered = self.filtered[usize::from(with_suspected)].lock();
        if !Arc::ptr_eq(&filtered.source, &instances) {
            let services = instances.chunk_by(|one, next| one.service == next.service);
            filtered.instances =
                services.flat_map(|it| filter_by_health(it, with_suspected)).cloned().collect();
            filtered.source = instances;
        }
        Arc::clone(&filtered.instances)
    }

    fn key(instance: &Instance) -> Self::Key {
        (instance.member.id, Arc::clone(&instance.key))
    }

    fn is_same(one: &Instance, other: &Instance) -> bool {
        one.value == other.value
            && one.failing == other.failing
            && is_same_member(&one.member, &other.member)
    }
}

/// Returns the instances of one service that a watch should list.
fn filter_by_health(
    instances: &[Instance],
    with_suspected: bool,
) -> impl Iterator<Item = &Instance> {
    let is_healthy = Instance::healthy_filter(instances);
    instances
        .iter()
        .filter(move |it| if with_suspected { it.failing.is_none() } else { is_healthy(it) })
}
