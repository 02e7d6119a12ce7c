//! What a program reports for a check with a time to live.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_services::CheckStatus;
use tokio::time::Instant;

use super::check::short;
use crate::clock::millis;

/// Time between two updates of a report, unless it expires earlier.
pub const UPDATE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two changes of only the output that other members learn of. Some programs have the
/// time of day in each report.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(60);
/// The output after the time to live, in the words of Consul.
const EXPIRED: &str = "TTL expired";

/// The last report of a program.
#[derive(Clone, Debug)]
pub struct Report {
    status: CheckStatus,
    output: String,
    expires_at: Instant,
    /// The output that other members have, and when only that has changed last.
    published_output: String,
    published_at: Option<Instant>,
    /// When a report has said last that the service works.
    worked_at: Option<Instant>,
}

/// A report in `--data-dir`. Without it, the service would fail after each restart of its agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedReport {
    status: CheckStatus,
    output: String,
    expires_unix_ms: u64,
}

impl Report {
    /// That of a check for which the program has not reported yet.
    pub fn new(status: CheckStatus, ttl: Duration, now: Instant) -> Self {
        Self {
            status,
            output: String::new(),
            expires_at: now + ttl,
            published_output: String::new(),
            published_at: None,
            worked_at: None,
        }
    }

    /// That of the last run of the agent.
    pub fn restored(saved: &SavedReport, ttl: Duration, now: Instant, now_unix_ms: u64) -> Self {
        // The clock may have been set back since.
        let rest =
            Duration::from_millis(saved.expires_unix_ms.saturating_sub(now_unix_ms)).min(ttl);
        let output = short(&saved.output);
        Self { published_output: output.clone(), output, ..Self::new(saved.status, rest, now) }
    }

    /// `failure` is what the agent has found itself. Its next run could not find that again.
    pub fn saved(&self, failure: Option<&str>, now: Instant, now_unix_ms: u64) -> SavedReport {
        SavedReport {
            status: failure.map_or(self.status, |_| CheckStatus::Critical),
            output: failure.unwrap_or(&self.output).to_owned(),
            expires_unix_ms: now_unix_ms + millis(self.expires_at - now),
        }
    }

    /// The check has got another time to live, which begins now.
    pub fn restart(&mut self, ttl: Duration, now: Instant) {
        self.expires_at = now + ttl;
    }

    /// Takes over a report of the program. Returns whether the status is another one.
    pub fn note(&mut self, status: CheckStatus, output: &str, ttl: Duration, now: Instant) -> bool {
        self.expires_at = now + ttl;
        if status != CheckStatus::Critical {
            self.worked_at = Some(now);
        }
        let is_changed = self.set(status, short(output));
        self.update(now);
        is_changed
    }

    /// Lets it expire, and makes its output public, if it is time.
    pub fn update(&mut self, now: Instant) {
        if now >= self.expires_at {
            self.set(CheckStatus::Critical, EXPIRED.to_owned());
        }
        let is_due = self.published_at.is_none_or(|at| now - at >= OUTPUT_INTERVAL);
        if is_due && self.published_output != self.output {
            self.published_output.clone_from(&self.output);
            self.published_at = Some(now);
        }
    }

    /// Time until [`update`](Self::update) is due.
    pub fn next_update(&self, ttl: Duration, now: Instant) -> Duration {
        // After it has expired, the next report can come at any time, and lasts for `ttl`.
        let rest = if now < self.expires_at { self.expires_at - now } else { ttl };
        rest.min(UPDATE_INTERVAL)
    }

    pub fn status(&self) -> CheckStatus {
        self.status
    }

    pub fn output(&self) -> &str {
        &self.output
    }

    /// The output for other members.
    pub fn published_output(&self) -> &str {
        &self.published_output
    }

    /// Whether it has failed all the time since the last update.
    pub fn has_kept_failing(&self, now: Instant) -> bool {
        let has_worked = self.worked_at.is_some_and(|at| now - at <= UPDATE_INTERVAL);
        self.status == CheckStatus::Critical && !has_worked
    }

    /// Returns whether the status is another one.
    fn set(&mut self, status: CheckStatus, output: String) -> bool {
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
    use swim_services::CheckStatus::{Critical, Passing};

    use super::*;

    const TTL: Duration = Duration::from_secs(10);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_report_holds_for_its_time_to_live() {
        let start = Instant::now();
        let mut report = Report::new(Critical, TTL, start);
        assert!(report.note(Passing, "fine", TTL, start));
        report.update(start + SECOND * 9);
        assert_eq!(report.status(), Passing);
        assert_eq!(report.next_update(TTL, start + SECOND * 9), SECOND);
        report.update(start + TTL);
        assert_eq!((report.status(), report.published_output()), (Critical, EXPIRED));
    }

    #[test]
    fn others_learn_of_another_output_once_a_minute_and_get_the_last_one() {
        let start = Instant::now();
        let ttl = Duration::from_secs(3_600);
        let mut report = Report::new(Critical, ttl, start);
        let mut told = Vec::new();
        for second in 0..200 {
            if second < 100 {
                report.note(Passing, &second.to_string(), ttl, start + SECOND * second);
            }
            report.update(start + SECOND * second);
            told.push(report.published_output().to_owned());
        }
        told.dedup();
        assert_eq!(told, ["0", "1", "61", "99"]);
    }

    #[test]
    fn a_saved_report_lasts_for_the_rest_of_its_time_and_never_longer() {
        let now = Instant::now();
        let saved = Report::new(Passing, TTL, now).saved(None, now, 100_000);
        for (restart_unix_ms, seconds) in [(104_000, 6), (200_000, 0), (0, 10)] {
            let report = Report::restored(&saved, TTL, now, restart_unix_ms);
            assert_eq!(report.expires_at, now + SECOND * seconds);
        }
    }
}
