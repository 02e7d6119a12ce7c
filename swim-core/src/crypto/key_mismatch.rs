//! The limits of hints and events about packets that cannot be decrypted, and events that wait.

use crate::event::Event;
use crate::member::NodeId;
use crate::time::{Duration, Instant};
use crate::wire::KeyId;

/// Maximum number of hints per second to the senders of one share. A hint is an empty packet that
/// tells the sender the time, or which key is in use.
///
/// Each kind of [`Sender`] has its own shares, so that no sender uses up the hints of others. A
/// hint is shorter than the packet it answers: the limit saves computing time, not bandwidth.
const HINTS_PER_SHARE_MAX: u8 = 8;

/// Number of shares. The source address selects one.
const SHARES: usize = 32;

/// Minimum time between two equal events.
const INTERVAL: Duration = Duration::from_secs(10);

/// Number of keys that are reported within [`INTERVAL`]. Further ones are not reported.
const KEYS_REPORTED_MAX: usize = 4;

/// Minimum time between two events about different keys.
const KEY_INTERVAL: Duration = Duration::from_secs(1);

/// What is known about the sender of a rejected packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// The sender has, or had, the key.
    Keyholder,
    /// The packet comes from the address of a known member, or of a seed that was asked. An
    /// attacker must forge addresses to be taken for one.
    Known,
    /// Any other node.
    Unknown,
}

/// The limits of hints and events about packets that cannot be decrypted, and pending events.
pub(crate) struct KeyMismatch<A> {
    keyholders: Hints,
    known: ReportLimit<A>,
    unknown: ReportLimit<A>,
    /// The key of a node that cannot decrypt the packets of this one, and its address.
    pub packets_rejected: Once<(KeyId, A)>,
    /// The address of a node that sends unencrypted packets, which this node rejects.
    pub cleartext_rejected: Once<A>,
    /// By how many seconds a packet has set the shared time ahead of this node's clock, and its
    /// sender.
    pub clock_unreported: Option<(u32, NodeId)>,
}

impl<A: Copy> KeyMismatch<A> {
    pub(crate) fn new() -> Self {
        Self {
            keyholders: Hints::default(),
            known: ReportLimit::new(),
            unknown: ReportLimit::new(),
            packets_rejected: Once::new(),
            cleartext_rejected: Once::new(),
            clock_unreported: None,
        }
    }

    /// The node at `from` uses a key that this node does not have.
    pub(crate) fn note_key(&mut self, key: KeyId, from: A, sender: Sender, now: Instant) {
        let limit = match sender {
            Sender::Known | Sender::Keyholder => &mut self.known,
            Sender::Unknown => &mut self.unknown,
        };
        limit.note(key, from, now);
    }

    /// Whether one more hint is allowed. `share` selects the share.
    pub(crate) fn take_hint(&mut self, sender: Sender, share: usize, now: Instant) -> bool {
        let hints = match sender {
            Sender::Keyholder => &mut self.keyholders,
            Sender::Known => &mut self.known.hints,
            Sender::Unknown => &mut self.unknown.hints,
        };
        hints.take(share, now)
    }

    pub(crate) fn pop_event(&mut self) -> Option<Event<A>> {
        let unknown_key = self.known.unreported.take().or_else(|| self.unknown.unreported.take());
        if let Some((key_id, from)) = unknown_key {
            return Some(Event::UnknownKey { key_id, from });
        }
        // Only a node with keys has the other events.
        if !cfg!(feature = "crypto") {
            return None;
        }
        if let Some((seconds, id)) = self.clock_unreported.take() {
            return Some(Event::ClockBehind { seconds, id });
        }
        if let Some((key_id, from)) = self.packets_rejected.unreported.take() {
            return Some(Event::PacketsRejected { key_id, from });
        }
        self.cleartext_rejected.unreported.take().map(|from| Event::CleartextRejected { from })
    }

    pub(crate) const fn has_event(&self) -> bool {
        self.known.unreported.is_some()
            || self.unknown.unreported.is_some()
            || cfg!(feature = "crypto")
                && (self.packets_rejected.unreported.is_some()
                    || self.cleartext_rejected.unreported.is_some()
                    || self.clock_unreported.is_some())
    }
}

/// The number of hints in the current second, for each share.
#[derive(Default)]
struct Hints {
    second: u32,
    given: [u8; SHARES],
}

impl Hints {
    fn take(&mut self, share: usize, now: Instant) -> bool {
        if self.second != second(now) {
            (self.second, self.given) = (second(now), [0; SHARES]);
        }
        let Some(given) = self.given.get_mut(share % SHARES) else { return false };
        let is_left = *given < HINTS_PER_SHARE_MAX;
        *given = given.saturating_add(is_left.into());
        is_left
    }
}

/// The limits of hints and events for one kind of sender.
struct ReportLimit<A> {
    hints: Hints,
    /// The last keys that were reported, and the second until which each is not reported again.
    reported: [(KeyId, u32); KEYS_REPORTED_MAX],
    quiet_until: Instant,
    unreported: Option<(KeyId, A)>,
}

impl<A> ReportLimit<A> {
    fn new() -> Self {
        Self {
            hints: Hints::default(),
            reported: [(KeyId(0), 0); KEYS_REPORTED_MAX],
            quiet_until: Instant::ZERO,
            unreported: None,
        }
    }

    fn note(&mut self, key: KeyId, from: A, now: Instant) {
        let mut reported = self.reported.iter();
        let is_reported = reported.any(|&(known, until)| known == key && second(now) < until);
        if is_reported || now < self.quiet_until || self.unreported.is_some() {
            return;
        }
        let free = self.reported.iter_mut().find(|(_, until)| *until <= second(now));
        let Some(free) = free else { return };
        *free = (key, second(now.after(INTERVAL)));
        self.quiet_until = now.after(KEY_INTERVAL);
        self.unreported = Some((key, from));
    }
}

fn second(now: Instant) -> u32 {
    u32::try_from(now.elapsed(Instant::ZERO).as_secs()).unwrap_or(u32::MAX)
}

/// An event that is reported at most once in [`INTERVAL`].
pub(crate) struct Once<T> {
    quiet_until: Instant,
    unreported: Option<T>,
}

impl<T> Once<T> {
    const fn new() -> Self {
        Self { quiet_until: Instant::ZERO, unreported: None }
    }

    pub(crate) fn note(&mut self, event: T, now: Instant) {
        if now >= self.quiet_until {
            self.unreported = Some(event);
            self.quiet_until = now.after(INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Sender::{Keyholder, Known, Unknown};

    fn reported_keys(key_mismatch: &mut KeyMismatch<u16>) -> Vec<(u32, u16)> {
        std::iter::from_fn(|| key_mismatch.pop_event())
            .map(|event| match event {
                Event::UnknownKey { key_id, from } => (key_id.0, from),
                event => panic!("{event:?}"),
            })
            .collect()
    }

    #[test]
    fn a_key_is_reported_once_in_ten_seconds_and_does_not_hide_another() {
        let mut key_mismatch = KeyMismatch::new();
        let at = |seconds: u64| Instant::from_secs(100 + seconds);
        let mut reported = Vec::new();
        for second in 0..20 {
            for key in [7, 8] {
                key_mismatch.note_key(KeyId(key), 1u16, Unknown, at(second));
            }
            let keys = reported_keys(&mut key_mismatch);
            reported.extend(keys.into_iter().map(|(key, _)| (second, key)));
        }
        assert_eq!(reported, [(0, 7), (1, 8), (10, 7), (11, 8)]);
    }

    #[test]
    fn invented_keys_do_not_hide_those_of_known_members() {
        let mut key_mismatch = KeyMismatch::new();
        let start = Instant::from_secs(100);
        let (mut invented, mut known) = (0, 0);
        for tenth in 0..200 {
            let now = start.after(Duration::from_millis(100).times(tenth));
            key_mismatch.note_key(KeyId(1_000 + tenth), 66u16, Unknown, now);
            key_mismatch.note_key(KeyId(5), 2, Known, now);
            for (_, from) in reported_keys(&mut key_mismatch) {
                *if from == 66 { &mut invented } else { &mut known } += 1;
            }
        }
        assert_eq!((invented, known), (2 * KEYS_REPORTED_MAX, 2));
    }

    #[test]
    fn each_kind_of_sender_has_its_own_hints() {
        let mut key_mismatch = KeyMismatch::<u16>::new();
        let now = Instant::from_secs(100);
        for sender in [Unknown, Known, Keyholder] {
            for share in [3, 4, 4 + SHARES] {
                let taken = (0..100).filter(|_| key_mismatch.take_hint(sender, share, now)).count();
                let is_first = share < SHARES;
                assert_eq!(taken, if is_first { 8 } else { 0 }, "{sender:?}, share {share}");
            }
        }
        assert!(key_mismatch.take_hint(Unknown, 3, now.after(Duration::from_secs(1))));
    }

    #[test]
    fn other_events_are_reported_once_in_ten_seconds() {
        let mut key_mismatch = KeyMismatch::new();
        let mut reported = Vec::new();
        for second in 0..12 {
            let now = Instant::from_secs(100 + second);
            key_mismatch.packets_rejected.note((KeyId(5), 2u16), now);
            key_mismatch.cleartext_rejected.note(3, now);
            assert_eq!(key_mismatch.has_event(), second % 10 == 0);
            reported.extend(std::iter::from_fn(|| key_mismatch.pop_event()));
        }
        let pair = [
            Event::PacketsRejected { key_id: KeyId(5), from: 2 },
            Event::CleartextRejected { from: 3 },
        ];
        assert_eq!(reported, [pair, pair].concat());
    }
}
