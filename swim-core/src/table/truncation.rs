//! Chooses what a row keeps of metadata that is too long for it.
//!
//! This works on the encoded strings, because validating their text would cost 700 bytes of flash.
//! [`Tags::decode`](crate::Tags::decode) does that when the application reads the result.
//!
//! Rule in `PROTOCOL.md`: **Truncation**.

use crate::storage::Metadata;
use crate::tags::FORMAT_MARKER;

/// Stands in for a name that does not fit, because the format needs one in front of the tags.
const PLACEHOLDER_NAME: &[u8] = &[FORMAT_MARKER, 1, b'_'];

/// Returns the name and the whole tags of `metadata` that fit into `max_len` bytes. The tags with
/// one of the `needed` keys get their space first, and then those whose keys `held` has, of which
/// those that have grown come last. Metadata in another format has no parts, so nothing is kept.
pub(super) fn truncate<M: Metadata>(
    metadata: &[u8],
    held: &[u8],
    needed: &[&str],
    max_len: usize,
) -> Option<M> {
    let (name, tags) = split_name(metadata)?;
    let name = if name.len() <= max_len { name } else { PLACEHOLDER_NAME };
    let space = max_len.checked_sub(name.len())?;
    let mut kept = M::default();
    kept.append(name);

    // The tags must stay sorted, so all passes but the last only find the space for the next rank.
    let mut budgets = [space, 0, 0, 0];
    for pass in 1..=budgets.len() {
        let (mut tags, mut held) = (tags, split_name(held).unwrap_or_default().1);
        while !tags.is_empty() {
            let (key, tag) = take_tag(&mut tags)?;
            let [for_needed, for_held, for_grown, for_new] = &mut budgets;
            let budget = match skip_to_key(&mut held, key) {
                _ if needed.iter().any(|needed| needed.as_bytes() == key) => for_needed,
                Some(held_len) if tag.len() <= held_len => for_held,
                Some(_) => for_grown,
                None => for_new,
            };
            let Some(rest) = budget.checked_sub(tag.len()) else { continue };
            *budget = rest;
            if pass == budgets.len() {
                kept.append(tag);
            }
        }
        let [for_needed, for_held, for_grown, _] = budgets;
        budgets = [space, for_needed, for_held, for_grown];
    }
    Some(kept)
}

/// Splits metadata into the marker with the name, and the tags.
fn split_name(metadata: &[u8]) -> Option<(&[u8], &[u8])> {
    let &[FORMAT_MARKER, len, ..] = metadata else { return None };
    metadata.split_at_checked(usize::from(len).saturating_add(2))
}

/// Removes the first tag, and returns its key and its encoding.
fn take_tag<'a>(tags: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (&key_len, rest) = tags.split_first()?;
    let (key, rest) = rest.split_at_checked(key_len.into())?;
    let len = key.len().saturating_add((*rest.first()?).into()).saturating_add(2);
    Some((key, tags.split_off(..len)?))
}

/// Removes the tags that sort before `key`, and returns the length of the tag with that key.
fn skip_to_key(tags: &mut &[u8], key: &[u8]) -> Option<usize> {
    let mut rest = *tags;
    loop {
        let (next, tag) = take_tag(&mut rest)?;
        if next >= key {
            return (next == key).then_some(tag.len());
        }
        *tags = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tags::TagsBuf;

    /// Encodes text such as `db-1 role=db`.
    fn encode(text: &str) -> heapless::Vec<u8, 128> {
        let mut words = text.split(' ');
        let mut tags = TagsBuf::<128>::new(words.next().unwrap()).unwrap();
        for (key, value) in words.filter_map(|tag| tag.split_once('=')) {
            tags.set(key, value).unwrap();
        }
        heapless::Vec::from_slice(tags.as_bytes()).unwrap()
    }

    #[test]
    fn needed_tags_come_before_held_ones_and_those_before_new_ones() {
        // The name takes 4 bytes, and each tag 8.
        let metadata = encode("db app=web role=db zone=eu");
        for (held, needed, max_len, expected) in [
            ("db", &[][..], 27, "db app=web role=db"),
            ("db role=db zone=us", &[], 27, "db role=db zone=eu"),
            ("db role=db", &[], 20, "db app=web role=db"),
            ("db app=w role=db", &[], 19, "db role=db"),
            ("db role=d", &[], 19, "db role=db"),
            ("db role=db", &[], 19, "db role=db"),
            ("db", &["zone", "role"], 20, "db role=db zone=eu"),
            ("db app=web role=db", &["zone"], 20, "db app=web zone=eu"),
            ("db role=db", &["role"], 11, "db"),
        ] {
            let kept = truncate(&metadata, &encode(held), needed, max_len);
            assert_eq!(kept, Some(encode(expected)), "{held}, {needed:?}, {max_len}");
        }
    }

    #[test]
    fn a_long_name_or_tag_does_not_cost_the_tags_that_fit() {
        let kept = |text, max_len| truncate(&encode(text), b"", &[], max_len);
        assert_eq!(kept("db a=0123456789 role=db", 12), Some(encode("db role=db")));
        assert_eq!(kept("ip-10-0-0-1.internal role=db", 12), Some(encode("_ role=db")));
        assert_eq!(kept("db role=db", 2), None);
    }

    #[test]
    fn nothing_is_kept_of_another_format() {
        for metadata in [b"0123456789", b"\xa1\x01a\x01k\x01v\x09k\x00"] {
            assert_eq!(truncate::<heapless::Vec<u8, 8>>(metadata, b"", &[], 8), None);
        }
    }
}
