//! Counters for monitoring the messaging layer.

swim_protocol::unstable::counters! {
    /// Counters of the messages, frames and packets that the messaging layer has processed or
    /// dropped.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Stats {
        /// Messages from other members that were delivered to the application.
        pub delivered: u64,
        /// Received frames that could not be decoded or that referred to an invalid log.
        pub malformed: u64,
        /// Received frames that were ignored because their log was too old, exceeded a capacity
        /// limit, or had an owner that is not listed yet.
        pub ignored: u64,
        /// Log fetches that were skipped because too many were in progress. Anti-entropy recovers
        /// the data later.
        pub fetches_skipped: u64,
        /// Announcements that were skipped because too many were pending. Anti-entropy recovers the
        /// data later.
        pub announcements_skipped: u64,
        /// Received packets that were dropped as duplicates or replays, or were too old to rule
        /// out a replay.
        pub replayed: u64,
        /// Bytes of log data that were received more than once.
        pub duplicate_bytes: u64,
        /// Bytes of log data sent to other members.
        pub bytes_sent: u64,
        /// Pull requests sent for missing log data.
        pub pulls: u64,
        /// Log fetches that were abandoned because no peer supplied the missing data.
        pub fetches_abandoned: u64,
        /// Outgoing frames that were dropped because they did not fit in an empty packet.
        pub frames_too_long: u64,
        /// Outgoing frames that were dropped because the send queue was full. Later frames recover
        /// from the loss.
        pub outbox_full: u64,
        /// Events that were dropped because the driver did not poll them in time. Dropped reports
        /// of a loss are replaced by a single one.
        pub events_dropped: u64,
        /// Received Lamport times that were implausibly far ahead, and were adopted only in part.
        pub lamport_jumps_limited: u64,
    }
}

/// Increments a counter without an overflow check, which could panic.
pub(crate) trait Counter {
    fn inc_by(&mut self, amount: usize);

    fn inc(&mut self) {
        self.inc_by(1);
    }

    fn inc_if(&mut self, condition: bool) {
        self.inc_by(condition.into());
    }
}

impl Counter for u64 {
    fn inc_by(&mut self, amount: usize) {
        *self = self.wrapping_add(amount as Self);
    }
}
