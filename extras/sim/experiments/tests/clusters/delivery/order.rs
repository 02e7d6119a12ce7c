//! Checks the Lamport times of broadcasts.

use std::collections::BTreeMap;

use swim_extras_sim::{MessageEvent, MessageEventKind};
use swim_messages::LamportTime;
use swim_protocol::internals::fnv1a;

use super::Outcome;

#[derive(Default)]
pub struct Order {
    /// The time that the sender of each broadcast was told, by the hash of the message.
    sent: BTreeMap<u64, LamportTime>,
    /// The greatest counter that the current process of each node has sent, delivered or fetched.
    seen: BTreeMap<usize, u64>,
}

impl Order {
    pub fn record_start(&mut self, node: usize) {
        self.seen.insert(node, 0);
    }

    pub fn seen_by(&self, node: usize) -> u64 {
        self.seen[&node]
    }

    /// Checks Lamport's clock condition.
    pub fn check_broadcast(&mut self, node: usize, message: &[u8], time: LamportTime) -> Outcome {
        self.sent.insert(fnv1a(message), time);
        self.check_clock(node, time.counter, self.seen_by(node) + 1)
    }

    /// Checks that a message arrives with the time that its sender saw, or none if it is direct.
    pub fn check_event(&mut self, node: usize, event: MessageEvent) -> Outcome {
        let MessageEventKind::Message(_, hash) = event.kind else { return Ok(()) };
        let sent = self.sent.get(&hash).copied();
        if event.time != sent {
            return Err(format!("{node} delivers {event:?}, which was sent at {sent:?}"));
        }
        self.seen.insert(node, self.seen_by(node).max(sent.map_or(0, |time| time.counter)));
        Ok(())
    }

    pub fn check_clock(&mut self, node: usize, clock: u64, min: u64) -> Outcome {
        if clock < min {
            return Err(format!("the Lamport clock of {node} is {clock}, but must be {min}"));
        }
        self.seen.insert(node, self.seen_by(node).max(clock));
        Ok(())
    }
}
