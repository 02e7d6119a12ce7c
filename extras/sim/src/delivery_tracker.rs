//! Tracks which broadcast messages have reached which nodes, and when.

use core::time::Duration;
use std::collections::HashMap;

use swim_messages::SendError;
use swim_protocol::Instant;
use swim_protocol::internals::fnv1a;
use swim_sim::Cluster;

use crate::message_event::{MessageEvent, MessageEventKind};
use crate::messaging::Messaging;

/// Tolerance around a node's start time. A message sent within this margin of the start may or may
/// not be delivered to the node.
const START_MARGIN: Duration = Duration::from_millis(50);

/// Broadcasts test messages and tracks which nodes deliver them.
#[derive(Debug, Default)]
pub struct DeliveryTracker {
    messages: Vec<SentMessage>,
    by_hash: HashMap<u64, usize>,
    /// The number of messages that the sending node rejected.
    pub rejected: u64,
    /// The time of the most recent restart of each node that has restarted.
    restart_times: HashMap<usize, Instant>,
}

#[derive(Debug)]
struct SentMessage {
    origin: usize,
    at: Instant,
}

/// Delivery statistics over all messages and nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryReport {
    /// The time that each message took to reach all nodes, in ascending order. The time is
    /// [`Duration::MAX`] for a message that some node never received.
    pub times: Vec<Duration>,
    /// The time of the last delivery.
    pub last: Instant,
    /// The number of messages that a node never received, although it has been running since before
    /// they were sent.
    pub missing: u64,
    /// The number of messages that the same process delivered more than once.
    pub duplicates: u64,
    /// The number of messages that were delivered after a later message from the same sender.
    pub out_of_order: u64,
    /// The number of delivered messages that were sent before the receiving node started.
    pub too_old: u64,
    /// The number of bytes that nodes reported as lost.
    pub missed_bytes: u64,
    /// The number of times that a node reported lost messages without knowing how many bytes were
    /// lost.
    pub missed_unknown: u64,
}

impl DeliveryReport {
    /// Returns the given quantile (0.0 to 1.0) of the time that a message took to reach all nodes.
    pub fn delivery_time_quantile(&self, share: f64) -> Duration {
        let last = self.times.len().saturating_sub(1);
        self.times.get((last as f64 * share) as usize).copied().unwrap_or_default()
    }

    /// Returns whether every message was delivered exactly once and in order to all running nodes.
    pub fn is_exactly_once_in_order(&self) -> bool {
        let Self {
            missing, duplicates, out_of_order, too_old, missed_bytes, missed_unknown, ..
        } = self;
        [missing, duplicates, out_of_order, too_old, missed_bytes, missed_unknown] == [&0; 6]
    }
}

impl DeliveryTracker {
    /// Broadcasts a message of `len` bytes (at least 8) from `origin` to all other nodes.
    ///
    /// # Errors
    ///
    /// Returns a [`SendError`] if the sending node rejects the message.
    pub fn broadcast(
        &mut self,
        cluster: &mut Cluster,
        origin: usize,
        len: usize,
    ) -> Result<(), SendError> {
        let number = self.messages.len() as u64 + self.rejected;
        let mut message = number.to_le_bytes().to_vec();
        message.resize(len.max(message.len()), number as u8);
        let accepted = cluster.broadcast(origin, &message).map(drop);
        if accepted.is_err() {
            self.rejected += 1;
            return accepted;
        }
        self.by_hash.insert(fnv1a(&message), self.messages.len());
        self.messages.push(SentMessage { origin, at: cluster.now() });
        Ok(())
    }

    /// Returns the number of messages that were accepted for sending.
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    /// Returns `true` if no messages were accepted for sending.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Records that a node restarted at `now`.
    pub fn record_restart(&mut self, node: usize, now: Instant) {
        self.restart_times.insert(node, now);
    }

    /// Returns statistics on the messages that the nodes have delivered since the last call.
    /// Messages are not counted as missing at nodes that are down.
    pub fn collect_report(&self, cluster: &mut Cluster) -> DeliveryReport {
        let mut result =
            DeliveryReport { times: vec![Duration::ZERO; self.len()], ..Default::default() };
        for node in 0..cluster.len() {
            let start = self.node_start_time(node);
            let events = cluster.take_message_events(node).into_iter().filter(|it| it.at >= start);
            let received: Vec<_> = events
                .filter_map(|event| self.parse_delivery_or_count_loss(event, &mut result))
                .collect();
            let is_received = self.tally_node_deliveries(node, &received, &mut result);
            if cluster.node(node).is_some() {
                self.count_missing(node, &is_received, &mut result);
            }
        }
        result.times.sort_unstable();
        result
    }

    /// Returns the delivery time and index of a delivered message, or adds a reported loss to
    /// `result`.
    fn parse_delivery_or_count_loss(
        &self,
        event: MessageEvent,
        result: &mut DeliveryReport,
    ) -> Option<(Instant, usize)> {
        match event.kind {
            MessageEventKind::Message(_, hash) => {
                return Some((event.at, *self.by_hash.get(&hash)?));
            }
            MessageEventKind::Missed(Some(bytes)) => result.missed_bytes += bytes,
            MessageEventKind::Missed(None) => result.missed_unknown += 1,
            MessageEventKind::Delivered | MessageEventKind::TimedOut => {}
        }
        None
    }

    fn node_start_time(&self, node: usize) -> Instant {
        self.restart_times.get(&node).copied().unwrap_or_default()
    }

    /// Adds one node's deliveries to `result`, and returns a flag for each message that says
    /// whether the node received it.
    fn tally_node_deliveries(
        &self,
        node: usize,
        received: &[(Instant, usize)],
        result: &mut DeliveryReport,
    ) -> Vec<bool> {
        let start = self.node_start_time(node);
        let mut is_received = vec![false; self.len()];
        let mut latest: HashMap<usize, usize> = HashMap::new();
        for &(received_at, message) in received {
            let SentMessage { origin, at } = self.messages[message];
            result.duplicates += u64::from(core::mem::replace(&mut is_received[message], true));
            let before = latest.insert(origin, message);
            result.out_of_order += u64::from(before.is_some_and(|before| before > message));
            result.last = result.last.max(received_at);
            if at.saturating_add(START_MARGIN) < start {
                result.too_old += 1;
                continue;
            }
            result.times[message] =
                result.times[message].max(received_at.saturating_duration_since(at));
        }
        is_received
    }

    fn count_missing(&self, node: usize, is_received: &[bool], result: &mut DeliveryReport) {
        let start = self.node_start_time(node);
        let start = if start == Instant::ZERO { start } else { start.saturating_add(START_MARGIN) };
        for (message, sent) in self.messages.iter().enumerate() {
            if sent.origin != node && sent.at >= start && !is_received[message] {
                result.missing += 1;
                result.times[message] = Duration::MAX;
            }
        }
    }
}
