//! Runs a φ-accrual monitor alongside the fuzzed node and checks its invariants.

use core::time::Duration;

use super::setup::Addr;
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Storage;
use swim_protocol::unstable::AckId;
use swim_protocol::wire::{Message, Packet};
use swim_protocol::{AcceptedPacket, Instant, Lifecycle, Monitor, Node, NodeId, Phi};

use super::replies::RequestTracker;

/// The most recently started φ-accrual monitor, if any, wrapped with invariant checks.
#[derive(Debug, Default)]
pub(super) struct PhiMonitorChecker {
    monitor: Option<Monitor>,
    /// The member's generation when the timer last fired.
    generation: Option<u16>,
}

impl PhiMonitorChecker {
    /// Replaces the monitor. The possible
    /// intervals include values that are too short and too long.
    pub fn start(&mut self, id: NodeId, interval_exponent: u8, now: Instant) {
        let interval = Duration::from_millis(16 << interval_exponent);
        self.monitor = Monitor::new(id, interval, now).ok();
        self.generation = None;
    }

    pub fn member(&self) -> Option<NodeId> {
        self.monitor.as_ref().map(Monitor::id)
    }

    pub fn awaited_ack(&self) -> Option<AckId> {
        self.monitor.as_ref()?.awaited_ack()
    }

    /// Fires the monitor's timer. Checks that the timer never lowers φ, and raises φ only for a
    /// member that is not live or has restarted. Returns whether the timer was due.
    pub fn handle_timeout<S: Storage>(&mut self, node: &mut Node<Addr, S>, now: Instant) -> bool {
        let Some(monitor) = &mut self.monitor else { return false };
        let before = monitor.phi(now);
        let is_due = monitor.next_ping_at() <= now;
        monitor.handle_timeout(&mut Context::new(node, now));
        if !is_due {
            return false;
        }
        assert!(monitor.next_ping_at() > now || now == Instant::MAX, "{monitor:?} stays due");
        let is_live = node.member(monitor.id()).is_some_and(|member| {
            member.id != node.id() && member.status.is_live() && !member.withheld && !member.asleep
        });
        let after = monitor.phi(now);
        let generation = node.member(monitor.id()).map(|it| it.generation).or(self.generation);
        if core::mem::replace(&mut self.generation, generation) != generation {
            // The monitor forgets the pauses of the previous process, so the same silence counts
            // for more.
            assert!(after >= before, "{monitor:?}");
        } else if node.member(monitor.id()).is_none() {
            assert_eq!(after, Phi::MAX, "{monitor:?}");
        } else if is_live || node.lifecycle() != Lifecycle::Alive {
            assert_eq!(after, before, "{monitor:?}");
        } else {
            assert!(after == Phi::MAX || after == before, "{monitor:?}");
        }
        true
    }

    /// Passes a packet to the monitor. Checks that φ changes only when the monitored member acks
    /// one of the node's pings, and that each ack counts once.
    pub fn handle_packet<S: Storage>(
        &mut self,
        node: &mut Node<Addr, S>,
        received: &AcceptedPacket<'_>,
        packet: &Packet<'_, Addr>,
        requests: &RequestTracker,
        now: Instant,
    ) {
        let Some(monitor) = &mut self.monitor else { return };
        let before = monitor.phi(now);
        let awaited = monitor.awaited_ack();
        monitor.handle_packet(&mut Context::new(node, now), received);
        if monitor.awaited_ack() == awaited {
            return assert_eq!(monitor.phi(now), before, "{packet:?} has changed φ");
        }
        let Some(Message::Ack(ack)) = packet.message else { panic!("{packet:?} is not an ack") };
        assert_eq!(packet.header.sender, monitor.id());
        assert!(requests.could_know_ping_seq(ack.seq, monitor.id()), "{packet:?} is forged");
        assert_eq!(monitor.phi(now), Phi::ZERO);
        assert_eq!(monitor.awaited_ack(), None, "{packet:?} could count twice");
    }

    /// Passes an ICMP error to the monitor. Checks that φ does not change, because ICMP errors can
    /// be spoofed.
    pub fn handle_port_unreachable<S: Storage>(
        &mut self,
        node: &mut Node<Addr, S>,
        address: Addr,
        now: Instant,
    ) {
        let Some(monitor) = &mut self.monitor else { return };
        let before = monitor.phi(now);
        monitor.handle_port_unreachable(&mut Context::new(node, now), address);
        assert_eq!(monitor.phi(now), before);
    }
}
