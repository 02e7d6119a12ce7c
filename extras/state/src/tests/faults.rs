//! Tests of members that lag behind, rejoin, or run out of memory.

use core::time::Duration;
use std::collections::BTreeSet;

use swim_messages::{FixedMemory, LayerKind, Messages, MessagesConfig};
use swim_protocol::{Config, Instant};

use super::net::{Net, ROWS, id};
use crate::{EntryUpdate, Limits, StatePublisher};

type Changes<'a> = Vec<(&'a str, Option<&'a [u8]>)>;

#[test]
fn replaced_keys_do_not_block_the_state() {
    let mut net = Net::new(2);
    let keys = |round| (0..4_000).map(|key| format!("{round}-{key:0>230}")).collect::<Vec<_>>();
    let (a, b) = (keys(0), keys(1));
    let set = |keys, value| -> Changes<'_> {
        let keys: &[String] = keys;
        keys.iter().map(|key| (&**key, value)).collect()
    };
    let steps = [
        set(&a, Some(&b"1"[..])),
        set(&a, Some(b"2")),
        [set(&a, None), set(&b, Some(b"3"))].concat(),
        set(&b, Some(b"4")),
    ];
    for step in steps {
        net.update(1, &step);
        net.pass(20_000);
    }
    assert_eq!(net.get(2, 1, &b[0]), Some(b"4".to_vec()));
}

#[test]
fn short_lived_keys_do_not_block_the_state() {
    let mut net = Net::new(2);
    for round in 0..5 {
        let keys: Vec<_> = (0..3_900).map(|key| format!("{round}-{key:0>240}")).collect();
        net.update(1, &keys.iter().map(|key| (&**key, Some(&b"1"[..]))).collect::<Vec<_>>());
        net.update(1, &keys.iter().map(|key| (&**key, None)).collect::<Vec<_>>());
    }
    net.update(1, &[("load", Some(b"1"))]);
    net.pass(60_000);
    assert_eq!(net.get(2, 1, "load"), Some(b"1".to_vec()));
}

#[test]
fn constant_entries_stay_at_a_reader_that_is_behind() {
    let mut net = Net::new(3);
    net.update(1, &[("map", Some(&[1; 300_000]))]);
    net.pass(20_000);
    (net.latency, net.loss_percent) = (20, 1);
    let mut missing = 0;
    for turn in 0..60u8 {
        net.update(1, &[(&format!("plan{}", turn % 3), Some(&[turn; 100_000]))]);
        for _ in 0..1_000 {
            net.pass(1);
            missing += u32::from(net.get(2, 1, "map").is_none());
        }
    }
    assert_eq!(missing, 0, "milliseconds of a minute");
}

#[test]
fn updates_stay_atomic_after_a_partition() {
    let mut net = Net::new(4);
    net.jitter = 3;
    let mut seen = BTreeSet::new();
    for round in 0..10 {
        net.update(1, &[("a", Some(&[round])), ("b", Some(&[round; 60_000]))]);
        net.pass(2_000);
        net.partitioned.insert(2);
    }
    net.partitioned.clear();
    for _ in 0..10_000 {
        net.pass(1);
        seen.insert(["a", "b"].map(|key| net.get(2, 1, key).map(|value| value[0])));
    }
    assert!(seen.iter().all(|[a, b]| a == b), "{seen:?}");
}

#[test]
fn consecutive_updates_of_long_entries_stay_atomic() {
    let mut net = Net::new(2);
    // The last update removes so many keys that the keys alone fill a state.
    let keys: Vec<_> = (0..4_000).map(|key| format!("{key:0>230}")).collect();
    let set = |net: &mut Net, round: u8, others: Option<&[u8]>| {
        let value = vec![round; 300_000];
        let others = keys.iter().filter(|_| round == 9).map(|key| (&**key, others));
        let long: [(&str, Option<&[u8]>); 2] = [("a", Some(&value)), ("b", Some(&value))];
        net.update(1, &others.chain(long).collect::<Vec<_>>());
    };
    let mut seen = BTreeSet::new();
    let mut pass = |net: &mut Net| {
        for _ in 0..20_000 {
            net.pass(1);
            seen.insert(["a", "b"].map(|key| net.get(2, 1, key).map(|value| value[0])));
        }
    };
    set(&mut net, 1, None);
    pass(&mut net);
    set(&mut net, 2, None);
    set(&mut net, 3, None);
    pass(&mut net);
    net.update(1, &[("a", None), ("b", None)]);
    net.update(1, &keys.iter().map(|key| (&**key, Some(&b""[..]))).collect::<Vec<_>>());
    pass(&mut net);
    set(&mut net, 9, None);
    pass(&mut net);
    assert!(seen.iter().all(|[a, b]| a == b), "{seen:?}");
    assert_eq!((net.count(2, 1), net.get(2, 1, "a")), (2, Some(vec![9; 300_000])));
}

#[test]
fn a_process_that_returns_after_another_one_with_its_id_has_its_entries() {
    for time in (10_000..25_000).step_by(2_500) {
        let mut net = Net::new(4);
        net.update(2, &[("load", Some(b"1"))]);
        net.pass(time);
        let first = net.members.remove(&2).unwrap();
        net.start(2, Limits::default(), ROWS);
        while net.count(1, 2) > 0 {
            net.pass(1);
        }
        net.members.insert(2, first);
        net.pass(60_000);
        assert_eq!((net.members[&1].0.live_count(), net.count(1, 2)), (4, 1), "after {time} ms");
    }
}

#[test]
fn members_that_return_soon_after_they_were_forgotten_have_their_entries() {
    let (tombstone_timeout, reconnect_interval) =
        (Duration::from_secs(20), Duration::from_millis(200));
    let mut net = Net::with(
        Config::lan()
            .with_tombstone_timeout(tombstone_timeout)
            .with_reconnect_interval(reconnect_interval),
        3,
    );
    net.update(2, &[("load", Some(b"1"))]);
    net.pass(10_000);
    net.partitioned.insert(2);
    while net.count(1, 2) > 0 {
        net.pass(10);
    }
    net.partitioned.clear();
    net.pass(300_000);
    assert_eq!((net.members[&1].0.live_count(), net.count(1, 2)), (3, 1));
}

#[test]
fn a_new_member_is_synchronized_soon_after_a_death() {
    let mut net = Net::new(6);
    (1..=6).for_each(|of| net.update(of, &[("load", Some(b"1"))]));
    net.pass(5_000);
    net.members.remove(&3);
    net.pass(60_000);
    net.start(7, Limits::default(), ROWS);
    net.pass(5_000);
    assert!(net.is_synchronized(7));
}

#[test]
fn members_that_start_together_are_not_synchronized_too_early() {
    let mut net = Net::new(4);
    (1..=4).for_each(|of| net.update(of, &[("load", Some(b"1")), ("plan", Some(&[1; 50_000]))]));
    net.pass(20_000);
    (5..=12).for_each(|new| net.start(new, Limits::default(), ROWS));
    for _ in 0..5_000 {
        net.pass(1);
        let complete = (5..=12).filter(|at| net.is_synchronized(*at));
        let early: Vec<_> =
            complete.filter(|at| (1..=4).any(|of| net.count(*at, of) < 2)).collect();
        assert!(early.is_empty(), "{early:?}");
    }
    assert!((5..=12).all(|at| net.is_synchronized(at)));
}

/// The test uses virtual time, so the limit does not depend on the machine.
#[test]
fn a_cluster_that_starts_together_synchronizes_within_a_second_and_not_too_early() {
    for (count, latency, has_first) in
        [(2, 1, true), (5, 1, true), (2, 1, false), (5, 1, false), (5, 20, false), (20, 1, false)]
    {
        let mut net = Net::new(0);
        net.latency = latency;
        for member in 1..=count {
            net.start(member, Limits::default(), ROWS);
            net.update(member, &[("load", Some(b"1"))]);
        }
        if has_first {
            net.members.get_mut(&1).unwrap().1.bootstrap();
        }
        let mut complete_at = std::collections::BTreeMap::new();
        // The others bootstrap even if the first member already has, because it confirms no sync
        // during its first second.
        for millis in 1..=1_000 {
            net.pass(1);
            for at in (1..=count).filter(|at| net.is_synchronized(*at)) {
                // The first member cannot know that others follow.
                let others = if has_first && at == 1 { 1..=1 } else { 1..=count };
                complete_at.entry(at).or_insert_with(|| {
                    let lacks: Vec<_> = others.filter(|of| net.count(at, *of) == 0).collect();
                    assert!(lacks.is_empty(), "{at} lacks the entries of {lacks:?}");
                    millis
                });
            }
        }
        println!("{count} members, {latency} ms, first: {has_first}: {complete_at:?}");
        assert_eq!(complete_at.len(), usize::from(count), "{count} members, {latency} ms");
    }
}

#[test]
fn the_limit_on_local_entries_does_not_limit_remote_entries() {
    let mut net = Net::new(3);
    net.start(4, Limits { max_local_len: 1_000, ..Limits::default() }, ROWS);
    net.update(1, &[("plan", Some(&[7; 200_000]))]);
    net.pass(10_000);
    assert_eq!((net.count(2, 1), net.count(4, 1)), (1, 1));
}

#[test]
fn states_that_fit_are_loaded_though_others_do_not() {
    let mut net = Net::new(10);
    for of in 1..=10 {
        (0..100).for_each(|key| net.update(of, &[(&format!("k{key}"), Some(&[1; 3_000]))]));
    }
    net.pass(30_000);
    net.start(11, Limits { max_remote_len: 1_000_000, ..Limits::default() }, ROWS);
    net.pass(30_000);
    let counts: Vec<_> = (1..=10).map(|of| net.count(11, of)).collect();
    assert!(counts.iter().filter(|count| **count == 100).count() >= 2, "{counts:?}");
    assert!(counts.iter().all(|count| [0, 100].contains(count)), "{counts:?}");
}

#[test]
fn changes_do_not_leak_capacity() {
    let mut net = Net::new(3);
    net.start(4, Limits { max_remote_len: 1_000_000, ..Limits::default() }, ROWS);
    for turn in 0..600 {
        net.update(1, &[(&format!("k{}", turn % 5), Some(&[turn as u8; 20_000]))]);
        net.pass(100);
        assert_eq!(net.members[&4].1.rejected_members().next(), None, "turn {turn}");
    }
}

#[test]
fn a_rejected_state_is_omitted_and_causes_no_further_traffic() {
    let mut net = Net::new(3);
    net.start(4, Limits { max_remote_len: 50_000, ..Limits::default() }, ROWS);
    net.update(1, &[("leader", Some(b"old"))]);
    net.pass(10_000);
    net.update(1, &[("leader", Some(b"new")), ("plan", Some(&[1; 100_000]))]);
    net.pass(300_000);
    assert_eq!((net.members[&4].1.rejected_members().count(), net.get(4, 1, "leader")), (1, None));
    let before = net.sent;
    net.pass(60_000);
    assert!(net.is_synchronized(4) && net.sent - before < 60, "{} packets", net.sent - before);
}

#[test]
fn a_member_with_a_small_table_has_the_entries_of_the_members_in_it() {
    let mut net = Net::new(40);
    (1..=40).for_each(|of| net.update(of, &[("load", Some(&[1; 1_000]))]));
    net.pass(5_000);
    net.start(41, Limits::default(), 8);
    net.pass(60_000);
    net.changes.clear();
    net.pass(60_000);
    let (node, state) = &net.members[&41];
    let known = node.members().skip(1).filter(|member| member.status.is_live());
    let (with, without): (Vec<_>, Vec<_>) =
        known.partition(|member| state.get(member.id, "load").is_some());
    assert!(with.len() >= 4 && without.len() <= 1, "{} and {}", with.len(), without.len());
    // Some members in the table are replaced by others.
    assert!(net.changes.len() < 100, "{} changes", net.changes.len());
}

#[test]
fn an_embedded_node_is_not_stuck_after_a_state_that_is_too_long() {
    let now = Instant::from_secs(9);
    let settings = MessagesConfig::embedded().with_layer(LayerKind::State);
    let mut messages = Messages::new(settings, FixedMemory::<4, 200, 200>, (id(1), 1), 4, now);
    let mut published = StatePublisher::default();
    let mut replace = |len| {
        let entry = EntryUpdate { key: "k", value: Some(&[1; 90][..len]) };
        published.replace(&mut messages, [entry], &mut [0; 200], now)
    };
    let _ = (replace(90), replace(90));
    assert_eq!(replace(1), Ok(()));
}

#[test]
fn the_entries_that_a_new_process_sets_at_its_start_leave_no_gap() {
    let mut net = Net::new(4);
    net.restarts_per_repeated_generation = u64::MAX;
    let set = |net: &mut Net| {
        (0..60).for_each(|key| net.update(2, &[(&format!("service-{key}"), Some(&[1; 50]))]));
    };
    set(&mut net);
    net.pass(10_000);
    net.members.remove(&2);
    net.pass(200);
    net.changes.clear();
    net.start(2, Limits::default(), ROWS);
    set(&mut net);
    net.pass(10_000);
    assert_eq!(net.changes.iter().filter(|(_, change)| change.value.is_none()).count(), 0);
}

/// An agent checks its services for up to a second before it publishes them.
#[test]
fn the_entries_that_a_new_process_sets_after_a_delay_leave_no_gap() {
    let mut net = Net::new(2);
    net.restarts_per_repeated_generation = u64::MAX;
    net.update(2, &[("service", Some(b"1"))]);
    net.pass(10_000);
    net.restart(2, Limits::default());
    net.pass(1_500);
    net.update(2, &[("service", Some(b"2"))]);
    net.pass(10_000);
    assert!(net.changes.iter().all(|(_, change)| change.value.is_some()));
    assert_eq!(net.get(1, 2, "service"), Some(b"2".to_vec()));
}

/// The peer has applied a longer log of the same member and generation.
#[test]
fn a_restart_with_the_same_generation_replaces_the_entries() {
    let mut net = Net::new(2);
    net.restarts_per_repeated_generation = 1;
    for run in 0..10 {
        net.update(2, &[("filler", Some(&[run; 500]))]);
        net.pass(1_000);
        net.restart(2, Limits::default());
        net.update(2, &[("run", Some(&[run]))]);
        net.pass(2_000);
        assert_eq!((net.count(1, 2), net.get(1, 2, "run")), (1, Some(vec![run])));
    }
}

#[test]
fn a_remote_log_above_the_local_limit_is_rejected_until_it_shrinks() {
    let mut net = Net::new(2);
    net.start(3, Limits::default().with_max_local_len(8 << 20), ROWS);
    net.update(3, &[("address", Some(b"1"))]);
    net.pass(5_000);
    net.update(3, &[("plan", Some(&vec![1; 6 << 20]))]);
    net.pass(60_000);
    assert_eq!((net.members[&1].1.rejected_members().count(), net.count(1, 3)), (1, 0));
    net.start(4, Limits::default(), ROWS);
    assert!(net.wait_synchronized(4, 5_000));
    net.update(3, &[("plan", None)]);
    net.pass(30_000);
    assert_eq!((net.members[&1].1.rejected_members().count(), net.count(1, 3)), (0, 1));
}

/// Sets `count` entries with short keys and no value.
fn set_short_entries(net: &mut Net, at: u16, count: usize) {
    let keys: Vec<_> = (0..count).map(|number| format!("{number:x}")).collect();
    let entries: Vec<_> = keys.iter().map(|key| (key.as_str(), Some(&[][..]))).collect();
    entries.chunks(1_000).for_each(|chunk| net.update(at, chunk));
}

#[test]
fn a_remote_state_above_the_local_limit_is_rejected_until_it_shrinks() {
    let mut net = Net::new(2);
    net.start(3, Limits { max_local_len: 4 << 20, ..Limits::default() }, ROWS);
    for key in ["a", "b", "c"] {
        net.update(3, &[(key, Some(&[1; 500_000]))]);
    }
    net.pass(20_000);
    assert_eq!((net.members[&1].1.rejected_members().count(), net.count(1, 3)), (1, 0));
    let before = net.sent;
    net.pass(30_000);
    assert!(net.sent - before < 60, "{} packets", net.sent - before);
    net.update(3, &[("a", None), ("b", None)]);
    net.pass(30_000);
    assert_eq!((net.members[&1].1.rejected_members().count(), net.count(1, 3)), (0, 1));
}

#[test]
fn short_entries_count_with_their_memory_and_the_largest_state_is_evicted() {
    let mut net = Net::new(2);
    net.start(3, Limits { max_remote_len: 1_000_000, ..Limits::default() }, ROWS);
    set_short_entries(&mut net, 1, 6_000);
    net.pass(5_000);
    assert_eq!(net.count(3, 1), 6_000);
    set_short_entries(&mut net, 2, 3_000);
    net.pass(30_000);
    assert_eq!((net.count(3, 1), net.count(3, 2)), (0, 3_000));
    assert_eq!(
        net.members[&3].1.rejected_members().map(|(member, _)| member).collect::<Vec<_>>(),
        [id(1)]
    );
    // A restart without entries frees the memory.
    net.start(2, Limits::default(), ROWS);
    net.pass(60_000);
    assert_eq!((net.count(3, 1), net.count(3, 2)), (6_000, 0));
}

#[test]
fn long_logs_that_fill_the_memory_do_not_keep_a_short_one_out() {
    let mut net = Net::new(3);
    net.start(4, Limits { max_remote_len: 100_000, ..Limits::default() }, ROWS);
    // Obsolete values stay in a log, so the log takes more space than the entries.
    for value in 0..2 {
        net.update(1, &[("a", Some(&[value; 24_500]))]);
        net.update(2, &[("a", Some(&[value; 24_500]))]);
        net.pass(5_000);
    }
    assert_eq!((net.count(4, 1), net.count(4, 2)), (1, 1));
    net.update(3, &[("address", Some(&[7; 5_000]))]);
    net.pass(30_000);
    assert_eq!((net.count(4, 3), net.count(4, 1) + net.count(4, 2)), (1, 1));
}

#[test]
fn a_rejected_state_is_loaded_once_the_member_that_took_its_memory_has_died() {
    let mut net = Net::new(2);
    net.start(3, Limits { max_remote_len: 100_000, ..Limits::default() }, ROWS);
    set_short_entries(&mut net, 2, 300);
    set_short_entries(&mut net, 1, 600);
    net.pass(10_000);
    assert_eq!((net.count(3, 1), net.count(3, 2)), (0, 300));
    net.members.remove(&2);
    net.pass(60_000);
    assert_eq!((net.count(3, 1), net.count(3, 2)), (600, 0));
    assert_eq!(net.members[&3].1.rejected_members().next(), None);
}

#[test]
fn a_reader_with_memory_for_only_the_compacted_log_follows_a_busy_writer() {
    let mut net = Net::new(1);
    net.start(2, Limits { max_remote_len: 50_000, ..Limits::default() }, ROWS);
    net.pass(5_000);
    net.latency = 100;
    for turn in 0..100 {
        net.update(1, &[("map", Some(&[turn; 20_000]))]);
        net.pass(200);
        assert_eq!(net.members[&2].1.rejected_members().next(), None, "turn {turn}");
        let seen = net.get(2, 1, "map").map_or(0, |value| value[0]);
        assert!(turn - seen < 25, "{seen} in turn {turn}");
    }
}
