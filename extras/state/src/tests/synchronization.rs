//! Tests of what "synchronized" guarantees when members start and restart.

use swim_protocol::internals::Rng;

use super::net::{Net, ROWS};
use crate::Limits;

const WITHOUT_MEMORY: Limits = Limits::new().with_max_remote_len(0);

#[test]
fn members_that_restart_together_are_synchronized_only_with_the_entries() {
    let mut net = Net::new(10);
    (0..100).for_each(|key| net.update(1, &[(&key.to_string(), Some(&[1; 5_000]))]));
    net.latency = 40;
    net.loss_percent = 2;
    net.pass(10_000);
    net.members.retain(|at, _| *at == 1);
    (2..=10).for_each(|at| net.restart(at, Limits::default()));
    for _ in 0..3_000 {
        net.pass(10);
        for at in (2..=10).filter(|at| net.is_synchronized(*at)) {
            assert_eq!(net.count(at, 1), 100, "member {at}");
        }
    }
    assert!((2..=10).all(|at| net.is_synchronized(at)));
}

#[test]
fn members_without_a_majority_of_their_seeds_wait_however_long_it_takes() {
    let mut net = Net::new(3);
    net.update(1, &[("db", Some(b"db-7"))]);
    net.partitioned.extend([4, 5]);
    net.start_with_seeds(4, Limits::default(), ROWS, &[1, 2, 5]);
    net.start_with_seeds(5, Limits::default(), ROWS, &[1, 2, 4]);
    net.pass(120_000);
    assert!(!net.is_synchronized(4) && !net.is_synchronized(5));
    net.partitioned.clear();
    for at in [4, 5] {
        assert!(net.wait_synchronized(at, 60_000));
        assert_eq!(net.count(at, 1), 1, "member {at}");
    }
}

#[test]
fn a_member_without_memory_does_not_synchronize_a_new_member() {
    let mut net = Net::new(3);
    (21..=23).for_each(|at| net.start(at, WITHOUT_MEMORY, ROWS));
    net.update(1, &[("flag", Some(b"on"))]);
    net.pass(40_000);
    for at in 30..40 {
        net.restart(at, Limits::default());
        assert!(net.wait_synchronized(at, 5_000));
        assert_eq!(net.count(at, 1), 1, "member {at}");
        net.members.remove(&at);
        net.pass(15_000);
    }
}

#[test]
fn a_synchronized_member_has_the_entries_of_running_members_in_random_histories() {
    for seed in 0..8 {
        let mut rng = Rng::new(seed);
        let mut net = Net::new(6);
        (1..=6).for_each(|at| net.update(at, &[("service", Some(&[1; 5_000]))]));
        for _ in 0..20 {
            net.pass(1_000 + rng.below(8_000) as u64);
            let at = 1 + rng.below(10) as u16;
            if net.members.len() > 3 && net.members.remove(&at).is_some() {
                continue;
            }
            net.restart(at, Limits::default());
            net.update(at, &[("service", Some(&[1; 5_000]))]);
            assert!(net.wait_synchronized(at, 60_000), "seed {seed}");
            for &owner in net.members.keys() {
                assert_eq!(net.count(at, owner), 1, "seed {seed}: {at} about {owner}");
            }
        }
    }
}
