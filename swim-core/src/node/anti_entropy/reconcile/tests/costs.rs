//! The traffic of a reconciliation with few differences in a large table, in both directions.

use super::harness::{Pair, Record, SessionEnd, Side, random_ids};
use crate::rng::Rng;
use crate::storage::Growable;

const MEMBERS: usize = 10_000;

type Two = Pair<Growable, Growable>;

/// Creates two tables of [`MEMBERS`] members with `differences` differing rows: a third are missing
/// from each table, and a third are newer in one of them.
fn two_tables(seed: u64, differences: usize, max_len: usize) -> Two {
    let mut rng = Rng::new(seed);
    let records: Vec<_> = random_ids(MEMBERS, &mut rng).into_iter().map(Record::new).collect();
    let side = |local: usize| {
        let mut side = Side::new(Growable::new(20_000, 16), &records[local], max_len);
        for (index, record) in records.iter().enumerate() {
            // The first two members are the two peers themselves.
            let differs = (2..2 + differences).contains(&index);
            match (index as u64 + seed) % 3 {
                kind if differs && kind == local as u64 => {}
                2 if differs && (index / 3) % 2 == local => {
                    side.know(&Record { incarnation: 1, ..record.clone() });
                }
                _ => side.know(record),
            }
        }
        side
    };
    Pair::new(side(0), side(1))
}

/// Returns the mean number of bytes needed to repair `differences` differing rows.
fn mean_bytes(differences: usize, max_len: usize, runs: u64) -> usize {
    let mut bytes = 0;
    let mut packets = 0;
    let mut max_sessions = 0;
    for seed in 0..runs {
        let mut pair = two_tables(seed, differences, max_len);
        assert_eq!(pair.unresolved().len(), differences);
        for number in 0.. {
            if pair.is_equal() {
                break;
            }
            assert!(number < 50, "too many sessions");
            assert_ne!(pair.session(number + seed as u32, || false), SessionEnd::Lost);
        }
        assert_eq!(pair.unresolved(), []);
        bytes += pair.traffic.bytes;
        packets += pair.traffic.packets;
        max_sessions = max_sessions.max(pair.traffic.sessions);
    }
    let runs = runs as usize;
    println!(
        "{differences} differences in {MEMBERS} rows, {max_len}-byte datagrams: {} bytes, \
         {:.1} packets, at most {max_sessions} sessions (mean of {runs})",
        bytes / runs,
        packets as f64 / runs as f64,
    );
    bytes / runs
}

#[test]
fn one_difference_in_ten_thousand_rows_costs_half_a_kilobyte() {
    assert!(mean_bytes(1, 1_400, 30) <= 500);
}

#[test]
fn one_difference_costs_half_a_kilobyte_in_small_datagrams() {
    assert!(mean_bytes(1, 127, 30) <= 500);
}

#[test]
fn twenty_differences_in_ten_thousand_rows_cost_four_and_a_half_kilobytes() {
    assert!(mean_bytes(20, 1_400, 20) <= 4_500);
}

#[test]
fn twenty_differences_cost_four_and_a_half_kilobytes_in_small_datagrams() {
    assert!(mean_bytes(20, 127, 20) <= 4_500);
}

#[test]
fn the_cost_of_each_difference_falls_with_their_number() {
    let limits = [(5, 1_400, 300), (100, 1_400, 130), (1_000, 1_400, 85)];
    let limits_small = [(5, 127, 300), (100, 127, 200), (1_000, 127, 150)];
    for (differences, max_len, each) in limits.into_iter().chain(limits_small) {
        assert!(mean_bytes(differences, max_len, 3) <= differences * each);
    }
}

#[test]
fn a_session_between_equal_tables_takes_two_packets() {
    let mut pair = two_tables(0, 0, 1_400);
    assert!(pair.is_equal());
    // If a digest is wrong, an unnecessary session costs one request and an empty response.
    assert_eq!(pair.session(0, || false), SessionEnd::Finished);
    assert_eq!(pair.traffic.packets, 2);
    assert!(pair.traffic.bytes < 200);
}

#[test]
fn one_session_fetches_a_hundred_missing_rows_whatever_their_length() {
    let is_incomplete = |&seed: &u32| {
        let metadata = vec![0; seed as usize % 50];
        let ids = random_ids(200, &mut Rng::new(seed.into())).into_iter();
        let records: Vec<_> =
            ids.map(|id| Record { metadata: metadata.clone(), ..Record::new(id) }).collect();
        let side = |local: usize, known: usize| {
            let mut side = Side::new(Growable::new(256, 64), &records[local], 1_232);
            records[..known].iter().for_each(|record| side.know(record));
            side
        };
        let mut pair = Pair::new(side(0, 100), side(1, 200));
        pair.session(seed, || false) != SessionEnd::Finished || !pair.is_equal()
    };
    assert_eq!((0..200).filter(is_incomplete).count(), 0);
}
