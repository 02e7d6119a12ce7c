//! Counters for monitoring the messaging layer.

/// Defines the struct of counters, along with a list of their names and documentation.
macro_rules! counters {
    (
        $(#[$about:meta])*
        pub struct Stats { $($(#[doc = $doc:literal])* pub $field:ident,)* }
    ) => {
        $(#[$about])*
        pub struct Stats {
            $($(#[doc = $doc])* pub $field: u64,)*
        }

        const COUNTERS: usize = [$(stringify!($field)),*].len();

        impl Stats {
            /// Returns the name, value and description of each counter. A description is one line
            /// of plain text, such as the help text of a Prometheus metric.
            pub fn described(self) -> impl Iterator<Item = (&'static str, u64, &'static str)> {
                let help = [$(concat!($($doc),*).trim_ascii_start()),*];
                self.into_iter().zip(help).map(|((name, value), help)| (name, value, help))
            }
        }

        /// Iterates over the name and value of each counter.
        impl IntoIterator for Stats {
            type Item = (&'static str, u64);
            type IntoIter = core::array::IntoIter<Self::Item, COUNTERS>;

            fn into_iter(self) -> Self::IntoIter {
                [$((stringify!($field), self.$field)),*].into_iter()
            }
        }
    };
}

counters! {
    /// Counters of the messages, frames and packets that the messaging layer has processed or
    /// dropped.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Stats {
        /// Messages from other members that were delivered to the application.
        pub delivered,
        /// Received frames that could not be decoded or that referred to an invalid log.
        pub malformed,
        /// Received frames that were ignored because their log was too old, exceeded a capacity
        /// limit, or had an owner that is not listed yet.
        pub ignored,
        /// Log fetches that were skipped because too many were in progress. Anti-entropy recovers
        /// the data later.
        pub fetches_skipped,
        /// Announcements that were skipped because too many were pending. Anti-entropy recovers the
        /// data later.
        pub announcements_skipped,
        /// Received packets that were dropped as duplicates or replays, or were too old to rule
        /// out a replay.
        pub replayed,
        /// Bytes of log data that were received more than once.
        pub duplicate_bytes,
        /// Bytes of log data sent to other members.
        pub bytes_sent,
        /// Pull requests sent for missing log data.
        pub pulls,
        /// Log fetches that were abandoned because no peer supplied the missing data.
        pub fetches_abandoned,
        /// Outgoing frames that were dropped because they did not fit in an empty packet.
        pub frames_too_long,
        /// Outgoing frames that were dropped because the send queue was full. Later frames recover
        /// from the loss.
        pub outbox_full,
        /// Events that were dropped because the driver did not poll them in time. Dropped reports
        /// of a loss are replaced by a single one.
        pub events_dropped,
        /// Received Lamport times that were implausibly far ahead, and were adopted only in part.
        pub lamport_jumps_limited,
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
