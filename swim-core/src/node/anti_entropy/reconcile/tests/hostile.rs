//! Valid packets with forged content.

use super::harness::{Ip, Record, Side, id_of_sort_key, random_ids};
use crate::config::Label;
use crate::member::{Incarnation, NodeId};
use crate::node::anti_entropy::reconcile::{MAX_REPLY_ITEMS, MAX_ROWS_VISITED, ReplyBuilder};
use crate::rng::Rng;
use crate::storage::{Growable, List};
use crate::wire::{
    HashList, Header, MAX_ENTRY_VALUES, Packet, PacketWriter, SortKeyRange, SubrangeSet,
    SyncRangeEntry,
};

/// 2,000 members with random IDs, and 1,000 with adjacent sort keys.
fn side_with_adjacent_ids(rng: &mut Rng) -> Side<Growable> {
    let mut ids = random_ids(2_000, rng);
    ids.extend((0..1_000).map(|index| id_of_sort_key((1 << 62) + index)));
    let mut side = Side::new(Growable::new(10_000, 16), &Record::new(ids[0]), 1_400);
    ids.into_iter().skip(1).for_each(|id| side.know(&Record::new(id)));
    side
}

fn range(rng: &mut Rng) -> SortKeyRange {
    let depth = rng.below(64);
    // Half of the ranges contain the adjacent keys.
    let key = if rng.below(2) == 0 { 1 << 62 } else { rng.next_u64() };
    let number = (1 << depth) | key.checked_shr(64 - depth as u32).unwrap_or(0);
    SortKeyRange::new(number).unwrap()
}

fn packet(len: usize, rng: &mut Rng) -> Vec<u8> {
    let mut buffer = vec![0; len];
    let header = Header {
        label: Label::default(),
        sender: NodeId::new(1),
        incarnation: Incarnation::new(0, 0, 0),
        period: 0,
    };
    let mut writer = PacketWriter::new(&mut buffer, &header).unwrap();
    let count = rng.below(MAX_ENTRY_VALUES + 1);
    let is_repetitive = count > 0 && rng.below(4) == 0;
    let repeated = range(rng);
    loop {
        // Only a packet with nothing but costly entries exceeds the limit on visited rows.
        let range = if is_repetitive { repeated } else { range(rng) };
        let halvings = (count.max(1).ilog2()).min(SortKeyRange::MAX_DEPTH - range.depth());
        let values: Vec<_> = (0..count).map(|_| rng.next_u32().to_le_bytes()).collect();
        let values = match rng.below(4) {
            0 => vec![[0; 4]; count],
            _ => values,
        };
        let kind = if is_repetitive { 0 } else { rng.below(4) };
        let entry = match kind {
            0 => SyncRangeEntry::Fingerprints(
                range,
                HashList::new(&values[..count.min(1 << halvings)]),
            ),
            1 => SyncRangeEntry::Hashes(range, HashList::new(&values)),
            2 => SyncRangeEntry::Wanted(range, HashList::new(&values)),
            _ => SyncRangeEntry::Differing(
                SubrangeSet::new(range, rng.next_u64() >> 31)
                    .unwrap_or(SubrangeSet::from_range(range)),
            ),
        };
        let empty = matches!(entry, SyncRangeEntry::Fingerprints(_, values) if values.is_empty());
        if !empty && !writer.write_sync_entry(entry) {
            break;
        }
    }
    let len = writer.finish();
    buffer.truncate(len);
    buffer
}

#[test]
fn forged_entries_cost_bounded_work_and_get_a_bounded_reply() {
    let mut rng = Rng::new(5);
    let side = side_with_adjacent_ids(&mut rng);
    let mut reply = ReplyBuilder::new(&Growable::new(10_000, 16));
    let mut max_visited = 0;
    let mut max_items = 0;
    for run in 0..300 {
        let len = [127, 1_400, 20_000][run % 3];
        let bytes = packet(len, &mut rng);
        let packet = Packet::<Ip>::parse(&bytes).unwrap();
        let number = rng.next_u32();
        reply.handle_packet(number, &side.table, &packet);
        max_visited = max_visited.max(reply.rows_visited());
        max_items = max_items.max(reply.items.len());
        let capacity = 127 + rng.below(1_300);
        let mut buffer = vec![0; capacity];
        let header = packet.header;
        let mut writer = PacketWriter::new(&mut buffer, &header).unwrap();
        assert!(reply.write(number, &side.table, &mut writer).is_some());
        max_visited = max_visited.max(reply.rows_visited());
        let len = writer.finish();
        assert!(Packet::<Ip>::parse(&buffer[..len]).is_ok());
    }
    println!("at most {max_visited} rows looked at, {max_items} things to say");
    assert_eq!((max_visited, max_items), (MAX_ROWS_VISITED, MAX_REPLY_ITEMS));
}

#[test]
fn the_reply_of_another_reconciliation_is_not_written() {
    let mut rng = Rng::new(6);
    let side = side_with_adjacent_ids(&mut rng);
    let mut reply = ReplyBuilder::new(&Growable::new(10_000, 16));
    reply.start_reconciliation(7);
    let mut buffer = [0; 127];
    let bytes = packet(127, &mut rng);
    let header = Packet::<Ip>::parse(&bytes).unwrap().header;
    let mut writer = PacketWriter::new(&mut buffer, &header).unwrap();
    assert_eq!(reply.write(8, &side.table, &mut writer), None);
    assert!(reply.has_reply_for(7) && !reply.has_reply_for(8));
}
