//! Counters for the socket.

/// Socket counters, accumulated since the node was created. All counters wrap on overflow. See
/// [`Stats`](swim_protocol::Stats) for the protocol's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub struct SocketStats {
    /// Outgoing datagrams dropped after waiting longer than
    /// [`flush_timeout`](crate::Options::flush_timeout) for an ARP reply or for the driver.
    pub flushes_timed_out: u32,
    /// Outgoing datagrams dropped because the next hop has not replied to an ARP request sent
    /// within the last second, or because too many ARP requests for other hosts have recently timed
    /// out.
    pub sends_unresolved: u32,
    /// Outgoing datagrams dropped because the destination is not a unicast address (see
    /// [`Endpoint::is_valid_unicast`](crate::Endpoint::is_valid_unicast)) or there is no route to
    /// it.
    pub sends_unusable: u32,
    /// Outgoing datagrams dropped because they exceed the driver's MTU.
    pub sends_oversized: u32,
    /// Received datagrams dropped because they are larger than the `DATAGRAM` buffer size of
    /// [`Resources`](crate::Resources).
    pub datagrams_truncated: u32,
    /// Received datagrams dropped because the receive queue was full.
    pub datagrams_overflowed: u32,
    /// Received datagrams dropped because the source address is unusable, or the destination is not
    /// the network stack's address.
    pub datagrams_misaddressed: u32,
    /// Attempts to create a monitor that failed because [`MAX_MONITORS`](crate::MAX_MONITORS)
    /// monitors already existed.
    pub monitors_rejected: u32,
}
