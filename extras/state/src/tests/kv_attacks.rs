//! Tests of the KV store against lying members that have the cluster key, and against corrupt
//! snapshots.

use swim_protocol::internals::Rng;

use super::kv::HOUR;
use super::net::{Net, ROWS, UNIX_TIME, id};
use crate::remote_entries::{RemoteEntries, RemoteLogRecord};
use crate::{EntryUpdate, KvUpdateError, Limits, MAX_KV_STORE_LEN, encode_record};

/// The key and the value of a replica entry.
type ReplicaEntry = (String, Vec<u8>);

const LIAR: u16 = 9;
/// 1 000 years, in milliseconds.
const MAX_CLOCK_SKEW: u64 = 31_557_600_000_000;

fn replica_entry(key: &str, time: u64, writer: u16, value: Option<&[u8]>) -> ReplicaEntry {
    let kind = [u8::from(value.is_some())];
    let writer = id(writer).number().to_le_bytes();
    let bytes = [&time.to_le_bytes()[..], &writer, &kind, value.unwrap_or_default()].concat();
    (format!("={key}"), bytes)
}

impl Net {
    /// Starts a member that publishes only the replica entries that the test gives it.
    fn start_liar(&mut self, at: u16) {
        self.start(at, Limits::default(), ROWS);
        self.kv_stores.remove(&at);
        self.pass(2_000);
    }

    fn lie(&mut self, at: u16, replica_entries: &[ReplicaEntry]) {
        let entries =
            replica_entries.iter().map(|(key, bytes)| EntryUpdate { key, value: Some(bytes) });
        let state = &mut self.members.get_mut(&at).unwrap().1;
        state.update_replica_entries(&entries.collect::<Vec<_>>(), self.now).unwrap();
    }

    /// Asserts that all members have the same versions, and that nothing changes any more.
    #[track_caller]
    fn assert_settled(&mut self) {
        let first = self.versions(1);
        assert!(self.kv_stores.keys().all(|at| self.versions(*at) == first), "the members differ");
        let revisions: Vec<_> = self.kv_stores.values().map(|it| it.revision()).collect();
        self.bytes_sent.clear();
        self.pass(30_000);
        assert!(
            self.kv_stores.values().map(|it| it.revision()).eq(revisions),
            "values still change"
        );
        assert!(self.bytes_sent.values().all(|bytes| *bytes < 2_000), "{:?}", self.bytes_sent);
    }
}

#[test]
fn malformed_and_implausible_versions_are_rejected_by_all() {
    let mut net = Net::new(3);
    net.start_liar(LIAR);
    let keys = ["micros", "greatest", "short", "kind", "removal", "long"];
    net.try_values(1, &keys.map(|key| (key, Some(&b"honest"[..])))).unwrap();
    let later = UNIX_TIME + 2 * HOUR;
    let mut lies = [
        replica_entry("micros", UNIX_TIME * 1_000, LIAR, Some(b"lie")),
        replica_entry("greatest", u64::MAX, LIAR, None),
        replica_entry("short", later, LIAR, None),
        replica_entry("kind", later, LIAR, None),
        replica_entry("removal", later, LIAR, None),
        replica_entry("long", later, LIAR, Some(&vec![1; MAX_KV_STORE_LEN])),
        replica_entry("", later, LIAR, Some(b"a value without a key")),
    ];
    lies[2].1.pop();
    lies[3].1[16] = 2;
    lies[4].1.push(0);
    net.lie(LIAR, &lies);
    net.pass(30_000);
    for key in keys {
        net.assert_everywhere(key, Some(b"honest"));
    }
    assert!(net.kv_stores.values().all(|it| it.stats().rejected == 7));
    net.assert_settled();
    net.set_value(2, "micros", b"changed");
    net.pass(5_000);
    net.assert_everywhere("micros", Some(b"changed"));
}

#[test]
fn the_latest_time_that_is_accepted_does_not_block_a_key() {
    let mut net = Net::new(3);
    net.start_liar(LIAR);
    // This member rejects the timestamp at first.
    net.ahead.insert(3, -60_000);
    let time = net.unix_time(1).as_millis() as u64 + MAX_CLOCK_SKEW;
    net.lie(LIAR, &[replica_entry("flag", time, 2, Some(b"lie"))]);
    net.pass(1_000);
    assert_eq!([1, 3].map(|at| net.value(at, "flag")), [Some(&b"lie"[..]), None]);
    net.set_value(1, "flag", b"honest");
    net.pass(HOUR + 10_000);
    net.assert_everywhere("flag", Some(b"honest"));
}

/// Each member receives the floods in a different order, and one member starts after them.
#[test]
fn floods_cost_their_writers_alone_and_all_members_keep_the_same() {
    let mut net = Net::new(3);
    let mut rng = Rng::new(3);
    net.set_value(1, "honest", &[1; 400_000]);
    net.remove_value(2, "removed");
    net.update(2, &[("address", Some(b"1"))]);
    for liar in [8, 9] {
        net.start_liar(liar);
    }
    net.partitioned = [3, 8].into();
    net.pass(20_000);
    for liar in [8, 9] {
        let mut flood = Vec::new();
        for number in 0..60 {
            // Earlier than the honest value, and in the name of a third member.
            let time = UNIX_TIME - rng.below(1_000) as u64;
            let value = vec![2; rng.below(70_000)];
            flood.push(replica_entry(&format!("{}", number * liar), time, liar + 10, Some(&value)));
        }
        net.lie(liar, &flood);
    }
    net.pass(20_000);
    net.partitioned.clear();
    net.start(4, Limits::default(), ROWS);
    net.pass(150_000);
    net.assert_settled();
    net.assert_everywhere("honest", Some(&[1; 400_000]));
    let stats = net.kv_stores[&1].stats();
    assert!((MAX_KV_STORE_LEN..=2 * MAX_KV_STORE_LEN).contains(&stats.len), "{stats:?}");
    assert!(stats.dropped > 0 && stats.tombstones == 1, "{stats:?}");
    // The regular entries of the members that replicate the flood stay on all other members.
    assert_eq!((net.members[&4].1.rejected_members().count(), net.count(4, 2)), (0, 1));
    // An operator repairs the cluster.
    for liar in [8, 9] {
        net.kill(liar);
    }
    net.pass(30_000);
    let flood = net.versions(1).into_keys().filter(|key| **key != *"honest").collect::<Vec<_>>();
    net.try_values(1, &flood.iter().map(|key| (&**key, None)).collect::<Vec<_>>()).unwrap();
    net.set_value(1, "new", &[1; 500_000]);
    net.pass(60_000);
    net.assert_settled();
    assert_eq!(net.kv_stores[&4].stats().values, 2);
}

#[test]
#[ignore = "slow"]
fn a_flood_of_tombstones_blocks_no_value_and_displaces_no_other_tombstone() {
    let mut net = Net::new(2);
    net.remove_value(2, "removed");
    net.start_liar(LIAR);
    // These tombstones would never expire by age.
    let time = UNIX_TIME + MAX_CLOCK_SKEW / 2;
    let flood: Vec<_> =
        (0..55_000).map(|it| replica_entry(&format!("{it:0>250}"), time, 7, None)).collect();
    net.lie(LIAR, &flood);
    net.pass(60_000);
    net.set_value(1, "flag", &[1; 900_000]);
    net.pass(60_000);
    net.assert_everywhere("flag", Some(&[1; 900_000]));
    net.assert_settled();
    let stats = net.kv_stores[&1].stats();
    assert!(stats.rejected > 0 && stats.tombstones <= 14 * MAX_KV_STORE_LEN / 314 + 1, "{stats:?}");
    assert!(net.kv_stores[&1].get("removed").is_some());
}

#[test]
fn members_agree_when_one_returns_with_values_whose_tombstones_were_purged_early() {
    let keys: Vec<_> = (0..12).map(|it| it.to_string()).collect();
    let mut net = Net::new(3);
    keys.iter().for_each(|key| net.set_value(3, key, b"1"));
    net.pass(3_000);
    let saved = net.kill(3);
    keys.iter().for_each(|key| net.remove_value(1, key));
    net.pass(20_000);
    let flood: Vec<_> = (0..4_000).map(|it| format!("{it:0>250}")).collect();
    net.try_values(1, &flood.iter().map(|key| (&**key, None)).collect::<Vec<_>>()).unwrap();
    net.pass(HOUR + HOUR / 5);
    assert!(net.kv_stores[&1].get("0").is_none());
    net.restart(3, Limits::default(), &saved);
    net.pass(30_000);
    for key in &keys {
        net.assert_everywhere(key, net.value(3, key));
    }
}

/// This also holds without other members, whose replicas would let the surplus entries be
/// withdrawn.
#[test]
fn endless_deletions_block_only_new_keys_and_only_for_an_hour() {
    let mut net = Net::new(1);
    net.set_value(1, "flag", b"on");
    for batch in 0..50 {
        let keys: Vec<_> = (0..1_000).map(|it| format!("{batch}-{it:0>240}")).collect();
        net.try_values(1, &keys.iter().map(|key| (&**key, None)).collect::<Vec<_>>()).unwrap();
    }
    let new = [("new", Some(&[1; 500_000][..]))];
    assert_eq!(net.try_values(1, &new), Err(KvUpdateError::TooManyTombstones));
    net.set_value(1, "flag", b"off");
    net.remove_value(1, "flag");
    net.pass(HOUR + HOUR / 5);
    net.try_values(1, &new).unwrap();
}

#[test]
fn a_member_with_too_many_replica_entries_is_rejected() {
    let value = vec![1; 1 << 20];
    let mut buffer = vec![0; 2 << 20];
    let mut copy = RemoteEntries::default();
    for number in 0..16 {
        let key = &*format!("={number}");
        assert_eq!(copy.rejected_len(), None);
        let bytes = encode_record([EntryUpdate { key, value: Some(&value) }], &mut buffer).unwrap();
        let (start, end) = (number, number + 1);
        let record = RemoteLogRecord {
            generation: 1,
            instance: 1,
            first: 0,
            start,
            end,
            is_latest: true,
            bytes,
        };
        copy.apply(&record, usize::MAX, |_| {});
    }
    assert!(copy.rejected_len().is_some() && copy.entries().is_empty());
}

#[test]
fn saved_values_are_restored_whole_or_not_at_all() {
    let mut net = Net::new(1);
    net.try_values(1, &[("a", Some(b"1")), ("b", None)]).unwrap();
    let versions = net.versions(1);
    let saved = net.kill(1);
    net.restart(1, Limits::default(), &[]);
    let unix_time = net.unix_time(1);
    let state = &mut net.members.get_mut(&1).unwrap().1;
    let values = net.kv_stores.get_mut(&1).unwrap();
    let ordinary_entry = [&saved[..], b"\x01k\x01\x01v"].concat();
    for damaged in [&saved[..7], &saved[..saved.len() - 1], &ordinary_entry] {
        assert!(values.restore(state, damaged, unix_time, net.now).is_err());
        assert_eq!(values.revision(), 0);
    }
    values.restore(state, &saved, unix_time, net.now).unwrap();
    assert_eq!(net.versions(1), versions);
}
