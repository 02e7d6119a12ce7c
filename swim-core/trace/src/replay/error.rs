//! Errors that stop a replay.

use core::fmt;
use std::boxed::Box;
use std::string::{String, ToString};

use swim_protocol::encryption::KeyError;
use swim_protocol::error::InitError;
use swim_protocol::wire::KeyId;
use swim_protocol::{Address, Event};

use super::MAX_NODES;
use crate::entry::SentPacket;

/// The replay diverged from the trace or cannot continue.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ReplayError<A> {
    /// The replay sent a different packet than the trace recorded, or only one of the two has a
    /// packet.
    PacketMismatch {
        /// The packet recorded in the trace.
        expected: Option<SentPacket<A>>,
        /// The packet sent by the replay.
        got: Option<SentPacket<A>>,
    },
    /// The replay returned a different event than the trace recorded, or only one of the two has an
    /// event.
    EventMismatch {
        /// The event recorded in the trace.
        expected: Option<Box<Event<A>>>,
        /// The event returned by the replay.
        got: Option<Box<Event<A>>>,
    },
    /// A node encrypts packets with a key that is not in
    /// [`ReplayOptions::keys`](super::ReplayOptions::keys).
    KeyMissing(KeyId),
    /// The recorded keys do not form a valid key ring.
    InvalidKeyRing(KeyError),
    /// A node enables encryption without any key, so the trace is corrupt.
    NoKeys,
    /// The trace has an input for a node that has not started, so the trace is corrupt.
    NotStarted(u32),
    /// A node cannot be created from the recorded configuration.
    InvalidNode(InitError),
    /// [`ReplayOptions::address_filter`](super::ReplayOptions::address_filter) has no predicate
    /// with this name.
    UnknownPredicate(String),
    /// The trace has more nodes than [`MAX_NODES`].
    TooManyNodes,
}

impl<A: Address> fmt::Display for ReplayError<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PacketMismatch { expected, got } => write!(
                f,
                "the replay sent a different packet: expected {}, got {}",
                describe_packet(expected),
                describe_packet(got)
            ),
            Self::EventMismatch { expected, got } => {
                write!(
                    f,
                    "the replay returned a different event: expected {expected:?}, got {got:?}"
                )
            }
            Self::KeyMissing(id) => {
                write!(f, "packets are encrypted with key {id}, which the replay does not have")
            }
            Self::InvalidKeyRing(error) => error.fmt(f),
            Self::NoKeys => f.write_str("the trace is damaged: a node encrypts without a key"),
            Self::NotStarted(node) => {
                write!(f, "the trace is damaged: it has an input for node {node} before its start")
            }
            Self::InvalidNode(error) => write!(f, "cannot create a node as recorded: {error}"),
            Self::UnknownPredicate(name) => write!(f, "unknown address predicate {name}"),
            Self::TooManyNodes => {
                write!(f, "the trace has more than {MAX_NODES} nodes, the limit for a replay")
            }
        }
    }
}

impl<A: Address> core::error::Error for ReplayError<A> {}

fn describe_packet<A: Address>(packet: &Option<SentPacket<A>>) -> String {
    let Some(SentPacket { to, len, hash }) = packet else { return "none".to_string() };
    let hash = hash.map_or(String::new(), |hash| std::format!(", hash {hash:016x}"));
    std::format!("{len} bytes to {to:?}{hash}")
}
