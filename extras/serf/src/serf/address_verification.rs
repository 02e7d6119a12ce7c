//! Address verification, which checks that a member really receives packets at its address.
//!
//! Any host can announce a fake member at the address of another machine. A member therefore only
//! counts as verified once it has acked a ping with an unguessable sequence number. Until then, it
//! is only sent short pings, and its queries are deferred.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;

use super::member_table::MemberRow;
use super::{Serf, encode_memberlist_message};
use crate::wire::memberlist::{Message, Ping};
use crate::wire::serf;

/// The minimum interval between verification pings to one address. An ack that arrives later than
/// this does not verify the address.
pub(super) const VERIFICATION_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of verification pings in flight. At the limit, no further addresses are
/// pinged.
const MAX_VERIFICATION_PINGS: usize = 128;
/// The maximum number of deferred queries. When the queue is full, the oldest query is dropped.
const MAX_DEFERRED_QUERIES: usize = 64;

/// The pings in flight to unverified members, and the queries that are deferred until those members
/// ack.
#[derive(Debug, Default)]
pub(super) struct PendingVerifications {
    pub pings: BTreeMap<u32, (SocketAddr, Instant)>,
    deferred_queries: VecDeque<(SocketAddr, Box<[u8]>)>,
}

impl Serf {
    pub(super) fn is_member_address(&self, address: SocketAddr) -> bool {
        self.members.0.values().any(|row| row.address == address)
    }

    pub(super) fn is_verified_address(&self, address: SocketAddr) -> bool {
        self.members.0.values().any(|row| row.address == address && row.is_verified)
    }

    /// Sends verification pings to a random selection of unverified members.
    pub(super) fn ping_unverified_members(&mut self, now: Instant) {
        let is_unverified = |row: &MemberRow| !row.is_verified && row.is_gossip_target(now);
        let unverified =
            self.members.choose_random(&mut self.random, MAX_VERIFICATION_PINGS, is_unverified);
        for to in unverified.iter().map(|row| row.address).collect::<Vec<_>>() {
            self.send_verification_ping(to, now);
        }
    }

    /// Pings an unverified member and returns the ping's sequence number. Returns `None` if the
    /// address was pinged recently or too many pings are in flight.
    pub(super) fn send_verification_ping(&mut self, to: SocketAddr, now: Instant) -> Option<u32> {
        let pings = &mut self.verifications.pings;
        pings.retain(|_, (_, sent_at)| {
            now.saturating_duration_since(*sent_at) < VERIFICATION_INTERVAL
        });
        if pings.len() >= MAX_VERIFICATION_PINGS
            || pings.values().any(|(address, _)| *address == to)
        {
            return None;
        }
        let row = self.members.remote_members().find(|row| row.address == to)?;
        let sequence = self.random.u32(..);
        let ping = encode_memberlist_message(&Message::Ping(Ping {
            sequence,
            node: &row.name,
            source: None,
        }));
        self.verifications.pings.insert(sequence, (to, now));
        self.send(to, &[ping]);
        Some(sequence)
    }

    /// Defers a query until its sender is verified, and pings the sender.
    pub(super) fn defer_query_until_verified(
        &mut self,
        from: SocketAddr,
        message: &[u8],
        now: Instant,
    ) {
        if self.verifications.deferred_queries.len() >= MAX_DEFERRED_QUERIES {
            self.verifications.deferred_queries.pop_front();
        }
        self.verifications.deferred_queries.push_back((from, message.into()));
        self.send_verification_ping(from, now);
    }

    /// Sends this member's alive message directly to a newly verified member.
    ///
    /// Two members that join at the same time do not learn of each other from their initial
    /// push/pull, and gossip may not reach them either. Without this direct message, they might
    /// only discover each other at the next push/pull, up to 30 seconds later.
    fn send_alive_to(&mut self, to: SocketAddr) {
        if self.leave.is_some() {
            return;
        }
        let Some(local) = self.members.get(&self.name) else { return };
        let alive = encode_memberlist_message(&Message::Alive(local.to_wire_node()));
        self.send(to, &[alive]);
    }

    /// Marks all members at `address` as verified, and processes their deferred queries.
    pub(super) fn mark_verified(&mut self, address: SocketAddr, now: Instant) {
        let mut is_new = false;
        for row in self.members.0.values_mut().filter(|row| row.address == address) {
            is_new |= !row.is_verified;
            row.is_verified = true;
        }
        if is_new {
            self.send_alive_to(address);
        }
        let queries = std::mem::take(&mut self.verifications.deferred_queries);
        let (ready, waiting): (Vec<_>, Vec<_>) =
            queries.into_iter().partition(|(from, _)| *from == address);
        self.verifications.deferred_queries = waiting.into();
        for (_, message) in ready {
            if let Ok(serf::Message::Query(query)) = serf::Message::read(&message) {
                self.process_verified_query(query, now);
            }
        }
    }
}
