//! Serf's Lamport clocks: each message has a later time than those that its sender knew.

/// The latest time to which one message can move a clock. Near the end of its range, a clock would
/// soon begin again at zero.
const JUMP_MAX: u64 = 1 << 62;
/// How far one message can move a clock that is at this time or later.
const STEP_MAX: u64 = 1 << 32;

/// A Lamport clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock(pub u64);

impl Default for Clock {
    fn default() -> Self {
        Self(1)
    }
}

impl Clock {
    /// Another member has sent something at this time. Returns false if that cannot be.
    pub(crate) fn witness(&mut self, time: u64) -> bool {
        self.witness_present(time.saturating_add(1))
    }

    /// The clock of another member. Returns false if it cannot be right.
    pub(crate) fn witness_present(&mut self, time: u64) -> bool {
        let is_possible = time <= self.0.max(JUMP_MAX).saturating_add(STEP_MAX);
        if is_possible {
            self.0 = self.0.max(time);
        }
        is_possible
    }
}
