//! The member table: one row per member, plus the queues and indexes that refer to those rows.
//!
//! Each piece of member state is stored only once, in the member's row. The gossip, event, probe
//! and deadline queues hold only row indices, so a packet always carries the latest state. Handling
//! a packet or a probe never scans the whole table.
//!
//! Most members are alive and their state is fully propagated. Such a member costs only a 48-byte
//! [`MemberRecord`] and its slots in the index and the probe list. A member in flux (suspect, dead,
//! left, or with changes to gossip or report) also has an
//! [`ActiveState`](active_state::ActiveState). The gossip, event and deadline queues contain only
//! active states.
//!
//! Records of other members enter through [`MemberTable::apply_update`], which merges them and then
//! brings the queues and indexes up to date.

mod active_state;
mod deadline_heap;
mod event_queue;
mod gossip_queue;
#[cfg(feature = "internals")]
mod invariants;
mod list_positions;
mod nearest;
mod phase;
mod probe_list;
mod queues;
mod range_digest_index;
mod row;
mod row_store;
mod selection;

pub(crate) use nearest::Newcomer;
pub use nearest::RingPosition;
pub(crate) use phase::{Action, Facts, Input, Phase};
pub(crate) use row::{MemberRecord, Row, RowMut};

use core::cmp::Ordering;

use crate::address::Address;
use crate::member::{Incarnation, NodeId, Status, UNSTABLE_FLAG};
use crate::merge::{Accusers, MemberState, NodeInfo, StateMergeAction};
use crate::rng::Rng;
use crate::storage::{Metadata, RowIndex, SortKeyIndex, Storage};
use crate::time::{CompactDuration, Instant, Rtt};
use crate::wire::Update;

use active_state::ActiveStatePool;
use deadline_heap::DeadlineHeap;
use event_queue::PendingEventQueue;
use gossip_queue::GossipQueue;
use probe_list::ProbeList;
use range_digest_index::{RangeDigest, RangeDigestIndex};
use row_store::RowStore;

/// The row index of the local node.
pub(crate) const LOCAL: RowId = RowId(0);

/// Maximum number of tombstones examined per eviction. A tombstone with a pending event cannot be
/// evicted.
const MAX_EVICTION_TRIES: usize = 8;

/// The shortest time until wake-up that gossip about a sleeping member can announce. This value is
/// sent for members that should already have woken up.
const MIN_REMAINING_SLEEP: CompactDuration = CompactDuration::from_millis(100);

/// The index of a row in the member table. It is valid until the row is removed, and may then be
/// reused for another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowId(pub u32);

/// The member table, which holds all members known to the local node.
pub(crate) struct MemberTable<A, S: Storage> {
    pub storage: S,
    rows: RowStore<A, S>,
    index: S::Index,
    probe_list: ProbeList<S>,
    range_index: RangeDigestIndex<S>,
    ring: S::Index,
    active_states: ActiveStatePool<S>,
    gossip: GossipQueue<S>,
    /// The position in the probe list of the most recent gossip target.
    gossip_cursor: usize,
    timers: DeadlineHeap<S>,
    events: PendingEventQueue<S>,
    /// The number of dead members that are still shown to the application as suspects, because they
    /// were declared dead while the local node was isolated.
    withheld_death_count: usize,
    /// The instant from which outgoing gossip measures the time until a sleeping member wakes up.
    pub sleep_reference_time: Instant,
    /// The IDs of members whose rows were changed or removed, or `None` unless an adapter has
    /// enabled change tracking.
    #[cfg(feature = "alloc")]
    pub changed: Option<alloc::vec::Vec<NodeId>>,
}

/// The result of applying an update to the member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyResult {
    /// The update was redundant: the table already has the same state or a newer one.
    Redundant,
    /// The update was ignored because it suspects a member whose address is unknown.
    UnknownMember,
    /// The update was dropped because it is about a new member and the table is full.
    TableFull,
    /// The update changed a row.
    Changed(RowChange),
}

/// Describes how an update changed a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RowChange {
    /// The index of the changed row.
    pub row: RowId,
    /// The status before the update, or `None` for a new row.
    pub before: Option<Status>,
    /// The status after the update.
    pub after: Status,
    /// How the update was merged into the member's state.
    pub state: StateMergeAction,
    /// The accusers before the update.
    pub accusers_before: Accusers,
    /// Whether the metadata was dropped because it exceeds this table's length limit.
    pub metadata_dropped: bool,
    /// Whether a tombstone was evicted to free a row.
    pub evicted: bool,
}

impl<A: Address, S: Storage> MemberTable<A, S> {
    /// Creates a table that contains only the local node. The storage must have capacity for the
    /// local node and its metadata.
    pub(crate) fn new(storage: S, id: NodeId, info: &NodeInfo<'_, A>, now: Instant) -> Self {
        let key = id.sort_key();
        let mut index = storage.new_index();
        let mut probe_list = ProbeList::new(&storage);
        let mut range_index = RangeDigestIndex::new(&storage);
        let mut active_states = ActiveStatePool::new(&storage);
        // Avoid touching the large lists here, so that the compiler can construct them in place.
        let mut local = MemberRecord::new(id, info.address, now);
        let mut metadata = S::Metadata::default();
        let fits = probe_list.add_row_capacity()
            && active_states.add_row_capacity()
            && metadata.replace(info.metadata, storage.max_metadata_len());
        local.set_node_info(info, fits);
        local.set_local_incarnation(info.incarnation, Status::Alive, now);
        index.insert(key, LOCAL.0, |_| key);
        range_index.update_row_hash(key, None, local.hash_if_live());
        Self {
            rows: RowStore::new(&storage, local, metadata),
            index,
            probe_list,
            range_index,
            ring: storage.new_index(),
            active_states,
            // Use only 31 bits, so that adding a stride cannot overflow on a 32-bit target.
            gossip_cursor: (key >> 33) as usize,
            gossip: GossipQueue::new(&storage),
            timers: DeadlineHeap::new(&storage),
            events: PendingEventQueue::new(&storage),
            withheld_death_count: 0,
            sleep_reference_time: now,
            #[cfg(feature = "alloc")]
            changed: None,
            storage,
        }
    }

    /// Merges an update about another member into the table, and keeps all queues and indexes
    /// consistent.
    ///
    /// `found` is the member's row, if it has one.
    pub(crate) fn apply_update(
        &mut self,
        found: Option<RowId>,
        update: &Update<'_, A>,
        now: Instant,
    ) -> ApplyResult {
        debug_assert!(update.id != self.local_record().id);
        debug_assert_eq!(found, self.find_row_index(update.id));
        // For some members the table has only a tombstone, with no address.
        let has_info =
            found.and_then(|row| self.record(row)).is_some_and(|row| row.has_node_info());
        if update.state.status == Status::Suspect && !has_info {
            return ApplyResult::UnknownMember;
        }
        match found {
            Some(row) => self.apply_to_row(row, update, now),
            None => self.apply_to_new_row(update, now),
        }
    }

    /// Undoes a presumed death. Returns `None` and does nothing unless the member
    /// [can be revived](Row::can_be_revived).
    pub(crate) fn revive(&mut self, row: RowId, now: Instant) -> Option<RowChange> {
        let dead = self.row(row)?;
        if !dead.can_be_revived() {
            return None;
        }
        let alive = MemberState::new(dead.incarnation, Status::Alive);
        let state = StateMergeAction::Replace;
        self.modify_local_only_state(row, &|member| member.apply_merge(state, &alive, now));
        Some(RowChange {
            row,
            before: Some(Status::Dead),
            after: Status::Alive,
            state,
            accusers_before: Accusers::NONE,
            metadata_dropped: false,
            evicted: false,
        })
    }

    /// Removes a row. Returns `false` and keeps the row if the member's death or departure has not
    /// been reported to the application yet.
    pub(crate) fn remove(&mut self, row: RowId) -> bool {
        let Some(record) = self.record(row) else { return true };
        let id = record.id;
        let key = record.id.sort_key();
        let hash = record.hash_if_live();
        let active = self.active_states.find_by_row(row);
        if row == LOCAL || active.is_some_and(|active| self.events.contains(active)) {
            return false;
        }
        self.withheld_death_count =
            self.withheld_death_count.saturating_sub(record.is_death_withheld().into());
        // Remove the index entry while the row still exists, because the index reads its keys from
        // the rows.
        self.index.remove(key, |row| self.rows.sort_key(RowId(row)));
        self.remove_from_ring(row);
        self.range_index.update_row_hash(key, hash, None);
        self.probe_list.remove(row);
        self.rows.set_metadata(row, b"", 0);
        if let Some(active) = active {
            self.drop_active_state(active);
        }
        self.rows.release(row);
        self.track_changed_member(id);
        true
    }

    /// Returns the row of the local node.
    pub(crate) fn local_row(&self) -> Row<'_, A> {
        self.row_view(LOCAL, &self.rows.local)
    }

    /// Returns the record of the local node.
    pub(crate) const fn local_record(&self) -> &MemberRecord<A> {
        &self.rows.local
    }

    /// Returns the address of the local node.
    pub(crate) const fn local_address(&self) -> A {
        self.rows.local.address
    }

    /// Sets the incarnation and status of the local node, and queues them for gossip.
    pub(crate) fn set_local_incarnation(
        &mut self,
        incarnation: Incarnation,
        status: Status,
        now: Instant,
    ) {
        let local = &mut self.rows.local;
        let before = local.hash_if_live();
        local.set_local_incarnation(incarnation, status, now);
        self.range_index.update_row_hash(local.id.sort_key(), before, local.hash_if_live());
        self.queue_gossip(LOCAL);
    }

    /// Sets the local metadata. Call [`set_local_incarnation`](Self::set_local_incarnation)
    /// afterwards.
    pub(crate) fn set_local_metadata(&mut self, metadata: &[u8]) {
        self.rows.set_metadata(LOCAL, metadata, self.storage.max_metadata_len());
    }

    /// Sets whether the local node is unstable. Call
    /// [`set_local_incarnation`](Self::set_local_incarnation) afterwards.
    pub(crate) fn set_local_unstable(&mut self, is_unstable: bool) {
        let flag = if is_unstable { UNSTABLE_FLAG } else { 0 };
        self.rows.local.capabilities = self.rows.local.capabilities & !UNSTABLE_FLAG | flag;
    }

    /// Adds capability bits to the local node. Call
    /// [`set_local_incarnation`](Self::set_local_incarnation) afterwards.
    pub(crate) fn add_local_capabilities(&mut self, capabilities: u8) {
        self.rows.local.capabilities |= capabilities;
    }

    /// Sets the address of the local node. Call
    /// [`set_local_incarnation`](Self::set_local_incarnation) afterwards.
    pub(crate) fn set_local_address(&mut self, address: A) {
        self.rows.local.address = address;
    }

    /// Returns whether `row` is in use. Check this first for an index that was kept across a change
    /// of the table.
    pub(crate) fn contains(&self, row: RowId) -> bool {
        self.rows.get(row).is_some()
    }

    /// Returns the row at index `row`, which must be in use. Only a release build returns `None`.
    pub(crate) fn row(&self, row: RowId) -> Option<Row<'_, A>> {
        Some(self.row_view(row, self.record(row)?))
    }

    /// Returns the row index of member `id`.
    pub(crate) fn find_row_index(&self, id: NodeId) -> Option<RowId> {
        self.index.find(id.sort_key(), |row| self.rows.sort_key(RowId(row))).map(RowId)
    }

    /// Returns the row of member `id`.
    pub(crate) fn find_row(&self, id: NodeId) -> Option<Row<'_, A>> {
        self.row(self.find_row_index(id)?)
    }

    /// Returns the record at index `row`. This is cheaper than building a whole [`row`](Self::row).
    pub(crate) fn record(&self, row: RowId) -> Option<&MemberRecord<A>> {
        debug_assert!(self.contains(row), "stale {row:?}");
        self.rows.get(row)
    }

    /// Returns the record of member `id`.
    pub(crate) fn find_record(&self, id: NodeId) -> Option<&MemberRecord<A>> {
        self.record(self.find_row_index(id)?)
    }

    /// Returns the address at which the table lists member `id`.
    pub(crate) fn address_of(&self, id: NodeId) -> Option<A> {
        self.find_record(id)?.address()
    }

    /// Returns `true` if the table lists member `id` at `address`.
    pub(crate) fn is_at_address(&self, id: NodeId, address: A) -> bool {
        self.address_of(id) == Some(address)
    }

    /// Returns whether the member `id` is alive or suspect.
    pub(crate) fn is_live(&self, id: NodeId) -> bool {
        self.find_record(id).is_some_and(|row| row.is_live())
    }

    /// Updates the RTT estimate of a member.
    pub(crate) fn record_rtt(&mut self, row: RowId, sample: CompactDuration) {
        if let Some(record) = self.rows.remote_record_mut(row) {
            record.rtt = Some(Rtt::update_estimate(record.rtt, sample));
        }
    }

    /// Returns all rows: first the local node, then the live members, then the tombstones.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Row<'_, A>> + Clone {
        let others = self.probe_list.all().iter().map(RowId::load);
        core::iter::once(LOCAL).chain(others).filter_map(|row| self.row(row))
    }

    /// Returns the rows with a sort key of at least `key`, in ascending order.
    pub(crate) fn iter_from_sort_key(&self, key: u64) -> impl Iterator<Item = Row<'_, A>> {
        self.row_indices_from_sort_key(key).filter_map(|row| self.row(row))
    }

    /// Returns the number of live (alive or suspect) members. The local node is always counted.
    pub(crate) fn live_count(&self) -> usize {
        self.probe_list.live_len().saturating_add(1)
    }

    /// Returns `true` if the table contains dead or left members.
    pub(crate) fn has_tombstones(&self) -> bool {
        self.probe_list.all().len() > self.probe_list.live_len()
    }

    /// Returns the number of rows in the gossip queue.
    pub(crate) fn gossip_queue_len(&self) -> usize {
        self.gossip.len
    }

    /// Returns the digest of all live rows in O(1) time. The local node is included while it is
    /// alive.
    pub(crate) fn live_members_digest(&self) -> RangeDigest {
        self.range_index.total
    }

    /// Returns the next member to probe. Each member is probed once per rotation, and every
    /// rotation uses a new random order.
    pub(crate) fn next_probe_target(&mut self, rng: &mut Rng) -> Option<RowId> {
        self.probe_list.next_probe_target(rng)
    }

    /// Returns the number of withheld deaths.
    pub(crate) fn withheld_death_count(&self) -> usize {
        self.withheld_death_count
    }

    fn apply_to_row(
        &mut self,
        row_index: RowId,
        update: &Update<'_, A>,
        now: Instant,
    ) -> ApplyResult {
        let Some(row) = self.row(row_index) else { return ApplyResult::Redundant };
        if row.matches_alive_update(update) {
            return ApplyResult::Redundant;
        }
        let merged = row.compute_merge(update);
        if merged.state == StateMergeAction::Keep && !merged.info_replaced {
            return ApplyResult::Redundant;
        }
        let before = row.status();
        let accusers_before = *row.accusers();
        let hash_before = row.hash_if_live();
        let was_withheld = row.is_death_withheld();
        let info = update.info.as_ref().filter(|_| merged.info_replaced);
        if let Some(mut row) = self.row_mut(row_index) {
            row.apply_merge(merged.state, &update.state, now);
            if let Some(info) = info {
                row.prepare_for_new_node_info(info, now);
            }
        }
        let metadata_dropped = info.is_some_and(|info| !self.set_node_info(row_index, info));
        let change = RowChange {
            row: row_index,
            before: Some(before),
            after: self.rows.get(row_index).map_or(before, |record| record.status()),
            state: merged.state,
            accusers_before,
            metadata_dropped,
            evicted: false,
        };
        self.count_withheld_death(row_index, was_withheld);
        self.update_indexes(row_index, hash_before);
        ApplyResult::Changed(change)
    }

    /// Adds a row for a previously unknown member, which may be live or already dead or left.
    fn apply_to_new_row(&mut self, update: &Update<'_, A>, now: Instant) -> ApplyResult {
        let live = update.state.status.is_live();
        let fresh = MemberRecord::new(update.id, self.local_address(), now);
        let Some((row, evicted)) = self.insert(fresh, live) else {
            return ApplyResult::TableFull;
        };
        // A new record starts as alive at the lowest incarnation, so no received state is older.
        if let Some(mut fresh) = self.row_mut(row) {
            fresh.set_state(&update.state);
        }
        let metadata_dropped = update.info.is_some_and(|info| !self.set_node_info(row, &info));
        // The row is not in the range index yet, so the previous hash does not matter.
        self.update_indexes(row, None);
        ApplyResult::Changed(RowChange {
            row,
            before: None,
            after: update.state.status,
            state: StateMergeAction::Replace,
            accusers_before: Accusers::NONE,
            metadata_dropped,
            evicted,
        })
    }

    /// Replaces the member's announced [`NodeInfo`]. Returns `false` if the metadata did not fit.
    fn set_node_info(&mut self, row_index: RowId, info: &NodeInfo<'_, A>) -> bool {
        let known = self.row(row_index).and_then(|row| row.node_info());
        let same = known.is_some_and(|known| known.cmp_content(info) == Ordering::Equal);
        if self.rows.get(row_index).is_some_and(|record| record.address != info.address) {
            self.remove_from_ring(row_index);
        }
        let metadata_fits =
            self.rows.set_metadata(row_index, info.metadata, self.storage.max_metadata_len());
        if let Some(row) = self.row_mut(row_index) {
            row.record.set_node_info(info, metadata_fits);
            if !same {
                row.active.reported.mark_update_pending();
            }
        }
        metadata_fits
    }

    /// Stores a new record and adds it to the indexes. Returns the row index, and whether a
    /// tombstone was evicted. A tombstone is evicted only if the new record is of a live member.
    fn insert(&mut self, fresh: MemberRecord<A>, live: bool) -> Option<(RowId, bool)> {
        let (row, evicted) = match self.allocate_row() {
            Some(row) => (row, false),
            None if live && self.evict_tombstone() => (self.allocate_row()?, true),
            None => return None,
        };
        let key = fresh.id.sort_key();
        if !self.probe_list.insert_as_tombstone(row) {
            self.rows.release(row);
            return None;
        }
        self.rows.set(row, fresh);
        self.index.insert(key, row.0, |row| self.rows.sort_key(RowId(row)));
        self.grow_range_index();
        Some((row, evicted))
    }

    fn allocate_row(&mut self) -> Option<RowId> {
        self.rows.take_free_row().or_else(|| {
            let row = self.rows.append_empty_row(self.storage.max_members())?;
            (self.probe_list.add_row_capacity() && self.active_states.add_row_capacity())
                .then_some(row)
        })
    }

    /// Removes an old tombstone to free a row. Returns `false` if no tombstone can be removed.
    fn evict_tombstone(&mut self) -> bool {
        // Skip the withheld deaths: they are usually the newest tombstones, which come first in the
        // list.
        let tombstones = self.probe_list.tombstones().iter().skip(self.withheld_death_count);
        let tombstones = tombstones.map(RowId::load);
        let reported =
            tombstones.take(MAX_EVICTION_TRIES).filter(|&row| self.is_death_reported(row));
        let oldest = reported
            .min_by_key(|&row| self.rows.get(row).map_or(Instant::ZERO, |record| record.since));
        oldest.is_some_and(|row| self.remove(row))
    }

    fn is_death_reported(&self, row: RowId) -> bool {
        let active = self.active_states.find_by_row(row);
        active.is_none_or(|active| !self.events.contains(active))
            && self.rows.get(row).is_some_and(|record| !record.is_death_withheld())
    }

    /// Rebuilds the range index with more buckets if the table has outgrown it.
    fn grow_range_index(&mut self) {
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

    /// Updates the number of withheld deaths after a change to a row.
    fn count_withheld_death(&mut self, row: RowId, was_withheld: bool) {
        let is_withheld = self.rows.get(row).is_some_and(|record| record.is_death_withheld());
        let count = self.withheld_death_count.saturating_add(is_withheld.into());
        self.withheld_death_count = count.saturating_sub(was_withheld.into());
    }

    /// Updates the queues and indexes after a row has changed. `hash_before` is the row's previous
    /// hash, or `None` if the row was not live.
    fn update_indexes(&mut self, index: RowId, hash_before: Option<u64>) {
        let Some(row) = self.row(index) else { return };
        let id = row.id;
        let hash = row.hash_if_live();
        let unreported = row.has_pending_event();
        self.probe_list.set_live(index, hash.is_some());
        self.range_index.update_row_hash(id.sort_key(), hash_before, hash);
        self.update_ring_membership(index);
        self.track_changed_member(id);
        if unreported && let Some(active) = self.ensure_active_state(index) {
            self.events.push(active);
        }
        self.release_row_state_if_idle(index);
    }

    #[cfg(feature = "alloc")]
    pub(crate) fn track_changed_member(&mut self, id: NodeId) {
        if let Some(changed) = &mut self.changed {
            changed.push(id);
        }
    }

    #[cfg(not(feature = "alloc"))]
    pub(crate) fn track_changed_member(&self, _: NodeId) {}

    fn row_indices_from_sort_key(&self, key: u64) -> impl Iterator<Item = RowId> {
        self.index.iter_from(key, |row| self.rows.sort_key(RowId(row))).map(RowId)
    }

    fn row_view<'a>(&'a self, row: RowId, record: &'a MemberRecord<A>) -> Row<'a, A> {
        let index = self.active_states.find_by_row(row);
        let active = index.and_then(|active| self.active_states.get(active));
        let sleeper = index.filter(|_| record.is_asleep());
        let remaining_sleep =
            sleeper.map_or(CompactDuration::ZERO, |active| self.remaining_sleep(active));
        Row { record, active, metadata: self.rows.metadata(row), remaining_sleep }
    }

    /// Returns the remaining sleep to announce in updates. A member that should already have woken
    /// up still counts as asleep until the local node handles its deadline.
    #[cold]
    fn remaining_sleep(&self, active: u32) -> CompactDuration {
        let awake_at = self.timers.deadline(active).unwrap_or(self.sleep_reference_time);
        awake_at.compact_since(self.sleep_reference_time).max(MIN_REMAINING_SLEEP)
    }
}

impl RowId {
    /// Reads the compact form that the storage's lists hold.
    fn load(stored: &impl RowIndex) -> Self {
        Self(stored.get())
    }

    fn store<N: RowIndex>(self) -> N {
        N::new(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Event;
    use crate::merge::MemberState;
    use crate::storage::{Fixed, Growable};
    use crate::wire::Update;

    type Small = MemberTable<u16, Fixed<6, 4>>;

    fn info(address: u16, incarnation: u32) -> NodeInfo<'static, u16> {
        NodeInfo::new(Incarnation::new(incarnation, 0, 0), address)
    }

    fn table() -> Small {
        MemberTable::new(Fixed::new(), NodeId::new(0), &info(0, 0), Instant::ZERO)
    }

    fn alive(table: &mut Small, id: u64) -> ApplyResult {
        let update = Update::alive(NodeId::new(id), info(id as u16, 0));
        table.apply_update(table.find_row_index(update.id), &update, Instant::ZERO)
    }

    fn end(table: &mut Small, id: u64, status: Status) -> ApplyResult {
        let update = Update::from_state(
            NodeId::new(id),
            MemberState::new(Incarnation::new(0, 0, 0), status),
        );
        table.apply_update(table.find_row_index(update.id), &update, Instant::ZERO)
    }

    fn drain(table: &mut Small) -> Vec<Event<u16>> {
        core::iter::from_fn(|| table.poll_member_event()).collect()
    }

    #[test]
    fn a_full_table_evicts_tombstones_but_no_live_member() {
        let mut table = table();
        assert!((1..=5).all(|id| matches!(alive(&mut table, id), ApplyResult::Changed(_))));
        assert_eq!(alive(&mut table, 6), ApplyResult::TableFull);
        end(&mut table, 3, Status::Dead);
        assert_eq!(alive(&mut table, 6), ApplyResult::TableFull, "the death is not reported yet");
        drain(&mut table);
        assert!(matches!(
            alive(&mut table, 6),
            ApplyResult::Changed(RowChange { evicted: true, .. })
        ));
        assert!(table.find_row_index(NodeId::new(3)).is_none());
        assert_eq!(table.live_count(), 6);
        let ids: Vec<u64> = table.iter_from_sort_key(0).map(|row| row.id.number()).collect();
        assert_eq!(ids.len(), 6);
    }

    #[test]
    fn the_death_of_an_unknown_member_is_kept_but_its_suspicion_is_not() {
        let mut table = table();
        assert_eq!(end(&mut table, 7, Status::Suspect), ApplyResult::UnknownMember);
        assert!(matches!(end(&mut table, 7, Status::Dead), ApplyResult::Changed(_)));
        assert_eq!(end(&mut table, 7, Status::Suspect), ApplyResult::UnknownMember);
        assert_eq!((table.live_count(), drain(&mut table)), (1, vec![]));
        alive(&mut table, 7);
        assert_eq!(table.live_count(), 1, "the end is newer than the description");
    }

    #[test]
    fn events_coalesce_per_member() {
        let mut table = table();
        alive(&mut table, 1);
        alive(&mut table, 2);
        end(&mut table, 1, Status::Suspect);
        let [one, two] = [1, 2].map(NodeId::new);
        assert_eq!(drain(&mut table), [Event::MemberJoined(one), Event::MemberJoined(two)]);
        assert!(!table.has_event());
        end(&mut table, 1, Status::Left);
        assert_eq!(drain(&mut table), [Event::MemberLeft(one)]);
    }

    #[test]
    fn pick_returns_distinct_rows_and_all_rows_of_a_small_table() {
        let mut table = table();
        let mut rng = Rng::new(2);
        (1..=5).for_each(|id| assert_ne!(alive(&mut table, id), ApplyResult::TableFull));
        for _ in 0..100 {
            let mut picked =
                table.pick_random::<8>(8, false, &mut rng, |row| row.id != NodeId::new(4));
            picked.sort_unstable();
            assert_eq!(picked.len(), 4);
            assert!(picked.windows(2).all(|pair| pair[0] < pair[1]));
        }
        assert_eq!(table.pick_random::<2>(8, false, &mut rng, |_| true).len(), 2);
    }

    #[test]
    fn gossip_reaches_all_rows_of_a_small_table_round_robin() {
        let mut table = table();
        let mut rng = Rng::new(2);
        (1..=5).for_each(|id| assert_ne!(alive(&mut table, id), ApplyResult::TableFull));
        for _ in 0..10 {
            let turns = [0; 2].map(|_| table.pick_gossip_targets::<3>(3, &mut rng, |_| true));
            let mut rows: Vec<RowId> = turns.into_iter().flatten().collect();
            rows.sort_unstable();
            rows.dedup();
            assert_eq!(rows.len(), 5);
        }
    }

    #[test]
    fn pick_finds_live_rows_among_many_tombstones() {
        let mut rng = Rng::new(3);
        let storage = Growable::new(512, 0);
        let mut table = MemberTable::new(storage, NodeId::new(0), &info(0, 0), Instant::ZERO);
        for id in 1..=500u64 {
            let update = Update::alive(NodeId::new(id), info(id as u16, 0));
            table.apply_update(None, &update, Instant::ZERO);
            if id > 5 {
                let left = MemberState::new(Incarnation::new(0, 0, 0), Status::Left);
                let found = table.find_row_index(NodeId::new(id));
                table.apply_update(
                    found,
                    &Update::from_state(NodeId::new(id), left),
                    Instant::ZERO,
                );
            }
        }
        for _ in 0..1_000 {
            let picked = table.pick_random::<3>(3, true, &mut rng, |row| row.status().is_live());
            assert!(!picked.is_empty());
        }
        let mut without_info = Update::from_state(NodeId::new(501), MemberState::default());
        without_info.state.status = Status::Dead;
        table.apply_update(None, &without_info, Instant::ZERO);
        let dead = table.pick_random::<3>(3, true, &mut rng, |row| row.status() == Status::Dead);
        assert!(dead.is_empty(), "its address is unknown");
    }

    #[test]
    fn metadata_too_long_for_the_table_is_dropped_and_not_gossiped() {
        let mut table = table();
        let long = NodeInfo { metadata: b"12345", ..info(1, 0) };
        let update = Update::alive(NodeId::new(1), long);
        let applied = table.apply_update(table.find_row_index(update.id), &update, Instant::ZERO);
        assert!(matches!(applied, ApplyResult::Changed(RowChange { metadata_dropped: true, .. })));
        assert_eq!(
            table.apply_update(table.find_row_index(update.id), &update, Instant::ZERO),
            ApplyResult::Redundant,
            "the same update again"
        );
        assert_eq!(table.find_row(NodeId::new(1)).and_then(|row| row.gossip_update()), None);
    }

    #[test]
    fn a_forgotten_row_is_reused() {
        let mut table = table();
        for batch in 0..100 {
            assert!(
                (1..=5)
                    .all(|id| matches!(alive(&mut table, batch * 5 + id), ApplyResult::Changed(_)))
            );
            for id in 1..=5 {
                assert_ne!(end(&mut table, batch * 5 + id, Status::Left), ApplyResult::Redundant);
            }
            drain(&mut table);
            for id in 1..=5 {
                let row = table.find_row_index(NodeId::new(batch * 5 + id)).unwrap();
                assert!(table.remove(row));
            }
            assert_eq!((table.iter_from_sort_key(0).count(), table.gossip_queue_len()), (1, 0));
        }
    }
}
