//! Decides which members a full table keeps.

use crate::address::Address;
use crate::member::{NodeId, Status, mix};
use crate::rng::Rng;
use crate::storage::Storage;

use super::{MemberTable, RingPosition, RowId};

/// Maximum number of members that a new member is compared with. A larger table is sampled.
const MAX_CANDIDATES: usize = 48;

/// The host of all members that have not confirmed their address. One host may have invented them.
const UNCONFIRMED_HOST: u32 = 0;

/// A member that competes for a row of a full table.
///
/// The host with the most rows gives one up, so that no host can take over the table by choosing
/// its IDs. Among equals, the farthest member goes. Distance is symmetric and constant, so tables
/// list each other and stop changing.
#[derive(Clone, Copy)]
pub(crate) struct Newcomer<A> {
    pub id: NodeId,
    pub address: A,
    /// A sleeping member cannot confirm its address.
    pub is_asleep: bool,
}

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Returns the row index and ID of the member to evict for `newcomer`, if there is one.
    /// Suspects are kept, so that their deaths are reported.
    pub(crate) fn find_farther_member(
        &self,
        newcomer: Newcomer<A>,
        is_pinned: impl Fn(NodeId, A) -> bool,
        rng: &mut Rng,
    ) -> Option<(RowId, NodeId)> {
        let live = self.probe_list.live_rows();
        let first = rng.below(live.len().saturating_sub(MAX_CANDIDATES).saturating_add(1));
        let candidates = live.get(first..live.len().min(first.saturating_add(MAX_CANDIDATES)))?;

        let newcomer_host = host_key(newcomer.address, newcomer.is_asleep);
        let mut hosts = [newcomer_host; MAX_CANDIDATES + 1];
        let hosts = hosts.get_mut(..=candidates.len())?;
        for (host, row) in hosts.iter_mut().zip(candidates) {
            let record = self.record(RowId::load(row))?;
            *host = host_key(record.address, record.may_be_spoofed());
        }
        let local_host = host_key(self.local_record().address, false);
        let rank_of = |id, address, host| {
            if is_pinned(id, address) {
                return (0, 0);
            }
            // A whole fleet may share this node's IPv6 network or NAT.
            let rows =
                if host == local_host { 1 } else { hosts.iter().filter(|&&it| it == host).count() };
            (rows, self.distance_to(id, address))
        };

        let mut worst_rank = rank_of(newcomer.id, newcomer.address, newcomer_host);
        let mut worst = None;
        for (&host, row) in hosts.iter().zip(candidates) {
            let record = self.record(RowId::load(row))?;
            let rank = rank_of(record.id, record.address, host);
            if rank > worst_rank && record.status() == Status::Alive {
                worst_rank = rank;
                worst = Some((RowId::load(row), record.id));
            }
        }
        worst
    }

    /// Counts a member that has replaced another as probed in this rotation. Otherwise a series of
    /// replacements would postpone the next probe of the other members without bound.
    pub(crate) fn mark_probed(&mut self, row: RowId) {
        self.probe_list.mark_probed(row);
    }

    /// Returns the shorter of the distances on two rings, each with a circumference of 2^32.
    ///
    /// The first is the forwarding ring, so that a node lists its true successor. The second orders
    /// members by ID. It provides shortcuts across the first, and bridges the gaps that a mass
    /// failure leaves in it.
    fn distance_to(&self, id: NodeId, address: A) -> u32 {
        let local = self.local_record();
        let forwarding = RingPosition::new(id, address).scaled_offset_from(local.ring_position());
        // Ring positions use the high bits of the sort key, so the two rings are independent.
        let by_id = id.sort_key().wrapping_sub(local.id.sort_key()) as i32;
        forwarding.unsigned_abs().min(by_id.unsigned_abs())
    }
}

fn host_key<A: Address>(address: A, is_unconfirmed: bool) -> u32 {
    if is_unconfirmed { UNCONFIRMED_HOST } else { mix(address.host()) as u32 }
}
