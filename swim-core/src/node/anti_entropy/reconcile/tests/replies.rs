//! Tests for the contents of individual replies.

use super::harness::{Ip, Record, Side, id_of_sort_key, random_ids};
use crate::node::anti_entropy::reconcile::ReplyBuilder;
use crate::rng::Rng;
use crate::storage::Growable;
use crate::wire::{
    HashHalf, HashList, MAX_ENTRY_VALUES, Packet, PacketWriter, SortKeyRange, SyncRangeEntry,
};

/// Selects the low half of the hashes.
const SEQ: u32 = 0;

/// Fingerprints of a peer without rows in a range, and of one with other rows.
const NO_ROWS: &[[u8; 4]] = &[[0; 4]];
const OTHER_ROWS: &[[u8; 4]] = &[[1; 4]];

/// A table with these members. The first is the local node.
fn side(members: impl IntoIterator<Item = Record>) -> Side<Growable> {
    let mut members = members.into_iter();
    let local = members.next().expect("the local node");
    let mut side = Side::new(Growable::new(200, 0), &local, 1_400);
    members.for_each(|member| side.know(&member));
    side
}

fn side_of(count: usize) -> Side<Growable> {
    side(random_ids(count, &mut Rng::new(1)).into_iter().map(Record::new))
}

/// The content of a reply.
#[derive(Debug, Default, PartialEq, Eq)]
struct Content {
    rows: usize,
    /// Rows that are requested.
    wanted: usize,
    /// Ranges with digests or hashes.
    described: usize,
    /// Ranges that are only listed as differing.
    named: usize,
}

/// The reply to a packet with these entries, in a packet of `len` bytes.
fn reply_to(entries: &[SyncRangeEntry<'_>], side: &Side<Growable>, len: usize) -> Content {
    let mut request = [0; 1_400];
    let header = side.header();
    let mut writer = PacketWriter::new(&mut request, &header).unwrap();
    assert!(entries.iter().all(|&entry| writer.write_sync_entry(entry)));
    let request_len = writer.finish();
    let mut reply = ReplyBuilder::new(&Growable::new(200, 0));
    assert!(reply.handle_packet(
        SEQ,
        &side.table,
        &Packet::parse(&request[..request_len]).unwrap()
    ));

    let mut response = vec![0; len];
    let mut writer = PacketWriter::new(&mut response, &header).unwrap();
    let rows = reply.write(SEQ, &side.table, &mut writer).unwrap();
    let response_len = writer.finish();
    let packet = Packet::<Ip>::parse(&response[..response_len]).unwrap();
    assert_eq!(packet.updates().count(), rows);
    let mut content = Content { rows, ..Content::default() };
    for entry in packet.sync_entries() {
        match entry {
            SyncRangeEntry::Wanted(_, values) => content.wanted += values.len(),
            SyncRangeEntry::Fingerprints(..) | SyncRangeEntry::Hashes(..) => content.described += 1,
            SyncRangeEntry::Differing(parts) => content.named += parts.iter().count(),
        }
    }
    content
}

#[test]
fn up_to_32_rows_are_sent_without_a_comparison_if_the_peer_has_none() {
    let reply = |peer, members| {
        reply_to(
            &[SyncRangeEntry::Fingerprints(SortKeyRange::ALL, HashList::new(peer))],
            &side_of(members),
            1_400,
        )
    };
    assert_eq!(reply(NO_ROWS, 32), Content { rows: 32, ..Content::default() });
    assert_eq!(reply(NO_ROWS, 33), Content { described: 1, ..Content::default() });
    assert_eq!(reply(OTHER_ROWS, 32), Content { described: 1, ..Content::default() });
}

#[test]
fn requests_take_half_of_the_space_if_there_are_rows_to_send() {
    let side = side_of(10);
    let mine = side.table.iter().map(|row| HashHalf::for_seq(SEQ).select_bits(row.hash()));
    let mine: Vec<_> = mine.map(u32::to_le_bytes).collect();
    let reply = |known: usize| {
        let missing = (1..).map(u32::to_le_bytes);
        let hashes = mine[..known].iter().copied().chain(missing);
        let hashes: Vec<_> = hashes.take(MAX_ENTRY_VALUES).collect();
        reply_to(&[SyncRangeEntry::Hashes(SortKeyRange::ALL, HashList::new(&hashes))], &side, 127)
    };
    assert_eq!(reply(0), Content { rows: 2, wanted: 10, described: 0, named: 1 });
    assert_eq!(reply(10), Content { wanted: 21, named: 1, ..Content::default() });
}

/// Returns the reply, in a packet of `len` bytes, to a peer that differs in `ranges` ranges of
/// `keys` keys each. With `gives_rows`, the peer also needs all rows.
fn reply_to_differing_ranges(ranges: u64, keys: usize, gives_rows: bool, len: usize) -> Content {
    // The ranges are too far apart to share one `Differing` entry.
    let ranges = || (1..=ranges).map(|index| SortKeyRange::new((1 << 61) | (index << 57)).unwrap());
    let keys = ranges().flat_map(|range| (range.first_key()..=range.last_key()).take(keys));
    // The longest header.
    let local = Record { incarnation: u32::MAX, ..Record::new(id_of_sort_key(u64::MAX)) };
    let side = side([local].into_iter().chain(keys.map(|key| Record::new(id_of_sort_key(key)))));
    let differing =
        ranges().map(|range| SyncRangeEntry::Fingerprints(range, HashList::new(OTHER_ROWS)));
    let all = SyncRangeEntry::Fingerprints(SortKeyRange::ALL, HashList::new(NO_ROWS));
    let entries: Vec<_> = differing.chain(gives_rows.then_some(all)).collect();
    reply_to(&entries, &side, len)
}

#[test]
fn rows_leave_half_of_the_space_to_ranges_that_differ() {
    let content = reply_to_differing_ranges(6, 4, true, 134);
    assert_eq!(content, Content { rows: 2, wanted: 0, described: 1, named: 3 });
}

/// Otherwise both peers would list the same ranges forever.
#[test]
fn the_shortest_packet_describes_a_range_however_many_others_differ() {
    // Encryption and a message take the rest of 127 bytes.
    let content = reply_to_differing_ranges(12, 8, false, 76);
    assert_eq!(content, Content { described: 1, named: 1, ..Content::default() });
}
