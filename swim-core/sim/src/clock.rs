//! The clock of one process, with a random epoch and drift.

use core::time::Duration;

use swim_protocol::Instant;

const MILLION: u64 = 1_000_000;

/// Converts between the time of the simulation and the time of one process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    /// The time of the process at the start of the simulation, in microseconds.
    epoch: u64,
    /// Microseconds of the process per simulated second.
    rate: u64,
    /// The latest time that it showed before it jumped back.
    latest: Instant,
}

impl Clock {
    /// A clock that starts at `epoch` microseconds and is fast by `drift_ppm`.
    pub fn new(epoch: u64, drift_ppm: i32) -> Self {
        Self { epoch, rate: MILLION.saturating_add_signed(drift_ppm.into()), latest: Instant::ZERO }
    }

    /// Jumps ahead.
    pub fn step_ahead(&mut self, by: Duration) {
        self.epoch += by.as_micros() as u64;
    }

    /// Jumps back at the simulated time `at`, at most to zero.
    pub fn step_back(&mut self, by: Duration, at: Instant) {
        self.latest = self.latest.max(self.local(at));
        self.epoch = self.epoch.saturating_sub(by.as_micros() as u64);
    }

    /// Whether it has jumped back, and has not caught up at the simulated time `at`.
    pub fn is_behind(self, at: Instant) -> bool {
        self.local(at) < self.latest
    }

    /// The time of the process at the simulated time `at`.
    pub fn local(self, at: Instant) -> Instant {
        Instant::from_micros(self.epoch + scaled(at.as_micros(), self.rate, MILLION))
    }

    /// The first simulated time at which the time of the process is `local` or later.
    pub fn moment(self, local: Instant) -> Instant {
        let shown = local.as_micros().saturating_sub(self.epoch);
        let mut at = Instant::from_micros(scaled(shown, MILLION, self.rate));
        while self.local(at) < local {
            at = Instant::from_micros(at.as_micros() + 1);
        }
        at
    }
}

fn scaled(micros: u64, numerator: u64, denominator: u64) -> u64 {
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
            let clock = Clock::new(123_456_789, drift_ppm);
            for deadline in (123_456_789..).step_by(9_973_421).take(500).map(Instant::from_micros) {
                let at = clock.moment(deadline);
                assert!(clock.local(at) >= deadline);
                let just_before = Instant::from_micros(at.as_micros().saturating_sub(1));
                assert!(at == Instant::ZERO || clock.local(just_before) < deadline);
            }
        }
    }
}
