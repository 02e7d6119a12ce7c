//! Digests: a summary of a member table in a few bytes.

use core::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A summary of the live members in a member table.
///
/// Two tables with equal digests are equal, except for a collision probability of 2^-32.
/// Consecutive digests alternate between the two halves of the 64-bit hash sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// Number of members that are alive or suspect, including the sender; never 0.
    pub members: u32,
    /// The low or high 32 bits of the sum of all row hashes; see [`HashHalf`].
    pub fingerprint: u32,
}

/// Selects the low or high 32 bits of a 64-bit hash. Messages with an even sequence number use the
/// low half and those with an odd one use the high half, so a difference hidden by a collision in
/// one half still shows up in the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashHalf {
    /// Bits 0 to 31.
    Low,
    /// Bits 32 to 63.
    High,
}

impl HashHalf {
    /// Returns the half used by a message with sequence number `seq`.
    pub const fn for_seq(seq: u32) -> Self {
        if seq & 1 == 0 { Self::Low } else { Self::High }
    }

    /// Returns the selected 32 bits of `hash`.
    pub const fn select_bits(self, hash: u64) -> u32 {
        match self {
            Self::Low => hash as u32,
            Self::High => (hash >> 32) as u32,
        }
    }
}

/// Encodes an optional digest as the member count (a varint, 0 for `None`), followed by the
/// four-byte fingerprint if there is a digest.
pub(super) fn serialize<S: Serializer>(
    digest: &Option<Digest>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut tuple = serializer.serialize_tuple(2)?;
    match digest {
        None => tuple.serialize_element(&0u32)?,
        Some(Digest { members, fingerprint }) => {
            tuple.serialize_element(members)?;
            tuple.serialize_element(&fingerprint.to_le_bytes())?;
        }
    }
    tuple.end()
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Digest>, D::Error> {
    deserializer.deserialize_tuple(2, DigestVisitor)
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize(&Some(*self), serializer)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize(deserializer)?.ok_or_else(|| D::Error::custom("digest has zero members"))
    }
}

struct DigestVisitor;

impl<'de> Visitor<'de> for DigestVisitor {
    type Value = Option<Digest>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a count of members, and a fingerprint unless it is 0")
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut seq: S) -> Result<Self::Value, S::Error> {
        let members = seq.next_element()?.ok_or_else(|| S::Error::invalid_length(0, &self))?;
        if members == 0 {
            return Ok(None);
        }
        let bytes = seq.next_element()?.ok_or_else(|| S::Error::invalid_length(1, &self))?;
        Ok(Some(Digest { members, fingerprint: u32::from_le_bytes(bytes) }))
    }
}
