//! A broadcast that a member cannot get is reported, and a report has a reason.

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

impl TestCluster {
    /// Lets a new member broadcast and crash.
    fn run_job(&mut self, address: u16, message: &[u8]) {
        self.start(address);
        self.pass(100);
        self.broadcast(address, message);
        self.pass(1_000);
        self.kill(address);
    }

    /// Suspends all members at once, which is faster than running them.
    fn skip(&mut self, duration: Duration) {
        self.now = self.now.saturating_add(duration);
        self.pass(20_000);
    }

    /// Resumes a paused member whose queued packets are lost.
    fn resume_without_packets(&mut self, address: u16) {
        self.paused.get_mut(&address).unwrap().clear();
        self.resume(address);
    }
}

#[test]
fn a_member_that_was_away_reports_each_sender_that_came_and_went() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.pause(3);
    [4, 5].into_iter().for_each(|job| cluster.run_job(job, b"flush"));
    cluster.skip(HOUR * 23);
    cluster.start(6);
    cluster.resume_without_packets(3);
    cluster.pass(70_000);
    let mut missed = cluster.missed(3);
    missed.sort_by_key(|id| id.number());
    assert_eq!(missed, [id(4), id(5)]);
    assert_eq!([1, 2, 6].map(|member| cluster.missed(member)), [[]; 3]);
}

#[test]
fn a_log_is_forgotten_after_a_day_and_then_only_an_absent_member_reports_a_loss() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.pause(3);
    cluster.start(4);
    let log = cluster.log_of(4, LogKind::Broadcast);
    cluster.broadcast(4, b"flush");
    cluster.pass(1_000);
    cluster.kill(4);
    cluster.pass(700_000);
    // Suspending the others for a day would make them absent too.
    for _ in 0..26 * 3_600 / 20 {
        cluster.now = cluster.now.saturating_add(Duration::from_secs(20));
        cluster.pass(5);
    }
    assert!(!cluster.members[&1].1.has_log(log));
    cluster.resume_without_packets(3);
    cluster.pass(70_000);
    assert_eq!(cluster.members[&3].0.live_count(), 3);
    assert_eq!([1, 2, 3].map(|member| cluster.missed(member).len()), [0, 0, 1]);
}

#[test]
fn a_member_that_was_away_reports_a_log_that_all_others_have_evicted() {
    let mut cluster = TestCluster::new(false, 3);
    [1, 2].into_iter().for_each(|at| cluster.set_memory(at, HeapMemory::new().with_max_logs(2)));
    cluster.pause(3);
    cluster.run_job(4, b"evicted");
    cluster.pass(130_000);
    [5, 6].into_iter().for_each(|job| cluster.run_job(job, b"recent"));
    cluster.resume_without_packets(3);
    cluster.pass(20_000);
    assert_eq!((cluster.count(3, b"recent"), cluster.missed(3).len()), (2, 1));
}

#[test]
fn a_burst_from_more_senders_than_logs_is_reported_and_repeats_no_message() {
    let mut cluster = TestCluster::new(false, 12);
    cluster.set_memory(1, HeapMemory::new().with_max_logs(4));
    (2..=12).for_each(|sender| cluster.broadcast(sender, &[sender as u8]));
    cluster.pass(300_000);
    let counts: Vec<_> = (2..=12).map(|sender| cluster.count(1, &[sender])).collect();
    assert_eq!((counts.iter().min(), counts.iter().max()), (Some(&0), Some(&1)));
    assert!((1..=4).contains(&cluster.missed(1).len()), "{:?}", cluster.missed(1));
    let pulls = cluster.members[&1].1.stats().pulls;
    cluster.pass(300_000);
    assert_eq!(cluster.members[&1].1.stats().pulls, pulls, "logs keep evicting each other");
}

/// Without packets for its data, the message is only heard of. With some, it arrives in part.
#[test]
fn a_broadcast_whose_sender_crashes_before_it_has_spread_is_reported_once() {
    let losses: [fn(&[u8]) -> bool; 2] = [|packet| packet.len() > 100, |_| false];
    for (case, is_lost) in losses.into_iter().enumerate() {
        let mut cluster = TestCluster::new(false, 2);
        cluster.is_lost = is_lost;
        cluster.pause(2);
        let now = cluster.now;
        let (node, messages) = cluster.members.get_mut(&2).unwrap();
        messages.broadcast(&[7; 500_000], now).unwrap();
        messages.handle_timeout(&Context::new(node, now), now);
        cluster.settle(2);
        // The sender responds to the first request, and to no other.
        for Sent { from, to, mut bytes, .. } in cluster.paused.insert(2, Vec::new()).unwrap() {
            cluster.receive(from, to, &mut bytes);
        }
        cluster.settle(2);
        cluster.kill(2);
        cluster.pass(400_000);
        assert_eq!(cluster.reports, [(1, Report::Missed(id(2), None))], "case {case}");
    }
}

#[test]
fn the_broadcasts_of_many_processes_of_one_member_all_arrive() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.pause(3);
    for number in 0..10u8 {
        cluster.start_with_secret(4, u128::from(number / 2));
        cluster.pass(1_100);
        cluster.broadcast(4, &[number]);
        cluster.pass(200);
    }
    cluster.resume_without_packets(3);
    cluster.pass(20_000);
    for member in 1..=3 {
        assert!((0..10u8).all(|number| cluster.count(member, &[number]) == 1), "member {member}");
    }
    assert!((1..=4).all(|member| cluster.missed(member).is_empty()), "{:?}", cluster.reports);
}

/// Member 4 has only the second broadcast, and is the only one to advertise the log.
#[test]
fn a_member_that_lacks_the_start_of_a_log_causes_no_loss() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.pause(3);
    cluster.start(5);
    cluster.broadcast(5, b"first");
    cluster.pass(1_000);
    cluster.start(4);
    cluster.pass(1_000);
    cluster.broadcast(5, b"second");
    cluster.pass(1_500);
    let log = cluster.log_of(5, LogKind::Broadcast);
    cluster.kill(5);
    cluster.pause(1);
    cluster.pause(2);
    cluster.resume_without_packets(3);
    while !cluster.members[&3].1.has_log(log) {
        cluster.pass(5);
    }
    [1, 2].into_iter().for_each(|member| cluster.resume_without_packets(member));
    cluster.pass(5_000);
    assert_eq!((cluster.count(3, b"first"), cluster.missed(3)), (1, Vec::new()));
}

#[test]
fn a_broadcast_that_exceeds_the_store_is_reported_at_once_and_holds_up_no_other() {
    let mut cluster = TestCluster::new(false, 2);
    cluster.set_memory(2, HeapMemory::new().with_max_store(64 << 10));
    cluster.broadcast(1, &[7; 100_000]);
    cluster.broadcast(1, b"next");
    cluster.pass(1_000);
    assert_eq!((cluster.missed(2), cluster.count(2, b"next")), (vec![id(1)], 1));
}
