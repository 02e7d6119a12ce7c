//! Tests of remote entries whose records are not contiguous because the local copy of the log was
//! wrong.

use crate::remote_entries::{RemoteEntries, RemoteLogRecord};
use crate::{EntryUpdate, encode_record};

/// Applies a record that sets `key`.
fn apply(copy: &mut RemoteEntries, (start, end): (u64, u64), key: &str) {
    let (entry, mut buffer) = (EntryUpdate { key, value: Some(b"1") }, [0; 20]);
    let bytes = encode_record([entry], &mut buffer).unwrap();
    let record = RemoteLogRecord { generation: 1, first: 0, start, end, is_latest: true, bytes };
    copy.apply(&record, usize::MAX, |_| {});
}

fn keys(copy: &RemoteEntries) -> Vec<&str> {
    copy.entries().iter("").map(|(key, _)| &**key).collect()
}

/// This must hold regardless of where the forged record ends.
#[test]
fn a_reloaded_log_has_no_forged_entries() {
    for end in 1..40 {
        let mut copy = RemoteEntries::default();
        apply(&mut copy, (0, end), "forged");
        apply(&mut copy, (0, 20), "first");
        apply(&mut copy, (20, 40), "second");
        assert_eq!(keys(&copy), ["first", "second"], "the forged record ends at {end}");
    }
}
