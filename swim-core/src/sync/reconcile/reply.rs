//! Writing of replies: requested rows, given rows, then digests of ranges.

use crate::address::Address;
use crate::member::Status;
use crate::members::Table;
use crate::storage::{List, Storage};
use crate::wire::{
    ENTRY_VALUES_MAX, HashHalf, IdRange, PacketWriter, SubRanges, SyncEntry, Values,
};

use super::{ROW_LEN, ROWS_VISITED_MAX, ReplyBuilder, SyncItem};

/// Minimum number of values for a range if many others wait. More steps, but the fewest bytes.
const VALUES_MIN: usize = 4;

/// Number of rows that did not fit after which a packet counts as full.
const MISFITS_MAX: usize = 4;

/// Maximum length of header and message, in bytes.
const PREFIX_LEN_MAX: usize = 38;

/// Maximum length of an entry without its values, in bytes.
const ENTRY_LEN_MAX: usize = 13;

/// Typical length of an entry that names differing parts, in bytes.
const PENDING_LEN: usize = 10;

/// Digest of a range with too many rows to visit. Does not match that of the other side, so the
/// range is divided further.
const UNKNOWN: u32 = u32::MAX;

impl<S: Storage> ReplyBuilder<S> {
    /// Writes as much of the reply as fits: hashes of rows that this side lacks, rows that the
    /// other side lacks, then digests of the ranges that differ. Can be called again if the packet
    /// is lost.
    ///
    /// Ranges whose items do not fit are named, so that the other side compares them again. Every
    /// packet contains more than that, so each step makes progress. Returns the number of rows
    /// written, or `None` if the reply belongs to another reconciliation; then nothing is written.
    pub(crate) fn write<A: Address>(
        &mut self,
        number: u32,
        table: &Table<A, S>,
        writer: &mut PacketWriter<'_>,
    ) -> Option<usize> {
        if number != self.number {
            return None;
        }
        self.budget = ROWS_VISITED_MAX;
        let half = HashHalf::of_number(number);
        // Start with one row while the packet is empty, so that long rows get through. If there are
        // rows to request, do this only for every second packet: a row that is lost each time must
        // not block the requests.
        let has_wants = self.items.as_slice().iter().any(|item| matches!(item, SyncItem::Want(_)));
        let first = match has_wants && self.received % 2 == 1 {
            true => None,
            false => self.write_first_give(table, writer),
        };
        let room_len = writer.room_len();
        let give = |item: &&SyncItem| matches!(item, SyncItem::Give(_));
        let gives = self.items.as_slice().iter().filter(give).count();
        let gives = gives.saturating_sub(first.is_some().into());
        let all_fit = gives.saturating_mul(ROW_LEN) <= room_len;
        let pending_len = self.pending_len(0, all_fit).min(room_len / 2);
        // Requests take at most half of the room if there are rows to give. Otherwise those would
        // have to be requested again.
        keep_free(writer, if gives > 0 { room_len / 2 } else { pending_len });
        let wanted = self.write_wants(writer);
        keep_free(writer, pending_len);
        let given = self.write_gives(first, table, writer).saturating_add(first.is_some().into());
        writer.release();
        self.write_ranges(table, writer, half, !wanted && given == 0);
        Some(given)
    }

    /// Writes the first row that fits the empty packet. Returns its position.
    fn write_first_give<A: Address>(
        &self,
        table: &Table<A, S>,
        writer: &mut PacketWriter<'_>,
    ) -> Option<usize> {
        let positions = self.offset(self.items.len())..self.items.len();
        positions.chain(0..self.offset(self.items.len())).find(|&position| {
            match self.items.as_slice().get(position) {
                Some(&SyncItem::Give(number)) => {
                    write_row(table, u32::from_le_bytes(number), writer) == Some(true)
                }
                _ => false,
            }
        })
    }

    /// Writes the hashes of the rows that this side lacks. Returns whether any were written.
    fn write_wants(&mut self, writer: &mut PacketWriter<'_>) -> bool {
        let mut anything = false;
        let mut wanted = heapless::Vec::<[u8; 4], ENTRY_VALUES_MAX>::new();
        for mark in 0..self.items.len() {
            let Some(&(SyncItem::In(range) | SyncItem::Again(range))) =
                self.items.as_slice().get(mark)
            else {
                continue;
            };
            wanted.clear();
            let rest = self.items.as_slice().get(mark..).unwrap_or_default().iter().skip(1);
            for item in rest {
                let &SyncItem::Want(hash) = item else { break };
                // Cannot fail: an entry holds as many values as the list that was compared.
                let _ = wanted.push(hash);
            }
            if wanted.is_empty() {
                continue;
            }
            let fitting = values_fitting(writer.room_len()).min(wanted.len());
            let values = Values::new(wanted.get(..fitting).unwrap_or_default());
            anything |= fitting > 0 && writer.entry(SyncEntry::Wanted(range, values));
            if fitting < wanted.len() {
                self.mark_incomplete(mark);
            }
        }
        anything
    }

    /// Marks the range at position `mark` to be compared again.
    fn mark_incomplete(&mut self, mark: usize) {
        if let Some(item) = self.items.as_mut_slice().get_mut(mark)
            && let SyncItem::In(range) = *item
        {
            *item = SyncItem::Again(range);
        }
    }

    /// Writes the rows that the other side lacks, except the one at `first`. Returns their number.
    fn write_gives<A: Address>(
        &mut self,
        first: Option<usize>,
        table: &Table<A, S>,
        writer: &mut PacketWriter<'_>,
    ) -> usize {
        let (mut written, mut misfits) = (0usize, 0usize);
        let mut mark = None;
        for position in 0..self.items.len() {
            match self.items.as_slice().get(position) {
                Some(SyncItem::In(_) | SyncItem::Again(_)) => mark = Some(position),
                Some(&SyncItem::Give(number)) if first != Some(position) => {
                    let fits = if misfits < MISFITS_MAX {
                        write_row(table, u32::from_le_bytes(number), writer)
                    } else {
                        Some(false)
                    };
                    written = written.saturating_add((fits == Some(true)).into());
                    if fits == Some(false) {
                        misfits = misfits.saturating_add(1);
                        mark.into_iter().for_each(|mark| self.mark_incomplete(mark));
                    }
                }
                _ => {}
            }
        }
        written
    }

    /// Writes digests or hashes of the ranges that differ. The less room there is for each, the
    /// fewer values it gets.
    fn write_ranges<A: Address>(
        &mut self,
        table: &Table<A, S>,
        writer: &mut PacketWriter<'_>,
        half: HashHalf,
        mut first: bool,
    ) {
        let expand = |item: &&SyncItem| matches!(item, SyncItem::Expand(_));
        let mut left = self.items.as_slice().iter().filter(expand).count();
        let mut position = 0usize;
        let kept_max = writer.room_len() / 2;
        while let Some(item) = self.items.as_slice().get(position) {
            if let &SyncItem::Expand(range) = item {
                let kept = self.pending_len(position.saturating_add(1), true).min(kept_max);
                keep_free(writer, if first { 0 } else { kept });
                let share = writer.room_len().checked_div(left).unwrap_or(0);
                let written = self.expand(table, range, half, share, writer);
                writer.release();
                if !written {
                    break;
                }
                first = false;
                left = left.saturating_sub(1);
            }
            position = position.saturating_add(1);
        }
        for parts in self.pending(position, true) {
            // Ranges that do not fit are found again by the next digest.
            let _ = writer.entry(SyncEntry::Differing(parts));
        }
    }

    /// Writes all hashes of a range if they are few, otherwise digests of its parts. Always fits an
    /// empty packet.
    fn expand<A: Address>(
        &mut self,
        table: &Table<A, S>,
        range: IdRange,
        half: HashHalf,
        share: usize,
        writer: &mut PacketWriter<'_>,
    ) -> bool {
        let values_max = writer.capacity().saturating_sub(PREFIX_LEN_MAX) / 8;
        let limit = (share.saturating_sub(ENTRY_LEN_MAX) / 4).min(values_max);
        let limit = limit.clamp(VALUES_MIN, ENTRY_VALUES_MAX);
        let count = table
            .range_digest(range, &mut self.budget)
            .map_or(usize::MAX, |range_digest| range_digest.count);
        let mut values = heapless::Vec::<[u8; 4], ENTRY_VALUES_MAX>::new();
        if count <= limit
            && let Some(rows) = self.list(table, range)
        {
            // Cannot fail: `limit` is at most the capacity.
            let hashes = rows.iter().map(|(_, hash)| half.take(*hash).to_le_bytes());
            hashes.take(limit).for_each(|hash| _ = values.push(hash));
            return writer.entry(SyncEntry::Hashes(range, Values::new(&values)));
        }
        let parts = count.checked_div(limit / 2).unwrap_or(count).clamp(2, limit);
        let deepest = IdRange::DEPTH_MAX.saturating_sub(range.depth());
        let halvings = parts.ilog2().min(deepest);
        for index in 0..1usize.checked_shl(halvings).unwrap_or(1) {
            let Some(part) = range.part(index, halvings) else { continue };
            let value = match table.range_digest(part, &mut self.budget) {
                Some(range_digest) => half.take(range_digest.hashes),
                None => UNKNOWN,
            };
            let _ = values.push(value.to_le_bytes());
        }
        writer.entry(SyncEntry::Fingerprints(range, Values::new(&values)))
    }

    /// The ranges that this packet only names: those to compare again, and those from `position` on
    /// that were not described. Unless `rows_written`, all ranges with rows to give are included.
    fn pending(&self, position: usize, rows_written: bool) -> impl Iterator<Item = SubRanges> {
        let parts = self.items.as_slice().iter().enumerate();
        let mut ranges = parts
            .filter_map(move |(at, item)| match *item {
                SyncItem::Again(range) => Some(range),
                SyncItem::In(range) if !rows_written => Some(range),
                SyncItem::Expand(range) if at >= position => Some(range),
                _ => None,
            })
            .peekable();
        core::iter::from_fn(move || {
            let mut parts = SubRanges::only(ranges.next()?);
            while ranges.next_if(|&range| parts.join(range)).is_some() {}
            Some(parts)
        })
    }

    /// Approximate encoded length of these ranges, in bytes.
    fn pending_len(&self, position: usize, rows_written: bool) -> usize {
        self.pending(position, rows_written).count().saturating_mul(PENDING_LEN)
    }
}

fn keep_free(writer: &mut PacketWriter<'_>, len: usize) {
    // If there is less room than `len`, the reservation stays as it was.
    let _ = writer.reserve(len);
}

/// Number of values that fit an entry of `room_len` bytes.
const fn values_fitting(room_len: usize) -> usize {
    room_len.saturating_sub(ENTRY_LEN_MAX) / 4
}

/// Writes all that is known of a row. Returns whether it fits. `None` if it can never be sent,
/// because its metadata is incomplete or longer than the packet.
fn write_row<A: Address, S: Storage>(
    table: &Table<A, S>,
    number: u32,
    writer: &mut PacketWriter<'_>,
) -> Option<bool> {
    // The peer would suspect a withheld member, although this node has only been isolated.
    let row = table.row(number).filter(|row| !row.is_withheld())?;
    if row.status() == Status::Alive {
        let len_min = row.info_update()?.info?.metadata.len().saturating_add(PREFIX_LEN_MAX);
        if len_min > writer.capacity() {
            return None;
        }
    }
    Some(row.write_update(writer))
}
