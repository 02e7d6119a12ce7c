//! A read-only packet decoder, for debugging and for fuzzing.
//!
//! [`decode`] uses the same parser as [`Node::handle_datagram`](crate::Node::handle_datagram), but
//! needs no node and keeps no state. It accepts any label, and packets of any age. No input causes
//! a panic.
//!
//! ```
//! use std::net::SocketAddr;
//!
//! let datagram = [1, 0, 0, 0, 0, 0, 5, 7, 0xcd, 0xab, 2, 9, 0, 4, 13, 42, 0, 0, 0];
//! let packet = swim_protocol::inspect::decode::<SocketAddr>(&datagram)?;
//! assert_eq!(packet.sender().number(), 5);
//! assert_eq!(
//!     packet.to_string(),
//!     "from=5 incarnation=7.abcd.2 period=9 label=00000000\n  Busy seq=0000002a",
//! );
//! # Ok::<(), swim_protocol::error::ParseError>(())
//! ```
//!
//! `examples/decode.rs` prints the packets in a hex dump, and `WIRE.md` explains their fields.

mod display;

use crate::address::Address;
use crate::config::Label;
#[cfg(feature = "crypto")]
use crate::crypto::{DecryptionError, KeyRing, decrypt_in_place, remove_envelope};
#[cfg(feature = "crypto")]
use crate::error::PacketError;
use crate::error::ParseError;
use crate::member::{Incarnation, NodeId};
use crate::wire::{self, Frame, Header, KeyId, OuterHeader, split_frames};

/// Decodes the payload of a datagram. `A` is the cluster's address type, which is `SocketAddr` for
/// `swim-tokio` and for `swim-embassy` over UDP.
///
/// Of an encrypted packet, only the header is decoded, and it is not authenticated. To read the
/// rest, use `decode_with_keys` (feature `crypto`).
///
/// # Errors
///
/// Returns a [`ParseError`] if the datagram is not a valid packet.
pub fn decode<A: Address>(datagram: &[u8]) -> Result<Packet<'_, A>, ParseError> {
    Ok(match OuterHeader::read(datagram)? {
        OuterHeader::Cleartext(header) => {
            Packet { header, key_id: None, body: Some(wire::Packet::parse(datagram)?) }
        }
        OuterHeader::Encrypted { envelope, header, .. } => {
            Packet { header, key_id: Some(envelope.key), body: None }
        }
    })
}

/// Like [`decode`], but authenticates an encrypted packet and decrypts it in place.
///
/// # Errors
///
/// Returns [`PacketError::UnknownKey`] or [`PacketError::Forged`] if the packet cannot be
/// decrypted, in which case `datagram` is unchanged. Returns [`PacketError::Malformed`] if it is
/// not a valid packet.
#[cfg(feature = "crypto")]
pub fn decode_with_keys<'a, A: Address>(
    datagram: &'a mut [u8],
    keys: &KeyRing,
) -> Result<Packet<'a, A>, PacketError> {
    let (key_id, plaintext) = match decrypt_in_place(Some(keys), datagram) {
        Ok((envelope, _)) => {
            (Some(envelope.key), remove_envelope(datagram).ok_or(PacketError::Forged)?)
        }
        Err(DecryptionError::Cleartext(_)) => (None, datagram),
        Err(DecryptionError::Malformed(error)) => return Err(PacketError::Malformed(error)),
        Err(DecryptionError::UnknownKey(key_id, _)) => return Err(PacketError::UnknownKey(key_id)),
        Err(_) => return Err(PacketError::Forged),
    };
    let packet = decode(plaintext).map_err(PacketError::Malformed)?;
    Ok(Packet { key_id, ..packet })
}

/// A decoded packet.
///
/// It is displayed as one line for the header and one for each frame. That text is meant for
/// people, and may change in any release.
#[derive(Clone, Copy, Debug)]
pub struct Packet<'a, A> {
    header: Header,
    key_id: Option<KeyId>,
    /// `None` if the packet has not been decrypted.
    body: Option<wire::Packet<'a, A>>,
}

impl<'a, A: Address> Packet<'a, A> {
    /// Returns the ID of the node that sent the packet.
    pub const fn sender(&self) -> NodeId {
        self.header.sender
    }

    /// Returns the incarnation of the sender.
    pub const fn incarnation(&self) -> Incarnation {
        self.header.incarnation
    }

    /// Returns the label field. It equals the cluster's label, unless the packet is bound to one
    /// receiver, whose hash is then mixed in.
    pub const fn label(&self) -> Label {
        self.header.label
    }

    /// Returns the ID of the key that encrypts the packet, or `None` for a cleartext packet.
    pub const fn key_id(&self) -> Option<KeyId> {
        self.key_id
    }

    /// Returns the frames in packet order, including those of layers. There are none if the packet
    /// has not been decrypted.
    pub fn frames(&self) -> impl Iterator<Item = Frame<'a>> + use<'a, A> {
        split_frames(self.body.as_ref().map_or(&[], wire::Packet::frames))
    }
}
