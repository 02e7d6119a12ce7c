//! Rate-limited reactions to packets that cannot be decrypted: a reply to the sender (a key hint),
//! and an event for the application.

use crate::event::{Event, Warning};
use crate::member::NodeId;
use crate::rate_limit::{EVENT_INTERVAL, ThrottledEvent};
use crate::time::{CompactDuration, Instant};
use crate::wire::KeyId;

/// Maximum number of key hints per second, shared by all senders whose addresses hash to the same
/// rate limit bucket. A key hint is an empty packet that tells the sender the current time or which
/// key is in use.
///
/// Each [`SenderTrustLevel`] has its own buckets, so that senders at one level cannot use up the
/// hints of another level. A hint is shorter than the packet that triggers it, so this limit saves
/// CPU time rather than bandwidth.
const MAX_HINTS_PER_BUCKET: u8 = 8;

/// Number of rate limit buckets. The source address determines the bucket.
const BUCKETS: usize = 32;

/// Maximum number of unknown keys reported per [`EVENT_INTERVAL`]. Any further keys are not
/// reported.
const MAX_KEYS_REPORTED: usize = 4;

/// Minimum interval between two events about different keys.
const KEY_EVENT_INTERVAL: CompactDuration = CompactDuration::from_secs(1);

/// What is known about the sender of a rejected packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SenderTrustLevel {
    /// The sender has the key, or had it in the past.
    Keyholder,
    /// The packet comes from the address of a known member, or of a seed with an outstanding join
    /// request. An attacker would have to spoof its source address to be classified as known.
    Known,
    /// Any other node.
    Unknown,
}

/// Rate-limits the key hints and events that undecryptable packets trigger, and holds the pending
/// events.
pub(crate) struct KeyMismatchTracker<A> {
    keyholders: KeyHintRateLimiter,
    known: KeyMismatchRateLimits<A>,
    unknown: KeyMismatchRateLimits<A>,
    /// The key ID and address of a peer that cannot decrypt the local node's packets.
    pub packets_rejected: ThrottledEvent<(KeyId, A)>,
    /// The address of a peer whose unencrypted packets the local node rejects.
    pub cleartext_rejected: ThrottledEvent<A>,
    /// How many seconds a packet's timestamp is ahead of the local clock, and the packet's sender.
    pub clock_behind: ThrottledEvent<(u32, NodeId)>,
}

impl<A: Copy> KeyMismatchTracker<A> {
    // A call would make the compiler build the enclosing structs on the stack.
    #[inline(always)]
    pub(crate) fn new() -> Self {
        Self {
            keyholders: KeyHintRateLimiter::default(),
            known: KeyMismatchRateLimits::new(),
            unknown: KeyMismatchRateLimits::new(),
            packets_rejected: ThrottledEvent::new(),
            cleartext_rejected: ThrottledEvent::new(),
            clock_behind: ThrottledEvent::new(),
        }
    }

    /// Records that the node at `from` uses a key that the local node does not have.
    pub(crate) fn record_unknown_key(
        &mut self,
        key: KeyId,
        from: A,
        sender: SenderTrustLevel,
        now: Instant,
    ) {
        let limit = match sender {
            SenderTrustLevel::Known | SenderTrustLevel::Keyholder => &mut self.known,
            SenderTrustLevel::Unknown => &mut self.unknown,
        };
        limit.record_unknown_key(key, from, now);
    }

    /// Counts one key hint (a reply to an undecryptable packet) against the rate limit of `bucket`.
    /// Returns `false` if the limit has been reached.
    pub(crate) fn try_acquire_key_hint(
        &mut self,
        sender: SenderTrustLevel,
        bucket: usize,
        now: Instant,
    ) -> bool {
        let hints = match sender {
            SenderTrustLevel::Keyholder => &mut self.keyholders,
            SenderTrustLevel::Known => &mut self.known.hints,
            SenderTrustLevel::Unknown => &mut self.unknown.hints,
        };
        hints.try_acquire(bucket, now)
    }

    pub(crate) fn pop_event(&mut self) -> Option<Event<A>> {
        let unknown_key =
            self.known.pending_event.take().or_else(|| self.unknown.pending_event.take());
        if let Some((key_id, from)) = unknown_key {
            return Some(Event::Warning(Warning::UnknownKey { key_id, from }));
        }
        // The remaining events can only occur on a node that has keys.
        if !cfg!(feature = "crypto") {
            return None;
        }
        if let Some((seconds, id)) = self.clock_behind.take() {
            return Some(Event::Warning(Warning::ClockBehind { seconds, id }));
        }
        if let Some((key_id, from)) = self.packets_rejected.take() {
            return Some(Event::Warning(Warning::PacketsRejected { key_id, from }));
        }
        self.cleartext_rejected
            .take()
            .map(|from| Event::Warning(Warning::CleartextRejected { from }))
    }

    pub(crate) const fn has_event(&self) -> bool {
        self.known.pending_event.is_some()
            || self.unknown.pending_event.is_some()
            || cfg!(feature = "crypto")
                && (self.packets_rejected.is_pending()
                    || self.cleartext_rejected.is_pending()
                    || self.clock_behind.is_pending())
    }
}

/// Counts the key hints sent in the current second, per bucket.
#[derive(Default)]
struct KeyHintRateLimiter {
    current_second: u32,
    sent: [u8; BUCKETS],
}

impl KeyHintRateLimiter {
    fn try_acquire(&mut self, bucket: usize, now: Instant) -> bool {
        if self.current_second != whole_seconds(now) {
            (self.current_second, self.sent) = (whole_seconds(now), [0; BUCKETS]);
        }
        let Some(sent) = self.sent.get_mut(bucket % BUCKETS) else { return false };
        let is_allowed = *sent < MAX_HINTS_PER_BUCKET;
        *sent = sent.saturating_add(is_allowed.into());
        is_allowed
    }
}

/// The rate limits on key hints and unknown-key events for one kind of sender.
struct KeyMismatchRateLimits<A> {
    hints: KeyHintRateLimiter,
    /// The most recently reported keys, each with the time in seconds until which further reports
    /// are suppressed.
    reported: [(KeyId, u32); MAX_KEYS_REPORTED],
    quiet_until: Instant,
    pending_event: Option<(KeyId, A)>,
}

impl<A> KeyMismatchRateLimits<A> {
    // A call would make the compiler build the enclosing structs on the stack.
    #[inline(always)]
    fn new() -> Self {
        Self {
            hints: KeyHintRateLimiter::default(),
            reported: [(KeyId(0), 0); MAX_KEYS_REPORTED],
            quiet_until: Instant::ZERO,
            pending_event: None,
        }
    }

    fn record_unknown_key(&mut self, key: KeyId, from: A, now: Instant) {
        let mut reported = self.reported.iter();
        let is_reported =
            reported.any(|&(known, until)| known == key && whole_seconds(now) < until);
        if is_reported || now < self.quiet_until || self.pending_event.is_some() {
            return;
        }
        let free = self.reported.iter_mut().find(|(_, until)| *until <= whole_seconds(now));
        let Some(free) = free else { return };
        *free = (key, whole_seconds(now.saturating_add(EVENT_INTERVAL)));
        self.quiet_until = now.saturating_add(KEY_EVENT_INTERVAL);
        self.pending_event = Some((key, from));
    }
}

fn whole_seconds(now: Instant) -> u32 {
    u32::try_from(now.compact_since(Instant::ZERO).as_secs()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use SenderTrustLevel::{Keyholder, Known, Unknown};

    fn reported_keys(key_mismatch: &mut KeyMismatchTracker<u16>) -> Vec<(u32, u16)> {
        std::iter::from_fn(|| key_mismatch.pop_event())
            .map(|event| match event {
                Event::Warning(Warning::UnknownKey { key_id, from }) => (key_id.0, from),
                event => panic!("{event:?}"),
            })
            .collect()
    }

    #[test]
    fn a_key_is_reported_once_in_ten_seconds_and_does_not_hide_another() {
        let mut key_mismatch = KeyMismatchTracker::new();
        let at = |seconds: u64| Instant::from_secs(100 + seconds);
        let mut reported = Vec::new();
        for second in 0..20 {
            for key in [7, 8] {
                key_mismatch.record_unknown_key(KeyId(key), 1u16, Unknown, at(second));
            }
            let keys = reported_keys(&mut key_mismatch);
            reported.extend(keys.into_iter().map(|(key, _)| (second, key)));
        }
        assert_eq!(reported, [(0, 7), (1, 8), (10, 7), (11, 8)]);
    }

    #[test]
    fn fake_keys_do_not_hide_those_of_known_members() {
        let mut key_mismatch = KeyMismatchTracker::new();
        let start = Instant::from_secs(100);
        let (mut fake, mut known) = (0, 0);
        for tenth in 0..200 {
            let now = start.saturating_add(CompactDuration::from_millis(100).saturating_mul(tenth));
            key_mismatch.record_unknown_key(KeyId(1_000 + tenth), 66u16, Unknown, now);
            key_mismatch.record_unknown_key(KeyId(5), 2, Known, now);
            for (_, from) in reported_keys(&mut key_mismatch) {
                *if from == 66 { &mut fake } else { &mut known } += 1;
            }
        }
        assert_eq!((fake, known), (2 * MAX_KEYS_REPORTED, 2));
    }

    #[test]
    fn each_kind_of_sender_has_its_own_hints() {
        let mut key_mismatch = KeyMismatchTracker::<u16>::new();
        let now = Instant::from_secs(100);
        for sender in [Unknown, Known, Keyholder] {
            for bucket in [3, 4, 4 + BUCKETS] {
                let taken = (0..100)
                    .filter(|_| key_mismatch.try_acquire_key_hint(sender, bucket, now))
                    .count();
                let is_first = bucket < BUCKETS;
                assert_eq!(taken, if is_first { 8 } else { 0 }, "{sender:?}, share {bucket}");
            }
        }
        assert!(key_mismatch.try_acquire_key_hint(
            Unknown,
            3,
            now.saturating_add(CompactDuration::from_secs(1))
        ));
    }

    #[test]
    fn other_events_are_reported_once_in_ten_seconds() {
        let mut key_mismatch = KeyMismatchTracker::new();
        let mut reported = Vec::new();
        for second in 0..12 {
            let now = Instant::from_secs(100 + second);
            key_mismatch.packets_rejected.record((KeyId(5), 2u16), now);
            key_mismatch.cleartext_rejected.record(3, now);
            assert_eq!(key_mismatch.has_event(), second % 10 == 0);
            reported.extend(std::iter::from_fn(|| key_mismatch.pop_event()));
        }
        let pair = [
            Event::Warning(Warning::PacketsRejected { key_id: KeyId(5), from: 2 }),
            Event::Warning(Warning::CleartextRejected { from: 3 }),
        ];
        assert_eq!(reported, [pair, pair].concat());
    }
}
