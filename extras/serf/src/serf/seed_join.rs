//! Joins a cluster through seed addresses, and rejoins when no other live member remains.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::Serf;
use super::event::{Event, JoinError};
use super::tcp_streams::ConnectionPurpose;
use crate::wire::memberlist::Node;
use crate::wire::stream::{NodeState, PushPull};

/// The maximum number of seed addresses. At the limit, the oldest seed is dropped.
const MAX_SEEDS: usize = 32;
/// The initial and maximum delays of the exponential backoff between join attempts.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct SeedRetryState {
    addresses: Vec<SocketAddr>,
    retry_at: Instant,
    backoff: Duration,
}

impl SeedRetryState {
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.addresses.is_empty()).then_some(self.retry_at)
    }
}

impl Serf {
    /// Joins the cluster through the member at `address`, and retries for as long as no other live
    /// member is known.
    ///
    /// The result of each attempt is reported as [`Event::Joined`] or [`Event::JoinFailed`].
    pub fn join(&mut self, address: SocketAddr, now: Instant) {
        let seeds = &mut self.seeds.addresses;
        seeds.retain(|known| *known != address);
        seeds.insert(0, address);
        seeds.truncate(MAX_SEEDS);
        self.seeds.backoff = MIN_BACKOFF;
        self.seeds.retry_at = now.saturating_add(MIN_BACKOFF);
        self.start_join_precheck(address);
    }

    /// Retries all seeds with exponential backoff while no other live member is known.
    pub(super) fn retry_seeds(&mut self, now: Instant) {
        let is_alone = self.members.live_remote_members().next().is_none();
        if now < self.seeds.retry_at || !is_alone || self.leave.is_some() {
            return;
        }
        self.seeds.backoff = self.seeds.backoff.saturating_mul(2).min(MAX_BACKOFF);
        self.seeds.retry_at = now.saturating_add(self.seeds.backoff);
        for address in self.seeds.addresses.clone() {
            self.start_join_precheck(address);
        }
    }

    /// Requests a seed's member table without announcing this member, to check whether it is safe
    /// to join.
    fn start_join_precheck(&mut self, to: SocketAddr) {
        let table = self.encode_push_pull(true, |_| false);
        self.queue_connection(to, &table, ConnectionPurpose::JoinPrecheck);
    }

    /// Returns the reason, if any, why this member must not join the cluster that `table`
    /// describes.
    pub(super) fn find_join_conflict(&self, table: PushPull<'_>) -> Option<JoinError> {
        if let Some(address) = self.find_name_conflict(table) {
            return Some(JoinError::NameTaken(address));
        }
        self.find_datacenter_mismatch(table)
    }

    /// Returns the address of another live member that has the same name as this member.
    fn find_name_conflict(&self, table: PushPull<'_>) -> Option<SocketAddr> {
        let local = self.members.get(&self.name)?;
        let is_conflict =
            |node: &Node<'_>| *node.name == *local.name && node.address != local.address;
        let mut live = table.nodes().filter(|(_, state)| *state < NodeState::Dead);
        live.find(|(node, _)| is_conflict(node)).map(|(node, _)| node.address)
    }

    pub(super) fn start_push_pull(&mut self, to: SocketAddr, is_join: bool) {
        let table = self.encode_push_pull(is_join, |_| true);
        self.queue_connection(to, &table, ConnectionPurpose::PushPull { is_join });
    }

    pub(super) fn complete_join(&mut self, address: SocketAddr, now: Instant) {
        self.seeds.backoff = MIN_BACKOFF;
        self.urgent.schedule_mirror_reannounce(now);
        self.events.push_back(Event::Joined { address });
        let name = Arc::clone(&self.name);
        self.broadcast_alive(&name);
        self.broadcast_intent(&name, self.leave.is_some());
    }

    pub(super) fn report_join_failure(&mut self, address: SocketAddr, reason: JoinError) {
        self.events.push_back(Event::JoinFailed { address, reason });
    }
}
