//! The latest version of each value, and which versions stay if there are too many.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use super::version::{Borrowed, HORIZON, VALUES_LEN_MAX, Version};
use crate::entries::CARRIERS_LEN_MAX;

/// The values that a member keeps, in bytes. Twice what a writer accepts: both sides of a cut can
/// fill the room, and neither loses a value.
const VALUES_KEPT_MAX: usize = 2 * VALUES_LEN_MAX;
/// The tombstones that a member keeps, in bytes. More than a writer accepts, so only writers that
/// do not see each other's tombstones can exceed it.
const REMOVALS_KEPT_MAX: usize = CARRIERS_LEN_MAX - VALUES_KEPT_MAX;

/// Versions by key, of which not all may fit.
pub(super) type Candidates<'c> = BTreeMap<&'c str, Borrowed<'c>>;

#[derive(Debug, Default)]
pub(super) struct Table {
    versions: BTreeMap<Arc<str>, Version>,
    usage: Usage,
    revision: u64,
}

/// What the versions take of the room. The horizon takes nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub values: usize,
    pub values_len: usize,
    pub removals: usize,
    pub removals_len: usize,
}

impl Table {
    pub(super) fn get(&self, key: &str) -> Option<&Version> {
        self.versions.get(key)
    }

    /// The versions whose keys begin with `prefix`, in the order of the keys. The horizon is one.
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

    pub(super) const fn usage(&self) -> Usage {
        self.usage
    }

    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    /// The time of the latest removal that the cluster has forgotten, or 0.
    pub(super) fn horizon(&self) -> u64 {
        self.get(HORIZON).map_or(0, |horizon| horizon.time)
    }

    /// The usage with these versions in the place of the present ones. No key may be repeated.
    pub(super) fn usage_with<'v>(
        &self,
        versions: impl IntoIterator<Item = (&'v str, Borrowed<'v>)>,
    ) -> Usage {
        let mut usage = self.usage;
        for (key, version) in versions {
            if let Some(former) = self.get(key) {
                usage.count(key, former.borrowed(), usize::saturating_sub);
            }
            usage.count(key, version, usize::saturating_add);
        }
        usage
    }

    /// Replaces a version, or forgets it. The caller has checked the room.
    pub(super) fn set(&mut self, key: &str, version: Option<Version>) {
        if let Some(former) = self.versions.remove(key) {
            self.usage.count(key, former.borrowed(), usize::saturating_sub);
        }
        if let Some(version) = version {
            self.usage.count(key, version.borrowed(), usize::saturating_add);
            self.versions.insert(key.into(), version);
        }
        self.note_change();
    }

    pub(super) const fn note_change(&mut self) {
        self.revision = self.revision.wrapping_add(1);
    }

    /// What must change so that the table has exactly these versions.
    pub(super) fn differences(&self, wanted: &Candidates<'_>) -> Vec<(Arc<str>, Option<Version>)> {
        let mut differences = Vec::new();
        for key in self.versions.keys().filter(|key| !wanted.contains_key(&***key)) {
            differences.push((Arc::clone(key), None));
        }
        for (key, version) in wanted {
            if self.get(key).map(Version::borrowed) != Some(*version) {
                differences.push(((*key).into(), Some(version.to_version())));
            }
        }
        differences
    }
}

impl Usage {
    /// Whether a member can hold so much, until it [selects](select).
    pub(super) const fn can_be_held(self) -> bool {
        self.values_len.saturating_add(self.removals_len) <= CARRIERS_LEN_MAX
    }

    /// Whether [`select`] would leave versions out.
    pub(super) const fn is_crowded(self) -> bool {
        self.values_len > VALUES_KEPT_MAX || self.removals_len > REMOVALS_KEPT_MAX
    }

    fn count(&mut self, key: &str, version: Borrowed<'_>, change: fn(usize, usize) -> usize) {
        if key == HORIZON {
            return;
        }
        let (count, len) = match version.value {
            Some(_) => (&mut self.values, &mut self.values_len),
            None => (&mut self.removals, &mut self.removals_len),
        };
        *count = change(*count, 1);
        *len = change(*len, version.len(key));
    }
}

/// Leaves out what does not fit, and returns whether there was any. The result depends on the
/// candidates alone, so all members keep the same versions.
///
/// The writer that takes the most room loses first: its latest values, and its oldest removals.
pub(super) fn select(candidates: &mut Candidates<'_>) -> bool {
    let count = candidates.len();
    let mut values = Vec::new();
    let mut removals = Vec::new();
    for (key, version) in candidates.iter().filter(|(key, _)| **key != HORIZON) {
        let writer = version.writer.number();
        let len = version.len(key);
        match version.value {
            Some(_) => values.push(Ranked { writer, order: version.time, key, len }),
            // Inverted: a writer keeps its latest removals.
            None => removals.push(Ranked { writer, order: !version.time, key, len }),
        }
    }
    for (versions, len_max) in [(values, VALUES_KEPT_MAX), (removals, REMOVALS_KEPT_MAX)] {
        let mut total = 0usize;
        for Share { key, len, .. } in by_share(versions) {
            total = total.saturating_add(len);
            if total > len_max {
                candidates.remove(key);
            }
        }
    }
    candidates.len() < count
}

/// A version among those of its writer, which loses the greatest `order` first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Ranked<'c> {
    writer: u64,
    order: u64,
    key: &'c str,
    len: usize,
}

/// A version, and the room that its writer takes if it keeps this one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Share<'c> {
    share: usize,
    key: &'c str,
    len: usize,
}

/// The smallest shares first.
fn by_share(mut versions: Vec<Ranked<'_>>) -> Vec<Share<'_>> {
    versions.sort_unstable();
    let mut shares = Vec::new();
    for of_writer in versions.chunk_by(|one, next| one.writer == next.writer) {
        let mut share = 0usize;
        for &Ranked { key, len, .. } in of_writer {
            share = share.saturating_add(len);
            shares.push(Share { share, key, len });
        }
    }
    shares.sort_unstable();
    shares
}
