//! Joins a cluster, and joins it again when all other members are lost.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::Serf;
use super::event::{Event, JoinError};
use super::streams::Purpose;
use crate::wire::memberlist::Node;
use crate::wire::stream::{PushPull, State};

/// Maximum number of addresses to join. Beyond it, the oldest is forgotten.
const SEEDS_MAX: usize = 32;
/// The time between two attempts, at first and at last.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Seeds {
    addresses: Vec<SocketAddr>,
    next_at: Instant,
    pause: Duration,
}

impl Seeds {
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.addresses.is_empty()).then_some(self.next_at)
    }
}

impl Serf {
    /// Joins the cluster of another member, and tries again while no member is known.
    ///
    /// [`Event::Joined`] or [`Event::JoinFailed`] tells the result of each attempt.
    pub fn join(&mut self, address: SocketAddr, now: Instant) {
        let seeds = &mut self.seeds.addresses;
        seeds.retain(|known| *known != address);
        seeds.insert(0, address);
        seeds.truncate(SEEDS_MAX);
        self.seeds.pause = PAUSE_MIN;
        self.seeds.next_at = now.after(PAUSE_MIN);
        self.look(address);
    }

    /// Tries all addresses while no other member is known.
    pub(super) fn run_seeds(&mut self, now: Instant) {
        let is_alone = self.members.live_others().next().is_none();
        if now < self.seeds.next_at || !is_alone || self.leave.is_some() {
            return;
        }
        self.seeds.pause = self.seeds.pause.saturating_mul(2).min(PAUSE_MAX);
        self.seeds.next_at = now.after(self.seeds.pause);
        for address in self.seeds.addresses.clone() {
            self.look(address);
        }
    }

    /// Asks for the table of a member, without announcing this one.
    fn look(&mut self, to: SocketAddr) {
        let table = self.table(true, |_| false);
        self.connect(to, &table, Purpose::Look);
    }

    /// Why this member must not join the cluster with this table.
    pub(super) fn find_obstacle(&self, table: PushPull<'_>) -> Option<JoinError> {
        if let Some(address) = self.find_namesake(table) {
            return Some(JoinError::NameTaken(address));
        }
        self.find_other_datacenter(table)
    }

    /// The address of another live member with the name of this one.
    fn find_namesake(&self, table: PushPull<'_>) -> Option<SocketAddr> {
        let own = self.members.get(&self.name)?;
        let is_namesake = |node: &Node<'_>| *node.name == *own.name && node.address != own.address;
        let mut live = table.nodes().filter(|(_, state)| *state < State::Dead);
        live.find(|(node, _)| is_namesake(node)).map(|(node, _)| node.address)
    }

    pub(super) fn push_pull(&mut self, to: SocketAddr, is_join: bool) {
        let table = self.table(is_join, |_| true);
        self.connect(to, &table, Purpose::PushPull { is_join });
    }

    pub(super) fn joined(&mut self, address: SocketAddr, now: Instant) {
        self.seeds.pause = PAUSE_MIN;
        self.direct.joined(now);
        self.events.push_back(Event::Joined { address });
        let name = Arc::clone(&self.name);
        self.tell_alive(&name);
        self.send_intent(&name, self.leave.is_some());
    }

    pub(super) fn join_failed(&mut self, address: SocketAddr, reason: JoinError) {
        self.events.push_back(Event::JoinFailed { address, reason });
    }
}
