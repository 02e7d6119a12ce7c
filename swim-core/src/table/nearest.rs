//! **Nearest members**: which members a full table keeps, and the ring that defines "near".
//!
//! The *forwarding ring* orders the live members for the layers that pass data along it. Members on
//! the same host are adjacent, so data enters and leaves each host once. A full table keeps the
//! members that are nearest to the local node on that ring, or on a second ring of IDs.

use crate::address::Address;
use crate::member::{NodeId, Status, mix};
use crate::rng::Rng;
use crate::storage::{SortKeyIndex, Storage};
use crate::table::{LOCAL, MemberRecord, MemberTable, Row, RowId};

/// Maximum number of members that a new member is compared with. A larger table is sampled.
const MAX_CANDIDATES: usize = 48;

/// Number of low bits of a ring position that distinguish members on the same host.
const MEMBER_BITS: u32 = 40;

const MEMBER_MASK: u64 = (1 << MEMBER_BITS) - 1;

/// A position in the ring that orders members for forwarding; see
/// [`Context`](crate::layer::Context).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RingPosition(u64);

/// A member that competes for a row of a full table.
///
/// The farthest member goes. Distance is symmetric and constant, so tables mostly list each other,
/// and stop changing.
#[derive(Clone, Copy)]
pub(crate) struct Newcomer<A> {
    pub id: NodeId,
    pub address: A,
}

/// How much a full table needs a member. It evicts the member with the greatest rank.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Seed,
    /// The previous or the next member on the ring of IDs, however far it is. Beside a gap in the
    /// ring, all nearest members are on one side, and exchanges could not cross that gap.
    Neighbor,
    Distance(u32),
}

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Returns the row index and ID of the member to evict for `newcomer`, if there is one.
    /// Suspects are kept, so that their deaths are reported.
    pub(crate) fn find_farther_member(
        &self,
        newcomer: Newcomer<A>,
        is_seed: impl Fn(NodeId, A) -> bool,
        rng: &mut Rng,
    ) -> Option<(RowId, NodeId)> {
        let live = self.probe_list.live_rows();
        let first = rng.below(live.len().saturating_sub(MAX_CANDIDATES).saturating_add(1));
        let candidates = live.get(first..live.len().min(first.saturating_add(MAX_CANDIDATES)))?;

        let ids = candidates.iter().filter_map(|row| Some(self.record(RowId::load(row))?.id));
        let neighbors = self.id_ring_neighbors(newcomer.id, ids);

        let mut worst = if is_seed(newcomer.id, newcomer.address) {
            Rank::Seed
        } else {
            self.rank(newcomer.id, newcomer.address, neighbors)
        };
        let mut farthest = None;
        for row in candidates.iter().map(RowId::load) {
            let record = self.record(row)?;
            if record.status() != Status::Alive || is_seed(record.id, record.address) {
                continue;
            }
            let rank = self.rank(record.id, record.address, neighbors);
            if rank > worst {
                worst = rank;
                farthest = Some((row, record.id));
            }
        }
        farthest
    }

    /// Counts a member that has replaced another as probed in this rotation. Otherwise a series of
    /// replacements would postpone the next probe of the other members without bound.
    pub(crate) fn mark_probed(&mut self, row: RowId) {
        self.probe_list.mark_probed(row);
    }

    /// Returns the previous and the next member on the ring of IDs, among `newcomer` and `listed`.
    fn id_ring_neighbors(
        &self,
        newcomer: NodeId,
        listed: impl Iterator<Item = NodeId>,
    ) -> [NodeId; 2] {
        let mut previous = newcomer;
        let mut next = newcomer;
        for id in listed {
            if self.id_ring_offset(id) > self.id_ring_offset(previous) {
                previous = id;
            }
            if self.id_ring_offset(id) < self.id_ring_offset(next) {
                next = id;
            }
        }
        [previous, next]
    }

    /// Returns the rank of a member that is not a seed.
    fn rank(&self, id: NodeId, address: A, neighbors: [NodeId; 2]) -> Rank {
        if neighbors.contains(&id) {
            return Rank::Neighbor;
        }
        Rank::Distance(self.distance_to(id, address))
    }

    /// Returns the shorter of the distances on two rings, each with a circumference of 2^32.
    ///
    /// The first is the forwarding ring, so that a node almost certainly lists its true successor.
    /// The second orders members by ID. It provides shortcuts across the first, and bridges the
    /// gaps that a mass failure leaves in it.
    fn distance_to(&self, id: NodeId, address: A) -> u32 {
        let local = self.local_record();
        let forwarding = RingPosition::new(id, address).scaled_offset_from(local.ring_position());
        let by_id = self.id_ring_offset(id) as i32;
        forwarding.unsigned_abs().min(by_id.unsigned_abs())
    }

    /// Returns the forward distance from the local node on the ring of IDs.
    fn id_ring_offset(&self, id: NodeId) -> u32 {
        // Ring positions use the high bits of the sort key, so the two rings are independent.
        id.sort_key().wrapping_sub(self.local_record().id.sort_key()) as u32
    }

    /// Returns the ring position of a row, whether or not the member is live.
    pub(crate) fn ring_position(&self, row: RowId) -> Option<RingPosition> {
        self.rows.get(row).filter(|record| record.has_node_info()).map(MemberRecord::ring_position)
    }

    /// Iterates once around the ring, starting after `position`, over the live members that run a
    /// layer.
    pub(crate) fn iter_ring_after(
        &self,
        position: RingPosition,
    ) -> impl Iterator<Item = Row<'_, A>> {
        let key_of = |row| self.ring_key(RowId(row));
        let later = position.0.checked_add(1).into_iter();
        let later = later.flat_map(move |key| self.ring.iter_from(key, key_of));
        let is_earlier = move |row: &_| key_of(*row) <= position.0;
        let earlier = self.ring.iter_from(0, key_of).take_while(is_earlier);
        later.chain(earlier).filter_map(|row| self.row(RowId(row)))
    }

    /// Adds a row to the ring if the member is live and runs a layer, and removes the row
    /// otherwise.
    pub(super) fn update_ring_membership(&mut self, row: RowId) {
        if row == LOCAL {
            return;
        }
        let Some(record) = self.rows.get(row) else { return };
        if !record.is_live() || !record.runs_any_layer() {
            self.remove_from_ring(row);
            return;
        }
        let key = record.ring_key();
        let rows = &self.rows;
        let key_of = |row| rows.get(RowId(row)).map_or(0, MemberRecord::ring_key);
        // Only members on the same host can collide at one position. The member inserted first
        // keeps the position.
        if self.ring.find(key, key_of).is_none() {
            self.ring.insert(key, row.0, key_of);
        }
    }

    /// Removes a row from the ring. Call this before changing the member's address.
    pub(super) fn remove_from_ring(&mut self, row: RowId) {
        let key = self.ring_key(row);
        let rows = &self.rows;
        let key_of = |row| rows.get(RowId(row)).map_or(0, MemberRecord::ring_key);
        if self.ring.find(key, key_of) == Some(row.0) {
            self.ring.remove(key, key_of);
        }
    }

    pub(super) fn ring_key(&self, row: RowId) -> u64 {
        self.rows.get(row).map_or(0, MemberRecord::ring_key)
    }
}

impl RingPosition {
    /// Returns the ring position of member `id` at `address`.
    pub fn new<A: Address>(id: NodeId, address: A) -> Self {
        let host = mix(address.host()) & !MEMBER_MASK;
        Self(host | id.sort_key() >> (u64::BITS - MEMBER_BITS))
    }

    /// Returns the forward distance around the ring from `start` to this position.
    pub const fn distance_from(self, start: Self) -> u64 {
        self.0.wrapping_sub(start.0)
    }

    /// Returns the signed distance from `start`, for a circumference of 2^32. The members of one
    /// host count as a ring of their own, or they would all be nearer than any other member.
    pub(super) const fn scaled_offset_from(self, start: Self) -> i32 {
        let offset = self.distance_from(start);
        let is_same_host = (self.0 ^ start.0) & !MEMBER_MASK == 0;
        if is_same_host {
            (offset >> (MEMBER_BITS - u32::BITS)) as i32
        } else {
            (offset >> u32::BITS) as i32
        }
    }
}

impl<A: Address> MemberRecord<A> {
    pub(super) fn ring_position(&self) -> RingPosition {
        RingPosition::new(self.id, self.address)
    }

    pub(super) fn ring_key(&self) -> u64 {
        self.ring_position().0
    }
}

#[cfg(test)]
mod tests {
    use core::net::{Ipv4Addr, SocketAddrV4};

    use super::*;
    use crate::member::{Incarnation, Status};
    use crate::merge::{MemberState, NodeInfo};
    use crate::rng::Rng;
    use crate::storage::Growable;
    use crate::time::Instant;
    use crate::wire::Update;

    type Members = MemberTable<SocketAddrV4, Growable>;

    fn info(host: u8, incarnation: u32) -> NodeInfo<'static, SocketAddrV4> {
        let address = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, host), 7);
        let info = NodeInfo::new(Incarnation::new(incarnation, 1, 0), address);
        NodeInfo { capabilities: 1, ..info }
    }

    fn apply(table: &mut Members, update: &Update<'_, SocketAddrV4>) {
        table.apply_update(table.find_row_index(update.id), update, Instant::ZERO);
    }

    fn table() -> Members {
        MemberTable::new(Growable::new(4_096, 0), NodeId::new(0), &info(0, 0), Instant::ZERO)
    }

    fn around(table: &Members, from: RingPosition) -> Vec<u64> {
        table.iter_ring_after(from).map(|row| row.id.number()).collect()
    }

    #[test]
    fn members_on_one_host_are_adjacent_in_the_ring() {
        let mut table = table();
        for id in 1..=1_000 {
            let host = if id <= 10 { id as u8 } else { 99 };
            apply(&mut table, &Update::alive(NodeId::new(id), info(host, 1)));
        }
        let members = around(&table, RingPosition::default());
        assert_eq!(members.len(), 1_000);
        let is_crowd = |pair: &&[u64]| (pair[0] > 10) != (pair[1] > 10);
        assert!(members.windows(2).filter(is_crowd).count() <= 2);
    }

    /// Compares the ring with the rows after random changes.
    #[test]
    fn the_ring_has_the_live_members_in_order_after_any_history() {
        let mut table = table();
        let mut rng = Rng::new(5);
        for step in 0..5_000u32 {
            let id = NodeId::new(1 + rng.below(60) as u64);
            let host = rng.below(5) as u8;
            let dead = MemberState::new(Incarnation::new(step, 1, 0), Status::Dead);
            match (rng.below(3), table.find_row_index(id)) {
                (0, _) => apply(&mut table, &Update::from_state(id, dead)),
                (1, Some(row)) => {
                    while table.poll_member_event().is_some() {}
                    assert!(table.remove(row));
                }
                _ => apply(&mut table, &Update::alive(id, info(host, step))),
            }
            let start = RingPosition(rng.next_u64());
            let position = |row: Row<'_, _>| RingPosition::new(row.id, row.address().unwrap());
            let rows = table.iter().skip(1).filter(|row| row.is_live());
            let mut rows: Vec<_> = rows.map(|row| (position(row), row.id.number())).collect();
            rows.sort_by_key(|(position, _)| position.distance_from(start).wrapping_sub(1));
            let rows: Vec<_> = rows.into_iter().map(|(_, id)| id).collect();
            assert_eq!(around(&table, start), rows);
        }
    }
}
