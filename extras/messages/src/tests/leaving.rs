//! A leave waits until another member has the last record.

use swim_protocol::layer::Layer;

use super::*;

impl TestCluster {
    /// Runs the cluster until a member's layer lets it leave, or for at most `limit_millis`.
    /// Returns whether it may leave.
    fn flush(&mut self, address: u16, limit_millis: u64) -> bool {
        let requested_at = self.now;
        for _ in 0..limit_millis / 10 {
            let (node, messages) = self.members.get_mut(&address).unwrap();
            if messages.flush(&mut Context::new(node, self.now), requested_at).is_none() {
                return true;
            }
            self.pass(10);
        }
        false
    }
}

#[test]
fn a_leave_waits_for_a_fetch_that_stalls_for_longer_than_the_linger() {
    let message = [7; 20_000];
    for layer in [LayerKind::State, LayerKind::Messages] {
        let mut cluster = TestCluster::with(layer, false, 2);
        cluster.is_lost = |packet| packet.len() > 200;
        cluster.broadcast(1, &message);
        cluster.pass(50);
        cluster.is_lost = |_| true;
        assert!(!cluster.flush(1, 1_000), "{layer:?}: only the owner has the record");
        cluster.is_lost = |_| false;
        assert!(cluster.flush(1, 3_000), "{layer:?}");
        assert_eq!(cluster.count(2, &message), 1, "{layer:?}");
    }
}

#[test]
fn a_leave_on_a_healthy_network_waits_only_for_the_linger() {
    for layer in [LayerKind::State, LayerKind::Messages] {
        for len in [10, 2_000, 50_000] {
            let mut cluster = TestCluster::with(layer, false, 8);
            cluster.broadcast(1, &vec![7; len]);
            assert!(cluster.flush(1, 700), "{layer:?}, {len} bytes");
            cluster.broadcast(1, &vec![8; len]);
            cluster.pass(700);
            assert!(cluster.flush(1, 10), "{layer:?}, {len} bytes: the linger is over");
        }
    }
}
