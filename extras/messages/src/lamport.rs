//! The logical clock that orders broadcasts (Lamport, "Time, Clocks, and the Ordering of Events in
//! a Distributed System", 1978).

use swim_protocol::NodeId;

/// The clock stops at this value, the greatest integer that every JSON parser reads exactly.
pub(crate) const MAX_COUNTER: u64 = (1 << 53) - 1;
/// How far one received value can advance the clock. No real cluster is this far ahead, and without
/// a limit, one corrupt value would stop the clocks of all members for good.
const MAX_JUMP: u64 = 1 << 40;
/// A saved value above this is corrupt.
const MAX_SAVED_COUNTER: u64 = MAX_COUNTER / 2;

/// The position of a broadcast in a total order on which all members agree.
///
/// If a process sends B after it has sent or delivered A, then B has the greater time. Broadcasts
/// are not delivered in this order, so compare their times to recognize a superseded one. See
/// [ordering](crate#ordering) for partitions and restarts.
///
/// ```
/// use swim_messages::LamportTime;
///
/// fn deploy(latest: &mut Option<LamportTime>, time: LamportTime, version: &str) {
///     if Some(time) > *latest {
///         *latest = Some(time);
///         println!("deploying {version}");
///     }
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub struct LamportTime {
    /// The sender's Lamport clock, which is below 2^53. Concurrent broadcasts can share a value.
    pub counter: u64,
    /// The sender, which breaks ties between members.
    pub sender: NodeId,
    /// The sender's [generation](swim_protocol::Member::generation), which breaks ties between its
    /// processes.
    pub generation: u16,
}

/// The greatest counter that this process has used or seen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LamportClock(u64);

impl LamportClock {
    pub(crate) fn get(self) -> u64 {
        self.0
    }

    /// Returns the counter for the next broadcast.
    pub(crate) fn next(self) -> u64 {
        self.0.saturating_add(1).min(MAX_COUNTER)
    }

    /// Advances the clock to `counter`. Returns `false` if a limit stopped it short of that.
    pub(crate) fn witness(&mut self, counter: u64) -> bool {
        let limit = self.0.saturating_add(MAX_JUMP).min(MAX_COUNTER);
        self.0 = self.0.max(counter.min(limit));
        counter <= limit
    }

    pub(crate) fn restore(&mut self, saved: u64) {
        if saved <= MAX_SAVED_COUNTER {
            self.0 = self.0.max(saved);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_ordered_by_counter_then_sender_then_generation() {
        let times = [(1, 9, 9), (2, 1, 9), (2, 2, 1), (2, 2, 2), (2, 256, 0)].map(
            |(counter, id, generation)| LamportTime {
                counter,
                sender: NodeId::new(id),
                generation,
            },
        );
        assert!(times.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn the_clock_ignores_a_corrupt_saved_value_and_never_wraps() {
        let mut clock = LamportClock(7);
        clock.restore(MAX_COUNTER);
        clock.restore(3);
        assert_eq!(clock.get(), 7);
        assert!((0..10_000).all(|_| !clock.witness(u64::MAX)));
        assert_eq!([clock.get(), clock.next()], [MAX_COUNTER; 2]);
    }
}
