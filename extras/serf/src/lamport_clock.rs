//! Serf's Lamport clocks. A member gives each message a timestamp later than that of every message
//! it has seen.

/// The Lamport time up to which a single message can advance a clock freely. Beyond this time, the
/// size of each jump is limited. Without the limit, a forged message could move a clock close to
/// `u64::MAX`, where the clock would soon wrap around to zero.
const MAX_JUMP_TIME: u64 = 1 << 62;
/// Beyond [`MAX_JUMP_TIME`], the maximum amount by which a single message can advance a clock.
const MAX_STEP: u64 = 1 << 32;

/// A Lamport clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LamportClock(pub u64);

impl Default for LamportClock {
    fn default() -> Self {
        Self(1)
    }
}

impl LamportClock {
    /// Advances the clock past the timestamp of a message. Returns `false`, leaving the clock
    /// unchanged, if the timestamp is implausibly far ahead.
    pub(crate) fn witness(&mut self, time: u64) -> bool {
        self.witness_remote_clock(time.saturating_add(1))
    }

    /// Advances the clock to the current time of another member's clock. Returns `false`, leaving
    /// the clock unchanged, if that time is implausibly far ahead.
    pub(crate) fn witness_remote_clock(&mut self, time: u64) -> bool {
        let is_plausible = time <= self.0.max(MAX_JUMP_TIME).saturating_add(MAX_STEP);
        if is_plausible {
            self.0 = self.0.max(time);
        }
        is_plausible
    }
}
