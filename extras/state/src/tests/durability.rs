//! Tests of what "synchronized" and "acknowledged" guarantee, and that deleted keys stay deleted.

use super::kv::HOUR;
use super::net::{Net, ROWS};
use crate::{KvUpdateError, Limits, WriteId};

impl Net {
    fn request_ack(&mut self, at: u16) -> WriteId {
        let (node, state) = self.members.get_mut(&at).unwrap();
        let write = self.kv_stores.get_mut(&at).unwrap().request_ack(state, node, self.now);
        self.poll(at);
        write
    }

    /// Returns the milliseconds until a write is acknowledged, or `None` if that takes more than
    /// 2 s.
    fn wait_for_ack(&mut self, at: u16, write: WriteId) -> Option<u64> {
        (1..=2_000).find(|_| {
            self.pass(1);
            self.members[&at].1.last_acked_write() >= write
        })
    }

    /// Deletes the previous round's keys and sets 3,250 new ones, which nearly fills the store.
    fn replace_keys(&mut self, at: u16, round: usize) -> Result<(), KvUpdateError> {
        let (former, keys) = (keys_of(round - 1), keys_of(round));
        let deletions = former.iter().filter(|_| round > 1).map(|key| (&**key, None));
        self.try_values(at, &deletions.collect::<Vec<_>>()).expect("a deletion is never refused");
        let values: Vec<_> = keys.iter().map(|key| (&**key, Some(&b"1"[..]))).collect();
        self.try_values(at, &values)?;
        let write = self.request_ack(at);
        assert!(self.wait_for_ack(at, write).is_some(), "round {round}");
        Ok(())
    }
}

fn keys_of(round: usize) -> Vec<String> {
    (0..3_250).map(|number| format!("{round:04}/{number:0249}")).collect()
}

#[test]
fn members_that_restart_together_are_synchronized_only_with_the_values() {
    let mut net = Net::new(10);
    let keys: Vec<_> = (0..100).map(|key| key.to_string()).collect();
    let changes: Vec<_> = keys.iter().map(|key| (&**key, Some(&[1; 5_000][..]))).collect();
    net.try_values(1, &changes).unwrap();
    net.latency = 40;
    net.loss_percent = 2;
    net.pass(10_000);
    (2..=10).for_each(|at| drop(net.kill(at)));
    (2..=10).for_each(|at| net.restart(at, Limits::default(), &[]));
    for _ in 0..3_000 {
        net.pass(10);
        for at in (2..=10).filter(|at| net.is_synchronized(*at)) {
            assert_eq!(net.kv_stores[&at].stats().values, 100, "member {at}");
        }
    }
    assert!((2..=10).all(|at| net.is_synchronized(at)));
}

#[test]
fn members_without_a_majority_of_their_seeds_wait_however_long_it_takes() {
    let mut net = Net::new(3);
    net.set_value(1, "db", b"db-7");
    net.partitioned.extend([4, 5]);
    net.start_with_seeds(4, Limits::default(), ROWS, &[1, 2, 5]);
    net.start_with_seeds(5, Limits::default(), ROWS, &[1, 2, 4]);
    net.pass(120_000);
    assert!(!net.is_synchronized(4) && !net.is_synchronized(5));
    net.partitioned.clear();
    assert!(net.wait_synchronized(4, 60_000) && net.wait_synchronized(5, 60_000));
    net.assert_everywhere("db", Some(b"db-7"));
}

#[test]
fn an_ack_takes_one_round_trip_and_no_batching_delay() {
    let mut net = Net::new(5);
    for number in 0..100 {
        net.set_value(1, &format!("key/{number}"), b"x");
        let write = net.request_ack(1);
        let millis = net.wait_for_ack(1, write).expect("an ack");
        assert!(millis <= 2 || number == 0, "write {number} took {millis} ms");
    }
}

#[test]
fn an_acknowledged_write_survives_its_writer() {
    for loss_percent in [0, 10, 30] {
        let mut net = Net::new(4);
        net.loss_percent = loss_percent;
        for number in 0..20 {
            net.set_value(1, &format!("key/{number}"), &vec![7; number * 200]);
            let write = net.request_ack(1);
            assert!(net.wait_for_ack(1, write).is_some(), "{loss_percent} % loss");
        }
        net.kill(1);
        net.pass(60_000);
        assert!((2..=4).all(|at| net.kv_stores[&at].stats().values == 20), "{loss_percent} % loss");
    }
}

/// The peer has applied a longer log of the same member and generation.
#[test]
fn a_write_after_a_restart_with_the_same_generation_is_stored_when_it_is_acknowledged() {
    let mut net = Net::new(2);
    net.restarts_per_repeated_generation = 1;
    for run in 0..10u8 {
        net.try_values(2, &[("filler", Some(&[run; 500]))]).unwrap();
        net.pass(1_000);
        net.kill(2);
        net.restart(2, Limits::default(), &[]);
        let key = run.to_string();
        net.try_values(2, &[(&key, Some(b"1"))]).unwrap();
        let write = net.request_ack(2);
        assert!(net.wait_for_ack(2, write).is_some(), "run {run}");
        assert!(net.kv_stores[&1].get(&key).is_some(), "run {run}");
    }
}

#[test]
fn a_write_is_acknowledged_by_the_only_member_that_can_be_reached() {
    for other in 2..=12 {
        let mut net = Net::new(12);
        net.partitioned.extend([1, other]);
        net.set_value(1, "flag", b"on");
        let write = net.request_ack(1);
        assert!(net.wait_for_ack(1, write).is_some());
        assert_eq!(net.value(other, "flag"), Some(&b"on"[..]));
    }
}

#[test]
fn a_member_that_has_not_stored_a_write_does_not_acknowledge_it() {
    // The peer only forwards logs.
    let mut net = Net::new(2);
    net.kv_stores.remove(&2);
    net.set_value(1, "flag", b"on");
    let write = net.request_ack(1);
    assert_eq!(net.wait_for_ack(1, write), None);

    // The peer has no capacity for the log.
    let mut net = Net::new(1);
    net.restart(2, Limits { max_remote_len: 10_000, ..Limits::default() }, &[]);
    assert!(net.wait_synchronized(2, 5_000));
    net.set_value(1, "plan", &[7; 100_000]);
    let write = net.request_ack(1);
    assert_eq!(net.wait_for_ack(1, write), None);
}

#[test]
#[ignore = "slow"]
fn deleted_keys_stay_deleted_when_all_keys_are_replaced_ten_times() {
    let mut net = Net::new(3);
    net.replace_keys(1, 1).unwrap();
    net.pass(3_000);
    net.partitioned.insert(3);
    (2..=11).for_each(|round| net.replace_keys(1, round).unwrap());
    net.pass(30_000);
    net.partitioned.clear();
    net.pass(120_000);
    for at in 1..=3 {
        let stats = net.kv_stores[&at].stats();
        assert_eq!((stats.values, stats.tombstones), (3_250, 32_500), "member {at}");
    }

    // The store fills up: new keys are rejected, and no tombstone is purged early.
    net.replace_keys(1, 12).unwrap();
    assert_eq!(net.replace_keys(1, 13), Err(KvUpdateError::TooManyTombstones));
    net.pass(HOUR / 2);
    assert_eq!(net.kv_stores[&2].stats().tombstones, 39_000);
    net.pass(HOUR);
    assert!((1..=3).all(|at| net.kv_stores[&at].stats().tombstones < 3_400));
    net.replace_keys(1, 14).unwrap();
}
