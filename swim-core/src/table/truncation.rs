//! Chooses what a row keeps of metadata that is too long for it.
//!
//! Rule in `PROTOCOL.md`: **Truncation**.

use crate::storage::Metadata;
use crate::tags::{FORMAT_MARKER, Tags};

/// Stands in for a name that does not fit, because the format needs one in front of the tags.
const PLACEHOLDER_NAME: &str = "_";

/// Returns the name and the whole tags of `metadata` that fit into `max_len` bytes. The tags with
/// one of the `needed` keys get their space first, and then those whose keys `held` has. Metadata
/// in another format has no parts, so nothing of it is kept.
pub(super) fn truncate<M: Metadata>(
    metadata: &[u8],
    held: &[u8],
    needed: &[&str],
    max_len: usize,
) -> M {
    let mut kept = M::default();
    let Some(tags) = Tags::decode(metadata) else { return kept };
    let name = Some(tags.name()).filter(|name| encoded_len(name) < max_len);
    let name = name.unwrap_or(PLACEHOLDER_NAME);
    let Some(space) = max_len.checked_sub(encoded_len(name).saturating_add(1)) else { return kept };
    kept.append(&[FORMAT_MARKER]);
    append_string(&mut kept, name);

    // The tags must stay sorted, so the first two passes only find the space for the next rank.
    let mut budgets = [space, 0, 0];
    for is_last_pass in [false, false, true] {
        let [mut for_needed, mut for_held, mut for_new] = budgets;
        let mut held_tags = Tags::decode(held).unwrap_or(Tags::EMPTY).iter();
        let mut held_tag = held_tags.next();
        for (key, value) in tags.iter() {
            while held_tag.is_some_and(|(held_key, _)| held_key < key) {
                held_tag = held_tags.next();
            }
            let budget = if needed.iter().any(|&needed_key| needed_key == key) {
                &mut for_needed
            } else if held_tag.is_some_and(|(held_key, _)| held_key == key) {
                &mut for_held
            } else {
                &mut for_new
            };
            let len = encoded_len(key).saturating_add(encoded_len(value));
            let Some(rest) = budget.checked_sub(len) else { continue };
            *budget = rest;
            if is_last_pass {
                append_string(&mut kept, key);
                append_string(&mut kept, value);
            }
        }
        budgets = [space, for_needed, for_held];
    }
    kept
}

const fn encoded_len(string: &str) -> usize {
    string.len().saturating_add(1)
}

fn append_string(metadata: &mut impl Metadata, string: &str) {
    metadata.append(&[string.len() as u8]);
    metadata.append(string.as_bytes());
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
            ("db role=db", &[], 19, "db role=db"),
            ("db", &["zone", "role"], 20, "db role=db zone=eu"),
            ("db app=web role=db", &["zone"], 20, "db app=web zone=eu"),
            ("db role=db", &["role"], 11, "db"),
        ] {
            let kept: heapless::Vec<u8, 128> = truncate(&metadata, &encode(held), needed, max_len);
            assert_eq!(kept, encode(expected), "{held}, {needed:?}, {max_len}");
        }
    }

    #[test]
    fn a_long_name_or_tag_does_not_cost_the_tags_that_fit() {
        let kept =
            |text, max_len| truncate::<heapless::Vec<_, 128>>(&encode(text), b"", &[], max_len);
        assert_eq!(kept("db a=0123456789 role=db", 12), encode("db role=db"));
        assert_eq!(kept("ip-10-0-0-1.internal role=db", 12), encode("_ role=db"));
        assert_eq!(kept("db role=db", 2), b"");
    }

    #[test]
    fn nothing_is_kept_of_another_format() {
        assert_eq!(truncate::<heapless::Vec<u8, 8>>(b"0123456789", b"", &[], 8), b"");
    }
}
