//! Services: what members offer, and at which addresses it works.

pub(crate) mod catalog;
pub(crate) mod entry;
pub(crate) mod instance;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::NodeId;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep_until};

use crate::lock::Lock;
use crate::random::random;
use crate::shared::{ChangedEntry, Closed, Shared};

use super::Swim;
use super::changes::{Changes, Tracked};
use catalog::Catalog;
use entry::ServiceEntry;
use instance::{Endpoint, Instance, usable};

/// A watch reads its list again only after so many times as long as that has taken. So a member
/// that changes thousands of instances all the time does not keep the thread of the reader busy.
const READ_FACTOR: u32 = 5;
/// A read also takes long if the process pauses meanwhile.
const READ_DELAY_MAX: Duration = Duration::from_millis(500);

/// The instances of one service or of all that work: made by [`Swim::service`] and
/// [`Swim::services`].
///
/// All calls but [`changed`](Self::changed) return at once, with the present instances. Of one
/// member, only the first [`ServiceEntry::INSTANCES_MAX`] entries of a service count, and only if
/// [`Options::offered_by`](crate::Options::offered_by) permits them.
#[derive(Debug)]
pub struct ServiceWatch {
    /// In lower case. `None` for all services.
    name: Option<String>,
    has_failing: bool,
    catalog: Arc<Lock<Catalog>>,
    shared: Arc<Shared>,
    /// `None` until the first report.
    notices: Option<Notices>,
    reported: Tracked<(NodeId, Arc<str>), Instance>,
}

/// What tells that instances may have changed.
#[derive(Debug)]
struct Notices {
    members: Receiver<NodeId>,
    entries: Receiver<ChangedEntry>,
    /// The list is not read again before this time.
    next_read_at: Instant,
    /// A notice has come, and the list was not read since.
    is_pending: bool,
}

impl Swim {
    /// The instances of a service that work, and notice when they change. Names are equal in upper
    /// and lower case. An agent publishes an instance with `--service web:8080`, a program with a
    /// [`ServiceEntry`] in its state:
    ///
    /// ```no_run
    /// # async fn run(swim: swim_tokio::Swim) -> Result<(), Box<dyn std::error::Error>> {
    /// swim.state().set("service/web/8080", "8080").await?;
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
        ServiceWatch::new(self, Some(name.to_ascii_lowercase()))
    }

    /// The instances of all services that work.
    pub fn services(&self) -> ServiceWatch {
        ServiceWatch::new(self, None)
    }

    /// Number of entries of living members below [`ServiceEntry::PREFIX`]. Those that
    /// [`services`](Self::services) does not list, also not as failing, are ignored.
    pub fn service_entry_count(&self) -> usize {
        self.catalog.lock().entry_count()
    }
}

impl ServiceWatch {
    fn new(swim: &Swim, name: Option<String>) -> Self {
        Self {
            name,
            has_failing: false,
            catalog: Arc::clone(&swim.catalog),
            shared: Arc::clone(&swim.shared),
            notices: None,
            reported: Tracked::new(|one, other| {
                (one.address, &one.value, &one.failing)
                    == (other.address, &other.value, &other.failing)
            }),
        }
    }

    /// Lists all instances of living members: also those that fail, and those of suspected and
    /// sleeping members.
    #[must_use]
    pub fn with_failing(self) -> Self {
        Self { has_failing: true, notices: None, ..self }
    }

    /// The present instances, in the order of services, members and keys. Those of suspected and
    /// sleeping members are left out if their service has others.
    pub fn list(&self) -> Arc<[Instance]> {
        let instances = self.all();
        if self.has_failing {
            return instances;
        }
        let services = instances.chunk_by(|one, next| one.service == next.service);
        services.flat_map(|service| usable(service.iter().collect())).cloned().collect()
    }

    fn all(&self) -> Arc<[Instance]> {
        let mut catalog = self.catalog.lock();
        match &self.name {
            Some(name) => catalog.named(name),
            None => catalog.all(),
        }
    }

    /// The addresses at which the service works, the nearest group first. The first one is that of
    /// a random member of this group, however many instances each member has.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let instances = self.all();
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

    /// Waits until the [list](Self::list) has changed, and returns how. The first call returns at
    /// once, with the present instances. Cancel safe.
    ///
    /// # Errors
    ///
    /// The member has ended, so the instances will not change any more.
    pub async fn changed(&mut self) -> Result<Changes<Instance>, Closed> {
        loop {
            if let Some(notices) = &mut self.notices {
                notices.wait().await?;
            }
            self.read();
            if self.reported.is_due() {
                return Ok(self.reported.report(|_, instance| instance));
            }
        }
    }

    /// As [`changed`](Self::changed), but does not wait: there may be no change.
    pub fn take_changes(&mut self) -> Changes<Instance> {
        self.read();
        self.reported.report(|_, instance| instance)
    }

    fn read(&mut self) {
        // Before the list is read, so that no later change is missed.
        let mut notices = Notices::new(&self.shared);
        let started_at = Instant::now();
        let list = self.list();
        let keyed = list.iter().map(|it| ((it.member.id, Arc::clone(&it.key)), it.clone()));
        self.reported.replace(.., keyed.collect::<BTreeMap<_, _>>());
        notices.next_read_at += READ_DELAY_MAX.min(started_at.elapsed() * READ_FACTOR);
        self.notices = Some(notices);
    }
}

impl Notices {
    fn new(shared: &Shared) -> Self {
        let members = shared.view.changes.subscribe();
        let entries = shared.view.entry_changes();
        Self { members, entries, next_read_at: Instant::now(), is_pending: false }
    }

    /// Waits until a member or the entry of a service has changed. Cancel safe.
    async fn wait(&mut self) -> Result<(), Closed> {
        while !self.is_pending {
            let result = tokio::select! {
                member = self.members.recv() => member.map(|_| true),
                entry = self.entries.recv() => entry.map(|(_, key)| {
                    key.is_none_or(|key| key.starts_with(ServiceEntry::PREFIX))
                }),
            };
            self.is_pending = match result {
                Ok(is_relevant) => is_relevant,
                Err(RecvError::Lagged(_)) => true,
                Err(RecvError::Closed) => return Err(Closed),
            };
        }
        if self.next_read_at > Instant::now() {
            sleep_until(self.next_read_at).await;
        }
        Ok(())
    }
}
