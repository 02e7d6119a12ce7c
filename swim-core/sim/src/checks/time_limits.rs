//! The time limits of the guarantees, as `CHECKS.md` derives them from the configuration.

use core::time::Duration;

use swim_protocol::Config;

/// The packet loss up to which the ordinary limits apply.
pub(crate) const MAX_LOSS_PERMILLE: u16 = 20;

/// The packet loss up to which [a longer limit](TimeLimits::during_backoff) applies.
pub(crate) const MAX_TOLERATED_LOSS_PERMILLE: u16 = 300;

/// The longest RTT for which any preset is meant.
const MAX_RADIO_RTT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeLimits {
    /// The probe interval, but at least a second. The oracles also pace their checks by it.
    pub interval: Duration,
    /// A longer RTT counts as a fault.
    pub max_rtt: Duration,
    /// The final part of a suspicion, in which a node asks other members about the suspect.
    pub last_chance: Duration,
    /// How long a probe or a sweep that a fault has disrupted can still lead to a suspicion.
    pub recovery: Duration,
    /// Maximum time until a node suspects a crashed member, or a device notices its isolation.
    pub detection: Duration,
    /// Maximum time until a server notices its isolation, whatever its pause tolerance.
    pub step_down: Duration,
    /// Maximum time until a replacement has the ID of a process that is gone, likewise.
    pub takeover: Duration,
    /// Maximum time until a node reports a crashed member as dead.
    pub report: Duration,
    /// Replaces the other limits for a crash while a relay sends no nacks.
    pub unwitnessed_report: Duration,
    /// Maximum time from the last fault until all member tables are equal.
    pub convergence: Duration,
    /// How long a congestion backoff can outlast its cause.
    pub backoff_decay: Duration,
}

impl TimeLimits {
    pub fn new(config: &Config) -> Self {
        // The return time and `paused_process_timeout` do not shrink with faster settings.
        let interval = config.probe_interval.max(Config::lan().probe_interval);
        let tolerance = config.pause_tolerance.max(Config::local().pause_tolerance);
        let lost_contact = lost_contact_time(config).max(lost_contact_time(&Config::lan()));
        let detection = lost_contact + 15 * interval;
        let by_preset = server_lost_contact_time(config).max(lost_contact_time(&Config::lan()));
        let step_down = by_preset + 15 * interval;
        Self {
            interval,
            max_rtt: config.probe_timeout.min(MAX_RADIO_RTT),
            last_chance: tolerance * 3 / 5,
            recovery: 8 * interval,
            detection,
            step_down,
            takeover: step_down + (6 * by_preset).max(Duration::from_secs(120)),
            report: detection.saturating_add(config.isolation_timeout.max(4 * tolerance)),
            unwitnessed_report: 3_600 * interval,
            convergence: 12 * lost_contact.max(config.reconnect_interval),
            backoff_decay: 384 * interval,
        }
    }

    /// Returns the limits for a cluster whose nodes may have backed off.
    pub fn during_backoff(self) -> Self {
        let report = self.report + 65 * self.interval;
        // The last stage of a probe, and the last-chance pings, take up to two ack timeouts.
        let extension = 13 * self.interval;
        Self {
            last_chance: self.last_chance + extension,
            recovery: self.recovery + extension,
            detection: report,
            report,
            ..self
        }
    }

    /// Returns by how much event loops lengthen the limits for a crash if they are blocked for up
    /// to `blocked_time` at a time.
    pub fn slowdown(self, blocked_time: Duration) -> f64 {
        // Each stall advances a node's timers by about a quarter of a probe interval.
        (4.0 * blocked_time.div_duration_f64(self.interval)).max(1.0)
    }
}

/// Returns after how long without a response a node has lost contact.
pub(crate) fn lost_contact_time(config: &Config) -> Duration {
    (2 * config.pause_tolerance).max(10 * config.probe_interval)
}

/// Like [`lost_contact_time`], for a server.
pub(crate) fn server_lost_contact_time(config: &Config) -> Duration {
    let tolerance = config.pause_tolerance.min(config.tuning_values().preset_pause_tolerance);
    lost_contact_time(&config.with_pause_tolerance(tolerance))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_are_those_of_the_specification() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
        let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
        let (specification, summary) = (read("CHECKS.md"), read("../../docs/guarantees.md"));
        for fast in [Config::lan_fast(), Config::local()] {
            let columns = [Config::lan(), fast, Config::wan(), Config::radio()];
            let columns = columns.map(|it| TimeLimits::new(&it));
            let rows = [
                ("| last-chance time |", columns.map(|it| it.last_chance)),
                ("| recovery time |", columns.map(|it| it.recovery)),
                ("| detection limit |", columns.map(|it| it.detection)),
                ("| step-down limit |", columns.map(|it| it.step_down)),
                ("| takeover limit |", columns.map(|it| it.takeover)),
                ("| report limit |", columns.map(|it| it.report)),
                ("| report limit during a backoff |", columns.map(|it| it.during_backoff().report)),
                ("| report limit without nacks |", columns.map(|it| it.unwitnessed_report)),
                ("| convergence limit |", columns.map(|it| it.convergence)),
            ];
            for (name, times) in rows {
                let row = specification.lines().find(|line| line.starts_with(name)).expect(name);
                let repeated = summary.lines().find(|line| line.starts_with(name));
                let cells = times.map(|time| format!(" {} s |", time.as_secs_f64())).concat();
                for row in std::iter::once(row).chain(repeated) {
                    assert!(row.replace(',', "").ends_with(&cells), "{row} should end in {cells}");
                }
            }
        }
    }
}
