//! Counters of the socket and of the state file.

swim_protocol::counters! {
    /// Counters of the socket and the state file since the start: `for (name, value) in
    /// swim.diagnostics().socket_stats()`. They only grow. Those of the protocol are in
    /// [`Stats`](swim_protocol::Stats).
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct SocketStats {
        /// Datagrams not sent because the buffer of the socket was full.
        pub datagrams_dropped,
        /// Datagrams that the system did not send.
        pub send_errors,
        /// Datagrams from outside of the allowed networks. They were not read.
        pub datagrams_denied,
        /// Datagrams to a broadcast or multicast address, and datagrams of discovery, that this
        /// member has no use for. They were not answered.
        pub broadcasts_ignored,
        /// Packets not sent because their destination is outside of the allowed networks.
        pub sends_denied,
        /// Errors while receiving datagrams. Most are about datagrams sent earlier.
        pub receive_errors,
        /// "Port unreachable" errors that the socket has read. Only Linux reports them.
        pub port_unreachable_read,
        /// Other ICMP messages about datagrams, such as "host unreachable". Only Linux reports
        /// them.
        pub icmp_ignored,
        /// Lookups of names of seeds.
        pub lookups,
        /// Lookups without an address.
        pub lookups_failed,
        /// Writes of the state file after the start.
        pub states_written,
        /// Failed writes of the state file.
        pub data_errors,
        /// Packets of the membership protocol: probes, gossip, joins and anti-entropy. Includes
        /// those that could not be sent.
        pub membership_packets_sent,
        /// UDP payload of the packets of the membership protocol.
        pub membership_bytes_sent,
        /// Packets of the layers: messages, queries, state and values. Includes those that could
        /// not be sent.
        pub layer_packets_sent,
        /// UDP payload of the packets of the layers.
        pub layer_bytes_sent,
        /// Monitors that were not started because too many were running.
        pub monitors_rejected,
    }
}
