//! Samples of the traffic counters, from which the traffic in a recent window follows.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The longest window for which an agent knows its traffic.
pub const MAX_TRAFFIC_WINDOW: Duration = Duration::from_secs(600);
/// One sample a second for the longest window, and a few to spare. A new one replaces the oldest.
const MAX_SAMPLES: usize = MAX_TRAFFIC_WINDOW.as_secs() as usize + 8;

/// What an agent has sent. Bytes are UDP payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub membership_packets: u64,
    pub membership_bytes: u64,
    pub layer_packets: u64,
    pub layer_bytes: u64,
}

/// The latest samples, oldest first.
pub struct TrafficLog(VecDeque<Sample>);

#[derive(Clone, Copy, Default)]
struct Sample {
    at_ms: u64,
    totals: Traffic,
}

impl Default for TrafficLog {
    /// All counters are zero at the start.
    fn default() -> Self {
        Self(VecDeque::from([Sample::default()]))
    }
}

impl TrafficLog {
    pub fn push(&mut self, totals: Traffic, now_ms: u64) {
        if self.0.len() == MAX_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(Sample { at_ms: now_ms, totals });
    }

    /// The traffic in the last `window_ms`, or since the oldest sample. `totals` are the counters
    /// now.
    pub fn recent(&self, window_ms: u64, totals: Traffic, now_ms: u64) -> Traffic {
        let start_ms = now_ms.saturating_sub(window_ms);
        let next = self.0.partition_point(|sample| sample.at_ms <= start_ms);
        let before = self.0[next.saturating_sub(1)];
        let after = self.0.get(next).copied().unwrap_or(Sample { at_ms: now_ms, totals });
        // The samples around the start of the window are far apart if the process was paused.
        let gap_ms = after.at_ms.saturating_sub(before.at_ms).max(1);
        let fraction = (start_ms.saturating_sub(before.at_ms) as f64 / gap_ms as f64).min(1.0);
        let step = after.totals.since(before.totals);
        totals.since(before.totals).since(step.scaled(fraction))
    }
}

impl Traffic {
    fn since(self, earlier: Self) -> Self {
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

    fn packets(count: u64) -> Traffic {
        Traffic { membership_packets: count, membership_bytes: count * 30, ..Traffic::default() }
    }

    #[test]
    fn a_young_agent_reports_all_that_it_has_sent() {
        let mut log = TrafficLog::default();
        assert_eq!(log.recent(60_000, packets(3), 0), packets(3));
        log.push(packets(40), 1_000);
        assert_eq!(log.recent(60_000, packets(41), 1_500), packets(41));
    }

    #[test]
    fn a_full_log_covers_the_longest_window() {
        let mut log = TrafficLog::default();
        for second in 1..=2_000 {
            log.push(packets(second * 2), second * 1_000);
        }
        assert_eq!(log.0.len(), MAX_SAMPLES);
        assert_eq!(log.recent(600_000, packets(4_001), 2_000_500), packets(1_200));
        assert_eq!(log.recent(u64::MAX, packets(4_001), 2_000_500), packets(1_215));
    }

    #[test]
    fn traffic_before_a_long_pause_does_not_count() {
        let mut log = TrafficLog::default();
        log.push(packets(1_000), 10_000);
        assert_eq!(log.recent(10_000, packets(1_010), 110_000), packets(1));
    }
}
