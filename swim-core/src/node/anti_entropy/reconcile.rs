//! Range-based set reconciliation (Meyer 2023), which finds the rows in which two tables differ.
//!
//! The initiator splits the sort keys into ranges, and sends a digest of each. The peers take turns
//! to narrow down each range that differs: first with digests of its subranges, then with the
//! hashes of its rows, and finally with the rows themselves. Each packet lists the ranges that
//! remain to be compared, so the responder keeps no state between packets.
//!
//! A reply takes two steps. [`ReplyBuilder::handle_packet`] compares a packet with the table, and
//! plans a list of items. [`ReplyBuilder::write`] later encodes as many of them as fit.
//!
//! Rule in `PROTOCOL.md`: **Reconciliation**.

use crate::address::Address;
use crate::member::Status;
use crate::storage::{Limits, List, Storage};
use crate::table::{MemberTable, RowId};
use crate::wire::{
    HashHalf, HashList, MAX_ENTRY_VALUES, Packet, PacketWriter, SortKeyRange, SubrangeSet,
    SyncRangeEntry, Update,
};

/// Maximum number of items in one reply, unless the storage sets a lower limit. Excess items are
/// dropped, and the next reconciliation finds those differences again.
const MAX_REPLY_ITEMS: usize = 512;

/// Maximum number of local rows that are compared with a peer's list of hashes. For a range with
/// more rows, the local node sends digests of subranges instead.
const MAX_ROWS_COMPARED: usize = 2 * MAX_ENTRY_VALUES;

/// Maximum number of rows scanned when a packet is received, and again when its reply is written.
/// Only forged entries, or IDs deliberately chosen to have nearby sort keys, reach this limit.
const MAX_ROWS_VISITED: usize = 16_384;

/// How many positions the order of a reply's items is rotated from one packet to the next. The step
/// is prime so that every item eventually comes first.
const ROTATION_STEP: usize = 37;

/// Minimum number of digests or hashes per range when many ranges compete for space. Sending so few
/// per range takes more round trips, but minimizes the total number of bytes.
const MIN_VALUES_PER_RANGE: usize = 4;

/// A packet is considered full after this many rows have failed to fit.
const MAX_SKIPPED_ROWS: usize = 4;

/// Maximum combined length of the packet header and the message, in bytes.
const MAX_PREFIX_LEN: usize = 43;

/// Maximum length of a reconciliation entry in bytes, excluding the hashes or digests that it
/// lists.
const MAX_ENTRY_OVERHEAD: usize = 13;

/// Typical length of a `Differing` entry, in bytes.
const DIFFERING_ENTRY_LEN: usize = 10;

/// The placeholder digest for a range with too many rows to scan. It does not match the peer's
/// digest, so the range is split further.
const UNKNOWN_DIGEST: u32 = u32::MAX;

/// Builds the reply to a reconciliation packet.
pub(crate) struct ReplyBuilder<S: Storage> {
    /// The sequence number of the reconciliation.
    seq: u32,
    items: <S::Limits as Limits>::Differences<ReplyItem, S::List<ReplyItem>>,
    /// Number of rows that may still be scanned for the current packet.
    scan_budget: usize,
    /// Varies the order of the items from one reply to the next.
    packets_received: usize,
}

/// One planned item of a reconciliation reply. Hashes and row indices are stored as byte arrays to
/// avoid alignment padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplyItem {
    /// Starts a group: the items that follow, up to the next `Range` or `IncompleteRange`, belong
    /// to this range.
    Range(SortKeyRange),
    /// Starts a group like `Range`, but some of its items did not fit in the packet, so the range
    /// must be compared again.
    IncompleteRange(SortKeyRange),
    /// Requests the row with this hash, which the local table lacks.
    RequestRow([u8; 4]),
    /// Sends the row with this index, which the peer lacks.
    SendRow(RowId),
    /// Sends the peer more detail about this sort key range: either a digest of each subrange or a
    /// hash of each member record.
    Expand(SortKeyRange),
}

/// Whether the rows of a reply are in its packet yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowProgress {
    Unwritten,
    Written,
}

impl<S: Storage> ReplyBuilder<S> {
    /// Creates an empty reply builder.
    pub(super) fn new(storage: &S) -> Self {
        let items = storage.limits().new_differences_list(|| storage.new_list());
        Self { seq: 0, items, scan_budget: 0, packets_received: 0 }
    }

    /// Returns `true` if this node supports range-based reconciliation. Embedded targets do not,
    /// because the code takes 8 KB of flash.
    pub(crate) fn supports_reconciliation(&self) -> bool {
        self.items.max_len() > 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns `true` if a reply is pending for the reconciliation with sequence number `seq`.
    pub(super) fn has_reply_for(&self, seq: u32) -> bool {
        self.seq == seq && !self.is_empty()
    }

    /// Returns `true` if another reconciliation has overwritten the reply for `seq`.
    pub(crate) fn is_replaced(&self, seq: u32) -> bool {
        self.supports_reconciliation() && self.seq != seq
    }

    /// Prepares the first packet of a reconciliation, which covers the whole table.
    pub(super) fn start_reconciliation(&mut self, seq: u32) {
        self.reset(seq);
        self.push(ReplyItem::Expand(SortKeyRange::ALL));
    }

    /// Prepares the reply to `packet`, whose updates must already have been applied to `table`.
    /// Returns `false` if some items had to be dropped.
    pub(super) fn handle_packet<A: Address>(
        &mut self,
        seq: u32,
        table: &MemberTable<A, S>,
        packet: &Packet<'_, A>,
    ) -> bool {
        self.reset(seq);
        self.packets_received = self.packets_received.wrapping_add(1);
        let half = HashHalf::for_seq(seq);
        packet.updates().all(|update| self.queue_known_record_if_newer(table, &update))
            && packet.sync_entries().all(|entry| match entry {
                SyncRangeEntry::Fingerprints(range, values) => {
                    self.compare_fingerprints(table, range, values, half)
                }
                SyncRangeEntry::Hashes(range, values) => {
                    self.compare_hashes(table, range, values, half)
                }
                SyncRangeEntry::Wanted(range, values) => {
                    self.queue_requested_rows(table, range, values, half)
                }
                SyncRangeEntry::Differing(parts) => self.queue_subrange_expansions(parts),
            })
    }

    /// Writes as much of the reply as fits: the hashes of rows that the local table lacks, the rows
    /// that the peer lacks, and then digests of the ranges that differ. Call this method again to
    /// retransmit a lost packet.
    ///
    /// Ranges whose items do not fit are listed as differing, so that the peer compares them again.
    /// A packet never consists only of such postponed ranges, so the reconciliation always makes
    /// progress. Returns the number of rows written, or `None` without writing anything if the
    /// reply belongs to another reconciliation.
    pub(crate) fn write<A: Address>(
        &mut self,
        seq: u32,
        table: &MemberTable<A, S>,
        writer: &mut PacketWriter<'_>,
    ) -> Option<usize> {
        if seq != self.seq {
            return None;
        }
        self.scan_budget = MAX_ROWS_VISITED;
        let half = HashHalf::for_seq(seq);
        // Write one row first, while the packet is still empty, so that long rows get through. If
        // there are also rows to request, do this only in every second packet, so that a row that
        // is lost every time cannot block the requests.
        let has_requests =
            self.items.as_slice().iter().any(|item| matches!(item, ReplyItem::RequestRow(_)));
        let first = if has_requests && self.packets_received % 2 == 1 {
            None
        } else {
            self.write_first_fitting_row(table, writer)
        };
        let remaining = writer.remaining();
        let rows =
            self.items.as_slice().iter().filter(|item| matches!(item, ReplyItem::SendRow(_)));
        let rows_to_send = rows.count().saturating_sub(first.is_some().into());
        // Rows vary in length, so any range may turn out not to fit.
        let deferred_len = self.deferred_ranges_len(0, RowProgress::Unwritten).min(remaining / 2);
        // If there are rows to send, limit row requests to half of the remaining space. Otherwise
        // the requests could crowd out the rows, and the peer would have to ask for them again.
        reserve_bytes(writer, if rows_to_send > 0 { remaining / 2 } else { deferred_len });
        let wanted = self.write_row_requests(writer);
        reserve_bytes(writer, deferred_len);
        let rows_sent =
            self.write_rows_for_peer(first, table, writer).saturating_add(first.is_some().into());
        writer.release_reserved();
        self.write_differing_ranges(table, writer, half, !wanted && rows_sent == 0);
        Some(rows_sent)
    }

    fn reset(&mut self, seq: u32) {
        self.seq = seq;
        self.scan_budget = MAX_ROWS_VISITED;
        while self.items.pop().is_some() {}
    }

    /// Adds this node's record of a member to the reply if it is newer than the received update
    /// about that member.
    fn queue_known_record_if_newer<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        update: &Update<'_, A>,
    ) -> bool {
        let Some(row_index) = table.find_row_index(update.id) else { return true };
        let Some(row) = table.row(row_index) else { return true };
        let is_newer = if row.is_live() {
            row.node_info().is_some_and(|info| match update.info {
                Some(received) => info.cmp_precedence(&received).is_gt(),
                None => info.incarnation > update.state.incarnation,
            })
        } else {
            row.state().cmp_precedence(&update.state).is_gt()
        };
        !is_newer || self.push(ReplyItem::SendRow(row_index))
    }

    fn compare_fingerprints<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        range: SortKeyRange,
        values: HashList<'_>,
        half: HashHalf,
    ) -> bool {
        let halvings = values.len().max(1).ilog2();
        let parts = (0..values.len()).filter_map(|index| range.subrange(index, halvings));
        let parts: heapless::Vec<_, MAX_ENTRY_VALUES> = parts.zip(values.iter()).collect();
        self.iter_from_rotating_start(&parts).all(|&(part, theirs)| {
            match table.range_digest(part, &mut self.scan_budget) {
                Some(local) if half.select_bits(local.hash_sum) == theirs => true,
                // The peer has no rows in this subrange, so send all local rows without comparing.
                _ if theirs == 0 => self.queue_all_rows(table, part),
                _ => self.push(ReplyItem::Expand(part)),
            }
        })
    }

    fn queue_all_rows<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        range: SortKeyRange,
    ) -> bool {
        match self.live_row_hashes(table, range) {
            Some(rows) if rows.len() <= MAX_ENTRY_VALUES => {
                self.push(ReplyItem::Range(range))
                    && self
                        .iter_from_rotating_start(&rows)
                        .all(|&(row_index, _)| self.push(ReplyItem::SendRow(row_index)))
            }
            _ => self.push(ReplyItem::Expand(range)),
        }
    }

    fn compare_hashes<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        range: SortKeyRange,
        theirs: HashList<'_>,
        half: HashHalf,
    ) -> bool {
        let Some(local) = self.live_row_hashes(table, range) else {
            return self.push(ReplyItem::Expand(range));
        };
        let missing = theirs
            .iter()
            .filter(|&value| local.iter().all(|&(_, hash)| half.select_bits(hash) != value));
        let only_local = local
            .iter()
            .filter(|&&(_, hash)| !contains_hash(theirs, hash, half))
            .map(|&(row_index, _)| row_index);
        let (missing, tombstones) =
            self.split_off_tombstones(table, range, missing.collect(), half);
        let to_send: heapless::Vec<_, { 3 * MAX_ENTRY_VALUES }> =
            tombstones.into_iter().chain(only_local).collect();
        self.push(ReplyItem::Range(range))
            && self
                .iter_from_rotating_start(&missing)
                .all(|&hash| self.push(ReplyItem::RequestRow(hash.to_le_bytes())))
            && self
                .iter_from_rotating_start(&to_send)
                .all(|&row_index| self.push(ReplyItem::SendRow(row_index)))
    }

    /// Separates the peer's unmatched record hashes in `missing` into those that this node lacks
    /// and those that match a local tombstone. Returns the former as hashes and the latter as row
    /// indices. The peer still considers those members live, so their tombstones must be sent.
    fn split_off_tombstones<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        range: SortKeyRange,
        mut missing: heapless::Vec<u32, MAX_ENTRY_VALUES>,
        half: HashHalf,
    ) -> (heapless::Vec<u32, MAX_ENTRY_VALUES>, heapless::Vec<RowId, MAX_ENTRY_VALUES>) {
        let mut tombstones = heapless::Vec::new();
        if !missing.is_empty() && table.has_tombstones() {
            table.visit_rows_in_range(range, &mut self.scan_budget, |row_index, row| {
                let known = missing.iter().position(|hash| *hash == half.select_bits(row.hash()));
                // A member that is only presumed dead is requested like an unknown one.
                if let Some(position) = known
                    && table
                        .row(row_index)
                        .is_some_and(|row| !row.is_live() && !row.is_presumed_dead())
                {
                    missing.swap_remove(position);
                    // Cannot fail: each hash adds at most one row.
                    let _ = tombstones.push(row_index);
                }
                true
            });
        }
        (missing, tombstones)
    }

    fn queue_requested_rows<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        range: SortKeyRange,
        wanted: HashList<'_>,
        half: HashHalf,
    ) -> bool {
        let Some(local) = self.live_row_hashes(table, range) else {
            return self.push(ReplyItem::Expand(range));
        };
        let to_send = local.iter().filter(|&&(_, hash)| contains_hash(wanted, hash, half));
        self.push(ReplyItem::Range(range))
            && to_send
                .map(|&(row_index, _)| ReplyItem::SendRow(row_index))
                .all(|item| self.push(item))
    }

    fn queue_subrange_expansions(&mut self, parts: SubrangeSet) -> bool {
        let parts: heapless::Vec<_, MAX_ENTRY_VALUES> = parts.iter().collect();
        self.iter_from_rotating_start(&parts).all(|&part| self.push(ReplyItem::Expand(part)))
    }

    /// Returns the index and hash of every live row in `range`. Returns `None` if there are more
    /// than [`MAX_ROWS_COMPARED`] or the scan budget is exhausted.
    fn live_row_hashes<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        range: SortKeyRange,
    ) -> Option<heapless::Vec<(RowId, u64), MAX_ROWS_COMPARED>> {
        let mut rows = heapless::Vec::new();
        let all = table.visit_rows_in_range(range, &mut self.scan_budget, |row_index, row| {
            !row.is_live() || rows.push((row_index, row.hash())).is_ok()
        });
        all.then_some(rows)
    }

    /// Iterates over `parts` from a different starting point for each packet. The rotation keeps
    /// unresolvable differences from always coming first and starving the others.
    fn iter_from_rotating_start<'p, T>(
        &self,
        parts: &'p [T],
    ) -> impl Iterator<Item = &'p T> + use<'p, T, S> {
        let (last, first) =
            parts.split_at_checked(self.rotation_offset(parts.len())).unwrap_or((&[], parts));
        first.iter().chain(last)
    }

    fn rotation_offset(&self, len: usize) -> usize {
        let offset =
            self.packets_received.wrapping_mul(ROTATION_STEP).wrapping_add(self.seq as usize / 2);
        offset.checked_rem(len).unwrap_or(0)
    }

    fn push(&mut self, item: ReplyItem) -> bool {
        self.items.len() < MAX_REPLY_ITEMS && self.items.push(item).is_ok()
    }

    /// Writes the first member record that the peer lacks and that fits in the empty packet.
    /// Returns its position in the list of reply items.
    fn write_first_fitting_row<A: Address>(
        &self,
        table: &MemberTable<A, S>,
        writer: &mut PacketWriter<'_>,
    ) -> Option<usize> {
        let positions = self.rotation_offset(self.items.len())..self.items.len();
        positions.chain(0..self.rotation_offset(self.items.len())).find(|&position| {
            match self.items.as_slice().get(position) {
                Some(&ReplyItem::SendRow(row_index)) => {
                    write_row(table, row_index, writer) == Some(true)
                }
                _ => false,
            }
        })
    }

    /// Requests the rows that the local table lacks by writing their hashes. Returns `true` if any
    /// hash was written.
    fn write_row_requests(&mut self, writer: &mut PacketWriter<'_>) -> bool {
        let mut wrote_any = false;
        let mut wanted = heapless::Vec::<[u8; 4], MAX_ENTRY_VALUES>::new();
        for group in 0..self.items.len() {
            let Some(&(ReplyItem::Range(range) | ReplyItem::IncompleteRange(range))) =
                self.items.as_slice().get(group)
            else {
                continue;
            };
            wanted.clear();
            let rest = self.items.as_slice().get(group..).unwrap_or_default().iter().skip(1);
            for item in rest {
                let &ReplyItem::RequestRow(hash) = item else { break };
                // Cannot fail: an entry holds as many values as the list that was compared.
                let _ = wanted.push(hash);
            }
            if wanted.is_empty() {
                continue;
            }
            let fitting = max_hashes_per_entry(writer.remaining()).min(wanted.len());
            let values = HashList::new(wanted.get(..fitting).unwrap_or_default());
            wrote_any |=
                fitting > 0 && writer.write_sync_entry(SyncRangeEntry::Wanted(range, values));
            if fitting < wanted.len() {
                self.mark_range_incomplete(group);
            }
        }
        wrote_any
    }

    /// Marks the range item at position `group` as incomplete, so that the range is compared again.
    fn mark_range_incomplete(&mut self, group: usize) {
        if let Some(item) = self.items.as_mut_slice().get_mut(group)
            && let ReplyItem::Range(range) = *item
        {
            *item = ReplyItem::IncompleteRange(range);
        }
    }

    /// Writes the rows that the peer lacks, skipping the item at position `first`. Returns the
    /// number of rows written.
    fn write_rows_for_peer<A: Address>(
        &mut self,
        first: Option<usize>,
        table: &MemberTable<A, S>,
        writer: &mut PacketWriter<'_>,
    ) -> usize {
        let mut written = 0usize;
        let mut skipped = 0usize;
        let mut group = None;
        for position in 0..self.items.len() {
            match self.items.as_slice().get(position) {
                Some(ReplyItem::Range(_) | ReplyItem::IncompleteRange(_)) => group = Some(position),
                Some(&ReplyItem::SendRow(row_index)) if first != Some(position) => {
                    let fits = if skipped < MAX_SKIPPED_ROWS {
                        write_row(table, row_index, writer)
                    } else {
                        Some(false)
                    };
                    written = written.saturating_add((fits == Some(true)).into());
                    if fits == Some(false) {
                        skipped = skipped.saturating_add(1);
                        if let Some(group) = group {
                            self.mark_range_incomplete(group);
                        }
                    }
                }
                _ => {}
            }
        }
        written
    }

    /// Writes digests or hashes for the ranges that differ. The ranges share the remaining space,
    /// so each gets fewer values when space is tight.
    fn write_differing_ranges<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        writer: &mut PacketWriter<'_>,
        half: HashHalf,
        mut first: bool,
    ) {
        let mut left = self
            .items
            .as_slice()
            .iter()
            .filter(|item| matches!(item, ReplyItem::Expand(_)))
            .count();
        let mut position = 0usize;
        let max_kept = writer.remaining() / 2;
        while let Some(item) = self.items.as_slice().get(position) {
            if let &ReplyItem::Expand(range) = item {
                let kept = self
                    .deferred_ranges_len(position.saturating_add(1), RowProgress::Written)
                    .min(max_kept);
                reserve_bytes(writer, if first { 0 } else { kept });
                let share = writer.remaining().checked_div(left).unwrap_or(0);
                let written = self.write_range_summary(table, range, half, share, writer);
                writer.release_reserved();
                if !written {
                    break;
                }
                first = false;
                left = left.saturating_sub(1);
            }
            position = position.saturating_add(1);
        }
        for parts in self.deferred_ranges(position, RowProgress::Written) {
            // Ranges that do not fit are rediscovered by the next digest comparison.
            let _ = writer.write_sync_entry(SyncRangeEntry::Differing(parts));
        }
    }

    /// Writes the hashes of all rows in `range` if there are only a few, and digests of its
    /// subranges otherwise. The entry always fits in an empty packet.
    fn write_range_summary<A: Address>(
        &mut self,
        table: &MemberTable<A, S>,
        range: SortKeyRange,
        half: HashHalf,
        share: usize,
        writer: &mut PacketWriter<'_>,
    ) -> bool {
        let max_values = writer.capacity().saturating_sub(MAX_PREFIX_LEN) / 8;
        let limit = (share.saturating_sub(MAX_ENTRY_OVERHEAD) / 4).min(max_values);
        let limit = limit.clamp(MIN_VALUES_PER_RANGE, MAX_ENTRY_VALUES);
        let count = table
            .range_digest(range, &mut self.scan_budget)
            .map_or(usize::MAX, |range_digest| range_digest.count);
        let mut values = heapless::Vec::<[u8; 4], MAX_ENTRY_VALUES>::new();
        if count <= limit
            && let Some(rows) = self.live_row_hashes(table, range)
        {
            for &(_, hash) in rows.iter().take(limit) {
                // Cannot fail: `limit` is at most the capacity.
                let _ = values.push(half.select_bits(hash).to_le_bytes());
            }
            return writer.write_sync_entry(SyncRangeEntry::Hashes(range, HashList::new(&values)));
        }
        let parts = count.checked_div(limit / 2).unwrap_or(count).clamp(2, limit);
        let max_halvings = SortKeyRange::MAX_DEPTH.saturating_sub(range.depth());
        let halvings = parts.ilog2().min(max_halvings);
        for index in 0..1usize.checked_shl(halvings).unwrap_or(1) {
            let Some(part) = range.subrange(index, halvings) else { continue };
            let value = match table.range_digest(part, &mut self.scan_budget) {
                Some(range_digest) => half.select_bits(range_digest.hash_sum),
                None => UNKNOWN_DIGEST,
            };
            let _ = values.push(value.to_le_bytes());
        }
        writer.write_sync_entry(SyncRangeEntry::Fingerprints(range, HashList::new(&values)))
    }

    /// Returns the ranges that this packet only lists as differing: the incomplete ranges, and the
    /// ranges from `position` on that have not been described yet. While rows are unwritten,
    /// all ranges with rows to send or request are included too.
    fn deferred_ranges(
        &self,
        position: usize,
        rows: RowProgress,
    ) -> impl Iterator<Item = SubrangeSet> {
        let parts = self.items.as_slice().iter().enumerate();
        let mut ranges = parts
            .filter_map(move |(at, item)| match *item {
                ReplyItem::IncompleteRange(range) => Some(range),
                ReplyItem::Range(range) if rows == RowProgress::Unwritten => Some(range),
                ReplyItem::Expand(range) if at >= position => Some(range),
                _ => None,
            })
            .peekable();
        core::iter::from_fn(move || {
            let mut parts = SubrangeSet::from_range(ranges.next()?);
            while ranges.next_if(|&range| parts.try_insert(range)).is_some() {}
            Some(parts)
        })
    }

    /// Estimates the encoded length of the [deferred ranges](Self::deferred_ranges), in bytes.
    fn deferred_ranges_len(&self, position: usize, rows: RowProgress) -> usize {
        self.deferred_ranges(position, rows).count().saturating_mul(DIFFERING_ENTRY_LEN)
    }
}

fn contains_hash(values: HashList<'_>, hash: u64, half: HashHalf) -> bool {
    values.iter().any(|value| value == half.select_bits(hash))
}

fn reserve_bytes(writer: &mut PacketWriter<'_>, len: usize) {
    // If fewer than `len` bytes are free, the previous reservation stays in effect.
    let _ = writer.reserve(len);
}

/// Returns how many 4-byte hashes fit in a reconciliation entry of at most `remaining` bytes.
const fn max_hashes_per_entry(remaining: usize) -> usize {
    remaining.saturating_sub(MAX_ENTRY_OVERHEAD) / 4
}

/// Writes the updates for one row and returns whether they fit. Returns `None` if the row cannot be
/// sent at all, because it is stale or has been removed, its metadata is incomplete or longer than
/// a packet, or its death is only presumed.
fn write_row<A: Address, S: Storage>(
    table: &MemberTable<A, S>,
    row_index: RowId,
    writer: &mut PacketWriter<'_>,
) -> Option<bool> {
    // A reply can be retransmitted after the row was removed.
    if !table.contains(row_index) {
        return None;
    }
    // Sending a presumed death would make the peer suspect the member, even though the cause may
    // only be that the local node was isolated.
    let row = table.row(row_index).filter(|row| !row.is_presumed_dead())?;
    if row.status() == Status::Alive {
        let min_len = row.as_alive_update()?.info?.metadata.len().saturating_add(MAX_PREFIX_LEN);
        if min_len > writer.capacity() {
            return None;
        }
    }
    Some(row.write_updates(writer))
}

#[cfg(test)]
mod tests;
