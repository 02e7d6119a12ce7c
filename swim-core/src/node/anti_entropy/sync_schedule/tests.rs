use super::*;
use crate::storage::{MAX_SYNC_SESSIONS as MAX_SESSIONS, ServerLimits};
use crate::wire::{Digest, HashHalf, Receiver};

type Small = SyncScheduler<u16, ServerLimits>;

const PEER: SyncPeer<u16> = SyncPeer { address: 7, receiver: Receiver::Any, cookie: 0 };
const PERSISTENCE_TIME: CompactDuration = CompactDuration::from_secs(2);
const BACKOFF: SyncBackoff =
    SyncBackoff { timeout: milliseconds(100), min_delay: milliseconds(20), max_delay: MAX_DELAY };
const MAX_DELAY: CompactDuration = CompactDuration::from_secs(16);
const PULL: SyncKind = SyncKind::Pull { from: 10, last: 99, pages: 0 };
const RECONCILE: SyncKind = SyncKind::Reconcile { step: 0 };

const fn milliseconds(count: u64) -> CompactDuration {
    CompactDuration::from_millis(count)
}

const fn at(millisecond: u64) -> Instant {
    Instant::from_millis(millisecond)
}

fn converged() -> Small {
    let mut sync = SyncScheduler::new(at(0), BACKOFF.min_delay, &ServerLimits);
    sync.is_converged = true;
    sync.diverged_at = None;
    sync
}

/// A digest with a different value each time, as while gossip is in transit.
fn differ(sync: &mut Small, now: Instant) -> bool {
    let sum = now.compact_since(Instant::ZERO).as_micros() as u32;
    recur(sync, sum.wrapping_mul(0x9e37_79b9), now)
}

/// A digest that differs by `fingerprint`.
fn recur(sync: &mut Small, fingerprint: u32, now: Instant) -> bool {
    let [mine, theirs] = [0, fingerprint].map(|fingerprint| Digest { members: 9, fingerprint });
    sync.record_digest_mismatch(
        DigestDifference::between(mine, theirs, HashHalf::Low),
        PERSISTENCE_TIME,
        now,
    )
}

fn start(sync: &mut Small, seq: u32, kind: SyncKind, now: Instant) -> Option<SyncSession<u16>> {
    sync.start_session(seq, PEER, kind, BACKOFF.timeout, now)
}

/// Runs a session that transfers `rows`.
fn session(sync: &mut Small, rows: usize, now: Instant) -> CombinedSyncOutcome {
    assert!(start(sync, 1, RECONCILE, now).is_some());
    sync.record_transferred_rows(rows, 0);
    sync.finish_session(1, BACKOFF, &mut Rng::new(1), now)
}

/// Runs a session that gets no response. Returns the time at which it failed.
fn lost_session(sync: &mut Small, rng: &mut Rng, mut now: Instant) -> Instant {
    assert!(start(sync, 1, RECONCILE, now).is_some());
    loop {
        now = now.saturating_add(BACKOFF.timeout);
        match sync.poll_action(BACKOFF, rng, now) {
            Some(SyncAction::Retransmit(session)) => assert_eq!(session.seq, 1),
            other => {
                assert_eq!(other, Some(SyncAction::TimedOut));
                return now;
            }
        }
    }
}

/// Whether the delay after a session that ended at `now` is `delay`, with its jitter.
fn is_delay(sync: &Small, now: Instant, delay: CompactDuration) -> bool {
    let free_at = |at: CompactDuration| sync.may_start_session(now.saturating_add(at));
    !free_at(delay.divided_by(2).saturating_sub(CompactDuration::from_micros(1)))
        && free_at(delay.saturating_mul(3).divided_by(2))
}

#[test]
fn a_session_uses_short_packets_after_two_requests_without_a_response() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    assert!(start(&mut sync, 1, PULL, at(0)).is_some());
    let mut repeated = |sync: &mut Small, now| match sync.poll_action(BACKOFF, &mut rng, now) {
        Some(SyncAction::Retransmit(session)) => session.max_len,
        other => panic!("{other:?}"),
    };
    assert_eq!(repeated(&mut sync, at(100)), u16::MAX);
    assert_eq!(repeated(&mut sync, at(200)), SAFE_DATAGRAM_LEN);
    let answered = sync.record_response(1, BACKOFF.timeout, at(210)).expect("the session goes on");
    assert_eq!(answered.max_len, SAFE_DATAGRAM_LEN);
}

#[test]
fn a_converged_node_reconciles_after_three_differences_over_two_seconds() {
    let mut sync = converged();
    assert!(!differ(&mut sync, at(0)));
    assert!(!differ(&mut sync, at(2_500)), "only the second");
    assert!(differ(&mut sync, at(2_600)));
    let mut sync = converged();
    assert!((0..10).all(|nth| !differ(&mut sync, at(nth * 100))), "not long enough");
    assert!(differ(&mut sync, at(2_000)));
}

#[test]
fn an_equal_digest_restarts_the_count() {
    let mut sync = converged();
    assert!(!differ(&mut sync, at(0)) && !differ(&mut sync, at(1_000)));
    sync.record_digest_match(BACKOFF.min_delay);
    assert!(!differ(&mut sync, at(3_000)));
    assert!(!differ(&mut sync, at(4_000)));
    assert!(!differ(&mut sync, at(4_999)), "two seconds since the equal one are not over");
    assert!(differ(&mut sync, at(5_000)));
}

#[test]
fn a_constant_difference_persists_despite_equal_digests() {
    let mut sync = converged();
    for nth in 0..20 {
        let now = at(nth * 100);
        assert!(!recur(&mut sync, 77, now), "not long enough");
        sync.record_digest_match(BACKOFF.min_delay);
    }
    assert!(recur(&mut sync, 77, at(2_000)));
    assert!(!recur(&mut sync, 99, at(2_100)), "another one");
}

#[test]
fn a_recently_diverged_node_reconciles_after_two_differences() {
    let after_two = |now: Instant| {
        let mut sync = Small::new(at(0), BACKOFF.min_delay, &ServerLimits);
        assert!(!differ(&mut sync, at(9_000)), "only the first");
        differ(&mut sync, now)
    };
    assert!(after_two(at(9_999)));
    assert!(!after_two(at(10_000)), "five times the persistence time is over");
}

#[test]
fn a_node_is_diverged_after_its_start_and_after_many_new_rows() {
    assert!(!Small::new(at(0), BACKOFF.min_delay, &ServerLimits).is_converged);
    let mut sync = converged();
    assert_eq!(
        session(&mut sync, MIN_ROWS_TO_DIVERGE - 1, at(0)),
        CombinedSyncOutcome::RowsTransferred
    );
    assert!(sync.is_converged, "too few rows");
    assert_eq!(
        session(&mut sync, MIN_ROWS_TO_DIVERGE, at(60_000)),
        CombinedSyncOutcome::RowsTransferred
    );
    assert!(!sync.is_converged);
}

#[test]
fn a_diverged_node_reconciles_with_backoff_until_it_has_converged() {
    let mut sync = Small::new(at(0), BACKOFF.min_delay, &ServerLimits);
    let mut now = at(0);
    let mut rng = Rng::new(1);
    let mut sessions = 1;
    session(&mut sync, 0, now);
    while sync.deadline() < Instant::MAX {
        assert!(!sync.is_converged);
        now = sync.deadline();
        assert_eq!(sync.poll_action(BACKOFF, &mut rng, now), Some(SyncAction::Start));
        assert!(start(&mut sync, 1, RECONCILE, now).is_some());
        sync.record_digest_match(BACKOFF.min_delay);
        sync.finish_session(1, BACKOFF, &mut rng, now);
        sessions += 1;
    }
    assert!(sync.is_converged);
    assert_eq!(sessions, 6, "after 20, 40, 80, 160, 320 and 640 ms");
}

#[test]
fn an_equal_table_makes_a_node_without_planned_sessions_converge() {
    let mut sync = Small::new(at(0), BACKOFF.min_delay, &ServerLimits);
    sync.schedule_session(at(0));
    sync.record_digest_match(BACKOFF.min_delay);
    assert!(!sync.is_converged, "a session is to come");
    sync.cancel_all();
    sync.record_digest_match(BACKOFF.min_delay);
    assert!(sync.is_converged);
}

#[test]
fn no_session_starts_during_another_or_its_delay() {
    let mut sync = converged();
    assert!(start(&mut sync, 1, RECONCILE, at(0)).is_some());
    assert!(!sync.may_start_session(at(50)));
    sync.schedule_session(at(50));
    assert_eq!(
        sync.finish_session(1, BACKOFF, &mut Rng::new(1), at(50)),
        CombinedSyncOutcome::Empty
    );
    assert!(!sync.may_start_session(at(51)));
    assert!(sync.may_start_session(at(50 + 60)));
    assert!(
        (at(52)..Instant::MAX).contains(&sync.deadline()),
        "the planned session comes after the delay"
    );
}

#[test]
fn a_planned_session_starts_once_when_it_is_due_and_no_other_runs() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    sync.schedule_session(at(50));
    assert_eq!(sync.poll_action(BACKOFF, &mut rng, at(49)), None, "not yet");
    start(&mut sync, 1, RECONCILE, at(49));
    assert_eq!(sync.poll_action(BACKOFF, &mut rng, at(50)), None, "another is running");
    sync.remove(1);
    assert_eq!(sync.poll_action(BACKOFF, &mut rng, at(50)), Some(SyncAction::Start));
    assert_eq!(sync.poll_action(BACKOFF, &mut rng, at(50)), None, "once");
}

#[test]
fn delays_double_after_empty_sessions_and_are_reset_by_many_rows() {
    let mut sync = converged();
    let mut now = at(0);
    let mut delay = BACKOFF.min_delay;
    for _ in 0..20 {
        assert_eq!(session(&mut sync, 0, now), CombinedSyncOutcome::Empty);
        delay = delay.saturating_mul(2).min(MAX_DELAY);
        assert!(is_delay(&sync, now, delay), "{delay:?}");
        assert_eq!(sync.deadline(), Instant::MAX, "the next one needs a digest");
        now = now.saturating_add(MAX_DELAY.saturating_mul(2));
    }
    assert_eq!(delay, MAX_DELAY);
    session(&mut sync, MIN_ROWS_TO_DIVERGE, now);
    assert!(is_delay(&sync, now, BACKOFF.min_delay));
    let next = sync.deadline();
    assert_eq!(sync.poll_action(BACKOFF, &mut Rng::new(1), next), Some(SyncAction::Start));
    assert_eq!(sync.poll_action(BACKOFF, &mut Rng::new(1), next), None, "once");
}

#[test]
fn an_equal_table_resets_the_delay() {
    let mut sync = converged();
    (0..10).for_each(|nth| _ = session(&mut sync, 0, at(nth * 60_000)));
    sync.record_digest_match(BACKOFF.min_delay);
    session(&mut sync, 0, at(999_000));
    assert!(is_delay(&sync, at(999_000), BACKOFF.min_delay.saturating_mul(2)));
}

#[test]
fn a_session_fails_after_six_attempts() {
    let mut sync = converged();
    start(&mut sync, 1, RECONCILE, at(0));
    let mut rng = Rng::new(1);
    for nth in 1..u64::from(MAX_ATTEMPTS) {
        assert_eq!(sync.deadline(), at(100 * nth));
        assert_eq!(sync.poll_action(BACKOFF, &mut rng, at(100 * nth - 1)), None, "not yet");
        let step = sync.poll_action(BACKOFF, &mut rng, at(100 * nth));
        assert!(matches!(step, Some(SyncAction::Retransmit(session)) if session.seq == 1));
    }
    let lost_at = at(100 * u64::from(MAX_ATTEMPTS));
    assert_eq!(sync.poll_action(BACKOFF, &mut rng, lost_at), Some(SyncAction::TimedOut));
    assert_eq!(sync.find_by_seq(1), None);
}

#[test]
fn a_response_resets_the_attempts() {
    let mut sync = converged();
    start(&mut sync, 1, RECONCILE, at(0));
    let mut rng = Rng::new(1);
    let mut now = at(0);
    for _ in 0..50 {
        now = now.saturating_add(BACKOFF.timeout);
        assert!(matches!(
            sync.poll_action(BACKOFF, &mut rng, now),
            Some(SyncAction::Retransmit(_))
        ));
        assert!(sync.record_response(1, BACKOFF.timeout, now).is_some());
    }
    assert_eq!(sync.record_response(2, BACKOFF.timeout, now), None);
}

#[test]
fn failed_sessions_are_retried_soon_but_a_limited_number_of_times() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    let mut now = at(0);
    for nth in 1..=MAX_CONSECUTIVE_FAILURES {
        now = lost_session(&mut sync, &mut rng, now);
        let delay =
            BACKOFF.min_delay.saturating_mul(2u32.pow(nth.min(10).into())).min(milliseconds(400));
        assert!(is_delay(&sync, now, delay), "{nth}");
        let next = sync.deadline();
        assert_eq!(sync.poll_action(BACKOFF, &mut rng, next), Some(SyncAction::Start));
        now = next;
    }
    now = lost_session(&mut sync, &mut rng, now);
    assert_eq!(sync.deadline(), Instant::MAX, "the next one needs a digest");
    session(&mut sync, 0, now.saturating_add(MAX_DELAY));
    lost_session(&mut sync, &mut rng, now.saturating_add(MAX_DELAY.saturating_mul(9)));
    assert!(sync.deadline() < Instant::MAX, "an answer has reset the count");
}

#[test]
fn failed_sessions_have_shorter_delays_than_empty_ones() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    let now = lost_session(&mut sync, &mut rng, at(0));
    start(&mut sync, 2, RECONCILE, now);
    sync.record_failure();
    sync.finish_session(2, BACKOFF, &mut rng, now);
    assert!(is_delay(&sync, now, BACKOFF.min_delay.saturating_mul(4)));
    assert!(sync.deadline() < Instant::MAX, "another try");
}

#[test]
fn the_number_of_sessions_is_limited_and_their_results_are_combined() {
    let mut sync = converged();
    for seq in 0..MAX_SESSIONS as u32 {
        assert!(start(&mut sync, seq, PULL, at(0)).is_some());
    }
    assert_eq!(start(&mut sync, 99, PULL, at(0)), None);
    let mut rng = Rng::new(1);
    for seq in 1..MAX_SESSIONS as u32 {
        sync.record_transferred_rows(MIN_ROWS_TO_DIVERGE / 2, 0);
        assert_eq!(
            sync.finish_session(seq, BACKOFF, &mut rng, at(10)),
            CombinedSyncOutcome::StillRunning
        );
    }
    assert_eq!(
        sync.finish_session(0, BACKOFF, &mut rng, at(10)),
        CombinedSyncOutcome::RowsTransferred
    );
    assert!(sync.deadline() < Instant::MAX, "their rows are added up");
}

#[test]
fn rows_sent_to_a_peer_count_as_transferred_but_do_not_mark_this_node_as_diverged() {
    let mut sync = converged();
    start(&mut sync, 1, RECONCILE, at(0));
    sync.record_transferred_rows(0, 99);
    assert_eq!(
        sync.finish_session(1, BACKOFF, &mut Rng::new(1), at(0)),
        CombinedSyncOutcome::RowsTransferred
    );
    assert_eq!(sync.deadline(), Instant::MAX);
    assert!(!differ(&mut sync, at(1_000)));
}

#[test]
fn pages_only_advance() {
    let mut sync = converged();
    start(&mut sync, 1, PULL, at(0));
    assert_eq!(sync.record_page(2, 50), PageOutcome::Stale, "of no session");
    assert_eq!(sync.record_page(1, 50), PageOutcome::More);
    assert_eq!(sync.record_page(1, 50), PageOutcome::Stale, "once more");
    assert_eq!(sync.record_page(1, 20), PageOutcome::Stale);
    let Some(SyncSession { kind: SyncKind::Pull { from, last, pages }, .. }) = sync.find_by_seq(1)
    else {
        panic!("a pull");
    };
    assert_eq!((from, last, pages), (50, 99, 1));
    assert_eq!(sync.record_page(1, 99), PageOutcome::More);
    assert_eq!(sync.record_page(1, 100), PageOutcome::Last, "beyond the slice");
    assert_eq!(sync.record_page(1, 0), PageOutcome::Last);
    start(&mut sync, 3, RECONCILE, at(0));
    assert_eq!(sync.record_page(3, 50), PageOutcome::Stale, "not a pull");
}

#[test]
fn the_number_of_pages_is_limited() {
    let mut sync = converged();
    start(&mut sync, 1, SyncKind::Pull { from: 0, last: u64::MAX, pages: 0 }, at(0));
    let pages = (1..).take_while(|&next| sync.record_page(1, next) == PageOutcome::More).count();
    assert_eq!(pages, usize::from(MAX_PAGES));
}

#[test]
fn a_pull_with_few_rows_is_followed_by_a_reconciliation() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    assert!(sync.may_pull_full_table());
    start(&mut sync, 1, PULL, at(0));
    sync.record_transferred_rows(MIN_ROWS_TO_DIVERGE - 1, 0);
    sync.finish_session(1, BACKOFF, &mut rng, at(0));
    sync.record_digest_match(BACKOFF.min_delay);
    assert!(!sync.may_pull_full_table());
    session(&mut sync, 0, at(0));
    assert!(sync.may_pull_full_table());
    start(&mut sync, 2, PULL, at(0));
    sync.record_failure();
    sync.finish_session(2, BACKOFF, &mut rng, at(0));
    assert!(sync.may_pull_full_table(), "a lost one says nothing");
    start(&mut sync, 3, SyncKind::Pull { from: 9, last: 9, pages: 0 }, at(0));
    sync.finish_session(3, BACKOFF, &mut rng, at(0));
    assert!(sync.may_pull_full_table(), "nor does one of a single row");
}

#[test]
fn a_pull_with_many_rows_may_be_followed_by_another() {
    let mut sync = converged();
    start(&mut sync, 1, PULL, at(0));
    sync.record_transferred_rows(MIN_ROWS_TO_DIVERGE, 0);
    sync.finish_session(1, BACKOFF, &mut Rng::new(1), at(0));
    assert!(sync.may_pull_full_table());
}

#[test]
fn a_failed_session_is_not_reported_as_empty() {
    let mut sync = converged();
    start(&mut sync, 1, RECONCILE, at(0));
    sync.record_failure();
    assert_ne!(
        sync.finish_session(1, BACKOFF, &mut Rng::new(1), at(0)),
        CombinedSyncOutcome::Empty
    );
}

#[test]
fn a_session_ends_after_too_many_busy_responses() {
    let mut sync = converged();
    start(&mut sync, 1, PULL, at(0));
    for _ in 1..MAX_ATTEMPTS {
        assert!(sync.record_declined_request(1).is_some());
    }
    assert_eq!(sync.record_declined_request(1), None);
    assert_eq!(sync.record_declined_request(2), None, "of no session");
}

#[test]
fn many_rows_from_a_peers_session_schedule_a_local_session() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    sync.record_rows_from_inbound_sync(MIN_ROWS_TO_DIVERGE - 1, BACKOFF, &mut rng, at(0));
    assert_eq!(sync.deadline(), Instant::MAX);
    sync.record_rows_from_inbound_sync(MIN_ROWS_TO_DIVERGE, BACKOFF, &mut rng, at(0));
    let next = sync.deadline();
    assert!(next >= at(10) && next < at(30), "{next:?}");
    sync.record_rows_from_inbound_sync(MIN_ROWS_TO_DIVERGE, BACKOFF, &mut rng, at(5));
    assert_eq!(sync.deadline(), next, "not put off");
    assert!(!sync.is_converged);
}

#[test]
fn clear_discards_the_results_of_sessions() {
    let mut sync = converged();
    start(&mut sync, 1, PULL, at(0));
    sync.record_transferred_rows(MIN_ROWS_TO_DIVERGE, 0);
    sync.cancel_all();
    assert_eq!((sync.deadline(), sync.find_by_seq(1)), (Instant::MAX, None));
    assert_eq!(
        session(&mut sync, 0, at(0)),
        CombinedSyncOutcome::Empty,
        "not what was brought before"
    );
}

/// Records differences of the low half, each with its time in milliseconds. Returns which of
/// them persist.
fn persist<const N: usize>(seen: [(u64, u32); N]) -> [bool; N] {
    let mut tracker = PersistentMismatchTracker::default();
    seen.map(|(millis, sum)| {
        let difference = DigestDifference { half: HashHalf::Low, sum };
        tracker.record_and_check_persistent(
            difference,
            PERSISTENCE_TIME,
            Instant::from_millis(millis),
        )
    })
}

#[test]
fn a_difference_persists_while_others_come_and_go() {
    let seen = [(0, 77), (1_000, 99), (1_999, 77), (2_000, 77), (5_999, 99), (5_999, 77)];
    assert_eq!(persist(seen), [false, false, false, true, false, true]);
}

#[test]
fn a_difference_that_is_not_repeated_is_replaced() {
    assert_eq!(persist([(0, 77), (6_000, 99), (8_000, 99)]), [false, false, true]);
}

#[test]
fn a_difference_may_deviate_by_a_carry() {
    let persists = |sum| persist([(0, 77), (2_000, sum)])[1];
    assert_eq!([75, 76, 77, 78, 79].map(persists), [false, true, true, true, false]);
}

#[test]
fn differences_in_the_two_hash_halves_are_distinct() {
    let mut tracker = PersistentMismatchTracker::default();
    let mut note = |half, millis| {
        tracker.record_and_check_persistent(
            DigestDifference { half, sum: 77 },
            PERSISTENCE_TIME,
            Instant::from_millis(millis),
        )
    };
    assert!(!note(HashHalf::Low, 0));
    assert!(!note(HashHalf::High, 2_000));
    assert!(note(HashHalf::Low, 2_000));
}

#[test]
fn a_pull_resumes_once_where_the_last_one_timed_out() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    start(&mut sync, 1, SyncKind::WHOLE_TABLE, at(0));
    sync.record_page(1, 77);
    while sync.is_running() {
        sync.poll_action(BACKOFF, &mut rng, sync.deadline());
    }
    for (seq, from) in [(2, 77), (3, 0)] {
        let session = start(&mut sync, seq, SyncKind::WHOLE_TABLE, at(1_000)).unwrap();
        assert_eq!(session.kind, SyncKind::Pull { from, last: u64::MAX, pages: 0 });
        assert_eq!(sync.covers_whole_table(), from == 0);
        sync.finish_session(seq, BACKOFF, &mut rng, at(1_000));
    }
}
