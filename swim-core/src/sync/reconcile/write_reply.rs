//! Writes a reconciliation reply into a packet: first row requests, then rows for the peer, then
//! range digests.

use crate::address::Address;
use crate::member::Status;
use crate::members::{MemberTable, RowId};
use crate::storage::{List, Storage};
use crate::wire::{
    HashHalf, HashList, MAX_ENTRY_VALUES, PacketWriter, SortKeyRange, SubrangeSet, SyncRangeEntry,
};

use super::{MAX_ROWS_VISITED, ReplyBuilder, ReplyItem, TYPICAL_ROW_LEN};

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

impl<S: Storage> ReplyBuilder<S> {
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
        let first = match has_requests && self.packets_received % 2 == 1 {
            true => None,
            false => self.write_first_fitting_row(table, writer),
        };
        let remaining = writer.remaining();
        let is_row = |item: &&ReplyItem| matches!(item, ReplyItem::SendRow(_));
        let rows_to_send = self.items.as_slice().iter().filter(is_row).count();
        let rows_to_send = rows_to_send.saturating_sub(first.is_some().into());
        let all_fit = rows_to_send.saturating_mul(TYPICAL_ROW_LEN) <= remaining;
        let deferred_len = self.deferred_ranges_len(0, all_fit).min(remaining / 2);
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
        let (mut written, mut skipped) = (0usize, 0usize);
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
                        group.into_iter().for_each(|group| self.mark_range_incomplete(group));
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
        let expand = |item: &&ReplyItem| matches!(item, ReplyItem::Expand(_));
        let mut left = self.items.as_slice().iter().filter(expand).count();
        let mut position = 0usize;
        let max_kept = writer.remaining() / 2;
        while let Some(item) = self.items.as_slice().get(position) {
            if let &ReplyItem::Expand(range) = item {
                let kept = self.deferred_ranges_len(position.saturating_add(1), true).min(max_kept);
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
        for parts in self.deferred_ranges(position, true) {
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
            // Cannot fail: `limit` is at most the capacity.
            let hashes = rows.iter().map(|(_, hash)| half.select_bits(*hash).to_le_bytes());
            hashes.take(limit).for_each(|hash| _ = values.push(hash));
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
    /// ranges from `position` on that have not been described yet. If `rows_written` is `false`,
    /// all ranges with rows to send are included too.
    fn deferred_ranges(
        &self,
        position: usize,
        rows_written: bool,
    ) -> impl Iterator<Item = SubrangeSet> {
        let parts = self.items.as_slice().iter().enumerate();
        let mut ranges = parts
            .filter_map(move |(at, item)| match *item {
                ReplyItem::IncompleteRange(range) => Some(range),
                ReplyItem::Range(range) if !rows_written => Some(range),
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

    /// Estimates the encoded length of the [`deferred_ranges`](Self::deferred_ranges) ranges, in
    /// bytes.
    fn deferred_ranges_len(&self, position: usize, rows_written: bool) -> usize {
        self.deferred_ranges(position, rows_written).count().saturating_mul(DIFFERING_ENTRY_LEN)
    }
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
/// sent at all, because its metadata is incomplete or longer than a packet, or its death is only
/// presumed.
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
