//! The encoding of records. A record is a batch of changes to state entries that is applied
//! atomically.

use serde::{Deserialize, Serialize};

/// The maximum length of a state entry's key, in bytes.
pub const MAX_KEY_LEN: usize = 255;

/// A change to one key: either a new value or a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryUpdate<'r> {
    /// The key, which is 1 to 255 bytes long.
    pub key: &'r str,
    /// The new value, or `None` to remove the entry.
    pub value: Option<&'r [u8]>,
}

/// Decodes the entries in an [`Event::Record`](swim_messages::Event::Record). The iterator stops at
/// the first malformed entry.
///
/// ```
/// use swim_state::{EntryUpdate, decode_record, encode_record};
///
/// let entries = [EntryUpdate { key: "grpc", value: Some(b"10.0.0.7:5000") }];
/// let mut buffer = [0; 64];
/// let record = encode_record(entries, &mut buffer).unwrap();
/// assert!(decode_record(record).eq(entries));
/// ```
pub fn decode_record(mut record: &[u8]) -> impl Iterator<Item = EntryUpdate<'_>> {
    core::iter::from_fn(move || {
        let (entry, rest) = postcard::take_from_bytes::<EntryUpdate<'_>>(record).ok()?;
        record = rest;
        Some(entry).filter(|entry| is_valid_key(entry.key))
    })
}

/// Encodes `entries` as a record in `buffer`, and returns the encoded bytes. Returns `None` if the
/// record does not fit.
pub fn encode_record<'r, 'b>(
    entries: impl IntoIterator<Item = EntryUpdate<'r>>,
    buffer: &'b mut [u8],
) -> Option<&'b [u8]> {
    let mut len = 0usize;
    for entry in entries {
        let remaining = buffer.get_mut(len..)?;
        len = len.saturating_add(postcard::to_slice(&entry, remaining).ok()?.len());
    }
    buffer.get(..len)
}

/// Returns whether `key` has a valid length for a state entry.
pub(crate) fn is_valid_key(key: &str) -> bool {
    (1..=MAX_KEY_LEN).contains(&key.len())
}
