//! Counters for socket I/O.

/// Defines [`SocketStats`] from a list of documented counters.
macro_rules! socket_stats {
    ($($(#[doc = $doc:literal])* $field:ident,)*) => {
        /// Counters for socket I/O, accumulated since the member started. They never decrease.
        /// Iterate over them with `for (name, value) in swim.diagnostics().socket_stats()`. The
        /// protocol's own counters are in [`Stats`](swim_protocol::Stats).
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
        #[non_exhaustive]
        pub struct SocketStats {
            $($(#[doc = $doc])* pub $field: u64,)*
        }

        impl SocketStats {
            /// The documentation of each counter, in iteration order.
            pub const DOCS: &[&str] = &[$(concat!($($doc),*)),*];
        }

        /// Iterates over the name and value of each counter.
        impl IntoIterator for SocketStats {
            type Item = (&'static str, u64);
            type IntoIter = std::vec::IntoIter<Self::Item>;

            fn into_iter(self) -> Self::IntoIter {
                vec![$((stringify!($field), self.$field)),*].into_iter()
            }
        }
    };
}

socket_stats! {
    /// Outgoing datagrams dropped because the socket's send buffer was full.
    datagrams_dropped,
    /// Datagrams that the operating system failed to send.
    send_errors,
    /// Incoming datagrams dropped unparsed because their source is outside the allowed
    /// networks.
    datagrams_denied,
    /// Broadcast, multicast and discovery datagrams that this member ignored without
    /// responding.
    broadcasts_ignored,
    /// Packets not sent because their destination is outside the allowed networks.
    sends_denied,
    /// Errors while receiving datagrams. Most are delayed error reports for datagrams that this
    /// member sent.
    receive_errors,
    /// ICMP "port unreachable" errors read from the socket. Only Linux reports them.
    port_unreachable_read,
    /// Other ICMP errors, such as "host unreachable", which are ignored. Only Linux reports
    /// them.
    icmp_ignored,
    /// Lookups of seed host names.
    lookups,
    /// Host name lookups that failed.
    lookups_failed,
    /// Membership packets sent (probes, gossip, joins and anti-entropy), including failed
    /// sends.
    membership_packets_sent,
    /// UDP payload bytes of the membership packets sent.
    membership_bytes_sent,
    /// Packets sent by the layers, including failed sends.
    layer_packets_sent,
    /// UDP payload bytes sent by the layers.
    layer_bytes_sent,
    /// φ-accrual monitors that were not started because too many were already running.
    monitors_rejected,
}
