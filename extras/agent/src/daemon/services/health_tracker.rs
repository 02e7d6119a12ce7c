//! Derives the health state of a check from its results, with failure thresholds and flap damping.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::check_error::CheckError;

/// The number of consecutive failures that make a check unhealthy. A definitive failure, such as a
/// closed port, makes the check unhealthy immediately.
const FAILURE_THRESHOLD: u32 = 2;
/// The delay before a first failure is confirmed by a second check. It is long enough to ride out a
/// lost packet or a brief stall.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(200);
/// The check interval for a service that is unhealthy or on probation.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Only failures within this window count toward the probation and flapping thresholds.
const FLAP_WINDOW: Duration = Duration::from_secs(600);
/// A service that has failed this many times is put on probation when it recovers. The threshold is
/// high enough that restarts for two consecutive deployments do not trigger probation.
const PROBATION_THRESHOLD: usize = 3;
/// How long a service on probation must keep passing before it counts as healthy.
const PROBATION_PERIOD: Duration = Duration::from_secs(4);
/// A service that has failed this many times is flapping, and must keep passing for
/// `FLAPPING_HOLD_DOWN` before it even reaches probation. The hold-down limits gossip traffic,
/// because every state change is sent to all members and some services crash several times a
/// second.
const FLAPPING_THRESHOLD: usize = 10;
const FLAPPING_HOLD_DOWN: Duration = Duration::from_secs(1);

/// The minimum time between published changes of the failure reason. The longer a check has been
/// failing, the less often its reason is republished, because some reasons contain a number that
/// changes with every check.
const MIN_REASON_INTERVAL: Duration = Duration::from_secs(4);
const MAX_REASON_INTERVAL: Duration = Duration::from_secs(60);

/// The health of a service or check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthState {
    Healthy,
    /// The service has recovered after repeated failures. Clients use it only if no other instance
    /// is healthy.
    Probation,
    Unhealthy(Failure),
}

/// Why a service or check is unhealthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The reason that every member may see.
    pub reason: String,
    /// A more specific reason that contains a script's output, and therefore possibly credentials.
    pub detail: Option<String>,
}

impl Failure {
    pub fn new(reason: &str) -> Self {
        Self { reason: reason.to_owned(), detail: None }
    }

    /// Returns the most specific reason, for those who may see a script's output.
    pub fn detailed_reason(&self) -> &str {
        self.detail.as_ref().unwrap_or(&self.reason)
    }
}

impl From<CheckError> for Failure {
    fn from(CheckError { reason, detail, .. }: CheckError) -> Self {
        Self { reason, detail }
    }
}

impl HealthState {
    /// Returns the reason why the service does not count as healthy, or `None` if it is healthy.
    pub fn unhealthy_reason(&self) -> Option<&str> {
        match self {
            Self::Healthy => None,
            Self::Probation => Some("recovered; on probation for a few seconds"),
            Self::Unhealthy(failure) => Some(&failure.reason),
        }
    }
}

/// Tracks the health state of one check, and the recent failures that determine that state.
pub struct HealthTracker {
    state: HealthState,
    /// The number of consecutive failures that have not yet made the check unhealthy.
    failures: u32,
    /// The start times of the last `FLAPPING_THRESHOLD` failures.
    failed_at: VecDeque<Instant>,
    /// When the current failure reason was published.
    reason_published_at: Option<Instant>,
    /// When the check started passing again after its last failure.
    passing_since: Option<Instant>,
}

impl HealthTracker {
    /// Creates a tracker that starts in the state found by the initial check.
    pub fn new(state: HealthState) -> Self {
        Self {
            state,
            failures: 0,
            failed_at: VecDeque::new(),
            reason_published_at: None,
            passing_since: None,
        }
    }

    pub fn state(&self) -> &HealthState {
        &self.state
    }

    /// Returns the time until the next check. `interval` is the check interval for a healthy
    /// service.
    pub fn next_check_delay(&self, interval: Duration) -> Duration {
        match self.state {
            HealthState::Healthy if self.failures == 0 => interval,
            HealthState::Healthy => interval.min(CONFIRMATION_DELAY),
            HealthState::Probation | HealthState::Unhealthy(_) => interval.min(RETRY_INTERVAL),
        }
    }

    /// Records the result of a check. Returns `true` if the state has changed and must be
    /// published.
    pub fn record_result(&mut self, result: Result<(), CheckError>, now: Instant) -> bool {
        match result {
            Ok(()) => self.record_success(now),
            Err(error) if error.is_inconclusive => false,
            Err(error) => self.record_failure(error, now),
        }
    }

    fn record_success(&mut self, now: Instant) -> bool {
        self.failures = 0;
        if self.state == HealthState::Healthy {
            return false;
        }
        let passing_for = now - *self.passing_since.get_or_insert(now);
        let failures = self.failed_at.iter().filter(|at| now - **at < FLAP_WINDOW).count();
        let state = if failures < PROBATION_THRESHOLD || passing_for >= PROBATION_PERIOD {
            HealthState::Healthy
        } else if failures < FLAPPING_THRESHOLD || passing_for >= FLAPPING_HOLD_DOWN {
            HealthState::Probation
        } else {
            return false;
        };
        let is_changed = self.state != state;
        self.state = state;
        is_changed
    }

    fn record_failure(&mut self, error: CheckError, now: Instant) -> bool {
        self.passing_since = None;
        let is_definitive = error.is_definitive;
        let failure = Failure::from(error);
        if let HealthState::Unhealthy(previous) = &self.state {
            if *previous == failure || !self.can_publish_new_reason(now) {
                return false;
            }
        } else {
            self.failures += 1;
            if !is_definitive && self.failures < FAILURE_THRESHOLD {
                return false;
            }
            self.failures = 0;
            self.failed_at.push_back(now);
            if self.failed_at.len() > FLAPPING_THRESHOLD {
                self.failed_at.pop_front();
            }
        }
        self.state = HealthState::Unhealthy(failure);
        self.reason_published_at = Some(now);
        true
    }

    fn can_publish_new_reason(&self, now: Instant) -> bool {
        let Some(reason_published_at) = self.reason_published_at else { return true };
        let failed_at = self.failed_at.back().copied().unwrap_or(reason_published_at);
        let interval =
            (reason_published_at - failed_at).clamp(MIN_REASON_INTERVAL, MAX_REASON_INTERVAL);
        now - reason_published_at >= interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(reason: &str, is_definitive: bool) -> Result<(), CheckError> {
        Err(CheckError { is_definitive, ..CheckError::new(reason) })
    }

    #[test]
    fn one_transient_failure_does_not_count_and_a_second_check_follows_soon() {
        let mut health = HealthTracker::new(HealthState::Healthy);
        let (now, interval) = (Instant::now(), Duration::from_secs(5));
        assert!(!health.record_result(problem("x", false), now));
        assert_eq!(health.next_check_delay(interval), CONFIRMATION_DELAY);
        assert!(!health.record_result(Ok(()), now));
        assert_eq!(health.next_check_delay(interval), interval);
        assert!(!health.record_result(problem("x", false), now));
        assert!(health.record_result(problem("x", false), now));
        assert_eq!(health.state().unhealthy_reason(), Some("x"));
        assert_eq!(health.next_check_delay(interval), RETRY_INTERVAL);
        assert!(health.record_result(Ok(()), now) && *health.state() == HealthState::Healthy);
        assert!(health.record_result(problem("x", true), now));
    }

    /// Returns the states of a service that repeatedly passes `up` checks and then fails one.
    /// Checks are `step` apart.
    fn states(up: usize, step: Duration) -> Vec<(usize, HealthState)> {
        let (mut health, mut now) = (HealthTracker::new(HealthState::Healthy), Instant::now());
        let mut states = Vec::new();
        for check in 0..20 * (up + 1) {
            let result = if check % (up + 1) == 0 { problem("x", true) } else { Ok(()) };
            if health.record_result(result, now) {
                states.push((check % (up + 1), health.state().clone()));
            }
            now += step;
        }
        states
    }

    #[test]
    fn a_service_that_fails_for_the_third_time_is_on_probation_at_first() {
        let states = states(20, Duration::from_secs(1));
        let when = |state| states.iter().filter(|it| it.1 == state).map(|it| it.0).collect();
        let works: Vec<_> = when(HealthState::Healthy);
        let probation: Vec<_> = when(HealthState::Probation);
        assert_eq!(works, [[1; 2].as_slice(), &[5; 18]].concat());
        assert_eq!(probation, [[1; 7].as_slice(), &[2; 11]].concat());
    }

    #[test]
    fn a_flapping_service_publishes_only_a_few_changes() {
        // The service is up for 0.4 s and down for 0.2 s.
        let states = states(2, Duration::from_millis(200));
        assert_eq!(states.last(), Some(&(0, HealthState::Unhealthy(Failure::new("x")))));
        assert_eq!(states.len(), 2 * FLAPPING_THRESHOLD - 1);
    }

    #[test]
    fn a_failure_long_ago_does_not_count() {
        let (mut health, mut now) = (HealthTracker::new(HealthState::Healthy), Instant::now());
        for _ in 0..9 {
            assert!(health.record_result(problem("x", true), now));
            assert!(health.record_result(Ok(()), now) && *health.state() == HealthState::Healthy);
            now += FLAP_WINDOW / 2;
        }
    }

    #[test]
    fn changes_of_the_reason_are_published_with_backoff() {
        let (mut health, start) = (HealthTracker::new(HealthState::Healthy), Instant::now());
        let told = (0..600).filter(|second| {
            let result = problem(&format!("replication lag is {second} s"), true);
            health.record_result(result, start + Duration::from_secs(*second))
        });
        let told: Vec<_> = told.collect();
        assert_eq!(told[..7], [0, 4, 8, 16, 32, 64, 124]);
        assert_eq!(told.len(), 14);
    }
}
