//! Counters.

swim_protocol::counters! {
    /// What the layer has done, and what it has dropped, since it was created.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Stats {
        /// Messages of others that were delivered.
        pub delivered,
        /// Frames that could not be read, or that name an impossible log.
        pub malformed,
        /// Frames about logs for which there is no room, or that no member can have.
        pub ignored,
        /// Logs that were not fetched, because too many were. Comparisons repair this.
        pub unfetched,
        /// Logs that were not announced, because too many had grown. Comparisons repair this.
        pub unannounced,
        /// Packets that may have waited for too long, because this process stood still.
        pub waited,
        /// Packets that had arrived before.
        pub replayed,
        /// Bytes that arrived again.
        pub duplicate_bytes,
        /// Bytes that were sent to others.
        pub bytes_sent,
        /// Requests for missing bytes.
        pub pulls,
        /// Logs that were no longer fetched, because no missing bytes arrived.
        pub given_up,
        /// Frames that fit no packet.
        pub unwritable,
        /// Packets that were dropped because too many waited. Later ones repair this.
        pub outbox_full,
        /// Reports that were dropped because the driver did not poll them.
        pub reports_dropped,
    }
}
