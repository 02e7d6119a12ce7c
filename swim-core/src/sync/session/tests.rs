use super::request::PAGES_MAX;
use super::*;
use crate::storage::{SYNC_SESSIONS_MAX as SESSIONS_MAX, Server};
use crate::wire::{Binding, Digest, HashHalf};

type Small = SyncSessions<u16, Server>;

const PEER: SyncPeer<u16> = SyncPeer { address: 7, receiver: Binding::NONE, cookie: 0 };
const LASTING: Duration = Duration::from_secs(2);
const BACKOFF: SyncBackoff =
    SyncBackoff { timeout: milliseconds(100), delay_min: milliseconds(20), delay_max: DELAY_MAX };
const DELAY_MAX: Duration = Duration::from_secs(16);
const PULL: SyncKind = SyncKind::Pull { from: 10, last: 99, pages: 0 };
const RECONCILE: SyncKind = SyncKind::Reconcile { step: 0 };

const fn milliseconds(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn at(millisecond: u64) -> Instant {
    Instant::from_millis(millisecond)
}

fn converged() -> Small {
    let mut sync = SyncSessions::new(at(0), BACKOFF.delay_min, &Server);
    (sync.is_converged, sync.diverged_at) = (true, None);
    sync
}

/// A digest with a different value each time, as while gossip is in transit.
fn differ(sync: &mut Small, now: Instant) -> bool {
    let sum = now.elapsed(Instant::ZERO).as_micros() as u32;
    recur(sync, sum.wrapping_mul(0x9e37_79b9), now)
}

/// A digest that differs by `fingerprint`.
fn recur(sync: &mut Small, fingerprint: u32, now: Instant) -> bool {
    let [mine, theirs] = [0, fingerprint].map(|fingerprint| Digest { members: 9, fingerprint });
    sync.note_difference(Difference::between(mine, theirs, HashHalf::Low), LASTING, now)
}

fn start(sync: &mut Small, number: u32, kind: SyncKind, now: Instant) -> Option<Session<u16>> {
    sync.start((number, PEER), kind, BACKOFF.timeout, now)
}

/// Runs a session that transfers `rows`.
fn session(sync: &mut Small, rows: usize, now: Instant) -> Ended {
    assert!(start(sync, 1, RECONCILE, now).is_some());
    sync.note_rows(rows, 0);
    sync.close(1, BACKOFF, &mut Rng::new(1), now)
}

/// Runs a session that gets no answer. Returns when it failed.
fn lost_session(sync: &mut Small, rng: &mut Rng, mut now: Instant) -> Instant {
    assert!(start(sync, 1, RECONCILE, now).is_some());
    loop {
        now = now.after(BACKOFF.timeout);
        match sync.step(BACKOFF, rng, now) {
            Some(SyncStep::Repeat(session)) => assert_eq!(session.number, 1),
            other => {
                assert_eq!(other, Some(SyncStep::Lost));
                return now;
            }
        }
    }
}

/// Whether the delay after a session that ended at `now` is `delay`, with its jitter.
fn is_delay(sync: &Small, now: Instant, delay: Duration) -> bool {
    let free_at = |at: Duration| sync.may_start(now.after(at));
    !free_at(delay.part(2).saturating_sub(Duration::from_micros(1)))
        && free_at(delay.times(3).part(2))
}

#[test]
fn a_session_uses_short_packets_after_two_requests_without_an_answer() {
    let (mut sync, mut rng) = (converged(), Rng::new(1));
    assert!(start(&mut sync, 1, PULL, at(0)).is_some());
    let mut repeated = |sync: &mut Small, now| match sync.step(BACKOFF, &mut rng, now) {
        Some(SyncStep::Repeat(session)) => session.len_max,
        other => panic!("{other:?}"),
    };
    assert_eq!(repeated(&mut sync, at(100)), u16::MAX);
    assert_eq!(repeated(&mut sync, at(200)), SHORT_DATAGRAM_LEN);
    let answered = sync.answered(1, BACKOFF.timeout, at(210)).expect("the session goes on");
    assert_eq!(answered.len_max, SHORT_DATAGRAM_LEN);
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
    sync.note_equal(BACKOFF.delay_min);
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
        sync.note_equal(BACKOFF.delay_min);
    }
    assert!(recur(&mut sync, 77, at(2_000)));
    assert!(!recur(&mut sync, 99, at(2_100)), "another one");
}

#[test]
fn a_node_that_diverged_lately_reconciles_after_two_differences() {
    let after_two = |now: Instant| {
        let mut sync = Small::new(at(0), BACKOFF.delay_min, &Server);
        assert!(!differ(&mut sync, at(9_000)), "only the first");
        differ(&mut sync, now)
    };
    assert!(after_two(at(9_999)));
    assert!(!after_two(at(10_000)), "five times the persistence time is over");
}

#[test]
fn a_node_is_diverged_after_its_start_and_after_many_new_rows() {
    assert!(!Small::new(at(0), BACKOFF.delay_min, &Server).is_converged);
    let mut sync = converged();
    assert_eq!(session(&mut sync, MOVED_MIN - 1, at(0)), Ended::Useful);
    assert!(sync.is_converged, "too few rows");
    assert_eq!(session(&mut sync, MOVED_MIN, at(60_000)), Ended::Useful);
    assert!(!sync.is_converged);
}

#[test]
fn a_diverged_node_reconciles_with_growing_delays_until_it_has_converged() {
    let mut sync = Small::new(at(0), BACKOFF.delay_min, &Server);
    let (mut now, mut rng, mut sessions) = (at(0), Rng::new(1), 1);
    session(&mut sync, 0, now);
    while sync.deadline() < Instant::MAX {
        assert!(!sync.is_converged);
        now = sync.deadline();
        assert_eq!(sync.step(BACKOFF, &mut rng, now), Some(SyncStep::Start));
        assert!(start(&mut sync, 1, RECONCILE, now).is_some());
        sync.note_equal(BACKOFF.delay_min);
        sync.close(1, BACKOFF, &mut rng, now);
        sessions += 1;
    }
    assert!(sync.is_converged);
    assert_eq!(sessions, 6, "after 20, 40, 80, 160, 320 and 640 ms");
}

#[test]
fn an_equal_table_makes_a_node_without_planned_sessions_converge() {
    let mut sync = Small::new(at(0), BACKOFF.delay_min, &Server);
    sync.schedule(at(0));
    sync.note_equal(BACKOFF.delay_min);
    assert!(!sync.is_converged, "a session is to come");
    sync.clear();
    sync.note_equal(BACKOFF.delay_min);
    assert!(sync.is_converged);
}

#[test]
fn no_session_starts_during_another_or_its_delay() {
    let mut sync = converged();
    assert!(start(&mut sync, 1, RECONCILE, at(0)).is_some());
    assert!(!sync.may_start(at(50)));
    sync.schedule(at(50));
    assert_eq!(sync.close(1, BACKOFF, &mut Rng::new(1), at(50)), Ended::Useless);
    assert!(!sync.may_start(at(51)));
    assert!(sync.may_start(at(50 + 60)));
    assert!(
        (at(52)..Instant::MAX).contains(&sync.deadline()),
        "the planned session comes after the delay"
    );
}

#[test]
fn a_planned_session_starts_once_when_it_is_due_and_no_other_runs() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    sync.schedule(at(50));
    assert_eq!(sync.step(BACKOFF, &mut rng, at(49)), None, "not yet");
    start(&mut sync, 1, RECONCILE, at(49));
    assert_eq!(sync.step(BACKOFF, &mut rng, at(50)), None, "another is running");
    sync.remove(1);
    assert_eq!(sync.step(BACKOFF, &mut rng, at(50)), Some(SyncStep::Start));
    assert_eq!(sync.step(BACKOFF, &mut rng, at(50)), None, "once");
}

#[test]
fn delays_double_after_useless_sessions_and_are_reset_by_many_rows() {
    let mut sync = converged();
    let (mut now, mut delay) = (at(0), BACKOFF.delay_min);
    for _ in 0..20 {
        assert_eq!(session(&mut sync, 0, now), Ended::Useless);
        delay = delay.times(2).min(DELAY_MAX);
        assert!(is_delay(&sync, now, delay), "{delay:?}");
        assert_eq!(sync.deadline(), Instant::MAX, "the next one needs a digest");
        now = now.after(DELAY_MAX.times(2));
    }
    assert_eq!(delay, DELAY_MAX);
    session(&mut sync, MOVED_MIN, now);
    assert!(is_delay(&sync, now, BACKOFF.delay_min));
    let next = sync.deadline();
    assert_eq!(sync.step(BACKOFF, &mut Rng::new(1), next), Some(SyncStep::Start));
    assert_eq!(sync.step(BACKOFF, &mut Rng::new(1), next), None, "once");
}

#[test]
fn an_equal_table_resets_the_delay() {
    let mut sync = converged();
    (0..10).for_each(|nth| _ = session(&mut sync, 0, at(nth * 60_000)));
    sync.note_equal(BACKOFF.delay_min);
    session(&mut sync, 0, at(999_000));
    assert!(is_delay(&sync, at(999_000), BACKOFF.delay_min.times(2)));
}

#[test]
fn a_session_fails_after_six_attempts() {
    let mut sync = converged();
    start(&mut sync, 1, RECONCILE, at(0));
    let mut rng = Rng::new(1);
    for nth in 1..u64::from(TRIES_MAX) {
        assert_eq!(sync.deadline(), at(100 * nth));
        assert_eq!(sync.step(BACKOFF, &mut rng, at(100 * nth - 1)), None, "not yet");
        let step = sync.step(BACKOFF, &mut rng, at(100 * nth));
        assert!(matches!(step, Some(SyncStep::Repeat(session)) if session.number == 1));
    }
    let lost_at = at(100 * u64::from(TRIES_MAX));
    assert_eq!(sync.step(BACKOFF, &mut rng, lost_at), Some(SyncStep::Lost));
    assert_eq!(sync.find(1), None);
}

#[test]
fn an_answer_resets_the_attempts() {
    let mut sync = converged();
    start(&mut sync, 1, RECONCILE, at(0));
    let mut rng = Rng::new(1);
    let mut now = at(0);
    for _ in 0..50 {
        now = now.after(BACKOFF.timeout);
        assert!(matches!(sync.step(BACKOFF, &mut rng, now), Some(SyncStep::Repeat(_))));
        assert!(sync.answered(1, BACKOFF.timeout, now).is_some());
    }
    assert_eq!(sync.answered(2, BACKOFF.timeout, now), None);
}

#[test]
fn failed_sessions_are_retried_soon_but_a_limited_number_of_times() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    let mut now = at(0);
    for nth in 1..=LOST_IN_A_ROW_MAX {
        now = lost_session(&mut sync, &mut rng, now);
        let delay = BACKOFF.delay_min.times(2u32.pow(nth.min(10).into())).min(milliseconds(400));
        assert!(is_delay(&sync, now, delay), "{nth}");
        let next = sync.deadline();
        assert_eq!(sync.step(BACKOFF, &mut rng, next), Some(SyncStep::Start));
        now = next;
    }
    now = lost_session(&mut sync, &mut rng, now);
    assert_eq!(sync.deadline(), Instant::MAX, "the next one needs a digest");
    session(&mut sync, 0, now.after(DELAY_MAX));
    lost_session(&mut sync, &mut rng, now.after(DELAY_MAX.times(9)));
    assert!(sync.deadline() < Instant::MAX, "an answer has reset the count");
}

#[test]
fn failed_sessions_have_shorter_delays_than_useless_ones() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    let now = lost_session(&mut sync, &mut rng, at(0));
    start(&mut sync, 2, RECONCILE, now);
    sync.note_failure();
    sync.close(2, BACKOFF, &mut rng, now);
    assert!(is_delay(&sync, now, BACKOFF.delay_min.times(4)));
    assert!(sync.deadline() < Instant::MAX, "another try");
}

#[test]
fn the_number_of_sessions_is_limited_and_their_results_are_combined() {
    let mut sync = converged();
    for number in 0..SESSIONS_MAX as u32 {
        assert!(start(&mut sync, number, PULL, at(0)).is_some());
    }
    assert_eq!(start(&mut sync, 99, PULL, at(0)), None);
    let mut rng = Rng::new(1);
    for number in 1..SESSIONS_MAX as u32 {
        sync.note_rows(MOVED_MIN / 2, 0);
        assert_eq!(sync.close(number, BACKOFF, &mut rng, at(10)), Ended::StillRunning);
    }
    assert_eq!(sync.close(0, BACKOFF, &mut rng, at(10)), Ended::Useful);
    assert!(sync.deadline() < Instant::MAX, "their rows are added up");
}

#[test]
fn rows_given_to_a_peer_are_useful_but_do_not_diverge_this_node() {
    let mut sync = converged();
    start(&mut sync, 1, RECONCILE, at(0));
    sync.note_rows(0, 99);
    assert_eq!(sync.close(1, BACKOFF, &mut Rng::new(1), at(0)), Ended::Useful);
    assert_eq!(sync.deadline(), Instant::MAX);
    assert!(!differ(&mut sync, at(1_000)));
}

#[test]
fn pages_only_advance() {
    let mut sync = converged();
    start(&mut sync, 1, PULL, at(0));
    assert_eq!(sync.page(2, 50), PageStep::Stale, "of no session");
    assert_eq!(sync.page(1, 50), PageStep::More);
    assert_eq!(sync.page(1, 50), PageStep::Stale, "once more");
    assert_eq!(sync.page(1, 20), PageStep::Stale);
    let Some(Session { kind: SyncKind::Pull { from, last, pages }, .. }) = sync.find(1) else {
        panic!("a pull");
    };
    assert_eq!((from, last, pages), (50, 99, 1));
    assert_eq!(sync.page(1, 99), PageStep::More);
    assert_eq!(sync.page(1, 100), PageStep::Last, "beyond the slice");
    assert_eq!(sync.page(1, 0), PageStep::Last);
    start(&mut sync, 3, RECONCILE, at(0));
    assert_eq!(sync.page(3, 50), PageStep::Stale, "not a pull");
}

#[test]
fn the_number_of_pages_is_limited() {
    let mut sync = converged();
    start(&mut sync, 1, SyncKind::Pull { from: 0, last: u64::MAX, pages: 0 }, at(0));
    let pages = (1..).take_while(|&next| sync.page(1, next) == PageStep::More).count();
    assert_eq!(pages, usize::from(PAGES_MAX));
}

#[test]
fn a_pull_with_few_rows_is_followed_by_a_reconciliation() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    assert!(sync.may_pull());
    start(&mut sync, 1, PULL, at(0));
    sync.note_rows(MOVED_MIN - 1, 0);
    sync.close(1, BACKOFF, &mut rng, at(0));
    sync.note_equal(BACKOFF.delay_min);
    assert!(!sync.may_pull());
    session(&mut sync, 0, at(0));
    assert!(sync.may_pull());
    start(&mut sync, 2, PULL, at(0));
    sync.note_failure();
    sync.close(2, BACKOFF, &mut rng, at(0));
    assert!(sync.may_pull(), "a lost one says nothing");
    start(&mut sync, 3, SyncKind::Pull { from: 9, last: 9, pages: 0 }, at(0));
    sync.close(3, BACKOFF, &mut rng, at(0));
    assert!(sync.may_pull(), "nor does one of a single row");
}

#[test]
fn a_pull_with_many_rows_may_be_followed_by_another() {
    let mut sync = converged();
    start(&mut sync, 1, PULL, at(0));
    sync.note_rows(MOVED_MIN, 0);
    sync.close(1, BACKOFF, &mut Rng::new(1), at(0));
    assert!(sync.may_pull());
}

#[test]
fn a_failed_session_is_not_reported_as_useless() {
    let mut sync = converged();
    start(&mut sync, 1, RECONCILE, at(0));
    sync.note_failure();
    assert_ne!(sync.close(1, BACKOFF, &mut Rng::new(1), at(0)), Ended::Useless);
}

#[test]
fn a_session_ends_after_too_many_busy_answers() {
    let mut sync = converged();
    start(&mut sync, 1, PULL, at(0));
    for _ in 1..TRIES_MAX {
        assert!(sync.declined(1).is_some());
    }
    assert_eq!(sync.declined(1), None);
    assert_eq!(sync.declined(2), None, "of no session");
}

#[test]
fn many_rows_from_a_peers_session_start_one_here() {
    let mut sync = converged();
    let mut rng = Rng::new(1);
    sync.mark_diverged(MOVED_MIN - 1, BACKOFF, &mut rng, at(0));
    assert_eq!(sync.deadline(), Instant::MAX);
    sync.mark_diverged(MOVED_MIN, BACKOFF, &mut rng, at(0));
    let next = sync.deadline();
    assert!(next >= at(10) && next < at(30), "{next:?}");
    sync.mark_diverged(MOVED_MIN, BACKOFF, &mut rng, at(5));
    assert_eq!(sync.deadline(), next, "not put off");
    assert!(!sync.is_converged);
}

#[test]
fn clear_discards_the_results_of_sessions() {
    let mut sync = converged();
    start(&mut sync, 1, PULL, at(0));
    sync.note_rows(MOVED_MIN, 0);
    sync.clear();
    assert_eq!((sync.deadline(), sync.find(1)), (Instant::MAX, None));
    assert_eq!(session(&mut sync, 0, at(0)), Ended::Useless, "not what was brought before");
}
