//! The simulated clock of one process, with a random offset and drift.

use core::time::Duration;

use swim_protocol::Instant;

const MILLION: u64 = 1_000_000;

/// Converts between simulation time and the local time of one process.
#[derive(Clone, Copy, Debug)]
pub struct DriftingClock {
    /// The local time at the start of the simulation, in microseconds.
    epoch: u64,
    /// The number of local microseconds per simulated second.
    rate: u64,
    /// The latest local time that the clock reached before it jumped backward.
    latest: Instant,
}

impl DriftingClock {
    /// Creates a clock that starts at `epoch` microseconds and runs fast by `drift_ppm` parts per
    /// million.
    pub(crate) fn new(epoch: u64, drift_ppm: i32) -> Self {
        Self { epoch, rate: MILLION.saturating_add_signed(drift_ppm.into()), latest: Instant::ZERO }
    }

    /// Moves the clock forward by `by`.
    pub(crate) fn jump_forward(&mut self, by: Duration) {
        self.epoch += by.as_micros() as u64;
    }

    /// Moves the clock backward by `by` at simulation time `at`. The epoch saturates at zero.
    pub(crate) fn jump_backward(&mut self, by: Duration, at: Instant) {
        self.latest = self.latest.max(self.to_local_time(at));
        self.epoch = self.epoch.saturating_sub(by.as_micros() as u64);
    }

    /// Returns whether the clock has jumped backward and has not yet caught up at simulation time
    /// `at`.
    pub(crate) fn is_catching_up(self, at: Instant) -> bool {
        self.to_local_time(at) < self.latest
    }

    /// Converts the simulation time `at` to the local time of the process.
    pub fn to_local_time(self, at: Instant) -> Instant {
        Instant::from_micros(self.epoch + scale_by_ratio(at.as_micros(), self.rate, MILLION))
    }

    /// Returns the earliest simulation time at which this clock reads `local` or later.
    pub fn to_sim_time(self, local: Instant) -> Instant {
        let shown = local.as_micros().saturating_sub(self.epoch);
        let mut at = Instant::from_micros(scale_by_ratio(shown, MILLION, self.rate));
        while self.to_local_time(at) < local {
            at = Instant::from_micros(at.as_micros() + 1);
        }
        at
    }
}

fn scale_by_ratio(micros: u64, numerator: u64, denominator: u64) -> u64 {
    if numerator == denominator {
        return micros;
    }
    (u128::from(micros) * u128::from(numerator) / u128::from(denominator)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_drift_never_triggers_a_deadline_early() {
        for drift_ppm in [-100_000, -37, 0, 37, 100_000] {
            let clock = DriftingClock::new(123_456_789, drift_ppm);
            for deadline in (123_456_789..).step_by(9_973_421).take(500).map(Instant::from_micros) {
                let at = clock.to_sim_time(deadline);
                assert!(clock.to_local_time(at) >= deadline);
                let just_before = Instant::from_micros(at.as_micros().saturating_sub(1));
                assert!(at == Instant::ZERO || clock.to_local_time(just_before) < deadline);
            }
        }
    }
}
