//! Periodic samples of the traffic counters, used to compute the traffic in a recent time window.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The longest time window for which an agent can report its traffic.
pub const MAX_TRAFFIC_WINDOW: Duration = Duration::from_secs(600);
/// The capacity of the log: one sample per second for the longest window, plus a few spare. A new
/// sample evicts the oldest.
const MAX_SAMPLES: usize = MAX_TRAFFIC_WINDOW.as_secs() as usize + 8;

/// The packets and bytes that an agent has sent. Byte counts cover only the UDP payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficCounters {
    pub membership_packets: u64,
    pub membership_bytes: u64,
    pub layer_packets: u64,
    pub layer_bytes: u64,
}

/// The most recent traffic samples, oldest first.
pub struct TrafficLog(VecDeque<Sample>);

#[derive(Clone, Copy, Default)]
struct Sample {
    at_ms: u64,
    totals: TrafficCounters,
}

impl Default for TrafficLog {
    /// Creates a log with an all-zero sample at startup time.
    fn default() -> Self {
        Self(VecDeque::from([Sample::default()]))
    }
}

impl TrafficLog {
    pub fn push(&mut self, totals: TrafficCounters, now_ms: u64) {
        if self.0.len() == MAX_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(Sample { at_ms: now_ms, totals });
    }

    /// Returns the traffic in the last `window_ms` milliseconds, or since the oldest sample if the
    /// log is shorter. `totals` are the current counter values.
    pub fn traffic_in_window(
        &self,
        window_ms: u64,
        totals: TrafficCounters,
        now_ms: u64,
    ) -> TrafficCounters {
        let start_ms = now_ms.saturating_sub(window_ms);
        let next = self.0.partition_point(|sample| sample.at_ms <= start_ms);
        let before = self.0[next.saturating_sub(1)];
        let after = self.0.get(next).copied().unwrap_or(Sample { at_ms: now_ms, totals });
        // Interpolate, because the samples around the start of the window are far apart if the
        // process was suspended.
        let gap_ms = after.at_ms.saturating_sub(before.at_ms).max(1);
        let fraction = (start_ms.saturating_sub(before.at_ms) as f64 / gap_ms as f64).min(1.0);
        let step = after.totals.saturating_sub(before.totals);
        totals.saturating_sub(before.totals).saturating_sub(step.scaled(fraction))
    }
}

impl TrafficCounters {
    fn saturating_sub(self, earlier: Self) -> Self {
        Self {
            membership_packets: self.membership_packets.saturating_sub(earlier.membership_packets),
            membership_bytes: self.membership_bytes.saturating_sub(earlier.membership_bytes),
            layer_packets: self.layer_packets.saturating_sub(earlier.layer_packets),
            layer_bytes: self.layer_bytes.saturating_sub(earlier.layer_bytes),
        }
    }

    fn scaled(self, factor: f64) -> Self {
        Self {
            membership_packets: (self.membership_packets as f64 * factor).round() as u64,
            membership_bytes: (self.membership_bytes as f64 * factor).round() as u64,
            layer_packets: (self.layer_packets as f64 * factor).round() as u64,
            layer_bytes: (self.layer_bytes as f64 * factor).round() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packets(count: u64) -> TrafficCounters {
        TrafficCounters {
            membership_packets: count,
            membership_bytes: count * 30,
            ..TrafficCounters::default()
        }
    }

    #[test]
    fn a_young_agent_reports_all_that_it_has_sent() {
        let mut log = TrafficLog::default();
        assert_eq!(log.traffic_in_window(60_000, packets(3), 0), packets(3));
        log.push(packets(40), 1_000);
        assert_eq!(log.traffic_in_window(60_000, packets(41), 1_500), packets(41));
    }

    #[test]
    fn a_full_log_covers_the_longest_window() {
        let mut log = TrafficLog::default();
        for second in 1..=2_000 {
            log.push(packets(second * 2), second * 1_000);
        }
        assert_eq!(log.0.len(), MAX_SAMPLES);
        assert_eq!(log.traffic_in_window(600_000, packets(4_001), 2_000_500), packets(1_200));
        assert_eq!(log.traffic_in_window(u64::MAX, packets(4_001), 2_000_500), packets(1_215));
    }

    #[test]
    fn traffic_before_a_long_pause_does_not_count() {
        let mut log = TrafficLog::default();
        log.push(packets(1_000), 10_000);
        assert_eq!(log.traffic_in_window(10_000, packets(1_010), 110_000), packets(1));
    }
}
