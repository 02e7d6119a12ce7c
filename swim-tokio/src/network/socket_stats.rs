//! Counters for socket I/O.

swim_protocol::counters! {
    /// Counters for socket I/O, accumulated since the member started. They never
    /// decrease. Iterate over them with `for (name, value) in swim.diagnostics().socket_stats()`.
    /// The protocol's own counters are in [`Stats`](swim_protocol::Stats).
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct SocketStats {
        /// Outgoing datagrams dropped because the socket's send buffer was full.
        pub datagrams_dropped,
        /// Datagrams that the operating system failed to send.
        pub send_errors,
        /// Incoming datagrams dropped unparsed because their source is outside the allowed
        /// networks.
        pub datagrams_denied,
        /// Broadcast, multicast and discovery datagrams that this member ignored without
        /// responding.
        pub broadcasts_ignored,
        /// Packets not sent because their destination is outside the allowed networks.
        pub sends_denied,
        /// Errors while receiving datagrams. Most are delayed error reports for datagrams that this
        /// member sent.
        pub receive_errors,
        /// ICMP "port unreachable" errors read from the socket. Only Linux reports them.
        pub port_unreachable_read,
        /// Other ICMP errors, such as "host unreachable", which are ignored. Only Linux reports
        /// them.
        pub icmp_ignored,
        /// Lookups of seed host names.
        pub lookups,
        /// Host name lookups that failed.
        pub lookups_failed,
        /// Membership packets sent (probes, gossip, joins and anti-entropy), including failed
        /// sends.
        pub membership_packets_sent,
        /// UDP payload bytes of the membership packets sent.
        pub membership_bytes_sent,
        /// Packets sent by the extension's layer, including failed sends.
        pub layer_packets_sent,
        /// UDP payload bytes sent by the extension's layer.
        pub layer_bytes_sent,
        /// φ-accrual monitors that were not started because too many were already running.
        pub monitors_rejected,
    }
}
