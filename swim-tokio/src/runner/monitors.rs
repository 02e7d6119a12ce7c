//! Drives the φ-accrual monitors that handles have started.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::{Instant, Monitor, NodeId, Received};
use tokio::sync::watch;

use crate::shared::{MONITORS_MAX, MonitorError, Node};

/// One monitor for each member and interval, however many handles read it.
#[derive(Debug, Default)]
pub(super) struct Monitors(Vec<watch::Sender<Monitor>>);

impl Monitors {
    pub(super) fn subscribe(
        &mut self,
        node: &mut Node,
        id: NodeId,
        interval: Duration,
        now: Instant,
    ) -> Result<watch::Receiver<Monitor>, MonitorError> {
        let mut new = Monitor::new(id, interval, now)?;
        if id == node.id() {
            return Err(MonitorError::OwnId);
        }
        self.remove_unread();
        for sender in &self.0 {
            let running = *sender.borrow();
            if running.id() == id && running.interval() == new.interval() {
                return Ok(sender.subscribe());
            }
        }
        if self.0.len() >= MONITORS_MAX {
            return Err(MonitorError::TooMany);
        }
        // Otherwise the first reading of a dead or unknown member would be zero.
        new.handle_timeout(node, now);
        let (sender, receiver) = watch::channel(new);
        self.0.push(sender);
        Ok(receiver)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|sender| sender.borrow().poll_timeout()).min()
    }

    /// Call it with an empty outbox, which has room for a ping of every monitor.
    pub(super) fn handle_timeout(&mut self, node: &mut Node, now: Instant) {
        self.remove_unread();
        for sender in &self.0 {
            sender.send_if_modified(|monitor| monitor.handle_timeout(node, now));
        }
    }

    pub(super) fn handle_packet(&self, received: &Received<'_>, now: Instant) {
        let Some(ack) = received.ack() else { return };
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

    fn remove_unread(&mut self) {
        self.0.retain(|sender| !sender.is_closed());
    }
}
