//! Members whose IDs have different lengths on the wire.

use core::time::Duration;

use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, NodeId, Status};

use crate::harness::TestNode;

/// An ack to an unverified address is no larger than the ping, and the leaving member has the
/// longer ID.
#[test]
fn a_prober_with_a_short_id_learns_of_a_leave_from_the_ack() {
    let mut now = Instant::ZERO;
    let [mut prober, mut leaver] = [(1, 1), (u64::MAX, 2)].map(|(id, address)| {
        let identity = Identity::new(NodeId::new(id), address);
        TestNode::new(identity, Config::lan(), Growable::new(4, 0), id.into(), now).unwrap()
    });
    prober.join(2, now).unwrap();
    let mut buffer = [0; 1_400];
    for step in 0..300 {
        now = now.saturating_add(Duration::from_millis(100));
        if step == 200 {
            leaver.leave(now);
        }
        leaver.handle_timeout(now);
        while let Some(packet) = leaver.poll_transmit(now, &mut buffer) {
            // The gossip about the leave is lost.
            if step < 200 {
                let _ = prober.handle_datagram(2, &mut buffer[..packet.len], now);
            }
        }
        prober.handle_timeout(now);
        while let Some(request) = prober.poll_transmit(now, &mut buffer) {
            let _ = leaver.handle_datagram(1, &mut buffer[..request.len], now);
            while let Some(reply) = leaver.poll_transmit(now, &mut buffer) {
                let _ = prober.handle_datagram(2, &mut buffer[..reply.len], now);
            }
        }
        while prober.poll_event().or_else(|| leaver.poll_event()).is_some() {}
    }
    assert_eq!(prober.member(leaver.id()).map(|member| member.status), Some(Status::Left));
}
