//! Encodes and decodes a member's tags, which Serf stores in memberlist's node metadata.

use super::msgpack::{Reader, Value, ValueSeq, Writer};

/// The magic byte that precedes encoded tags. Very old Serf releases stored only a role, without
/// this byte.
const TAG_MAGIC_BYTE: u8 = 0xff;

/// Returns the tags in the encoded metadata, skipping invalid entries.
pub(crate) fn read(meta: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    let value = match meta.split_first() {
        Some((&TAG_MAGIC_BYTE, map)) => Reader(map).read_value().ok(),
        _ => None,
    };
    let map = if let Some(Value::Map(map)) = value { map } else { ValueSeq::default() };
    map.pairs().filter_map(|(key, value)| Some((key.as_str().ok()?, value.as_str().ok()?)))
}

/// Returns the value of the tag `key`. If the key appears more than once, the last value wins.
pub(crate) fn get<'a>(meta: &'a [u8], key: &str) -> Option<&'a str> {
    read(meta).filter(|(known, _)| *known == key).last().map(|(_, value)| value)
}

/// Encodes tags as node metadata.
pub(crate) fn write<'a>(
    writer: &mut Writer<'_>,
    tags: impl ExactSizeIterator<Item = (&'a str, &'a str)>,
) {
    writer.byte(TAG_MAGIC_BYTE).map(tags.len());
    for (key, value) in tags {
        writer.string(key).string(value);
    }
}
