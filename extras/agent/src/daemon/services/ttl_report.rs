//! The status that an application reports for a TTL check, and the expiry of that status.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_cluster::services::CheckStatus;
use tokio::time::Instant;

use super::check_error::sanitize_reason;
use crate::unix_time::duration_to_ms;

/// The maximum time between two tests of whether a TTL report has expired or has new output to
/// publish.
pub const UPDATE_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between published updates that change only the output, because some
/// applications include a timestamp in every report.
const OUTPUT_PUBLISH_INTERVAL: Duration = Duration::from_secs(60);
/// The check output after the TTL has expired, with Consul's wording.
const EXPIRED_OUTPUT: &str = "TTL expired";

/// The latest status that an application has reported for a TTL check.
#[derive(Clone, Debug)]
pub struct TtlReport {
    status: CheckStatus,
    output: String,
    expires_at: Instant,
    /// The output that other members see, and the time of the last update that changed only the
    /// output.
    published_output: String,
    published_at: Option<Instant>,
    /// When the application last reported a status other than critical.
    last_healthy_at: Option<Instant>,
}

/// A TTL report as saved in the data directory. Without it, the service would be unhealthy
/// after every restart of the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTtlReport {
    status: CheckStatus,
    output: String,
    expires_unix_ms: u64,
}

impl TtlReport {
    /// Creates the initial report for a check that has not received an update yet.
    pub fn new(status: CheckStatus, ttl: Duration, now: Instant) -> Self {
        Self {
            status,
            output: String::new(),
            expires_at: now + ttl,
            published_output: String::new(),
            published_at: None,
            last_healthy_at: None,
        }
    }

    /// Restores a report that was saved by the previous run of the agent.
    pub fn from_saved(
        saved: &SavedTtlReport,
        ttl: Duration,
        now: Instant,
        now_unix_ms: u64,
    ) -> Self {
        // Cap the remaining time at the TTL, because the system clock may have been set back.
        let remaining =
            Duration::from_millis(saved.expires_unix_ms.saturating_sub(now_unix_ms)).min(ttl);
        let output = sanitize_reason(&saved.output);
        Self { published_output: output.clone(), output, ..Self::new(saved.status, remaining, now) }
    }

    /// Converts the report to its saved form. If the agent itself detected a `failure`, the report
    /// is saved as critical, because a restarted agent could not detect that failure again.
    pub fn to_saved(
        &self,
        failure: Option<&str>,
        now: Instant,
        now_unix_ms: u64,
    ) -> SavedTtlReport {
        SavedTtlReport {
            status: failure.map_or(self.status, |_| CheckStatus::Critical),
            output: failure.unwrap_or(&self.output).to_owned(),
            expires_unix_ms: now_unix_ms + duration_to_ms(self.expires_at - now),
        }
    }

    /// Restarts the expiry timer after the check's TTL has changed.
    pub fn reset_ttl(&mut self, ttl: Duration, now: Instant) {
        self.expires_at = now + ttl;
    }

    /// Records an update from the application. Returns `true` if the status has changed.
    pub fn record(
        &mut self,
        status: CheckStatus,
        output: &str,
        ttl: Duration,
        now: Instant,
    ) -> bool {
        self.expires_at = now + ttl;
        if status != CheckStatus::Critical {
            self.last_healthy_at = Some(now);
        }
        let is_changed = self.set_status(status, sanitize_reason(output));
        self.expire_and_publish_output(now);
        is_changed
    }

    /// Expires the report if its TTL has passed, and publishes changed output if the rate limit
    /// allows.
    pub fn expire_and_publish_output(&mut self, now: Instant) {
        if now >= self.expires_at {
            self.set_status(CheckStatus::Critical, EXPIRED_OUTPUT.to_owned());
        }
        let is_due = self.published_at.is_none_or(|at| now - at >= OUTPUT_PUBLISH_INTERVAL);
        if is_due && self.published_output != self.output {
            self.published_output.clone_from(&self.output);
            self.published_at = Some(now);
        }
    }

    /// Returns the time until [`Self::expire_and_publish_output`] should be called again.
    pub fn next_update_delay(&self, ttl: Duration, now: Instant) -> Duration {
        // After expiry, a new report can arrive at any time and then lasts for `ttl`.
        let remaining = if now < self.expires_at { self.expires_at - now } else { ttl };
        remaining.min(UPDATE_INTERVAL)
    }

    pub fn status(&self) -> CheckStatus {
        self.status
    }

    pub fn output(&self) -> &str {
        &self.output
    }

    /// Returns the output that other members see.
    pub fn published_output(&self) -> &str {
        &self.published_output
    }

    /// Returns `true` if the status is critical and no other status was reported within the last
    /// update interval.
    pub fn is_persistently_critical(&self, now: Instant) -> bool {
        let was_healthy = self.last_healthy_at.is_some_and(|at| now - at <= UPDATE_INTERVAL);
        self.status == CheckStatus::Critical && !was_healthy
    }

    /// Sets the status and output, and returns `true` if the status has changed.
    fn set_status(&mut self, status: CheckStatus, output: String) -> bool {
        let is_changed = self.status != status;
        if is_changed {
            self.published_output.clone_from(&output);
        }
        self.status = status;
        self.output = output;
        is_changed
    }
}

#[cfg(test)]
mod tests {
    use swim_cluster::services::CheckStatus::{Critical, Passing};

    use super::*;

    const TTL: Duration = Duration::from_secs(10);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_report_is_valid_for_its_ttl() {
        let start = Instant::now();
        let mut report = TtlReport::new(Critical, TTL, start);
        assert!(report.record(Passing, "fine", TTL, start));
        report.expire_and_publish_output(start + SECOND * 9);
        assert_eq!(report.status(), Passing);
        assert_eq!(report.next_update_delay(TTL, start + SECOND * 9), SECOND);
        report.expire_and_publish_output(start + TTL);
        assert_eq!((report.status(), report.published_output()), (Critical, EXPIRED_OUTPUT));
    }

    #[test]
    fn changed_output_is_published_once_a_minute_and_the_latest_wins() {
        let start = Instant::now();
        let ttl = Duration::from_secs(3_600);
        let mut report = TtlReport::new(Critical, ttl, start);
        let mut told = Vec::new();
        for second in 0..200 {
            if second < 100 {
                report.record(Passing, &second.to_string(), ttl, start + SECOND * second);
            }
            report.expire_and_publish_output(start + SECOND * second);
            told.push(report.published_output().to_owned());
        }
        told.dedup();
        assert_eq!(told, ["0", "1", "61", "99"]);
    }

    #[test]
    fn a_saved_report_lasts_for_its_remaining_ttl_and_never_longer() {
        let now = Instant::now();
        let saved = TtlReport::new(Passing, TTL, now).to_saved(None, now, 100_000);
        for (restart_unix_ms, seconds) in [(104_000, 6), (200_000, 0), (0, 10)] {
            let report = TtlReport::from_saved(&saved, TTL, now, restart_unix_ms);
            assert_eq!(report.expires_at, now + SECOND * seconds);
        }
    }
}
