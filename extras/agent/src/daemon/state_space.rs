//! Shares the size limit of the per-node state among the agent's entries.
//!
//! A service instance holds the space for its longest status from its registration on, so that it
//! can always report a failure or maintenance. Its texts, the reasons and the outputs of checks,
//! use only what is left, and give way to any other entry.
//!
//! Saved instances can lack that space, because a release or a configuration with other sizes has
//! accepted them. Such an instance is withdrawn while its failure does not fit.

use std::collections::BTreeMap;
use std::sync::Arc;

use swim_cluster::config::EntryOptions;
use swim_cluster::services::{Catalog, CheckStatus, ServiceEntry};
use tokio::sync::Mutex;

/// The prefix of the failure reason of a service that is in maintenance.
pub const MAINTENANCE_REASON_PREFIX: &str = "maintenance";
const MAX_LEN: usize = EntryOptions::new().max_local_len;
/// What an entry counts as besides its key and value. See [`EntryOptions::max_local_len`].
const ENTRY_OVERHEAD: usize = 8;

/// Entries to set, and with `None`, to remove.
pub type EntryChanges = BTreeMap<String, Option<StateEntry>>;

/// The value of a state entry, and the space that it needs.
pub struct StateEntry {
    value: Vec<u8>,
    /// The same without texts, if it has any.
    status: Option<Vec<u8>>,
    /// The length of the shortest and of the longest status.
    min_len: usize,
    max_len: usize,
}

/// Publishes all of the agent's state entries. Clones share the same state.
#[derive(Clone)]
pub struct StateSpace {
    catalog: Catalog,
    ledger: Arc<Mutex<Ledger>>,
}

/// All lengths include the key and the overhead.
#[derive(Default)]
struct Ledger {
    reservations: BTreeMap<String, Reservation>,
    /// The entries that are longer than their reservation.
    overruns: BTreeMap<String, Overrun>,
    reserved_len: usize,
    overrun_len: usize,
}

#[derive(Clone, Copy, Default)]
struct Reservation {
    len: usize,
    wanted_len: usize,
}

struct Overrun {
    len: usize,
    /// What to publish if the space is needed, or `None` to withdraw the entry.
    shortened: Option<Vec<u8>>,
}

/// An update, and its effect on the [`Ledger`].
#[derive(Default)]
struct Plan {
    values: Vec<(String, Option<Vec<u8>>)>,
    reservations: BTreeMap<String, Reservation>,
    overruns: Vec<(String, Overrun)>,
    reserved_len: usize,
    overrun_len: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Change,
    /// An earlier run has accepted the entries, so they are not refused for their status.
    Start,
}

impl StateEntry {
    pub fn plain(value: impl Into<Vec<u8>>) -> Self {
        let value = value.into();
        Self { min_len: value.len(), max_len: value.len(), status: None, value }
    }

    pub fn instance(mut entry: ServiceEntry) -> Self {
        let value = entry.to_string().into_bytes();
        entry.checks.iter_mut().for_each(|check| check.output.clear());
        // Clients take an empty reason for none.
        let reason = if entry.in_maintenance { MAINTENANCE_REASON_PREFIX } else { "unhealthy" };
        entry.failing = entry.failing.map(|_| reason.to_owned());
        let status = Some(entry.to_string().into_bytes()).filter(|status| *status != value);
        let mut len_with = |status, in_maintenance: bool| {
            entry.checks.iter_mut().for_each(|check| check.status = status);
            (entry.in_maintenance, entry.on_probation) = (in_maintenance, false);
            entry.failing = in_maintenance.then(|| MAINTENANCE_REASON_PREFIX.to_owned());
            entry.to_string().len()
        };
        let (min_len, max_len) =
            (len_with(CheckStatus::Passing, false), len_with(CheckStatus::Critical, true));
        Self { value, status, min_len, max_len }
    }
}

impl StateSpace {
    pub fn new(catalog: Catalog) -> Self {
        Self { catalog, ledger: Arc::default() }
    }

    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Publishes the first entries of this run.
    ///
    /// # Errors
    ///
    /// Returns the reason if an entry is invalid, or if they do not fit even while all are healthy.
    pub async fn start(&self, entries: EntryChanges) -> Result<(), String> {
        self.publish(entries, Origin::Start).await?;
        let ledger = self.ledger.lock().await;
        let count = ledger.reservations.values().filter(|it| it.len < it.wanted_len).count();
        if count > 0 {
            tracing::warn!(
                "the state has no room for the failures of {count} instances, so they are unlisted \
                 while they are unhealthy; remove some services or entries"
            );
        }
        Ok(())
    }

    /// Applies `changes` in one update. A new status of an instance always fits.
    ///
    /// # Errors
    ///
    /// Returns the reason if an entry is invalid or does not fit, or if the agent has stopped.
    /// Nothing is changed then.
    pub async fn update(&self, changes: EntryChanges) -> Result<(), String> {
        self.publish(changes, Origin::Change).await
    }

    /// Returns the error that [`update`](Self::update) would return for lack of space.
    pub async fn validate(&self, changes: &EntryChanges) -> Result<(), String> {
        self.ledger.lock().await.reserve(changes, Origin::Change).map(drop)
    }

    async fn publish(&self, changes: EntryChanges, origin: Origin) -> Result<(), String> {
        let mut ledger = Arc::clone(&self.ledger).lock_owned().await;
        let mut plan = ledger.plan(&changes, origin, true)?;
        // The part of the catalog that registrations leave free is only enough for statuses.
        let has_texts = changes.values().flatten().any(|entry| entry.status.is_some());
        if has_texts && self.catalog.validate_update(&plan.values).is_err() {
            plan = ledger.plan(&changes, origin, false)?;
        }
        let entries = self.catalog.swim().entries();
        // The ledger must follow the update, even if the caller is canceled.
        let published = tokio::spawn(async move {
            let values = plan.values.iter().map(|(key, value)| (key, value.as_ref()));
            entries.update(values).await.map_err(|error| error.to_string())?;
            ledger.record(&changes, plan);
            Ok(())
        });
        published.await.map_err(|error| error.to_string())?
    }
}

impl Ledger {
    fn plan(
        &self,
        changes: &EntryChanges,
        origin: Origin,
        has_texts: bool,
    ) -> Result<Plan, String> {
        let mut plan = self.reserve(changes, origin)?;
        let replaced = changes.keys().filter_map(|key| self.overruns.get(key));
        plan.overrun_len = self.overrun_len - replaced.map(|it| it.len).sum::<usize>();
        let mut others = self.overruns.iter().filter(|(key, _)| !changes.contains_key(*key));
        while plan.reserved_len + plan.overrun_len > MAX_LEN
            && let Some((key, overrun)) = others.next()
        {
            plan.values.push((key.clone(), overrun.shortened.clone()));
            plan.overrun_len -= overrun.len;
        }
        for (key, entry) in changes {
            let value = entry.as_ref().and_then(|entry| plan.choose_value(key, entry, has_texts));
            plan.values.push((key.clone(), value));
        }
        Ok(plan)
    }

    /// Returns a plan that has only the reservations.
    fn reserve(&self, changes: &EntryChanges, origin: Origin) -> Result<Plan, String> {
        let mut plan = Plan { reserved_len: self.reserved_len, ..Plan::default() };
        for (key, entry) in changes {
            let before = self.reservations.get(key).copied().unwrap_or_default();
            plan.reserved_len -= before.len;
            let Some(entry) = entry else { continue };
            let wanted_len = entry_len(key, entry.max_len);
            let len = match origin == Origin::Start || wanted_len <= before.wanted_len {
                true => before.len.clamp(entry_len(key, entry.min_len), wanted_len),
                false => wanted_len,
            };
            plan.reserved_len += len;
            plan.reservations.insert(key.clone(), Reservation { len, wanted_len });
        }
        if plan.reserved_len > MAX_LEN {
            return Err(format!(
                "the state would grow to {} bytes, including the room for the status of services; \
                 the maximum is {MAX_LEN}",
                plan.reserved_len
            ));
        }
        for Reservation { len, wanted_len } in plan.reservations.values_mut() {
            if plan.reserved_len + (*wanted_len - *len) <= MAX_LEN {
                plan.reserved_len += *wanted_len - *len;
                *len = *wanted_len;
            }
        }
        Ok(plan)
    }

    fn record(&mut self, changes: &EntryChanges, plan: Plan) {
        changes.keys().for_each(|key| _ = self.reservations.remove(key));
        plan.values.iter().for_each(|(key, _)| _ = self.overruns.remove(key));
        self.reservations.extend(plan.reservations);
        self.overruns.extend(plan.overruns);
        (self.reserved_len, self.overrun_len) = (plan.reserved_len, plan.overrun_len);
    }
}

impl Plan {
    /// Returns the most detailed form of `entry` that fits, and takes the space for it.
    fn choose_value(&mut self, key: &str, entry: &StateEntry, has_texts: bool) -> Option<Vec<u8>> {
        let reserved_len = self.reservations.get(key)?.len;
        let overrun_len = |value: &[u8]| entry_len(key, value.len()).saturating_sub(reserved_len);
        let status = entry.status.as_ref().unwrap_or(&entry.value);
        // Readers ignore an instance that is too long.
        let whole = Some(&entry.value).filter(|it| has_texts && it.len() <= ServiceEntry::MAX_LEN);
        let free_len = MAX_LEN - self.reserved_len - self.overrun_len;
        let value = whole.into_iter().chain([status]).find(|it| overrun_len(it) <= free_len)?;
        let len = overrun_len(value);
        if len > 0 {
            let shortened = (overrun_len(status) == 0).then(|| status.clone());
            self.overruns.push((key.to_owned(), Overrun { len, shortened }));
            self.overrun_len += len;
        }
        Some(value.clone())
    }
}

const fn entry_len(key: &str, value_len: usize) -> usize {
    key.len() + value_len + ENTRY_OVERHEAD
}

#[cfg(test)]
mod tests;
