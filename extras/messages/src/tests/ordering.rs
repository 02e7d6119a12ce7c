//! The Lamport clocks of members that did not get the latest broadcasts.

use super::*;
use crate::frame::{self, Time};
use crate::lamport::MAX_COUNTER;

impl TestCluster {
    /// Returns the clock of a member, or `None` while it is fetching the time.
    fn time(&mut self, address: u16) -> Option<u64> {
        let (node, messages) = self.members.get_mut(&address).unwrap();
        messages.has_lamport_time(&Context::new(node, self.now)).then(|| messages.lamport_clock())
    }

    fn restore(&mut self, address: u16, saved: u64) {
        self.members.get_mut(&address).unwrap().1.restore_lamport_clock(saved);
    }

    fn forge_time(&mut self, counter: u64) {
        let time = Time { counter, is_request: true, is_fetched: true };
        let packet = self.forge(id(3), 2, |writer| writer.write_frame(frame::TIME, &time).unwrap());
        assert!(self.attack(2, &packet));
    }
}

fn ends_with_time_frame(packet: &[u8]) -> bool {
    matches!(packet.last_chunk::<12>(), Some([10, frame::TIME, ..]))
}

#[test]
fn a_time_frame_matches_the_specification() {
    let time = Time { counter: 300, is_request: true, is_fetched: false };
    assert_eq!(postcard::to_slice(&time, &mut [0; 16]).unwrap(), [0x2c, 1, 0, 0, 0, 0, 0, 0, 1, 0]);
}

#[test]
fn a_joining_member_asks_until_it_has_the_time_and_then_is_silent() {
    let mut cluster = TestCluster::new(false, 3);
    (1..=3).for_each(|member| cluster.restore(member, 70));
    cluster.is_lost = ends_with_time_frame;
    cluster.start(4);
    cluster.pass(3_000);
    assert_eq!(cluster.time(4), None);
    cluster.is_lost = |_| false;
    cluster.pass(2_000);
    assert_eq!(cluster.time(4), Some(70));
    cluster.sent.clear();
    cluster.pass(70_000);
    assert!(cluster.sent.iter().all(|sent| !sent.is_of_layer));
}

#[test]
fn members_that_start_together_wait_for_the_greatest_saved_time() {
    let mut cluster = TestCluster::new(false, 12);
    (1..=12).for_each(|member| cluster.set_memory(member, HeapMemory::default()));
    cluster.restore(7, 70);
    for _ in 0..100 {
        cluster.pass(5);
        assert!((1..=12).all(|member| matches!(cluster.time(member), None | Some(70))));
    }
    assert!((1..=12).all(|member| cluster.time(member) == Some(70)));
}

#[test]
fn a_member_without_messaging_peers_waits_only_for_its_seed() {
    let mut cluster = TestCluster::with(LayerKind::State, false, 1);
    cluster.layer = LayerKind::Messages;
    cluster.pause(1);
    cluster.start(2);
    cluster.pass(500);
    assert_eq!(cluster.time(2), None);
    cluster.resume(1);
    cluster.pass(3_000);
    assert_eq!(cluster.time(2), Some(0));
    assert_eq!(TestCluster::new(false, 1).time(1), Some(0));
}

#[test]
fn a_member_that_rejoins_fetches_the_time_again() {
    let mut cluster = TestCluster::new(false, 3);
    cluster.members.get_mut(&3).unwrap().0.leave(cluster.now);
    cluster.pass(5_000);
    (1..=2).for_each(|member| cluster.restore(member, 70));
    cluster.members.get_mut(&3).unwrap().0.rejoin(cluster.now);
    assert_eq!(cluster.time(3), None);
    cluster.pass(2_000);
    assert_eq!(cluster.time(3), Some(70));
}

#[test]
fn an_absurd_time_does_not_stop_the_clocks() {
    let mut cluster = TestCluster::new(false, 4);
    cluster.forge_time(u64::MAX);
    assert_eq!(cluster.time(2), Some(0));
    cluster.forge_time(MAX_COUNTER);
    cluster.pass(1_000);
    let stats = cluster.members[&2].1.stats();
    assert_eq!((stats.malformed, stats.lamport_jumps_limited), (1, 1));
    assert!((1..=4).all(|member| cluster.time(member) == Some(1 << 40)));
    cluster.broadcast(1, b"next");
    cluster.pass(1_000);
    cluster.start(5);
    cluster.pass(1_000);
    assert!((1..=5).all(|member| cluster.time(member) == Some((1 << 40) + 1)));
}
