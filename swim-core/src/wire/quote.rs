//! The beginning of a packet, as an ICMP error quotes it.

use crate::member::NodeId;
use crate::wire::header::{Header, Preamble};
use crate::wire::packet::split_length_prefix;
use crate::wire::{ParseError, kind};

/// What a quote shows about the packet that has caused an ICMP error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quote {
    /// A ping or a ping-req. The quote may end before the target.
    Ping { seq: u32, target: Option<NodeId> },
    /// The quote ends before it shows whether the packet is a ping. RFC 792 requires only the UDP
    /// header, and macOS and lwIP send no more.
    TooShort,
    /// Any other packet.
    Other,
}

impl Quote {
    /// Reads the beginning of a packet that is not encrypted, or no longer.
    pub(crate) fn read(prefix: &[u8]) -> Self {
        let header = Preamble::split_first(prefix)
            .and_then(|(preamble, rest)| Header::parse_prefix(preamble.label, rest));
        match header {
            Ok((_, frames)) => Self::read_first_frame(frames).unwrap_or(Self::TooShort),
            Err(error) => error.into(),
        }
    }

    /// Returns `None` if `frames` ends too soon.
    fn read_first_frame(frames: &[u8]) -> Option<Self> {
        let (_, frame) = split_length_prefix(frames)?;
        let (&kind, body) = frame.split_first()?;
        if !matches!(kind, kind::PING | kind::PING_REQUEST) {
            return Some(Self::Other);
        }
        let (&seq, rest) = body.split_first_chunk()?;
        let target = postcard::take_from_bytes(rest).ok().map(|(target, _)| target);
        Some(Self::Ping { seq: u32::from_le_bytes(seq), target })
    }
}

impl From<ParseError> for Quote {
    fn from(error: ParseError) -> Self {
        if error == ParseError::TooShort { Self::TooShort } else { Self::Other }
    }
}
