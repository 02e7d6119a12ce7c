//! The unstable methods of stable types. They are in traits because the adapters enable the feature
//! for all their users, who could otherwise call them by accident.

use super::{AckId, MemberHealth, PacketNumber};
use crate::address::Address;
use crate::error::FrameError;
use crate::member::MemberInfo;
use crate::node::AcceptedPacket;
use crate::node::gauges::Gauges;
use crate::wire::PacketWriter;

/// The unstable methods of a [`MemberInfo`].
pub trait MemberExt {
    /// Classifies the member's health for use with a [`HealthFilter`](super::HealthFilter).
    fn health(&self) -> MemberHealth;

    /// Returns the one of the gauges by state that counts this member.
    fn gauge<'g>(&self, gauges: &'g mut Gauges) -> &'g mut usize;
}

impl<A, M, T> MemberExt for MemberInfo<A, M, T> {
    fn health(&self) -> MemberHealth {
        Self::health(self)
    }

    fn gauge<'g>(&self, gauges: &'g mut Gauges) -> &'g mut usize {
        gauges.count_of(self)
    }
}

/// Creates a dead member without an address or metadata, to stand for one that is no longer in the
/// member table.
#[cfg(feature = "std")]
pub fn placeholder<A>(
    id: crate::member::NodeId,
) -> MemberInfo<A, alloc::sync::Arc<[u8]>, std::time::SystemTime> {
    MemberInfo::placeholder(id)
}

/// The unstable methods of an [`AcceptedPacket`].
pub trait AcceptedPacketExt {
    /// Returns the packet number, if the packet was encrypted. A layer that needs replay protection
    /// should remember each sender's most recent numbers. It then also drops some packets of a
    /// sender that has just restarted, and must recover from that as from any other loss.
    fn packet_number(&self) -> Option<PacketNumber>;

    /// Returns the address that the sender advertises, if the packet contains the sender's own
    /// record. `A` must be the node's address type. The node may not have admitted the sender yet,
    /// and then sends a challenge to that address.
    fn advertised_address<A: Address>(&self) -> Option<A>;

    /// Returns the ack in the packet, if any. Compare it with the result of
    /// [`ContextExt::ping`](super::ContextExt::ping).
    fn ack_id(&self) -> Option<AckId>;
}

impl AcceptedPacketExt for AcceptedPacket<'_> {
    fn packet_number(&self) -> Option<PacketNumber> {
        self.packet_number
    }

    fn advertised_address<A: Address>(&self) -> Option<A> {
        Self::advertised_address(self)
    }

    fn ack_id(&self) -> Option<AckId> {
        Self::ack_id(self)
    }
}

/// The unstable methods of a [`PacketWriter`].
pub trait PacketWriterExt {
    /// Returns the address verification cookie for the packet's destination, which is never 0. The
    /// receiver echoes the cookie to prove that it receives packets at that address; see
    /// [`ContextExt::check_cookie`](super::ContextExt::check_cookie).
    fn cookie(&self) -> u32;

    /// Returns the encoded frames written so far.
    fn frames(&self) -> &[u8];

    /// Keeps further frames from making the packet longer than `max_len` bytes.
    ///
    /// # Errors
    ///
    /// Returns [`FrameError::TooLong`] if it is longer already.
    fn limit_len(&mut self, max_len: usize) -> Result<(), FrameError>;
}

impl PacketWriterExt for PacketWriter<'_> {
    fn cookie(&self) -> u32 {
        self.cookie
    }

    fn frames(&self) -> &[u8] {
        Self::frames(self)
    }

    fn limit_len(&mut self, max_len: usize) -> Result<(), FrameError> {
        self.reserve(self.capacity().saturating_sub(max_len))
    }
}

/// Returns whether a packet is a response, which a firewall or NAT drops if it comes from another
/// port than the request went to.
#[cfg(feature = "alloc")]
pub fn is_response<A>(transmit: &crate::node::packets::outbox::Transmit<A>) -> bool {
    transmit.role == crate::node::packets::role::PacketRole::Response
}
