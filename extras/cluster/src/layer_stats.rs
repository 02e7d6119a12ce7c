//! The counters of the layers.

swim_protocol::unstable::counters! {
    /// Counters since the member started. Returned by
    /// [`Cluster::layer_stats`](crate::Cluster::layer_stats).
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct LayerStats {
        /// Successful writes of the state file after startup.
        pub states_written: u64,
        /// Failed writes of the state file.
        pub data_errors: u64,
        /// Responses to queries that did not fit in the send buffer and were never sent.
        pub responses_dropped: u64,
        /// φ-accrual monitors that were not started because too many were already running.
        pub monitors_rejected: u64,
        /// Candidates for the nearest member that were not pinged because there were too many.
        pub rtt_measurements_skipped: u64,
    }
}
