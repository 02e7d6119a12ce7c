//! A φ-accrual monitor beside the fuzzed node, and its invariants.

use core::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::wire::{Message, Packet};
use swim_protocol::{Instant, Lifecycle, Monitor, Node, NodeId, Phi, Received};

use super::exchanges::Exchanges;

/// The monitor that the program has started last, if any.
#[derive(Debug, Default)]
pub(super) struct CheckedMonitor(Option<Monitor>);

impl CheckedMonitor {
    /// Replaces the monitor. The intervals run from too short to too long.
    pub fn start(&mut self, id: NodeId, interval_exponent: u8, now: Instant) -> bool {
        let interval = Duration::from_millis(16 << (interval_exponent % 13));
        self.0 = Monitor::new(id, interval, now).ok();
        self.0.is_some()
    }

    /// A timer never lowers φ, and raises it only for a member that is not live.
    pub fn handle_timeout<S: Storage>(&mut self, node: &mut Node<u16, S>, now: Instant) {
        let Some(monitor) = &mut self.0 else { return };
        let before = monitor.phi(now);
        if !monitor.handle_timeout(node, now) {
            return;
        }
        assert!(monitor.poll_timeout() > now || now == Instant::MAX, "{monitor:?} stays due");
        let is_live = node.member(monitor.id()).is_some_and(|member| {
            member.id != node.id() && member.status.is_live() && !member.withheld && !member.asleep
        });
        let after = monitor.phi(now);
        if is_live || node.lifecycle() != Lifecycle::Alive {
            assert_eq!(after, before, "{monitor:?}");
        } else {
            assert!(after == Phi::MAX || after == before, "{monitor:?}");
        }
    }

    /// Only the member's ack to a ping of the node changes φ, and it counts once.
    pub fn handle_packet(
        &mut self,
        received: &Received<'_>,
        packet: &Packet<'_, u16>,
        exchanges: &Exchanges,
        now: Instant,
    ) {
        let Some(monitor) = &mut self.0 else { return };
        let before = monitor.phi(now);
        if !monitor.handle_packet(received, now) {
            return assert_eq!(monitor.phi(now), before, "{packet:?} has changed φ");
        }
        let Some(Message::Ack(ack)) = packet.message else { panic!("{packet:?} is not an ack") };
        assert_eq!(packet.header.sender, monitor.id());
        assert!(exchanges.may_have_pinged(ack.number, monitor.id()), "{packet:?} is forged");
        assert_eq!(monitor.phi(now), Phi::ZERO);
        assert!(!monitor.handle_packet(received, now), "{packet:?} has counted twice");
    }

    /// An ICMP error may be forged, so it never changes φ.
    pub fn handle_port_unreachable<S: Storage>(
        &mut self,
        node: &mut Node<u16, S>,
        address: u16,
        now: Instant,
    ) {
        let Some(monitor) = &mut self.0 else { return };
        let before = monitor.phi(now);
        monitor.handle_port_unreachable(node, address, now);
        assert_eq!(monitor.phi(now), before);
    }
}
