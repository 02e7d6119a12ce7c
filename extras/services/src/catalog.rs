//! The handle of the service catalog.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fastrand::Rng;
use swim_tokio::{EntryError, Swim};

use crate::entry::ServiceEntry;
use crate::index::Index;
use crate::instance::Instance;
use crate::offered_by::OfferedBy;

/// The instances of all services in a cluster. Clones share one index, so create one catalog for a
/// program. It and its watches hold a handle of the member, so end the member with
/// [`Swim::shutdown`].
///
/// The index is updated by its readers, so it never delays the protocol, and costs nothing until it
/// is first read.
///
/// # Limits
///
/// Only the first [`INSTANCES_MAX`](ServiceEntry::INSTANCES_MAX) entries of a service at each
/// member count. All instances together have a memory budget of 8 MiB plus 1 MiB for each member
/// with services, at most 256 MiB; a plain instance counts 2 KiB. Beyond the budget, the members
/// with the most instances lose their newest.
#[derive(Clone)]
pub struct Catalog {
    swim: Swim,
    index: Arc<Mutex<Index>>,
    rng: Arc<Mutex<Rng>>,
}

impl Catalog {
    /// Creates a catalog in which any member may offer any service.
    pub fn new(swim: &Swim) -> Self {
        Self::with_rules(swim, Vec::new())
    }

    /// Creates a catalog that ignores instances at members that these rules do not permit. Any
    /// member may offer a service that has no rule.
    pub fn with_rules(swim: &Swim, rules: Vec<OfferedBy>) -> Self {
        let index = Arc::new(Mutex::new(Index::new(swim.clone(), rules)));
        // Clients must differ in the order of their addresses, and a seeded test must repeat it.
        let generation = swim.member(swim.id()).map_or(0, |member| member.generation);
        let rng = Rng::with_seed(swim.id().number() ^ u64::from(generation));
        Self { swim: swim.clone(), index, rng: Arc::new(Mutex::new(rng)) }
    }

    /// The member that this catalog reads.
    pub fn swim(&self) -> &Swim {
        &self.swim
    }

    /// Publishes an instance of a service at this member. It replaces one with the same id, or
    /// without an id the one with the same address and port. It stays until it is deregistered, or
    /// this member stops.
    ///
    /// # Errors
    ///
    /// The name is invalid, or the entry cannot be set. Nothing has changed.
    pub async fn register(&self, service: &str, entry: &ServiceEntry) -> Result<(), RegisterError> {
        Ok(self.swim.entries().set(&key(service, entry)?, entry.to_string()).await?)
    }

    /// Removes an instance that was [registered](Self::register).
    ///
    /// # Errors
    ///
    /// The name is invalid, or the entry cannot be removed. Nothing has changed.
    pub async fn deregister(
        &self,
        service: &str,
        entry: &ServiceEntry,
    ) -> Result<(), RegisterError> {
        Ok(self.swim.entries().remove(&key(service, entry)?).await?)
    }

    /// The number of entries of live members below `service/`, including those that are invalid or
    /// ignored.
    pub fn entry_count(&self) -> usize {
        self.index().entry_count()
    }

    /// The instances of one service, whose name is in lower case, or of all.
    pub(crate) fn instances(&self, name: Option<&str>) -> Arc<[Instance]> {
        match name {
            Some(name) => self.index().named(name),
            None => self.index().all(),
        }
    }

    /// Returns a generator for one shuffle.
    pub(crate) fn fork_rng(&self) -> Rng {
        self.rng.lock().unwrap_or_else(PoisonError::into_inner).fork()
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An instance was not registered or deregistered.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// No catalog would list a service with this name.
    #[error("{0:?} is not a valid service name; use ASCII letters, digits, '-', '_' and '.'")]
    InvalidName(String),
    /// The entries of this member cannot be changed.
    #[error(transparent)]
    Entry(#[from] EntryError),
}

fn key(service: &str, entry: &ServiceEntry) -> Result<String, RegisterError> {
    let name = service.to_ascii_lowercase();
    let key = entry.key(&name);
    if ServiceEntry::service_of(&key) != Some(&name) {
        return Err(RegisterError::InvalidName(service.to_owned()));
    }
    Ok(key)
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Catalog").finish_non_exhaustive()
    }
}
