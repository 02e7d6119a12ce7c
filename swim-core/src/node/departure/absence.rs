//! Stale rows after a long absence: a stall, a sleep, or the time between a leave and a rejoin.
//!
//! Members can die or leave during an absence. Their rows would then revive them at every node that
//! lacks the tombstone, because it has expired or the node has joined since. So a node that returns
//! marks its rows as *stale*, and does not pass a row on until the member responds or a peer's
//! table lists it. An absence goes unnoticed if the driver's clock stops, as in a system suspend.
//!
//! Rule in `PROTOCOL.md`: **Stale rows**.

use crate::address::Address;
use crate::node::Core;
use crate::storage::Storage;
use crate::time::{CompactDuration, Instant};

/// How long this node has been away.
pub(crate) struct Absence {
    /// The time of the latest input that this node handled as an awake member.
    present_at: Instant,
    /// How long this node has slept in total since it last marked its rows as stale.
    slept: CompactDuration,
}

impl Absence {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { present_at: now, slept: CompactDuration::ZERO }
    }

    /// Records an input of an awake member. Returns whether it ends a long absence.
    pub(crate) fn record_input(&mut self, core: &Core<impl Address, impl Storage>) -> bool {
        let absence = core.now.compact_since(core::mem::replace(&mut self.present_at, core.now));
        // An idle node has an input in every probe interval, so the limit is rarely needed.
        let excess = absence.saturating_sub(core.config.probe_interval);
        !excess.is_zero() && excess > core.silence_timeout().min(max_excused_sleep(core))
    }

    /// Counts the sleep that has just ended, and returns whether the sleeps add up to a long
    /// absence. A device that sleeps often cannot afford a sweep each time, but needs one
    /// eventually, because its probes may never have time to fail.
    pub(crate) fn record_sleep(&mut self, core: &Core<impl Address, impl Storage>) -> bool {
        self.slept = self.slept.saturating_add(core.now.compact_since(self.present_at));
        self.present_at = core.now;
        self.slept > max_excused_sleep(core)
    }
}

/// Returns the longest absence that leaves half of a tombstone's life to learn of it.
fn max_excused_sleep(core: &Core<impl Address, impl Storage>) -> CompactDuration {
    core.tombstone_timeout().divided_by(2)
}
