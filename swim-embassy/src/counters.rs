//! Counters of the socket.

/// Counters of the socket since the member was created. They wrap on overflow. Those of the
/// protocol are in [`Stats`](swim_protocol::Stats).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub struct Counters {
    /// Datagrams dropped because an ARP reply or the driver took longer than
    /// [`flush_timeout`](crate::Options::flush_timeout).
    pub flushes_timed_out: u32,
    /// Datagrams dropped because their neighbor has not replied to an ARP request of the last
    /// second, or because too many others have recently not replied.
    pub sends_unresolved: u32,
    /// Datagrams dropped because their destination is not a single host (see
    /// [`Endpoint::is_usable`](crate::Endpoint::is_usable)), or there is no route to it.
    pub sends_unusable: u32,
    /// Datagrams dropped because they exceed the MTU of the driver.
    pub sends_oversized: u32,
    /// Received datagrams dropped because they are longer than the buffer of
    /// [`Resources`](crate::Resources).
    pub datagrams_truncated: u32,
    /// Received datagrams dropped because the receive queue was full.
    pub datagrams_overflowed: u32,
    /// Received datagrams dropped because their source is unusable, or their destination is not the
    /// address of the stack.
    pub datagrams_foreign: u32,
    /// Monitors that were not created because too many existed.
    pub monitors_rejected: u32,
}
