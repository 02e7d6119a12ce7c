//! Counters of dropped datagrams.

use crate::transport::TransportError;

/// Counters of the datagrams that the transport has dropped, accumulated since the node was
/// created. All counters wrap on overflow. See [`Stats`](swim_protocol::Stats) for the protocol's
/// counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub struct SocketStats {
    /// See [`TransportError::TimedOut`].
    pub sends_timed_out: u32,
    /// See [`TransportError::Unresolved`].
    pub sends_unresolved: u32,
    /// See [`TransportError::Unroutable`].
    pub sends_unusable: u32,
    /// See [`TransportError::Oversized`].
    pub sends_oversized: u32,
    /// See [`TransportError::Truncated`].
    pub datagrams_truncated: u32,
    /// See [`TransportError::Overflowed`].
    pub datagrams_overflowed: u32,
    /// See [`TransportError::Misaddressed`].
    pub datagrams_misaddressed: u32,
    /// See [`TransportError::Link`].
    pub link_errors: u32,
    /// Attempts to create a monitor that failed because [`MAX_MONITORS`](crate::MAX_MONITORS)
    /// monitors already existed.
    pub monitors_rejected: u32,
}

impl SocketStats {
    pub(crate) const fn counter_for(&mut self, error: TransportError) -> &mut u32 {
        match error {
            TransportError::TimedOut => &mut self.sends_timed_out,
            TransportError::Unresolved => &mut self.sends_unresolved,
            TransportError::Unroutable => &mut self.sends_unusable,
            TransportError::Oversized => &mut self.sends_oversized,
            TransportError::Truncated => &mut self.datagrams_truncated,
            TransportError::Overflowed => &mut self.datagrams_overflowed,
            TransportError::Misaddressed => &mut self.datagrams_misaddressed,
            TransportError::Link => &mut self.link_errors,
        }
    }
}
