//! Suspicion timeouts: how long a suspect has to refute before it is declared dead.
//!
//! The timeouts follow Lifeguard's formula (section IV-B, "LHA-Suspicion"), with a minimum
//! that leaves time for the verification pings.

use crate::time::Duration;

use super::ValidatedConfig;

/// The number of verification pings sent to a suspect before it is declared dead. At 30%
/// packet loss in each direction, ten pings to a live member all fail once in a thousand cases,
/// whereas six would all fail once in sixty.
pub(crate) const VERIFICATION_PINGS: u8 = 10;
/// The suspicion timeout for 0, 1, 2 and 3 confirmations, in sixteenths of the minimum timeout.
/// This is Lifeguard's formula in integer form, with `max = 4 × min` and `K = 3`.
const TIMEOUT_SIXTEENTHS: [u32; 4] = [64, 40, 26, 16];

/// The timeouts of one suspicion, which all derive from the minimum time that a suspect has to
/// refute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SuspicionTimeouts {
    /// The suspicion timeout once many members have confirmed the suspicion: the pause tolerance
    /// plus a margin for slow acks.
    pub min_timeout: Duration,
    /// The current ack timeout.
    pub ack_timeout: Duration,
}

impl SuspicionTimeouts {
    /// Creates the timeouts for a suspect. The minimum suspicion timeout is `tolerance` plus a
    /// margin for slow acks. The margin is three times the amount by which the ack timeout exceeds
    /// its lower bound.
    pub fn new(tolerance: Duration, ack_timeout: Duration, min_ack_timeout: Duration) -> Self {
        let margin = ack_timeout.saturating_sub(min_ack_timeout).saturating_mul(3);
        Self { min_timeout: tolerance.saturating_add(margin), ack_timeout }
    }

    /// Returns the suspicion timeout for the given number of `confirmations`, which are the
    /// accusers after the first.
    pub fn timeout(&self, confirmations: usize) -> Duration {
        let last = TIMEOUT_SIXTEENTHS.len().saturating_sub(1);
        let sixteenths = TIMEOUT_SIXTEENTHS.get(confirmations.min(last)).copied().unwrap_or(16);
        self.min_timeout.saturating_mul(sixteenths).div_by(16)
    }

    /// Returns the suspicion timeout for a paused process whose host still responds.
    pub fn paused_process_timeout(&self, config: &ValidatedConfig) -> Duration {
        self.min_timeout.max(config.paused_process_timeout)
    }

    /// Returns how long a member whose process is paused must remain a suspect before gossip that
    /// declares it dead is accepted. Members that are unaware of the pause declare the process dead
    /// too early, so their reports must wait.
    pub fn min_suspicion_time_if_paused(&self, config: &ValidatedConfig) -> Duration {
        self.paused_process_timeout(config).div_by(3).saturating_mul(2)
    }

    /// Returns the time between two verification pings.
    pub fn verification_ping_interval(&self, config: &ValidatedConfig) -> Duration {
        self.sum_of_ping_intervals(1, config)
    }

    /// Returns the time from the first verification ping until the suspect is declared dead,
    /// including the wait for an ack to the last ping.
    pub fn verification_duration(&self, config: &ValidatedConfig) -> Duration {
        let intervals = u32::from(VERIFICATION_PINGS).saturating_sub(1);
        self.sum_of_ping_intervals(intervals, config).saturating_add(self.ack_timeout)
    }

    /// Returns the total length of `intervals` gaps between verification pings.
    ///
    /// The verification pings are spread over only half of the minimum timeout, because the other
    /// half may have elapsed before the suspicion began (silence credit). Consecutive pings are
    /// never more than one ack timeout apart.
    fn sum_of_ping_intervals(&self, intervals: u32, config: &ValidatedConfig) -> Duration {
        let twice_left = self.min_timeout.saturating_sub(self.ack_timeout.saturating_mul(2));
        let even = twice_left
            .saturating_mul(intervals)
            .div_by(u32::from(VERIFICATION_PINGS).saturating_mul(2));
        let [min_spacing, max_spacing] = [config.scaled.min_verification_spacing, self.ack_timeout];
        even.min(max_spacing.saturating_mul(intervals)).max(min_spacing.saturating_mul(intervals))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minimum(tolerance_ms: u64, ack_ms: u64) -> SuspicionTimeouts {
        let millis = Duration::from_millis;
        SuspicionTimeouts::new(millis(tolerance_ms), millis(ack_ms), millis(200))
    }

    #[test]
    fn the_timeout_falls_from_four_times_the_minimum_to_the_minimum() {
        let waits = [0, 1, 2, 3, 9].map(|c| minimum(1_600, 200).timeout(c).as_millis());
        assert_eq!(waits, [6_400, 4_000, 2_600, 1_600, 1_600]);
        for (confirmations, timeout) in [0.0f64, 1.0, 2.0, 3.0].into_iter().zip(waits) {
            let lifeguard = 6_400.0 - 4_800.0 * (confirmations + 1.0).ln() / 4f64.ln();
            assert!((timeout as f64 - lifeguard).abs() <= 26.0, "{timeout} {lifeguard}");
        }
    }

    #[test]
    fn slow_acks_raise_the_minimum() {
        assert_eq!(minimum(1_500, 200).min_timeout, Duration::from_millis(1_500));
        assert_eq!(minimum(1_500, 500).min_timeout, Duration::from_millis(2_400));
        assert_eq!(minimum(1_500, 100).min_timeout, Duration::from_millis(1_500));
    }

    #[test]
    fn the_verification_pings_and_the_last_ack_fit_in_the_minimum_timeout() {
        let config = &crate::Config::lan().validate().unwrap();
        for (tolerance, ack) in [(500, 200), (1_500, 200), (2_500, 200), (1_500, 900), (30, 200)] {
            let minimum = minimum(tolerance, ack);
            let spacing = minimum.verification_ping_interval(config);
            assert!(
                spacing >= config.scaled.min_verification_spacing && spacing <= minimum.ack_timeout
            );
            assert_eq!(
                minimum.verification_duration(config),
                spacing.saturating_mul(9).saturating_add(minimum.ack_timeout)
            );
            if tolerance >= 500 {
                assert!(
                    minimum.verification_duration(config) <= minimum.min_timeout,
                    "{minimum:?}"
                );
            }
        }
    }
}
