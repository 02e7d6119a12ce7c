//! Whether a check of a service counts as failing, after its results.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::check::Problem;

/// So many failures in a row count, unless the first one is certain.
const FAILURES_MIN: u32 = 2;
/// Time until the second check after a failure that does not count yet. A lost packet or a short
/// pause is over by then.
const SECOND_CHECK: Duration = Duration::from_millis(200);
/// Time between two checks of a service that does not work, or not for long.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Failures within this time count for the limits below.
const MEMORY: Duration = Duration::from_secs(600);
/// A service that has failed so often is on probation when it works again. Two deployments do not
/// reach that.
const RESTLESS_MIN: usize = 3;
/// How long a service on probation must work until it counts as working.
const PROBATION: Duration = Duration::from_secs(4);
/// A service that has failed so often must work for `RESERVE_DELAY` to become a reserve. All
/// members hear of each change, and some services crash several times a second.
const FLAPPING_MIN: usize = 10;
const RESERVE_DELAY: Duration = Duration::from_secs(1);

/// Another reason is told after this time at the earliest. Until the maximum, the time grows with
/// that since the failure: some reasons have a number that always changes.
const REASON_INTERVAL: Duration = Duration::from_secs(4);
const REASON_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// What other members learn about a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Works,
    /// It works again after several failures. Clients use it if no other instance works.
    Reserve,
    /// It does not work, for this reason.
    Fails(String),
}

impl State {
    /// Why it does not count as working. `None` if it does.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Works => None,
            Self::Reserve => Some("works again, and counts in some seconds"),
            Self::Fails(reason) => Some(reason),
        }
    }
}

/// The state of a service, and what it depends on.
pub struct Health {
    state: State,
    /// Failures in a row that do not count yet.
    failures: u32,
    /// When the last `FLAPPING_MIN` failures began.
    failed_at: VecDeque<Instant>,
    /// When others learned the present reason.
    told_at: Option<Instant>,
    /// Since when a service works that does not count as working.
    works_since: Option<Instant>,
}

impl Health {
    /// With the state after the first check.
    pub fn new(state: State) -> Self {
        Self { state, failures: 0, failed_at: VecDeque::new(), told_at: None, works_since: None }
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Time until the next check. `interval` is that of a service that works.
    pub fn next_check(&self, interval: Duration) -> Duration {
        match self.state {
            State::Works if self.failures == 0 => interval,
            State::Works => interval.min(SECOND_CHECK),
            State::Reserve | State::Fails(_) => interval.min(RETRY_INTERVAL),
        }
    }

    /// Takes over the result of a check. Returns whether others must learn of a change.
    pub fn note(&mut self, result: Result<(), Problem>, now: Instant) -> bool {
        match result {
            Ok(()) => self.note_success(now),
            Err(problem) if problem.is_inconclusive => false,
            Err(problem) => self.note_failure(problem, now),
        }
    }

    fn note_success(&mut self, now: Instant) -> bool {
        self.failures = 0;
        if self.state == State::Works {
            return false;
        }
        let works_for = now - *self.works_since.get_or_insert(now);
        let failures = self.failed_at.iter().filter(|at| now - **at < MEMORY).count();
        let state = if failures < RESTLESS_MIN || works_for >= PROBATION {
            State::Works
        } else if failures < FLAPPING_MIN || works_for >= RESERVE_DELAY {
            State::Reserve
        } else {
            return false;
        };
        let is_changed = self.state != state;
        self.state = state;
        is_changed
    }

    fn note_failure(&mut self, problem: Problem, now: Instant) -> bool {
        self.works_since = None;
        if let State::Fails(reason) = &self.state {
            if *reason == problem.reason || !self.is_reason_due(now) {
                return false;
            }
        } else {
            self.failures += 1;
            if !problem.is_certain && self.failures < FAILURES_MIN {
                return false;
            }
            self.failures = 0;
            self.failed_at.push_back(now);
            if self.failed_at.len() > FLAPPING_MIN {
                self.failed_at.pop_front();
            }
        }
        self.state = State::Fails(problem.reason);
        self.told_at = Some(now);
        true
    }

    fn is_reason_due(&self, now: Instant) -> bool {
        let Some(told_at) = self.told_at else { return true };
        let failed_at = self.failed_at.back().copied().unwrap_or(told_at);
        let interval = (told_at - failed_at).clamp(REASON_INTERVAL, REASON_INTERVAL_MAX);
        now - told_at >= interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(reason: &str, is_certain: bool) -> Result<(), Problem> {
        Err(Problem { is_certain, ..Problem::new(reason) })
    }

    #[test]
    fn one_uncertain_failure_does_not_count_and_a_second_check_follows_soon() {
        let mut health = Health::new(State::Works);
        let (now, interval) = (Instant::now(), Duration::from_secs(5));
        assert!(!health.note(problem("x", false), now));
        assert_eq!(health.next_check(interval), SECOND_CHECK);
        assert!(!health.note(Ok(()), now));
        assert_eq!(health.next_check(interval), interval);
        assert!(!health.note(problem("x", false), now));
        assert!(health.note(problem("x", false), now));
        assert_eq!(health.state().reason(), Some("x"));
        assert_eq!(health.next_check(interval), RETRY_INTERVAL);
        assert!(health.note(Ok(()), now) && *health.state() == State::Works);
        assert!(health.note(problem("x", true), now));
    }

    /// The states of a service that works for `up` checks and then fails for one, again and again.
    /// A check follows each `step`.
    fn states(up: usize, step: Duration) -> Vec<(usize, State)> {
        let (mut health, mut now) = (Health::new(State::Works), Instant::now());
        let mut states = Vec::new();
        for check in 0..20 * (up + 1) {
            let result = if check % (up + 1) == 0 { problem("x", true) } else { Ok(()) };
            if health.note(result, now) {
                states.push((check % (up + 1), health.state().clone()));
            }
            now += step;
        }
        states
    }

    #[test]
    fn a_service_that_fails_for_the_third_time_is_a_reserve_at_first() {
        let states = states(20, Duration::from_secs(1));
        let when = |state| states.iter().filter(|it| it.1 == state).map(|it| it.0).collect();
        let works: Vec<_> = when(State::Works);
        let reserve: Vec<_> = when(State::Reserve);
        assert_eq!(works, [[1; 2].as_slice(), &[5; 18]].concat());
        assert_eq!(reserve, [[1; 7].as_slice(), &[2; 11]].concat());
    }

    #[test]
    fn a_service_that_crashes_several_times_a_second_is_told_some_times_only() {
        // It works for 0.4 s, and fails for 0.2 s.
        let states = states(2, Duration::from_millis(200));
        assert_eq!(states.last(), Some(&(0, State::Fails("x".to_owned()))));
        assert_eq!(states.len(), 2 * FLAPPING_MIN - 1);
    }

    #[test]
    fn a_failure_long_ago_does_not_count() {
        let (mut health, mut now) = (Health::new(State::Works), Instant::now());
        for _ in 0..9 {
            assert!(health.note(problem("x", true), now));
            assert!(health.note(Ok(()), now) && *health.state() == State::Works);
            now += MEMORY / 2;
        }
    }

    #[test]
    fn another_reason_is_told_ever_more_rarely() {
        let (mut health, start) = (Health::new(State::Works), Instant::now());
        let told = (0..600).filter(|second| {
            let result = problem(&format!("replication lag is {second} s"), true);
            health.note(result, start + Duration::from_secs(*second))
        });
        let told: Vec<_> = told.collect();
        assert_eq!(told[..7], [0, 4, 8, 16, 32, 64, 124]);
        assert_eq!(told.len(), 14);
    }
}
