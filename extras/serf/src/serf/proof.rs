//! Whether members get packets at their addresses.
//!
//! Any host can invent a member at the address of another machine. So a member is proven when it
//! has answered a ping, whose number cannot be guessed. Until then it gets short pings only, and
//! its queries wait.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;

use super::members::Row;
use super::{Serf, encode};
use crate::wire::memberlist::{Message, Ping};
use crate::wire::serf;

/// An address is pinged once in this time. Later answers prove nothing.
pub(super) const PROOF_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of pings that are not answered yet. Beyond it, no other address is pinged.
const PINGS_MAX: usize = 128;
/// Maximum number of queries that wait. Beyond it, the oldest is not answered.
const QUERIES_MAX: usize = 64;

/// Pings to members that are not proven, and the queries that wait for the answers.
#[derive(Debug, Default)]
pub(super) struct Proofs {
    pub pings: BTreeMap<u32, (SocketAddr, Instant)>,
    queries: VecDeque<(SocketAddr, Box<[u8]>)>,
}

impl Serf {
    pub(super) fn is_member_at(&self, address: SocketAddr) -> bool {
        self.members.0.values().any(|row| row.address == address)
    }

    pub(super) fn is_proven_at(&self, address: SocketAddr) -> bool {
        self.members.0.values().any(|row| row.address == address && row.is_proven)
    }

    /// Pings random members that are not proven.
    pub(super) fn ask_for_proofs(&mut self, now: Instant) {
        let is_unproven = |row: &Row| !row.is_proven && row.gets_gossip(now);
        let unproven = self.members.random(&mut self.random, PINGS_MAX, is_unproven);
        for to in unproven.iter().map(|row| row.address).collect::<Vec<_>>() {
            self.ask_for_proof(to, now);
        }
    }

    /// Pings a member that is not proven. Returns the number of the ping; `None` if the address was
    /// pinged a moment ago, or too many others were.
    pub(super) fn ask_for_proof(&mut self, to: SocketAddr, now: Instant) -> Option<u32> {
        let pings = &mut self.proofs.pings;
        pings.retain(|_, (_, sent_at)| now.since(*sent_at) < PROOF_INTERVAL);
        if pings.len() >= PINGS_MAX || pings.values().any(|(address, _)| *address == to) {
            return None;
        }
        let row = self.members.others().find(|row| row.address == to)?;
        let sequence = self.random.u32(..);
        let ping = encode(&Message::Ping(Ping { sequence, node: &row.name, source: None }));
        self.proofs.pings.insert(sequence, (to, now));
        self.send(to, &[ping]);
        Some(sequence)
    }

    /// Answers the query of a member when the member is proven.
    pub(super) fn hold_query(&mut self, from: SocketAddr, message: &[u8], now: Instant) {
        if self.proofs.queries.len() >= QUERIES_MAX {
            self.proofs.queries.pop_front();
        }
        self.proofs.queries.push_back((from, message.into()));
        self.ask_for_proof(from, now);
    }

    /// Tells a member of this one. Members that join at the same time are not in the tables that
    /// they get, and gossip misses some: these would learn of each other only when they compare
    /// their tables, up to half a minute later.
    fn introduce(&mut self, to: SocketAddr) {
        if self.leave.is_some() {
            return;
        }
        let Some(own) = self.members.get(&self.name) else { return };
        let alive = encode(&Message::Alive(own.node()));
        self.send(to, &[alive]);
    }

    /// Notes that all members at this address get packets there.
    pub(super) fn prove(&mut self, address: SocketAddr, now: Instant) {
        let mut is_new = false;
        for row in self.members.0.values_mut().filter(|row| row.address == address) {
            is_new |= !row.is_proven;
            row.is_proven = true;
        }
        if is_new {
            self.introduce(address);
        }
        let queries = std::mem::take(&mut self.proofs.queries);
        let (ready, waiting): (Vec<_>, Vec<_>) =
            queries.into_iter().partition(|(from, _)| *from == address);
        self.proofs.queries = waiting.into();
        for (_, message) in ready {
            if let Ok(serf::Message::Query(query)) = serf::Message::read(&message) {
                self.answer_query(query, now);
            }
        }
    }
}
