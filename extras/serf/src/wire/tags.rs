//! The tags of a member, as the metadata of memberlist.

use super::msgpack::{Items, Reader, Value, Writer};

/// The first byte of tags. Very old releases had only a role, without it.
const TAGS: u8 = 0xff;

/// The tags in encoded metadata. Invalid ones are left out.
pub(crate) fn read(meta: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    let value = match meta.split_first() {
        Some((&TAGS, map)) => Reader(map).value().ok(),
        _ => None,
    };
    let map = if let Some(Value::Map(map)) = value { map } else { Items::default() };
    map.pairs().filter_map(|(key, value)| Some((key.text().ok()?, value.text().ok()?)))
}

/// The value of a key. One that is there twice has the last of its values.
pub(crate) fn get<'a>(meta: &'a [u8], key: &str) -> Option<&'a str> {
    read(meta).filter(|(known, _)| *known == key).last().map(|(_, value)| value)
}

/// Writes tags as metadata.
pub(crate) fn write<'a>(
    writer: &mut Writer<'_>,
    tags: impl ExactSizeIterator<Item = (&'a str, &'a str)>,
) {
    writer.byte(TAGS).map(tags.len());
    for (key, value) in tags {
        writer.text(key).text(value);
    }
}
