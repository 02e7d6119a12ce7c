//! The fallback of the simulated network, and the firewalls that affect only the primary channel.
//!
//! The fallback crosses the same links, with the same faults. In addition, the first packet in each
//! direction waits for a handshake.

use core::time::Duration;
use std::collections::BTreeMap;

use arbitrary::{Arbitrary, Unstructured};
use serde::{Deserialize, Serialize};
use swim_protocol::Instant;

/// A connection that has carried no packet for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The longest packet that passes [`Filter::DropLong`]. Every IPv4 path carries as much.
pub(crate) const MAX_SHORT_LEN: usize = 548;

/// Which members have a [fallback](swim_protocol::Node::enable_fallback), and how it behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Fallback {
    /// The round trips that a connection takes before its first packet: 1 for TCP, 2 with TLS, and
    /// 3 with a proxy too.
    #[arbitrary(with = handshake_rtts)]
    pub handshake_rtts: u8,
    /// The members without a fallback. Bit 0 stands for `a` and every eighth member after it.
    #[arbitrary(with = members_without)]
    pub without: u8,
}

/// What a firewall does to the packets of the primary channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
pub enum Filter {
    /// It drops them.
    Drop,
    /// It responds with "port unreachable".
    Reject,
    /// It drops those above 548 bytes, as a tunnel does.
    DropLong,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SecondChannel {
    fallback: Option<Fallback>,
    /// The senders and receivers, where `None` stands for all. The first rule that matches applies.
    rules: Vec<(Option<usize>, Option<usize>, Filter)>,
    /// Whether the rules apply only between members that both have a fallback.
    is_healed: bool,
    /// By sender and receiver.
    connections: BTreeMap<(usize, usize), Connection>,
}

#[derive(Clone, Copy, Debug)]
struct Connection {
    ready_at: Instant,
    used_at: Instant,
}

fn handshake_rtts(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u8> {
    bytes.int_in_range(0..=3)
}

fn members_without(bytes: &mut Unstructured<'_>) -> arbitrary::Result<u8> {
    bytes.choose(&[0, 0, 0, 0, 0b0001, 0b0100, 0b1010, 0b1111_1100]).copied()
}

impl SecondChannel {
    pub fn enable(&mut self, fallback: Fallback) {
        self.fallback = Some(fallback);
    }

    pub fn has_fallback(&self, node: usize) -> bool {
        self.fallback.is_some_and(|it| it.without >> (node % 8) & 1 == 0)
    }

    pub fn handshake_rtts(&self) -> u32 {
        self.fallback.unwrap_or_default().handshake_rtts.into()
    }

    pub fn add_rule(&mut self, from: Option<usize>, to: Option<usize>, filter: Filter) {
        self.rules.push((from, to, filter));
        self.is_healed = false;
    }

    pub fn clear_rules(&mut self) {
        self.rules.clear();
    }

    pub fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// Ends the outages that the rules cause, and keeps the rules for all other pairs.
    pub fn heal(&mut self) {
        self.is_healed = true;
    }

    /// Returns whether the rules may cut off a member that has no fallback.
    pub fn may_cause_outages(&self) -> bool {
        self.has_rules() && !self.is_healed && self.fallback.is_none_or(|it| it.without != 0)
    }

    /// Returns what happens to the packets of the primary channel.
    pub fn filter(&self, from: usize, to: usize) -> Option<Filter> {
        let covers = |end: Option<usize>, node| end.is_none_or(|it| it == node);
        let mut rules = self.rules.iter().filter(|it| covers(it.0, from) && covers(it.1, to));
        if self.can_fall_back(from, to) {
            return rules.next().map(|it| it.2);
        }
        // Without a fallback, the guarantees assume that long packets pass, and that a firewall
        // rejects the packets of all senders or none.
        rules.filter(|_| !self.is_healed).find_map(|&(sender, _, filter)| match filter {
            Filter::DropLong => None,
            Filter::Reject if sender.is_none() => Some(Filter::Reject),
            Filter::Reject | Filter::Drop => Some(Filter::Drop),
        })
    }

    /// Returns whether neither channel carries packets from `from` to `to`.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.filter(from, to).is_some() && !self.can_fall_back(from, to)
    }

    pub fn can_fall_back(&self, from: usize, to: usize) -> bool {
        self.has_fallback(from) && self.has_fallback(to)
    }

    /// Returns how long a packet waits for its connection, on a path with this RTT.
    pub fn wait_for_connection(
        &mut self,
        route: (usize, usize),
        rtt: Duration,
        now: Instant,
    ) -> Duration {
        if self.needs_handshake(route, now) {
            let ready_at = now.saturating_add(rtt * self.handshake_rtts());
            self.connections.insert(route, Connection { ready_at, used_at: now });
        }
        let Some(connection) = self.connections.get_mut(&route) else { return Duration::ZERO };
        connection.used_at = now;
        connection.ready_at.saturating_duration_since(now)
    }

    /// Returns whether the next packet on `route` starts a handshake.
    pub fn needs_handshake(&self, route: (usize, usize), now: Instant) -> bool {
        let is_open = |it: &Connection| now.saturating_duration_since(it.used_at) <= IDLE_TIMEOUT;
        self.handshake_rtts() > 0 && !self.connections.get(&route).is_some_and(is_open)
    }

    pub fn close_connection(&mut self, route: (usize, usize)) {
        self.connections.remove(&route);
    }

    pub fn close_connections_of(&mut self, node: usize) {
        self.connections.retain(|&(from, to), _| from != node && to != node);
    }
}
