//! Tests of the KV store with members that stop, restart and are partitioned.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::net::{Net, ROWS, id};
use crate::{EntryUpdate, KvUpdateError, Limits, MAX_KV_STORE_LEN, UpdateError, Version};

pub type Versions = BTreeMap<Arc<str>, Version>;

pub const HOUR: u64 = 3_600_000;
pub const DAY: u64 = 24 * HOUR;

impl Net {
    pub fn try_values(
        &mut self,
        at: u16,
        changes: &[(&str, Option<&[u8]>)],
    ) -> Result<(), KvUpdateError> {
        let changes: Vec<_> =
            changes.iter().map(|&(key, value)| EntryUpdate { key, value }).collect();
        let unix_time = self.unix_time(at);
        let state = &mut self.members.get_mut(&at).unwrap().1;
        self.kv_stores.get_mut(&at).unwrap().update(state, &changes, unix_time, self.now)?;
        self.poll(at);
        Ok(())
    }

    pub fn set_value(&mut self, at: u16, key: &str, value: &[u8]) {
        self.try_values(at, &[(key, Some(value))]).unwrap();
    }

    pub fn remove_value(&mut self, at: u16, key: &str) {
        self.try_values(at, &[(key, None)]).unwrap();
    }

    pub fn value(&self, at: u16, key: &str) -> Option<&[u8]> {
        self.kv_stores[&at].get(key)?.value.as_deref()
    }

    pub fn versions(&self, at: u16) -> Versions {
        let mut versions = Versions::new();
        versions.extend(
            self.kv_stores[&at].latest_versions("").map(|(key, it)| (key.clone(), it.clone())),
        );
        versions
    }

    #[track_caller]
    pub fn assert_everywhere(&self, key: &str, value: Option<&[u8]>) {
        for at in self.kv_stores.keys() {
            assert!(self.value(*at, key) == value, "member {at} has another {key}");
        }
    }

    /// Returns the members that replicate a value.
    pub fn replicas(&self, key: &str) -> Vec<u16> {
        let name = format!("={key}");
        let members = self.members.iter();
        let replicas = members
            .filter(|(at, (_, state))| state.kv_replication_entry(id(**at), &name).is_some());
        replicas.map(|(at, _)| *at).collect()
    }

    /// Stops a member without a leave, and returns its snapshot.
    pub fn kill(&mut self, at: u16) -> Vec<u8> {
        self.members.remove(&at);
        let unix_time = self.unix_time(at);
        self.kv_stores.remove(&at).map(|values| values.save(unix_time)).unwrap_or_default()
    }

    /// Starts a member that joins the running members, restoring its snapshot if it has one.
    pub fn restart(&mut self, at: u16, limits: Limits, saved: &[u8]) {
        let seeds: Vec<_> = self.members.keys().copied().take(4).collect();
        self.start_with_seeds(at, limits, ROWS, &seeds);
        let unix_time = self.unix_time(at);
        let state = &mut self.members.get_mut(&at).unwrap().1;
        if seeds.is_empty() {
            state.bootstrap();
        }
        if !saved.is_empty() {
            self.kv_stores
                .get_mut(&at)
                .unwrap()
                .restore(state, saved, unix_time, self.now)
                .unwrap();
        }
    }

    /// Advances time until a member is synchronized. Returns `false` if that takes more than
    /// `millis`.
    pub fn wait_synchronized(&mut self, at: u16, millis: u64) -> bool {
        for _ in 0..millis {
            if self.is_synchronized(at) {
                return true;
            }
            self.pass(1);
        }
        false
    }

    /// Advances the clocks by 31 days, so that all members purge their old tombstones.
    pub fn pass_month(&mut self) {
        self.epoch += 31 * DAY;
        self.pass(HOUR + 10_000);
    }

    fn bytes_in(&mut self, millis: u64) -> usize {
        self.pass(millis);
        std::mem::take(&mut self.bytes_sent).values().sum()
    }
}

#[test]
fn a_value_outlives_its_writer_and_all_members_that_had_it_first() {
    let mut net = Net::new(5);
    net.set_value(3, "flag", b"on");
    net.pass(100);
    net.assert_everywhere("flag", Some(b"on"));
    for old in 1..=5 {
        net.kill(old);
        net.pass(15_000);
        assert_eq!(net.replicas("flag").len(), 2);
        net.restart(old + 10, Limits::default(), &[]);
        assert!(net.wait_synchronized(old + 10, 5_000));
        net.assert_everywhere("flag", Some(b"on"));
    }
    assert_eq!(net.kv_stores[&15].get("flag").unwrap().writer, id(3));
    net.remove_value(12, "flag");
    net.pass(3_000);
    net.assert_everywhere("flag", None);
    assert_eq!(net.replicas("flag").len(), 2);
}

/// This holds whenever the new member starts, even before the others notice or take over.
#[test]
fn a_new_member_gets_a_value_whose_replicas_have_left_together() {
    for delay in (0..400).step_by(20) {
        let mut net = Net::new(6);
        net.set_value(3, "flag", b"on");
        net.pass(5_000);
        let replicas = net.replicas("flag");
        for holder in &replicas {
            net.members.get_mut(holder).unwrap().0.leave(net.now);
            net.poll(*holder);
        }
        for holder in replicas {
            net.kill(holder);
        }
        net.pass(delay);
        net.restart(9, Limits::default(), &[]);
        assert!(net.wait_synchronized(9, 20_000), "after {delay} ms");
        assert_eq!(net.value(9, "flag"), Some(&b"on"[..]), "after {delay} ms");
    }
}

#[test]
fn a_member_without_memory_does_not_synchronize_a_new_member() {
    let mut net = Net::new(3);
    for at in 21..=23 {
        net.start(at, Limits { max_remote_len: 0, ..Limits::default() }, ROWS);
    }
    net.set_value(1, "flag", b"on");
    net.pass(40_000);
    for at in 30..40 {
        net.restart(at, Limits::default(), &[]);
        assert!(net.wait_synchronized(at, 5_000));
        assert_eq!(net.value(at, "flag"), Some(&b"on"[..]), "member {at}");
        net.kill(at);
        net.pass(15_000);
    }
}

#[test]
fn the_later_write_wins_after_a_partition_even_if_it_is_a_deletion() {
    let mut net = Net::new(6);
    net.try_values(1, &["a", "b", "c"].map(|key| (key, Some(&b"0"[..])))).unwrap();
    net.pass(2_000);
    net.partitioned = [4, 5, 6].into();
    net.pass(20_000);
    net.set_value(2, "a", b"left");
    net.set_value(5, "b", b"right");
    net.set_value(2, "c", b"left");
    net.set_value(2, "new", b"left");
    net.pass(1_000);
    net.set_value(5, "a", b"right");
    net.set_value(2, "b", b"left");
    net.remove_value(5, "c");
    // This side has no such value.
    net.remove_value(5, "new");
    net.pass(5_000);
    net.partitioned.clear();
    net.pass(120_000);
    net.assert_everywhere("a", Some(b"right"));
    net.assert_everywhere("b", Some(b"left"));
    net.assert_everywhere("c", None);
    net.assert_everywhere("new", None);
    for key in ["a", "b", "c", "new"] {
        assert_eq!(net.replicas(key).len(), 2, "{key}");
    }
}

#[test]
fn the_changes_of_one_update_arrive_together_and_win_together() {
    let mut net = Net::new(4);
    net.jitter = 5;
    net.loss_percent = 10;
    // One key has a later time than the clocks show.
    net.ahead.insert(4, HOUR as i64);
    net.set_value(4, "a", &[0]);
    net.pass(2_000);
    for at in [1, 2] {
        net.try_values(at, &[("a", Some(&[at as u8])), ("b", Some(&[at as u8; 9_000]))]).unwrap();
        net.pass(1);
    }
    for _ in 0..3_000 {
        net.pass(1);
        for at in 1..=4 {
            let [a, b] = ["a", "b"].map(|key| net.value(at, key).map_or(0, |value| value[0]));
            assert_eq!(a, b, "member {at}");
        }
    }
    net.assert_everywhere("a", Some(&[2]));
}

#[test]
fn members_without_a_kv_store_or_memory_only_delay_replication() {
    let mut net = Net::new(20);
    net.kv_stores.retain(|at, _| *at > 17);
    for at in 21..=30 {
        net.start(at, Limits { max_remote_len: 0, ..Limits::default() }, ROWS);
    }
    net.pass(5_000);
    net.set_value(18, "flag", b"on");
    for last in [18, 19] {
        net.pass(20_000);
        assert_eq!(net.replicas("flag").len(), 2);
        net.kill(last);
    }
    net.pass(20_000);
    assert_eq!((net.replicas("flag"), net.value(21, "flag")), (vec![20], None));
    net.restart(31, Limits::default(), &[]);
    net.pass(20_000);
    assert_eq!(net.replicas("flag"), [20, 31]);
}

#[test]
fn values_and_entries_have_separate_capacity() {
    let mut net = Net::new(2);
    let long = vec![1; 1_000_000];
    net.update(1, &[("plan", Some(&long))]);
    net.set_value(1, "plan", &long);
    net.pass(20_000);
    net.update(2, &[("plan", Some(&long)), ("<", Some(b"1")), (">", Some(b"2"))]);
    net.pass(20_000);
    net.assert_everywhere("plan", Some(&long));
    assert_eq!((net.replicas("plan").len(), net.count(2, 1), net.count(1, 2)), (2, 1, 3));
    assert_eq!(net.get(2, 1, "=plan"), None);
    let state = &mut net.members.get_mut(&1).unwrap().1;
    assert_eq!(state.entries(id(2), "=").count(), 0);
    let entry = EntryUpdate { key: "=flag", value: Some(b"on") };
    assert_eq!(state.update(&[entry], net.now), Err(UpdateError::ReservedKey));
}

#[test]
fn a_rejected_write_changes_nothing() {
    let mut net = Net::new(2);
    let longest_key = "k".repeat(254);
    net.set_value(1, &longest_key, &vec![1; MAX_KV_STORE_LEN - 254 - 64]);
    net.pass(10_000);
    let before = net.versions(2);
    let too_long = KvUpdateError::TooLong { len: MAX_KV_STORE_LEN + 65, max_len: MAX_KV_STORE_LEN };
    assert_eq!(net.try_values(2, &[("other", None), ("a", Some(b""))]), Err(too_long));
    for len in [0, 255] {
        let changes = [(&*longest_key, None), (&*"k".repeat(len), None)];
        assert_eq!(net.try_values(2, &changes), Err(KvUpdateError::KeyLength { len }));
    }
    assert!(before.len() == 1 && net.versions(2) == before);
    // The deletion in the same batch frees the space.
    net.try_values(2, &[("a", Some(b"")), (&longest_key, None)]).unwrap();
}

#[test]
fn both_sides_of_a_partition_can_fill_the_store_and_lose_nothing() {
    let mut net = Net::new(4);
    net.partitioned = [3, 4].into();
    net.pass(20_000);
    let long = vec![1; MAX_KV_STORE_LEN - 65];
    net.set_value(1, "a", &long);
    net.set_value(3, "b", &long);
    net.pass(10_000);
    net.partitioned.clear();
    net.pass(120_000);
    net.assert_everywhere("a", Some(&long));
    net.assert_everywhere("b", Some(&long));
    let refused = net.try_values(2, &[("c", Some(b"1"))]);
    assert!(matches!(refused, Err(KvUpdateError::TooLong { .. })));
    net.set_value(2, "a", &long[1..]);
}

#[test]
fn a_value_written_with_a_wrong_clock_can_be_changed() {
    let mut net = Net::new(3);
    net.ahead = [(1, HOUR as i64), (3, -(net.epoch as i64))].into();
    for at in [1, 2, 3, 1, 3] {
        net.set_value(at, "flag", &[at as u8]);
        net.pass(100);
        net.assert_everywhere("flag", Some(&[at as u8]));
    }
    // The clock gives microseconds instead of milliseconds.
    net.ahead.insert(1, net.epoch as i64 * 999);
    let refused = net.try_values(1, &[("flag", None)]);
    assert!(matches!(refused, Err(KvUpdateError::Clock { .. })));
}

#[test]
fn a_value_that_changes_constantly_has_few_replicas() {
    let mut net = Net::new(12);
    net.latency = 30;
    for turn in 0..200 {
        net.set_value(3, "load", &[turn]);
        net.pass(70);
        assert!(net.replicas("load").len() <= 6, "{:?}", net.replicas("load"));
    }
}

#[test]
fn a_member_that_restarts_does_not_send_its_saved_values() {
    let mut net = Net::new(8);
    for key in 0..50 {
        net.set_value(1, &format!("key-{key}"), &[1; 1_000]);
    }
    net.pass(10_000);
    let saved = net.kill(5);
    net.pass(20_000);
    net.restart(5, Limits::default(), &saved);
    for _ in 0..100 {
        net.pass(100);
        assert_eq!(net.members[&5].1.replica_entries(id(5)).count(), 0);
    }
}

/// An agent checks its services for up to a second before it publishes them.
#[test]
fn a_replica_entry_of_a_new_process_leaves_no_gap_in_its_entries() {
    let mut net = Net::new(2);
    net.set_value(1, "flag", b"on");
    net.update(2, &[("service", Some(b"1"))]);
    net.pass(10_000);
    net.kill(2);
    net.restart(2, Limits::default(), &[]);
    net.pass(1_500);
    net.update(2, &[("service", Some(b"1"))]);
    net.pass(10_000);
    assert!(net.changes.iter().all(|(_, change)| change.value.is_some()));
    assert_eq!(net.replicas("flag"), [1, 2]);
}

#[test]
fn old_tombstones_are_purged_and_a_stale_snapshot_does_not_undo_them() {
    let mut net = Net::new(3);
    net.try_values(1, &[("stays", Some(b"1")), ("gone", Some(b"1"))]).unwrap();
    net.pass(1_000);
    let mut saved = net.kill(3);
    net.remove_value(2, "gone");
    net.pass(HOUR);
    assert_eq!(net.kv_stores[&1].stats().tombstones, 1);
    net.pass_month();
    assert_eq!((net.kv_stores[&1].stats().tombstones, net.replicas("gone").len()), (0, 0));
    // Running without any contact does not make the snapshot fresh.
    net.partitioned.insert(3);
    net.restart(3, Limits::default(), &saved);
    net.pass(60_000);
    assert_eq!(net.value(3, "gone"), Some(&b"1"[..]));
    saved = net.kill(3);
    net.partitioned.clear();
    net.restart(3, Limits::default(), &saved);
    for _ in 0..120 {
        net.pass(100);
        assert_eq!(net.value(1, "gone"), None);
        assert_eq!(net.kv_stores[&3].has_unresolved_stale_values(), net.value(3, "gone").is_some());
    }
    net.assert_everywhere("gone", None);
    net.assert_everywhere("stays", Some(b"1"));
}

/// The writer's log has a long entry, so it is not compacted.
#[test]
fn a_new_member_does_not_take_a_deleted_value_from_an_early_record() {
    let mut net = Net::new(1);
    net.set_value(1, "gone", b"1");
    net.pass(1_000);
    net.update(1, &[("plan", Some(&[1; 50_000]))]);
    net.pass(1_000);
    // Act as if two other members had replicated the tombstone until it was purged.
    net.kv_stores.remove(&1);
    let state = &mut net.members.get_mut(&1).unwrap().1;
    state.update_replica_entries(&[EntryUpdate { key: "=gone", value: None }], net.now).unwrap();
    net.pass(1_000);
    net.restart(2, Limits::default(), &[]);
    net.pass(10_000);
    assert_eq!((net.count(2, 1), net.value(2, "gone")), (1, None));
}

#[test]
fn a_cluster_that_was_off_for_months_has_its_latest_values_in_any_order() {
    for order in [[1, 2], [2, 1]] {
        let mut net = Net::new(2);
        net.try_values(1, &[("stays", Some(b"1")), ("gone", Some(b"1"))]).unwrap();
        net.pass(1_000);
        let older = net.kill(1);
        net.try_values(2, &[("new", Some(b"1")), ("gone", None)]).unwrap();
        let saved = [older, net.kill(2)];
        net.epoch += 100 * DAY;
        net.restart(order[0], Limits::default(), &saved[usize::from(order[0]) - 1]);
        net.restart(4, Limits::default(), &[]);
        assert!(net.wait_synchronized(4, 20_000) && net.value(4, "stays").is_some());
        // Meanwhile, these two members purge their tombstones.
        net.pass(HOUR + 10_000);
        net.restart(order[1], Limits::default(), &saved[usize::from(order[1]) - 1]);
        net.restart(3, Limits::default(), &[]);
        net.pass(20_000);
        net.assert_everywhere("stays", Some(b"1"));
        net.assert_everywhere("new", Some(b"1"));
        net.assert_everywhere("gone", None);
    }
}

#[test]
fn one_clock_that_jumps_by_a_year_brings_no_value_back() {
    let mut net = Net::new(4);
    net.set_value(1, "gone", b"1");
    net.pass(1_000);
    let saved = net.kill(4);
    net.remove_value(2, "gone");
    net.ahead.insert(3, 365 * DAY as i64);
    net.pass(HOUR + 10_000);
    assert_eq!([1, 3].map(|at| net.kv_stores[&at].stats().tombstones), [1, 0]);
    // Only the member that has purged the tombstone accepts the value.
    let state = &mut net.members.get_mut(&3).unwrap().1;
    let unix_time = core::time::Duration::from_millis(net.epoch);
    net.kv_stores.get_mut(&3).unwrap().restore(state, &saved, unix_time, net.now).unwrap();
    net.restart(4, Limits::default(), &saved);
    net.pass(10_000);
    net.assert_everywhere("gone", None);
}

#[test]
fn a_tombstone_is_kept_while_a_member_without_memory_has_the_value() {
    let mut net = Net::new(2);
    net.start(3, Limits { max_remote_len: 0, ..Limits::default() }, ROWS);
    net.set_value(3, "gone", b"1");
    net.pass(5_000);
    net.remove_value(1, "gone");
    net.pass_month();
    net.restart(4, Limits::default(), &[]);
    net.pass(40_000);
    assert_eq!([1, 3, 4].map(|at| net.value(at, "gone")), [None, Some(&b"1"[..]), None]);
}

#[test]
#[ignore = "slow"]
fn a_change_of_a_value_costs_each_of_a_hundred_members_at_most_2_kb() {
    let mut with_values = Net::new(100);
    let mut with_entries = Net::new(100);
    for at in 1..=100 {
        let key = format!("config/value-{at:05}");
        with_values.set_value(at, &key, &[1; 50]);
        with_entries.update(at, &[(&key, Some(&[1; 50]))]);
    }
    let mut nets = [with_values, with_entries];
    let filled = nets.each_mut().map(|net| net.bytes_in(60_000) / 100);
    let at_rest = nets.each_mut().map(|net| net.bytes_in(300_000) / 1_000);
    nets[0].set_value(7, "config/value-00003", b"a new value");
    nets[1].update(7, &[("config/value-00007", Some(b"a new value"))]);
    let changed = nets.each_mut().map(|net| net.bytes_in(30_000) / 100);
    nets[0].assert_everywhere("config/value-00003", Some(b"a new value"));
    println!("bytes of a member, with values and with entries: to set 100: {filled:?}");
    println!("in 30 s at rest: {at_rest:?}; in 30 s with a change: {changed:?}");
    assert!(changed[0] <= 2_000);
    // The members compare at random times.
    assert!(at_rest[0] <= at_rest[1] + at_rest[1] / 10);
}

#[test]
fn a_write_is_unconfirmed_until_another_member_replicates_it() {
    let unconfirmed =
        |net: &Net| net.kv_stores[&1].unconfirmed_count(&net.members[&1].1, &net.members[&1].0);
    let mut net = Net::new(3);
    net.pass(3_000);
    net.partitioned.insert(1);
    net.try_values(1, &[("a", Some(b"1")), ("b", None)]).unwrap();
    net.pass(700);
    assert_eq!(unconfirmed(&net), 2);
    net.partitioned.clear();
    net.pass(5_000);
    assert_eq!(unconfirmed(&net), 0);
}

#[test]
fn a_value_in_two_stale_snapshots_with_different_horizons_is_never_missing() {
    for first_ends_early in [false, true] {
        let mut net = Net::new(2);
        net.set_value(1, "stays", b"1");
        net.pass(3_000);
        let older = net.kill(2);
        net.remove_value(1, "other");
        net.pass_month();
        let newer = net.kill(1);
        net.epoch += 100 * DAY;
        net.restart(2, Limits::default(), &older);
        net.restart(1, Limits::default(), &newer);
        for step in 0..600 {
            if first_ends_early && step == 40 {
                net.kill(1);
            }
            net.pass(50);
            assert_eq!(net.value(2, "stays"), Some(&b"1"[..]), "{first_ends_early} {step}");
        }
    }
}
