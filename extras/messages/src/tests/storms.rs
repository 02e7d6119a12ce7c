//! No packet can trigger an endless exchange between members.

use super::*;
use crate::frame::{FrameFlags, HAVE, Have, LogExtent, ResponseHeader};
use crate::timestamp::Timestamp;

/// Returns a `Have` that advertises the given range as fully expired.
fn have(log: LogId, first: u64, next: u64, flags: FrameFlags) -> Have {
    let now = Timestamp::default();
    let extent = LogExtent {
        first,
        next,
        now,
        last_write: None,
        is_partial: false,
        hash: 0,
        preceding_write: None,
    };
    Have { log: log.into(), flags, reply: ResponseHeader::default(), extent }
}

#[test]
fn a_wrong_end_of_a_log_causes_no_endless_exchange() {
    for end in [1 << 20, 1 << 40, u64::MAX - 1, u64::MAX] {
        let mut cluster = TestCluster::new(false, 3);
        let log = cluster.log_of(1, LogKind::Broadcast);
        let packet = cluster.forge(NodeId::new(0x777), 2, |writer| {
            assert!(writer.write_frame(HAVE, &have(log, end, end, FrameFlags::default())));
        });
        cluster.attack(2, &packet);
        cluster.pass(1_000);
        cluster.broadcast(1, &[1; 5_000]);
        cluster.pass(2_000);
        cluster.sent.clear();
        cluster.pass(3_000);
        assert!(cluster.sent.iter().filter(|sent| sent.is_of_layer).count() < 100, "{end}");
        cluster.broadcast(1, b"second");
        cluster.pass(1_000);
        assert_eq!([2, 3].map(|member| cluster.count(member, b"second")), [1, 1], "{end}");
        assert_eq!([2, 3].map(|member| cluster.count(member, &[1; 5_000])), [1, 1], "{end}");
    }
}
