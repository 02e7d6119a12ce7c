//! Event loops that keep running late.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::Instant;

/// An event loop that is blocked and free in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateLoop {
    /// How long the loop is blocked in each cycle.
    pub blocked_millis: u32,
    /// How long it then runs on time. With 0, it runs once per cycle, like a fixed tick.
    pub free_millis: u32,
    /// Shifts the cycle. Containers on one throttled machine have the same phase.
    pub phase_millis: u32,
    /// When the loop reads the packets that arrive while it is blocked.
    pub reads: ReadOrder,
}

/// When a [`LateLoop`] reads its packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadOrder {
    /// On arrival, so only the timers are late.
    AtOnce,
    /// Before it runs the overdue timers.
    BeforeTimers,
    /// After it has run the overdue timers.
    AfterTimers,
}

impl LateLoop {
    pub(crate) fn blocked_time(self) -> Duration {
        Duration::from_millis(self.blocked_millis.into())
    }

    /// Returns the first time from `at` on when the loop is not blocked.
    pub(crate) fn next_run(self, at: Instant) -> Instant {
        let [blocked, free, phase] = [self.blocked_millis, self.free_millis, self.phase_millis]
            .map(|millis| u64::from(millis) * 1_000);
        let cycle = (blocked + free).max(1);
        let position = (at.as_micros() + phase) % cycle;
        if position <= free { at } else { at + Duration::from_micros(cycle - position) }
    }

    /// Returns whether a packet that arrives `at` this time waits in the socket.
    pub(crate) fn delays_packet(self, at: Instant) -> bool {
        self.reads != ReadOrder::AtOnce && self.next_run(at) > at
    }
}
