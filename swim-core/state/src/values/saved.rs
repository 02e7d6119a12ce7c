//! The values of a member between two runs, and what becomes of old ones.
//!
//! The bytes are the time of saving, as 8 bytes of milliseconds since 1970 (little endian), and
//! then the carriers of all versions, as in a record of the state.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::table::Table;
use super::version::{Borrowed, HORIZON, Version, carrier_name};
use crate::entries::entry_len;
use crate::record::{CARRIER_PREFIX, Entry, is_key, write};

/// Saved values cannot be read. None of them was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the values are damaged")]
pub struct DamagedValues;

/// The keys and versions in the result of [`Values::save`](super::Values::save), without
/// tombstones, in the order of the keys.
///
/// # Errors
///
/// The bytes are damaged.
pub fn read_saved_values(bytes: &[u8]) -> Result<Vec<(&str, Version)>, DamagedValues> {
    let versions = Saved::read(bytes).ok_or(DamagedValues)?.versions.into_iter();
    let values = versions.filter(|(key, version)| *key != HORIZON && version.value.is_some());
    Ok(values.map(|(key, version)| (key, version.to_version())).collect())
}

/// What saved bytes have.
pub(super) struct Saved<'s> {
    pub saved_at: u64,
    pub versions: Vec<(&'s str, Borrowed<'s>)>,
}

/// Values that were saved so long ago that the cluster may have removed them, and forgotten that.
/// The member reads them, but does not pass them on before it knows.
#[derive(Debug)]
pub(super) struct OldValues {
    /// The keys of which no other member has shown a version yet.
    pub keys: BTreeSet<Arc<str>>,
    pub saved_at: u64,
    /// The horizon that was saved with them.
    pub horizon: u64,
}

impl<'s> Saved<'s> {
    pub(super) fn read(bytes: &'s [u8]) -> Option<Self> {
        let (saved_at, mut rest) = bytes.split_first_chunk()?;
        let mut versions = Vec::new();
        while !rest.is_empty() {
            let (entry, following) = postcard::take_from_bytes::<Entry<'_>>(rest).ok()?;
            if !is_key(entry.key) {
                return None;
            }
            versions.push((entry.key.strip_prefix(CARRIER_PREFIX)?, Borrowed::read(entry.value?)?));
            rest = following;
        }
        Some(Self { saved_at: u64::from_le_bytes(*saved_at), versions })
    }

    pub(super) fn write(table: &Table, saved_at: u64, horizon: u64) -> Vec<u8> {
        let mut bytes = saved_at.to_le_bytes().to_vec();
        let mut buffer = Vec::new();
        for (key, version) in table.iter("") {
            let name = carrier_name(key);
            let mut version = version.borrowed();
            if **key == *HORIZON {
                version.time = horizon;
            }
            let carrier = version.write();
            buffer.resize(entry_len(&name, &carrier), 0);
            let entry = Entry { key: &name, value: Some(&carrier) };
            bytes.extend_from_slice(write([entry], &mut buffer).unwrap_or_default());
        }
        bytes
    }
}

impl OldValues {
    /// Whether the cluster may have removed a value, and forgotten that since it was saved. If the
    /// whole cluster was off meanwhile, it has forgotten nothing.
    pub(super) fn may_be_removed(&self, version: &Version, table: &Table) -> bool {
        // A removal is later than the value that it has replaced, whatever the clocks show.
        table.horizon() > self.horizon.max(version.time)
    }
}
