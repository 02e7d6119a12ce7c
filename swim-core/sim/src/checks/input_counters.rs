//! Counts a node's inputs, to find timer loops and to decide when its table is checked.

use swim_protocol::{Instant, Lifecycle};

use crate::scenario::SimNode;
use crate::violation::Violation;

/// Maximum number of timeouts at a single instant. Exceeding it is reported as an endless timer
/// loop.
const MAX_TIMEOUTS_PER_INSTANT: u32 = 64;

#[derive(Debug, Default)]
pub(super) struct InputCounters {
    last_timeout_at: Instant,
    timeouts_at_instant: u32,
    rows_removed: u64,
    inputs_since_table_check: usize,
}

impl InputCounters {
    pub fn record_start(&mut self) {
        self.rows_removed = 0;
    }

    /// Counts a timeout handled at `now`, and fails if there are too many at the same instant.
    pub fn check_for_timer_loop(&mut self, now: Instant) -> Result<(), Violation> {
        self.timeouts_at_instant =
            if self.last_timeout_at == now { self.timeouts_at_instant + 1 } else { 1 };
        self.last_timeout_at = now;
        if self.timeouts_at_instant > MAX_TIMEOUTS_PER_INSTANT {
            Err(Violation::TimerLoop)
        } else {
            Ok(())
        }
    }

    /// Returns whether any rows were removed from the member table since the last call.
    pub fn take_rows_removed_flag(&mut self, node: &SimNode) -> bool {
        let stats = node.stats().widened();
        let rows_removed = stats.reaped + stats.evicted + stats.members_replaced;
        let has_lost_id = node.lifecycle() == Lifecycle::IdLost;
        core::mem::replace(&mut self.rows_removed, rows_removed) != rows_removed || has_lost_id
    }

    /// Counts an input, and returns whether a full check of the member table is due. The number of
    /// inputs between checks is `inputs_per_row` times the number of live members, so larger tables
    /// do not raise the average cost per input.
    pub fn is_table_check_due(&mut self, node: Option<&SimNode>, inputs_per_row: usize) -> bool {
        let cost = node.map_or(0, |node| node.live_count() * inputs_per_row);
        self.inputs_since_table_check += 1;
        let is_due = self.inputs_since_table_check >= cost;
        if is_due {
            self.inputs_since_table_check = 0;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_deadlines_are_detected() {
        let mut counters = InputCounters::default();
        let now = Instant::from_secs(1);
        for _ in 0..MAX_TIMEOUTS_PER_INSTANT {
            assert_eq!(counters.check_for_timer_loop(now), Ok(()));
        }
        assert_eq!(counters.check_for_timer_loop(now), Err(Violation::TimerLoop));
        assert_eq!(counters.check_for_timer_loop(Instant::from_secs(2)), Ok(()));
    }
}
