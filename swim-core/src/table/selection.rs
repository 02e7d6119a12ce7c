//! Selects members from the table, either at random or by rank in sort key order.
//!
//! Decides which members a full table keeps.
//!
//! A ring of live members that defines the order in which they forward data for the protocols
//! layered on top of SWIM.
//!
//! Members on the same host are adjacent in the ring, so data enters and leaves each host once.
//!
//! Range queries on the member table, used by anti-entropy to compute digests and list rows.

use crate::address::Address;
use crate::member::{Accuser, NodeId, Status, mix};
use crate::rng::Rng;
use crate::storage::{SortKeyIndex, Storage};
use crate::table::range_digest_index::RangeDigest;
use crate::table::{LOCAL, MemberRecord, MemberTable, Row, RowId};
use crate::wire::SortKeyRange;

/// Maximum number of random draws that [`MemberTable::pick_random`] makes per requested row.
const MAX_DRAWS_PER_PICK: usize = 8;

/// Tables with up to this many rows are searched exhaustively, so [`MemberTable::pick_random`]
/// misses no matching row.
const MAX_EXHAUSTIVE_ROWS: usize = 32;

/// Maximum number of tombstones visited in one scan.
const MAX_TOMBSTONES_PER_SCAN: usize = 256;

/// Maximum number of members to visit when scanning one bucket of the index over sort key ranges.
/// This bounds the cost if an attacker chooses IDs that all fall into one bucket.
const MAX_BUCKET_SCAN: usize = 256;

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Picks up to `N` distinct random members that are awake, have a known address, and satisfy
    /// `filter`, and returns their row indices.
    ///
    /// If `tombstones` is `true`, dead and left members are candidates too, without lowering the
    /// chance that a live member is picked. A small table is searched exhaustively; in a large
    /// table the search is bounded and can miss matching rows.
    pub(crate) fn pick_random<const N: usize>(
        &self,
        wanted: usize,
        tombstones: bool,
        rng: &mut Rng,
        filter: impl Fn(&Row<'_, A>) -> bool,
    ) -> heapless::Vec<RowId, N> {
        let mut picked = heapless::Vec::new();
        self.pick_random_into(&mut picked, wanted.min(N), tombstones, rng, &filter);
        picked
    }

    /// Returns up to `N` gossip targets, including tombstones, that are awake, have a known
    /// address, and satisfy `filter`. A small table is served round-robin, so that no member misses
    /// an update by chance.
    pub(crate) fn pick_gossip_targets<const N: usize>(
        &mut self,
        wanted: usize,
        rng: &mut Rng,
        filter: impl Fn(&Row<'_, A>) -> bool,
    ) -> heapless::Vec<RowId, N> {
        let len = self.probe_list.all().len();
        if len > MAX_EXHAUSTIVE_ROWS {
            return self.pick_random(wanted, true, rng, filter);
        }
        // Cast through `u32` so that the stride is the same on 32-bit and 64-bit targets.
        let stride = coprime_stride(len, self.rows.local.id.sort_key() as u32 as usize);
        let mut picked = heapless::Vec::new();
        for _ in 0..len {
            if picked.len() >= wanted.min(N) {
                break;
            }
            self.gossip_cursor =
                self.gossip_cursor.wrapping_add(stride).checked_rem(len).unwrap_or(0);
            let row = self.probe_list.all().get(self.gossip_cursor).map(RowId::load);
            let found = row.and_then(|row| self.row(row)).filter(|row| row.is_awake_with_address());
            if let Some(row) = row.filter(|_| found.is_some_and(|found| filter(&found))) {
                let _ = picked.push(row);
            }
        }
        picked
    }

    /// Implements [`pick_random`](Self::pick_random). This function is not generic over `N` or the
    /// filter, so it is compiled only once.
    fn pick_random_into(
        &self,
        picked: &mut heapless::VecView<RowId>,
        wanted: usize,
        tombstones: bool,
        rng: &mut Rng,
        filter: &dyn Fn(&Row<'_, A>) -> bool,
    ) {
        let live = self.probe_list.live_rows();
        let rows = if tombstones { self.probe_list.all() } else { live };
        let mut consider = |row: Option<&S::RowIndex>| -> bool {
            let Some(row) = row.map(RowId::load) else { return false };
            let matches =
                self.row(row).is_some_and(|found| found.is_awake_with_address() && filter(&found));
            // Cannot fail: at most `wanted` rows are picked, and `wanted` is at most the capacity.
            matches && picked.len() < wanted && !picked.contains(&row) && picked.push(row).is_ok()
        };
        let mut still_wanted = wanted;
        if rows.len() > MAX_EXHAUSTIVE_ROWS {
            for _ in 0..wanted.saturating_mul(MAX_DRAWS_PER_PICK) {
                let drawn = consider(rows.get(rng.below(rows.len())))
                    || (still_wanted > 0 && consider(live.get(rng.below(live.len()))));
                still_wanted = still_wanted.saturating_sub(usize::from(drawn));
            }
        }
        if still_wanted > 0 {
            // Scan from a random position with a random stride, which visits every row of a small
            // table.
            let start = rng.below(rows.len());
            let stride = coprime_stride(rows.len(), rng.next_u32() as usize);
            for step in 0..rows.len().min(MAX_EXHAUSTIVE_ROWS) {
                let position = start.wrapping_add(step.wrapping_mul(stride));
                consider(rows.get(position.checked_rem(rows.len()).unwrap_or(0)));
            }
        }
    }

    /// Returns a random tombstone that satisfies `filter`. Gives up after [`MAX_DRAWS_PER_PICK`]
    /// draws.
    pub(crate) fn pick_random_tombstone(
        &self,
        rng: &mut Rng,
        filter: impl Fn(&Row<'_, A>) -> bool,
    ) -> Option<RowId> {
        let tombstones = self.probe_list.tombstones();
        (0..MAX_DRAWS_PER_PICK).find_map(|_| {
            let row = RowId::load(tombstones.get(rng.below(tombstones.len()))?);
            self.row(row).is_some_and(|found| filter(&found)).then_some(row)
        })
    }

    /// Returns up to [`MAX_TOMBSTONES_PER_SCAN`] tombstones, starting at position `first` and
    /// wrapping around at the end of the list.
    pub(crate) fn tombstone_batch_at(&self, first: usize) -> impl Iterator<Item = Row<'_, A>> {
        let all = self.probe_list.tombstones();
        let (before, after) = all.split_at(first.checked_rem(all.len()).unwrap_or(0));
        let rows = after.iter().chain(before).take(MAX_TOMBSTONES_PER_SCAN);
        rows.filter_map(|row| self.row(RowId::load(row)))
    }

    /// Returns the row index and ID of the first member, other than the local node, that has a sort
    /// key of at least `key` and satisfies `filter`. This may scan the whole table.
    pub(crate) fn next_matching_peer(
        &self,
        key: u64,
        filter: &dyn Fn(&Row<'_, A>) -> bool,
    ) -> Option<(RowId, NodeId)> {
        self.row_indices_from_sort_key(key).find_map(|index| {
            let row = self.row(index)?;
            (index != LOCAL && filter(&row)).then_some((index, row.id))
        })
    }

    /// Returns the next alive and awake member after the local node in sort key order, wrapping
    /// around.
    pub(crate) fn successor(&self) -> Option<(RowId, NodeId)> {
        let filter = |row: &Row<'_, A>| row.status() == Status::Alive && !row.is_asleep();
        self.next_matching_peer(self.rows.local.id.sort_key(), &filter)
            .or_else(|| self.next_matching_peer(0, &filter))
    }

    /// Counts the live members other than the local node that satisfy `filter`, stopping at
    /// `max_count`.
    pub(crate) fn count_matching_live_peers(
        &self,
        max_count: usize,
        filter: &dyn Fn(&Row<'_, A>) -> bool,
    ) -> usize {
        let live = self.probe_list.live_rows().iter().filter_map(|row| self.row(RowId::load(row)));
        live.filter(filter).take(max_count).count()
    }

    /// Returns the row index of the live member that comes `steps` positions after the local node
    /// in sort key order, wrapping around at the end. Returns `None` if that row is the local node
    /// itself.
    pub(crate) fn nth_live_row_after_local(&self, steps: usize) -> Option<RowId> {
        let local_key = self.rows.local.id.sort_key();
        let (first_key, before) = self.range_index.prefix_digest(local_key);
        let rank_in_bucket =
            self.live_rows_from_sort_key(first_key).take_while(|&row| row != LOCAL).count();
        let local_rank = before.count.saturating_add(rank_in_bucket);
        let rank = local_rank.saturating_add(steps).checked_rem(self.live_count())?;
        let (first_key, skipped) = self.range_index.find_bucket_by_rank(rank);
        self.live_rows_from_sort_key(first_key).nth(skipped).filter(|&row| row != LOCAL)
    }

    /// Returns the record of the member that `accuser` identifies, if that member is in the table.
    pub(crate) fn member_by_accuser(&self, accuser: Accuser) -> Option<&MemberRecord<A>> {
        let first =
            self.record(self.row_indices_from_sort_key(u64::from(accuser.0) << 32).next()?)?;
        (Accuser::from(first.id) == accuser).then_some(first)
    }

    /// Returns the live rows with a sort key of at least `key`, in ascending order. Visits at most
    /// [`MAX_BUCKET_SCAN`] rows, unless the range index is not divided into buckets.
    fn live_rows_from_sort_key(&self, key: u64) -> impl Iterator<Item = RowId> {
        let live = |&row: &RowId| row == LOCAL || self.probe_list.is_live(row);
        let max_walk =
            if self.range_index.bucket_key_bits() == 0 { usize::MAX } else { MAX_BUCKET_SCAN };
        self.row_indices_from_sort_key(key).take(max_walk).filter(live)
    }

    /// Rebuilds the range index with more buckets if the table has outgrown it.
    pub(super) fn grow_range_index(&mut self) {
        if !self.range_index.double_buckets_if_needed(self.probe_list.all().len().saturating_add(1))
        {
            return;
        }
        let others = self.probe_list.live_rows().iter().map(RowId::load);
        for row in core::iter::once(LOCAL).chain(others) {
            let Some(found) = self.rows.get(row) else { continue };
            self.range_index.update_row_hash(found.id.sort_key(), None, found.hash_if_live());
        }
    }
}

/// Returns a stride that is coprime to `len`, so that stepping by it visits all `len` positions
/// before repeating any.
fn coprime_stride(len: usize, random: usize) -> usize {
    const STRIDES: [usize; 5] = [1, 37, 41, 43, 47];
    // Each stride is 1 or a prime above `MAX_EXHAUSTIVE_ROWS`, so it is coprime to every length up
    // to that limit.
    let index = random.checked_rem(STRIDES.len());
    index.and_then(|index| STRIDES.get(index)).copied().filter(|_| len > 1).unwrap_or(1)
}

/// Maximum number of members that a new member is compared with. A larger table is sampled.
const MAX_CANDIDATES: usize = 48;

/// A member that competes for a row of a full table.
///
/// The farthest member goes. Distance is symmetric and constant, so tables list each other and stop
/// changing.
#[derive(Clone, Copy)]
pub(crate) struct Newcomer<A> {
    pub id: NodeId,
    pub address: A,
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

        let mut max_distance = if is_pinned(newcomer.id, newcomer.address) {
            0
        } else {
            self.distance_to(newcomer.id, newcomer.address)
        };
        let mut farthest = None;
        for row in candidates.iter().map(RowId::load) {
            let record = self.record(row)?;
            if record.status() != Status::Alive || is_pinned(record.id, record.address) {
                continue;
            }
            let distance = self.distance_to(record.id, record.address);
            if distance > max_distance {
                max_distance = distance;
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

/// A position in the ring that orders members for forwarding; see
/// [`Members`](crate::layer::Members).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RingPosition(u64);

/// Number of low bits of a ring position that distinguish members on the same host.
const MEMBER_BITS: u32 = 40;
const MEMBER_MASK: u64 = (1 << MEMBER_BITS) - 1;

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
        match is_same_host {
            true => (offset >> (MEMBER_BITS - u32::BITS)) as i32,
            false => (offset >> u32::BITS) as i32,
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

impl<A: Address, S: Storage> MemberTable<A, S> {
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
            return self.remove_from_ring(row);
        }
        let (key, rows) = (record.ring_key(), &self.rows);
        let key_of = |row| rows.get(RowId(row)).map_or(0, MemberRecord::ring_key);
        // Only members on the same host can collide at one position. The member inserted first
        // keeps the position.
        if self.ring.find(key, key_of).is_none() {
            self.ring.insert(key, row.0, key_of);
        }
    }

    /// Removes a row from the ring. Call this before changing the member's address.
    pub(super) fn remove_from_ring(&mut self, row: RowId) {
        let (key, rows) = (self.ring_key(row), &self.rows);
        let key_of = |row| rows.get(RowId(row)).map_or(0, MemberRecord::ring_key);
        if self.ring.find(key, key_of) == Some(row.0) {
            self.ring.remove(key, key_of);
        }
    }

    pub(super) fn ring_key(&self, row: RowId) -> u64 {
        self.rows.get(row).map_or(0, MemberRecord::ring_key)
    }
}

/// Maximum number of rows scanned in one range. A range with more rows must be split first.
const MAX_RANGE_SCAN: usize = 256;

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Returns the digest of the live rows in `range`, or `None` if that would scan more rows than
    /// `budget` or [`MAX_RANGE_SCAN`] allows. In that case, retry with a narrower range. This takes
    /// O(log N) time unless IDs were deliberately chosen to have nearby sort keys.
    pub(crate) fn range_digest(
        &self,
        range: SortKeyRange,
        budget: &mut usize,
    ) -> Option<RangeDigest> {
        if range.depth() > self.range_index.bucket_key_bits() {
            let mut range_digest = RangeDigest::default();
            let is_complete = self.visit_rows_in_range(range, budget, |_, row| {
                if row.is_live() {
                    range_digest = range_digest.with_row(row.hash());
                }
                true
            });
            return is_complete.then_some(range_digest);
        }
        let (_, before) = self.range_index.prefix_digest(range.first_key());
        let through = match range.last_key().checked_add(1) {
            Some(next) => self.range_index.prefix_digest(next).1,
            None => self.range_index.total,
        };
        Some(through.without_subset(before))
    }

    /// Calls `visitor` with the index and contents of each row in `range`, in ascending sort key
    /// order.
    ///
    /// The scan stops when `visitor` returns `false`, after [`MAX_RANGE_SCAN`] rows, or when
    /// `budget` is exhausted. Each row costs one unit of the budget. Returns `true` if all rows in
    /// the range were visited.
    pub(crate) fn visit_rows_in_range(
        &self,
        range: SortKeyRange,
        budget: &mut usize,
        mut visitor: impl FnMut(RowId, Row<'_, A>) -> bool,
    ) -> bool {
        let (last, mut left) = (range.last_key(), MAX_RANGE_SCAN);
        for row_index in self.row_indices_from_sort_key(range.first_key()) {
            let Some(row) = self.row(row_index).filter(|row| row.id.sort_key() <= last) else {
                break;
            };
            let (Some(rest), Some(fewer)) = (budget.checked_sub(1), left.checked_sub(1)) else {
                return false;
            };
            (*budget, left) = (rest, fewer);
            if !visitor(row_index, row) {
                return false;
            }
        }
        true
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
        let (mut table, mut rng) = (table(), Rng::new(5));
        for step in 0..5_000u32 {
            let (id, host) = (NodeId::new(1 + rng.below(60) as u64), rng.below(5) as u8);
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
