//! Drives the φ-accrual monitors that were started through handles.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::health::Monitor;
use swim_protocol::{AcceptedPacket, Instant, NodeId};
use tokio::sync::watch;

use crate::shared::{MAX_MONITORS, MonitorError, Node};

/// The running monitors. Handles that monitor the same member at the same interval share one
/// monitor.
#[derive(Debug, Default)]
pub(super) struct PhiMonitors(Vec<watch::Sender<Monitor>>);

impl PhiMonitors {
    pub(super) fn start_or_subscribe(
        &mut self,
        node: &mut Node,
        id: NodeId,
        interval: Duration,
        now: Instant,
    ) -> Result<watch::Receiver<Monitor>, MonitorError> {
        let mut new = Monitor::new(id, interval, now)?;
        if id == node.id() {
            return Err(MonitorError::LocalId);
        }
        self.remove_unused_monitors();
        for sender in &self.0 {
            let running = *sender.borrow();
            if running.id() == id && running.interval() == new.interval() {
                return Ok(sender.subscribe());
            }
        }
        if self.0.len() >= MAX_MONITORS {
            return Err(MonitorError::TooMany);
        }
        // Tick the monitor once now, or the first φ reading for a dead or unknown member would be
        // zero.
        new.handle_timeout(node, now);
        let (sender, receiver) = watch::channel(new);
        self.0.push(sender);
        Ok(receiver)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|sender| sender.borrow().poll_timeout()).min()
    }

    /// Fires the timers of all monitors. Call this only when the node's outbox is empty, so that it
    /// has space for a ping from every monitor.
    pub(super) fn handle_timeout(&mut self, node: &mut Node, now: Instant) {
        self.remove_unused_monitors();
        for sender in &self.0 {
            sender.send_if_modified(|monitor| monitor.handle_timeout(node, now));
        }
    }

    pub(super) fn handle_packet(&self, received: &AcceptedPacket<'_>, now: Instant) {
        let Some(ack) = received.ack_id() else { return };
        for sender in &self.0 {
            sender.send_if_modified(|monitor| monitor.handle_ack(ack, now));
        }
    }

    pub(super) fn handle_port_unreachable(&self, node: &mut Node, peer: SocketAddr, now: Instant) {
        for sender in &self.0 {
            sender.send_if_modified(|monitor| {
                monitor.handle_port_unreachable(node, peer, now);
                // φ is unchanged, so readers are not woken.
                false
            });
        }
    }

    fn remove_unused_monitors(&mut self) {
        self.0.retain(|sender| !sender.is_closed());
    }
}
