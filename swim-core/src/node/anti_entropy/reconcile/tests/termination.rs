//! Two tables become equal, whatever they contain and however small the datagrams are.

use std::thread;

use proptest::prelude::*;

use super::harness::{Pair, Record, SessionEnd, Side, id_of_sort_key, random_ids, shuffle};
use crate::member::{NodeId, Status};
use crate::rng::Rng;
use crate::storage::{Fixed, Growable, ServerLimits, Storage, WithLimits};
use swim_test_support::random_cases;

/// Maximum metadata length of a `Small` table, in bytes.
const SMALL_METADATA: usize = 8;

type Small = WithLimits<Fixed<2_100, SMALL_METADATA>, ServerLimits>;

const SMALL: Small = WithLimits::new(Fixed::new(), ServerLimits);

#[derive(Clone, Debug)]
struct Case {
    seed: u64,
    members: usize,
    /// Members that the two tables know differently, per thousand.
    different: usize,
    /// Members with adjacent sort keys, per thousand.
    adjacent: usize,
    /// Members with long metadata, per thousand.
    long: usize,
    /// Maximum datagram lengths.
    near_len: usize,
    far_len: usize,
    /// Lost packets, per thousand.
    lost: usize,
    /// Whether suspects are declared dead before the next session.
    suspects_die: bool,
}

/// No adjacent keys, no long metadata, no loss, and suspects are declared dead after each session.
fn case(max_members: usize) -> impl Strategy<Value = Case> {
    let members = prop_oneof![0usize..40, 0..300usize.min(max_members), 0..max_members];
    let len = || prop_oneof![Just(127usize), 127usize..300, 127usize..=1_400];
    (any::<u64>(), members, permille(), len(), len()).prop_map(
        |(seed, members, different, near_len, far_len)| {
            let adjacent = 0;
            let long = 0;
            let lost = 0;
            let suspects_die = true;
            Case { seed, members, different, adjacent, long, near_len, far_len, lost, suspects_die }
        },
    )
}

fn permille() -> impl Strategy<Value = usize> {
    prop_oneof![Just(0usize), 0usize..50, 0usize..=1_000]
}

/// The records of all members, for both tables.
fn records(case: &Case, rng: &mut Rng) -> Vec<(Option<Record>, Option<Record>)> {
    let chance = |permille: usize, rng: &mut Rng| rng.below(1_000) < permille;
    let mut ids = random_ids(case.members + 2, rng);
    let first_key = rng.next_u64() >> 1;
    for (index, id) in ids.iter_mut().enumerate().skip(2) {
        if chance(case.adjacent, rng) {
            *id = id_of_sort_key(first_key + index as u64);
        }
    }
    let pairs = ids.into_iter().enumerate().map(|(index, id)| {
        let record = record(id, chance(case.long, rng), rng);
        if index >= 2 && chance(case.different, rng) {
            differing(record, rng)
        } else {
            (Some(record.clone()), Some(record))
        }
    });
    let mut pairs: Vec<_> = pairs.collect();
    shuffle(&mut pairs[2..], rng);
    pairs
}

fn record(id: NodeId, long: bool, rng: &mut Rng) -> Record {
    let len = if long { rng.below(120) } else { rng.below(SMALL_METADATA + 1) };
    let metadata = (0..len).map(|_| rng.next_u32() as u8).collect();
    Record { incarnation: rng.below(4) as u32, metadata, ..Record::new(id) }
}

fn differing(record: Record, rng: &mut Rng) -> (Option<Record>, Option<Record>) {
    let mut other = record.clone();
    match rng.below(6) {
        0 => return if rng.below(2) == 0 { (Some(record), None) } else { (None, Some(record)) },
        1 => other.incarnation += 1 + rng.below(2) as u32,
        2 => other.generation = other.generation.wrapping_add(1 + rng.below(9) as u16),
        ended => {
            other.status = [Status::Suspect, Status::Dead, Status::Left][ended - 3];
            other.introduced = ended == 3 || rng.below(2) == 0;
            // Sometimes the tombstone is older than the other record.
            other.incarnation = (other.incarnation + rng.below(3) as u32).saturating_sub(1);
        }
    }
    match rng.below(2) {
        0 => (Some(record), Some(other)),
        _ => (Some(other), Some(record)),
    }
}

fn two_tables<S: Storage, T: Storage>(case: &Case, near: S, far: T) -> (Pair<S, T>, Rng) {
    let mut rng = Rng::new(case.seed);
    let records = records(case, &mut rng);
    // The first two members are the two peers themselves.
    let local = |index: usize| Record { metadata: Vec::new(), ..records[index].0.clone().unwrap() };
    let mut near = Side::new(near, &local(0), case.near_len);
    let mut far = Side::new(far, &local(1), case.far_len);
    near.know(&local(1));
    far.know(&local(0));
    for (here, there) in records.iter().skip(2) {
        here.iter().for_each(|record| near.know(record));
        there.iter().for_each(|record| far.know(record));
    }
    (Pair::new(near, far), rng)
}

/// The cost of a reconciliation.
#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    /// The differences that packets can correct.
    differences: usize,
    sessions: usize,
    /// The longest series of sessions without progress, except those that failed by packet loss.
    without_progress: usize,
    bytes: usize,
    /// Total length of the updates that had to be transferred.
    ideal_bytes: usize,
}

/// Runs sessions until no difference is left that packets can correct.
fn reconcile<S: Storage, T: Storage>(
    case: &Case,
    max_sessions: usize,
    (near, far): (S, T),
) -> Result<Cost, TestCaseError> {
    let (mut pair, mut rng) = two_tables(case, near, far);
    let mut before = pair.unresolved().len();
    let mut cost = Cost { differences: before, ideal_bytes: pair.ideal_bytes(), ..Cost::default() };
    let mut without_progress = 0;
    while before > 0 {
        let end = pair.session(rng.next_u32(), || rng.below(1_000) < case.lost);
        let after = pair.unresolved().len();
        prop_assert!(after <= before, "{after} differences instead of {before}");
        without_progress =
            if after < before || end == SessionEnd::Lost { 0 } else { without_progress + 1 };
        cost.without_progress = cost.without_progress.max(without_progress);
        cost.sessions = pair.traffic.sessions;
        cost.bytes = pair.traffic.bytes;
        prop_assert!(cost.sessions <= max_sessions, "{after} differences left after {cost:?}");
        if case.suspects_die {
            pair.near.declare_suspects_dead();
            pair.far.declare_suspects_dead();
        }
        before = pair.unresolved().len();
    }
    prop_assert!(case.long > 0 || !case.suspects_die || pair.is_equal());
    Ok(cost)
}

/// Uses every combination of storages. `Fixed` tables of this size need a large stack.
fn reconcile_stored(case: &Case, max_sessions: usize) -> Result<Cost, TestCaseError> {
    let large = || Growable::new(8_000, 256);
    let run = || match case.seed % 4 {
        0 => reconcile(case, max_sessions, (SMALL, large())),
        1 => reconcile(case, max_sessions, (large(), SMALL)),
        2 => reconcile(case, max_sessions, (SMALL, SMALL)),
        _ => reconcile(case, max_sessions, (large(), large())),
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(1 << 26).spawn_scoped(scope, run);
        thread.expect("a thread").join().expect("no panic")
    })
}

/// Cases that once made no progress.
#[test]
fn earlier_livelocks_do_not_recur() {
    let case = |seed, members, different, near_len, far_len| {
        let adjacent = 0;
        let long = 0;
        let lost = 0;
        let suspects_die = false;
        Case { seed, members, different, adjacent, long, near_len, far_len, lost, suspects_die }
    };
    let cases = [
        // Deaths that the peer downgraded to suspicions filled the whole packet.
        case(2_319_970_242_063_485_518, 450, 924, 622, 127),
        Case { suspects_die: true, ..case(1_465_548_926_782_364_456, 1_968, 494, 819, 127) },
        // A correction always came before the one long row that was missing.
        Case { long: 757, ..case(8_486_412_848_358_920_387, 38, 428, 163, 127) },
        // A long disputed row left no space to request another row.
        Case { long: 38, ..case(14_923_459_619_627_563_252, 274, 20, 218, 127) },
        // Rows that cannot be sent were requested again and again.
        Case { long: 724, ..case(5_958_608_673_846_092_293, 689, 937, 1_212, 1_213) },
    ];
    for case in cases {
        reconcile_stored(&case, 200).unwrap();
    }
}

const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../proptest-regressions/reconcile.txt");

proptest! {
    #![proptest_config(random_cases(96, FAILURES))]

    #[test]
    fn every_session_removes_differences_until_the_tables_are_equal(
        case in case(2_000),
        adjacent in permille(),
    ) {
        let case = Case { adjacent, ..case };
        let cost = reconcile_stored(&case, 2_000)?;
        prop_assert_eq!(cost.without_progress, 0);
        prop_assert!(cost.sessions <= 4 + cost.differences / 4, "{:?}", cost);
        // A session has a fixed cost until it finds the first difference. A peer with smaller
        // datagrams receives more than it can respond to.
        let multiple = if case.near_len == case.far_len { 20 } else { 60 };
        prop_assert!(cost.bytes <= multiple * (600 + cost.ideal_bytes), "{:?}", cost);
    }

    #[test]
    fn tables_become_equal_despite_packet_loss(
        case in case(1_000),
        lost in 0usize..=500,
    ) {
        let case = Case { lost, ..case };
        let cost = reconcile_stored(&case, 2_000)?;
        prop_assert_eq!(cost.without_progress, 0);
        prop_assert!(cost.sessions <= 20 + cost.differences, "{:?}", cost);
    }

    #[test]
    fn differences_that_cannot_be_resolved_do_not_block_others(
        case in case(300),
        long in permille(),
        lost in prop_oneof![Just(0usize), 0usize..200],
        suspects_die: bool,
    ) {
        reconcile_stored(&Case { long, lost, suspects_die, ..case }, 1_000)?;
    }
}
