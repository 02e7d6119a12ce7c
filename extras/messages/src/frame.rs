//! Wire format of the frames that replicate logs, as specified in `WIRE.md`.

use serde::{Deserialize, Serialize};
use swim_protocol::Instant;
use swim_protocol::unstable::{CompactDuration, MIN_LAYER_KIND};

use crate::clock::{ClockReading, Timestamp};
use crate::log_id::WireLogId;

pub(crate) const HAVE: u8 = MIN_LAYER_KIND;
pub(crate) const PULL: u8 = MIN_LAYER_KIND + 1;
pub(crate) const DATA: u8 = MIN_LAYER_KIND + 2;
pub(crate) const DIGEST: u8 = MIN_LAYER_KIND + 3;
pub(crate) const CONFIRM: u8 = MIN_LAYER_KIND + 4;
pub(crate) const RETRY: u8 = MIN_LAYER_KIND + 5;
pub(crate) const COMPLETE: u8 = MIN_LAYER_KIND + 6;
/// Only the messages layer sends Time, and only the state layer sends Complete.
pub(crate) const TIME: u8 = COMPLETE;
pub(crate) const POLL: u8 = MIN_LAYER_KIND + 7;

/// The body of a Poll frame, which pays for a response with a [`Have`].
pub(crate) const POLL_PADDING: &[u8] = &[0; 48];

/// Maximum number of missing ranges in one [`Pull`].
pub(crate) const MAX_GAPS: usize = 12;
/// Exclusive upper bound of valid log positions. No member can realistically write this many bytes.
const MAX_POSITION: u64 = 1 << 56;
/// Maximum number of sub-buckets that anti-entropy splits a bucket of logs into when two members'
/// checksums differ.
pub(crate) const SUB_BUCKETS: usize = 1 << SUB_BUCKET_BITS;
pub(crate) const SUB_BUCKET_BITS: u32 = 4;

/// Returns `None` if `first..end` is not a valid range of log positions.
pub(crate) fn validate_log_range(first: u64, end: u64) -> Option<()> {
    (first <= end && end < MAX_POSITION).then_some(())
}

/// The flags of a [`Have`] or [`Data`] frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FrameFlags(u8);

impl FrameFlags {
    /// The receiver must respond with a [`Confirm`].
    pub(crate) const CONFIRM: Self = Self(1);
    /// The sender of the `Have` writes the log, and has discarded everything before `first`.
    pub(crate) const OWNER: Self = Self(2);
    /// The sender has no bytes before those in the `Data`.
    pub(crate) const OLDEST: Self = Self(4);

    pub(crate) const fn with(self, flag: Self, is_set: bool) -> Self {
        if is_set { Self(self.0 | flag.0) } else { self }
    }

    pub(crate) const fn contains(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }
}

/// A frame that advertises which range of a log the sender has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Have {
    pub log: WireLogId,
    pub flags: FrameFlags,
    pub reply: ResponseHeader,
    pub extent: LogExtent,
}

/// The range of a log that a member has, with its timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogExtent {
    /// The position of the first byte that the member still stores.
    pub first: u64,
    /// The position up to which the member has the log without gaps.
    pub next: u64,
    pub clock: ClockReading,
    /// When the newest record that starts before `next` was written.
    pub last_write: Timestamp,
    /// When the record that ends at `first` was written, or 0 if there is none.
    pub preceding_write: Timestamp,
}

/// Identifies a pull request, and is echoed in the response. Zero means that a frame is not a
/// response.
///
/// The ID encodes the time at which the request was sent, like a TCP timestamp (RFC 7323). Every
/// response therefore reveals its response time, even if the request has been retransmitted since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PullRequestId(u32);

/// Resolution of the time in a [`PullRequestId`], in microseconds.
const REQUEST_ID_TICK_MICROS: u64 = 1_000;

impl PullRequestId {
    /// Creates the ID of a request sent at `now`. Because of `secret`, a response to another
    /// process does not look recent.
    pub(crate) fn new(now: Instant, secret: u32) -> Self {
        let units = (now.as_micros() / REQUEST_ID_TICK_MICROS) as u32;
        Self(units.wrapping_add(secret).max(1))
    }

    /// Returns the time since the request was sent, rounded up, or `None` if this is no request's
    /// ID.
    pub(crate) fn elapsed(self, now: Instant, secret: u32) -> Option<CompactDuration> {
        let units = u64::from(Self::new(now, secret).0.wrapping_sub(self.0)).saturating_add(1);
        let elapsed = CompactDuration::from_micros(units.saturating_mul(REQUEST_ID_TICK_MICROS));
        (self != Self::default()).then_some(elapsed)
    }
}

/// An address validation token, which proves that a peer can receive packets at its address. A
/// request must echo the cookie that the responder sent to that address, so a spoofed request
/// cannot be used to flood a third party. Zero means no cookie.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cookie(#[serde(with = "postcard::fixint::le")] pub u32);

/// The fields shared by all frames that can respond to a request. Sent by itself as a Retry frame,
/// the header rejects a request that had no valid cookie.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ResponseHeader {
    /// The ID of the request that this frame responds to.
    pub request_id: PullRequestId,
    /// The cookie that the receiver must echo in its next request.
    pub cookie: Cookie,
}

/// A response to a [`Digest`] that tells the receiver it is up to date. The sender has finished its
/// initial state sync, and has no state in `bucket` that the receiver lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Complete {
    /// The cookie that the receiver must echo in its next request.
    pub cookie: Cookie,
    /// Either [`DigestBucket::ALL`] or [`DigestBucket::NONE`].
    pub bucket: DigestBucket,
}

/// A frame that carries the sender's Lamport clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Time {
    /// Has a fixed length, so that a response is no longer than its request and needs no cookie.
    #[serde(with = "postcard::fixint::le")]
    pub counter: u64,
    pub is_request: bool,
    /// Whether the sender has fetched the cluster's time.
    pub is_fetched: bool,
}

/// A frame that acknowledges an announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Confirm {
    pub log: WireLogId,
    /// The end position of the log, as far as the sender knows. For direct messages, the sender has
    /// also received all bytes before this position.
    pub end: u64,
    /// Whether the sender still lacks some of the bytes before `end`.
    pub is_fetching: bool,
}

/// The missing ranges of a log, each encoded as the number of bytes to skip and the number of bytes
/// to send.
pub(crate) type MissingRanges = heapless::Vec<(u32, u32), MAX_GAPS>;

/// A frame that requests missing bytes of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pull {
    pub log: WireLogId,
    /// The cookie that the receiver issued, echoed to validate the sender's address.
    pub proof: Cookie,
    pub request_id: PullRequestId,
    pub wanted: WantedBytes,
}

/// The part of a log that a [`Pull`] requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WantedBytes {
    /// An *initial* pull: the sender has none of the log yet, and wants the records that may be
    /// at most this old.
    Initial { max_age_millis: u64 },
    /// The ranges in `gaps`, of which the first is relative to the position `from`.
    Gaps { from: u64, gaps: MissingRanges },
}

/// A frame that carries a range of bytes of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Data<'a> {
    pub log: WireLogId,
    pub flags: FrameFlags,
    pub position: u64,
    pub clock: ClockReading,
    pub reply: ResponseHeader,
    pub bytes: &'a [u8],
}

impl Data<'_> {
    /// Returns the log position just past the last byte in this frame.
    pub(crate) fn end(&self) -> u64 {
        self.position.saturating_add(self.bytes.len() as u64)
    }
}

/// A subset of all logs, selected by a prefix of the hash of the log ID. The value is encoded as a
/// leading 1 bit followed by the prefix bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DigestBucket(pub u32);

/// Maximum length of a bucket's hash prefix in bits, which yields about 16 million buckets.
const MAX_PREFIX_BITS: u32 = 24;

impl DigestBucket {
    /// The bucket that contains all logs.
    pub(crate) const ALL: Self = Self(1);
    /// The empty bucket. Its checksum always matches, so it is only sent to ask whether a peer has
    /// finished its initial state sync.
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn contains(self, hash: u64) -> bool {
        let first_bits =
            hash.checked_shr(u64::BITS.saturating_sub(self.prefix_bits())).unwrap_or(0);
        first_bits | 1u64.wrapping_shl(self.prefix_bits()) == u64::from(self.0)
    }

    /// Returns which of the `2^bits` sub-buckets contains the log with the given hash.
    pub(crate) fn sub_bucket_index(self, hash: u64, bits: u32) -> usize {
        hash.wrapping_shl(self.prefix_bits()).wrapping_shr(u64::BITS.saturating_sub(bits)) as usize
    }

    /// Returns one of the `2^bits` sub-buckets, or `None` if this bucket cannot be split further.
    pub(crate) fn sub_bucket(self, index: usize, bits: u32) -> Option<Self> {
        let bucket = Self(self.0.wrapping_shl(bits) | index as u32);
        (self.prefix_bits() < MAX_PREFIX_BITS).then_some(bucket)
    }

    const fn prefix_bits(self) -> u32 {
        (u32::BITS - 1).saturating_sub(self.0.leading_zeros())
    }
}

/// An anti-entropy frame that summarizes one bucket of logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// The cookie that the receiver must echo in its next request.
    pub cookie: Cookie,
    /// The cookie that the receiver issued, echoed to validate the sender's address.
    pub proof: Cookie,
    pub bucket: DigestBucket,
    pub scope: DigestScope,
    pub summary: BucketSummary,
    /// The age in seconds of the newest broadcast whose log the sender has discarded, if any.
    pub horizon_secs: Option<u32>,
}

/// Which logs an exchange of [`Digest`] frames compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DigestScope {
    All,
    /// The logs that can still have records to deliver: state logs, and those that were written
    /// within the retention period.
    Active,
}

/// How a [`Digest`] describes the sender's logs in its bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BucketSummary {
    /// The [`Have`] frames in the same packet list all of the logs.
    List,
    Checksum(u32),
    /// The checksums of 8 or 16 sub-buckets.
    SubBuckets(heapless::Vec<u32, SUB_BUCKETS>),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_id::mix_bits;

    #[test]
    fn each_log_is_in_one_sub_bucket_of_its_bucket() {
        for hash in (0..1_000).map(mix_bits) {
            let (mut bucket, mut depth) = (DigestBucket::ALL, 0);
            while bucket.sub_bucket(0, 4).is_some() {
                let parts = (0..SUB_BUCKETS).filter_map(|index| bucket.sub_bucket(index, 4));
                let with_log: Vec<_> = parts.filter(|bucket| bucket.contains(hash)).collect();
                assert_eq!(
                    with_log,
                    [bucket.sub_bucket(bucket.sub_bucket_index(hash, 4), 4).unwrap()]
                );
                (bucket, depth) = (with_log[0], depth + 1);
            }
            assert_eq!((depth, u64::from(bucket.0)), (6, 1 << 24 | hash >> 40));
        }
    }
}
