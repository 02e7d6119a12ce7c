//! How long a suspect has to refute: the formula of Lifeguard (section IV-B, "LHA-Suspicion") with
//! the minimum of R6, which leaves time for the last pings (R8).

use crate::time::Duration;

/// Number of pings to a suspect before it is declared dead (R8). At 30 % loss in each direction, a
/// live member misses all ten once in a thousand cases; it would miss six once in sixty.
pub(crate) const VERIFICATION_PINGS: u8 = 10;
/// Minimum time between two of these pings.
const VERIFICATION_SPACING_MIN: Duration = Duration::from_millis(20);
/// Minimum wait for a process that has paused while its host answers (R14).
const PAUSED_WAIT_MIN: Duration = Duration::from_secs(10);
/// The wait in sixteenths of the minimum, for 0, 1, 2 and 3 confirmations: Lifeguard's formula with
/// max = 4 min and K = 3, in integers.
const WAIT_SIXTEENTHS: [u32; 4] = [64, 40, 26, 16];

/// The minimum time that a suspect has to refute, even with many accusers (R6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinSuspicion {
    /// The tolerated pause, and a margin for slow answers.
    pub wait_min: Duration,
    /// The current timeout of an answer.
    pub answer_timeout: Duration,
}

impl MinSuspicion {
    /// The tolerated pause, plus three times the excess of the answer timeout over its minimum.
    pub fn new(
        tolerance: Duration,
        answer_timeout: Duration,
        answer_timeout_min: Duration,
    ) -> Self {
        let slow = answer_timeout.saturating_sub(answer_timeout_min).times(3);
        Self { wait_min: tolerance.saturating_add(slow), answer_timeout }
    }

    /// The wait with this many `confirmations`: accusers besides the first.
    pub fn wait(&self, confirmations: usize) -> Duration {
        let last = WAIT_SIXTEENTHS.len().saturating_sub(1);
        let sixteenths = WAIT_SIXTEENTHS.get(confirmations.min(last)).copied().unwrap_or(16);
        self.wait_min.times(sixteenths).part(16)
    }

    /// The wait with a single accuser.
    pub fn wait_max(&self) -> Duration {
        self.wait(0)
    }

    /// The wait for a process that has paused while its host answers (R14).
    pub fn wait_paused(&self) -> Duration {
        self.wait_min.max(PAUSED_WAIT_MIN)
    }

    /// Minimum age of the suspicion of a paused process before a reported death is accepted.
    /// Members that do not know of the answer of its host declare the death too early.
    pub fn doubt_paused(&self) -> Duration {
        self.wait_paused().part(3).times(2)
    }

    /// Time between two of the last pings.
    pub fn verification_spacing(&self) -> Duration {
        self.verification_intervals(1)
    }

    /// From the first of the last pings to the death, with time for an answer to the last one.
    pub fn verification_len(&self) -> Duration {
        let intervals = u32::from(VERIFICATION_PINGS).saturating_sub(1);
        self.verification_intervals(intervals).saturating_add(self.answer_timeout)
    }

    /// So many intervals between the last pings. These are spread over half of the minimum, because
    /// the other half may have passed before the suspicion (R13), but not more than an answer
    /// timeout apart.
    fn verification_intervals(&self, intervals: u32) -> Duration {
        let twice_left = self.wait_min.saturating_sub(self.answer_timeout.times(2));
        let even =
            twice_left.times(intervals).part(u32::from(VERIFICATION_PINGS).saturating_mul(2));
        let [least, most] = [VERIFICATION_SPACING_MIN, self.answer_timeout];
        even.min(most.times(intervals)).max(least.times(intervals))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minimum(tolerance_ms: u64, answer_ms: u64) -> MinSuspicion {
        let millis = Duration::from_millis;
        MinSuspicion::new(millis(tolerance_ms), millis(answer_ms), millis(200))
    }

    #[test]
    fn the_wait_falls_from_four_times_the_minimum_to_the_minimum() {
        let waits = [0, 1, 2, 3, 9].map(|c| minimum(1_600, 200).wait(c).as_millis());
        assert_eq!(waits, [6_400, 4_000, 2_600, 1_600, 1_600]);
        for (confirmations, wait) in [0.0f64, 1.0, 2.0, 3.0].into_iter().zip(waits) {
            let lifeguard = 6_400.0 - 4_800.0 * (confirmations + 1.0).ln() / 4f64.ln();
            assert!((wait as f64 - lifeguard).abs() <= 26.0, "{wait} {lifeguard}");
        }
    }

    #[test]
    fn slow_answers_raise_the_minimum() {
        assert_eq!(minimum(1_500, 200).wait_min, Duration::from_millis(1_500));
        assert_eq!(minimum(1_500, 500).wait_min, Duration::from_millis(2_400));
        assert_eq!(minimum(1_500, 100).wait_min, Duration::from_millis(1_500));
    }

    #[test]
    fn the_last_pings_fit_into_the_shortest_wait_with_time_for_an_answer() {
        for (tolerance, answer) in [(500, 200), (1_500, 200), (2_500, 200), (1_500, 900), (30, 200)]
        {
            let minimum = minimum(tolerance, answer);
            let spacing = minimum.verification_spacing();
            assert!(spacing >= VERIFICATION_SPACING_MIN && spacing <= minimum.answer_timeout);
            assert_eq!(
                minimum.verification_len(),
                spacing.times(9).saturating_add(minimum.answer_timeout)
            );
            if tolerance >= 500 {
                assert!(minimum.verification_len() <= minimum.wait_min, "{minimum:?}");
            }
        }
    }
}
