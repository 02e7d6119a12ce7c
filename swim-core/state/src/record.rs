//! Records: changes of a state that take effect together.

use serde::{Deserialize, Serialize};

/// The maximum length of a key, in bytes.
pub const KEY_LEN_MAX: usize = 255;
/// The beginning of the keys of *carriers*: entries that carry values of the cluster.
#[cfg(feature = "alloc")]
pub(crate) const CARRIER_PREFIX: &str = "=";

/// A key with its value, or its removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry<'r> {
    /// The key: 1 to 255 bytes. Entries whose keys begin with `=` carry values of the cluster.
    pub key: &'r str,
    /// Any bytes. `None` removes the entry.
    pub value: Option<&'r [u8]>,
}

/// The entries of an [`Event::Record`](swim_messages::Event::Record). Ends at the first one that
/// cannot be read.
///
/// ```
/// use swim_state::{Entry, read, write};
///
/// let entries = [Entry { key: "grpc", value: Some(b"10.0.0.7:5000") }];
/// let mut buffer = [0; 64];
/// let record = write(entries, &mut buffer).unwrap();
/// assert!(read(record).eq(entries));
/// ```
pub fn read(mut record: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    core::iter::from_fn(move || {
        let (entry, rest) = postcard::take_from_bytes::<Entry<'_>>(record).ok()?;
        record = rest;
        Some(entry).filter(|entry| is_key(entry.key))
    })
}

/// Writes a record into `buffer`. `None` if it does not fit.
pub fn write<'r, 'b>(
    entries: impl IntoIterator<Item = Entry<'r>>,
    buffer: &'b mut [u8],
) -> Option<&'b [u8]> {
    let mut len = 0usize;
    for entry in entries {
        let room = buffer.get_mut(len..)?;
        len = len.saturating_add(postcard::to_slice(&entry, room).ok()?.len());
    }
    buffer.get(..len)
}

/// Whether an entry can have this key.
pub(crate) fn is_key(key: &str) -> bool {
    (1..=KEY_LEN_MAX).contains(&key.len())
}
