//! Copies whose records do not follow each other, because the log here was wrong.

use crate::copies::{MemberEntries, Record};
use crate::{Entry, write};

/// Applies a record that sets `key`.
fn apply(copy: &mut MemberEntries, (start, end): (u64, u64), key: &str) {
    let (entry, mut buffer) = (Entry { key, value: Some(b"1") }, [0; 20]);
    let bytes = write([entry], &mut buffer).unwrap();
    let record = Record { generation: 1, first: 0, start, end, is_latest: true, bytes };
    copy.apply(&record, usize::MAX, |_| {});
}

fn keys(copy: &MemberEntries) -> Vec<&str> {
    copy.entries().iter("").map(|(key, _)| &**key).collect()
}

/// Wherever the forged record ends.
#[test]
fn a_log_that_begins_again_has_no_forged_entries() {
    for end in 1..40 {
        let mut copy = MemberEntries::default();
        apply(&mut copy, (0, end), "forged");
        apply(&mut copy, (0, 20), "first");
        apply(&mut copy, (20, 40), "second");
        assert_eq!(keys(&copy), ["first", "second"], "the forged record ends at {end}");
    }
}
