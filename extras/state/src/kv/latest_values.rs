//! The table of the latest version of each key, and the eviction policy for when it is over
//! capacity.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use super::versioned_value::{HORIZON_KEY, MAX_KV_STORE_LEN, Version, VersionRef};
use crate::entry_map::MAX_REPLICA_ENTRIES_LEN;

/// The maximum total size of the values that a node keeps, in bytes. The limit is twice the
/// capacity that a writer enforces, so that both sides of a partition can fill the store without
/// losing a value when the partition heals.
const MAX_KEPT_VALUES_LEN: usize = 2 * MAX_KV_STORE_LEN;
/// The maximum total size of the tombstones that a node keeps, in bytes. Each writer enforces a
/// lower limit, so this one can only be exceeded by writers that do not see each other's
/// tombstones.
const MAX_KEPT_TOMBSTONES_LEN: usize = MAX_REPLICA_ENTRIES_LEN - MAX_KEPT_VALUES_LEN;

/// The versions to store in the table, by key, before any are evicted for lack of space.
pub(super) type CandidateVersions<'c> = BTreeMap<&'c str, VersionRef<'c>>;

#[derive(Debug, Default)]
pub(super) struct LatestValueTable {
    versions: BTreeMap<Arc<str>, Version>,
    usage: TableUsage,
    revision: u64,
}

/// The number and total size of the values and tombstones in a table, excluding the special
/// tombstone that marks the latest purge.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TableUsage {
    pub values: usize,
    pub values_len: usize,
    pub tombstones: usize,
    pub tombstones_len: usize,
}

impl LatestValueTable {
    pub(super) fn get(&self, key: &str) -> Option<&Version> {
        self.versions.get(key)
    }

    /// Returns the versions whose keys start with `prefix`, in key order, including the special
    /// tombstone that marks the latest purge.
    pub(super) fn iter<'t>(
        &'t self,
        prefix: &'t str,
    ) -> impl Iterator<Item = (&'t Arc<str>, &'t Version)> {
        let range = (Bound::Included(prefix), Bound::Unbounded);
        self.versions.range::<str, _>(range).take_while(move |(key, _)| key.starts_with(prefix))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    pub(super) const fn usage(&self) -> TableUsage {
        self.usage
    }

    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the timestamp of the newest tombstone that the cluster has purged, or 0 if it has
    /// purged none.
    pub(super) fn tombstone_horizon(&self) -> u64 {
        self.get(HORIZON_KEY).map_or(0, |tombstone_horizon| tombstone_horizon.time)
    }

    /// Returns what the usage would be if `versions` replaced the current versions of their keys.
    /// The keys must be distinct.
    pub(super) fn projected_usage<'v>(
        &self,
        versions: impl IntoIterator<Item = (&'v str, VersionRef<'v>)>,
    ) -> TableUsage {
        let mut usage = self.usage;
        for (key, version) in versions {
            if let Some(previous) = self.get(key) {
                usage.adjust_totals(key, previous.borrowed(), usize::saturating_sub);
            }
            usage.adjust_totals(key, version, usize::saturating_add);
        }
        usage
    }

    /// Replaces the version of `key`, or removes it if `version` is `None`. The caller must have
    /// checked the capacity.
    pub(super) fn set(&mut self, key: &str, version: Option<Version>) {
        if let Some(previous) = self.versions.remove(key) {
            self.usage.adjust_totals(key, previous.borrowed(), usize::saturating_sub);
        }
        if let Some(version) = version {
            self.usage.adjust_totals(key, version.borrowed(), usize::saturating_add);
            self.versions.insert(key.into(), version);
        }
        self.bump_revision();
    }

    pub(super) const fn bump_revision(&mut self) {
        self.revision = self.revision.wrapping_add(1);
    }

    /// Returns the changes needed for the table to contain exactly the `wanted` versions.
    pub(super) fn diff(&self, wanted: &CandidateVersions<'_>) -> Vec<(Arc<str>, Option<Version>)> {
        let mut diff = Vec::new();
        for key in self.versions.keys().filter(|key| !wanted.contains_key(&***key)) {
            diff.push((Arc::clone(key), None));
        }
        for (key, version) in wanted {
            if self.get(key).map(Version::borrowed) != Some(*version) {
                diff.push(((*key).into(), Some(version.to_version())));
            }
        }
        diff
    }
}

impl TableUsage {
    /// Returns whether the usage is within the hard limit. The table may grow up to this limit
    /// between two runs of [`evict_excess`].
    pub(super) const fn is_within_hard_limit(self) -> bool {
        self.values_len.saturating_add(self.tombstones_len) <= MAX_REPLICA_ENTRIES_LEN
    }

    /// Returns whether [`evict_excess`] would evict any versions.
    pub(super) const fn needs_eviction(self) -> bool {
        self.values_len > MAX_KEPT_VALUES_LEN || self.tombstones_len > MAX_KEPT_TOMBSTONES_LEN
    }

    fn adjust_totals(
        &mut self,
        key: &str,
        version: VersionRef<'_>,
        change: fn(usize, usize) -> usize,
    ) {
        if key == HORIZON_KEY {
            return;
        }
        let (count, len) = match version.value {
            Some(_) => (&mut self.values, &mut self.values_len),
            None => (&mut self.tombstones, &mut self.tombstones_len),
        };
        *count = change(*count, 1);
        *len = change(*len, version.len(key));
    }
}

/// Removes the candidates that do not fit, and returns whether any were removed. The result depends
/// only on the candidates, so all members keep the same versions.
///
/// Eviction starts with the writer that uses the most space, and removes that writer's newest
/// values and oldest tombstones.
pub(super) fn evict_excess(candidates: &mut CandidateVersions<'_>) -> bool {
    let count = candidates.len();
    let mut values = Vec::new();
    let mut tombstones = Vec::new();
    for (key, version) in candidates.iter().filter(|(key, _)| **key != HORIZON_KEY) {
        let writer = version.writer.number();
        let len = version.len(key);
        match version.value {
            Some(_) => values.push(EvictionCandidate { writer, order: version.time, key, len }),
            // Invert the order so that a writer keeps its newest tombstones.
            None => tombstones.push(EvictionCandidate { writer, order: !version.time, key, len }),
        }
    }
    for (versions, max_len) in
        [(values, MAX_KEPT_VALUES_LEN), (tombstones, MAX_KEPT_TOMBSTONES_LEN)]
    {
        let mut total = 0usize;
        for CumulativeWriterUsage { key, len, .. } in sort_by_cumulative_usage(versions) {
            total = total.saturating_add(len);
            if total > max_len {
                candidates.remove(key);
            }
        }
    }
    candidates.len() < count
}

/// A version with its sort key for eviction. Each writer loses the version with the greatest
/// `order` first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EvictionCandidate<'c> {
    writer: u64,
    order: u64,
    key: &'c str,
    len: usize,
}

/// A version of a KV value, with a running total of the space used by its writer's versions up to
/// and including this one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CumulativeWriterUsage<'c> {
    writer_total: usize,
    key: &'c str,
    len: usize,
}

/// Returns the versions sorted by their writer's cumulative usage, smallest first.
fn sort_by_cumulative_usage(
    mut versions: Vec<EvictionCandidate<'_>>,
) -> Vec<CumulativeWriterUsage<'_>> {
    versions.sort_unstable();
    let mut shares = Vec::new();
    for writer_versions in versions.chunk_by(|one, next| one.writer == next.writer) {
        let mut writer_total = 0usize;
        for &EvictionCandidate { key, len, .. } in writer_versions {
            writer_total = writer_total.saturating_add(len);
            shares.push(CumulativeWriterUsage { writer_total, key, len });
        }
    }
    shares.sort_unstable();
    shares
}
