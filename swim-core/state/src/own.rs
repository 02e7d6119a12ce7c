//! The own entries, and when to publish them.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use swim_messages::{Messages, Server};
use swim_protocol::Instant;

use crate::entries::{CARRIERS_LEN_MAX, Changed, Entries, entry_len};
use crate::record::{Entry, KEY_LEN_MAX, is_key, write};

/// The shortest time between two records of a member. Changes in between are merged: the latest
/// value of each key counts.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);
/// Bytes that a member publishes in a second, on average. So a member that writes all the time
/// leaves the lines to others.
const PUBLISHED_PER_SECOND: u64 = 256 << 10;
/// Bytes that a member can publish at once after an idle time.
const PUBLISHED_AT_ONCE: u64 = 1 << 20;
/// A log is written again when it is longer than twice its entries and this, in bytes.
const SLACK: u64 = 256;
/// Values up to this length come first when a log is written again.
const SHORT: usize = 1 << 10;

/// An update was not accepted. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UpdateError {
    /// A key is empty, or longer than [`KEY_LEN_MAX`].
    #[error("a key has {len} bytes; it can have 1 to {KEY_LEN_MAX}")]
    KeyLength {
        /// Length of the key, in bytes.
        len: usize,
    },
    /// A key begins with `=`.
    #[error("the key of an entry cannot begin with '=': such entries carry values of the cluster")]
    ReservedKey,
    /// The entries of this member would be too long.
    #[error("the state would have {len} bytes; the maximum is {len_max}")]
    TooLong {
        /// Length of all entries, in bytes.
        len: usize,
        /// Maximum length, in bytes.
        len_max: usize,
    },
}

/// Keys whose changes take effect together, and whether the others have an entry with this key.
type Group = BTreeMap<Arc<str>, bool>;

/// The entries of this member.
#[derive(Debug)]
pub(crate) struct Own {
    entries: Entries,
    len_max: usize,
    /// Changes that are not published yet, in order. Each group becomes one record.
    pending: Vec<Group>,
    /// Where the own log begins and ends.
    log: (u64, u64),
    publish_at: Instant,
    /// Bytes that may be published now. It can be overdrawn once.
    credit: u64,
    credited_at: Instant,
}

impl Own {
    pub(crate) fn new(len_max: usize, now: Instant) -> Self {
        Self {
            entries: Entries::default(),
            len_max,
            pending: Vec::new(),
            log: (0, 0),
            // What a new process sets one after another replaces the former entries at once.
            publish_at: now.after(PUBLISH_INTERVAL),
            credit: PUBLISHED_AT_ONCE,
            credited_at: now,
        }
    }

    pub(crate) fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Sets and removes entries; the last change of each key counts. Returns what has changed.
    pub(crate) fn update(
        &mut self,
        changes: &[Entry<'_>],
        now: Instant,
    ) -> Result<Vec<Changed>, UpdateError> {
        if let Some(wrong) = changes.iter().find(|change| !is_key(change.key)) {
            return Err(UpdateError::KeyLength { len: wrong.key.len() });
        }
        let changes: BTreeMap<_, _> = changes.iter().map(|it| (it.key, it.value)).collect();
        let mut lengths = self.entries.lengths();
        for (key, value) in &changes {
            if let Some(former) = self.get(key) {
                lengths.subtract(key, former);
            }
            if let Some(value) = value {
                lengths.add(key, value);
            }
        }
        if lengths.plain > self.len_max {
            return Err(UpdateError::TooLong { len: lengths.plain, len_max: self.len_max });
        }
        if lengths.carriers > CARRIERS_LEN_MAX {
            return Err(UpdateError::TooLong { len: lengths.carriers, len_max: CARRIERS_LEN_MAX });
        }
        self.publish_at = self.publish_at.max(now);
        let (mut changed, mut group) = (Vec::new(), Group::new());
        for (key, value) in changes {
            let was_set = self.get(key).is_some();
            if let Some(change) = self.entries.apply(&Entry { key, value }, 0) {
                group.insert(Arc::clone(&change.0), was_set);
                changed.push(change);
            }
        }
        self.delay(group);
        Ok(changed)
    }

    /// Publishes these keys later. If one of them waits already, all changes since then take effect
    /// together. So do short ones that follow each other.
    fn delay(&mut self, mut keys: Group) {
        let has_one = |group: &Group| group.keys().any(|key| keys.contains_key(key));
        let first = self.pending.iter().position(has_one).unwrap_or(self.pending.len());
        // The others still have what they had before the first of these changes.
        self.pending.split_off(first).into_iter().for_each(|group| keys.extend(group));
        if keys.is_empty() {
            return;
        }
        let is_joined =
            self.is_short(&keys) && self.pending.last().is_some_and(|it| self.is_short(it));
        match self.pending.last_mut().filter(|_| is_joined) {
            Some(last) => last.extend(keys),
            None => self.pending.push(keys),
        }
    }

    fn is_short(&self, group: &Group) -> bool {
        let lens = group.keys().map(|key| entry_len(key, self.get(key).unwrap_or_default()));
        lens.fold(0, usize::saturating_add) <= SHORT
    }

    fn get(&self, key: &str) -> Option<&[u8]> {
        self.entries.get(key).map(|value| &**value)
    }

    /// Whether there are entries, and none was published yet.
    pub(crate) fn is_unpublished(&self) -> bool {
        self.log.1 == 0 && !self.pending.is_empty()
    }

    /// When to [publish](Self::publish).
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.pending.is_empty()).then_some(self.publish_at)
    }

    /// Publishes what has changed.
    ///
    /// The log has room for five times the maximum: for outdated entries of twice the maximum, for
    /// entries that are set, for those that are removed, and for all entries once more.
    pub(crate) fn publish(&mut self, messages: &mut Messages<Server>, now: Instant) {
        if self.deadline().is_none_or(|at| at > now) {
            return;
        }
        let len = self.write_pending(messages, now);
        self.spend(len, now);
        self.publish_at = self.publish_at.max(now.after(PUBLISH_INTERVAL));
    }

    /// Publishes what has changed at once, and returns the new part of the log. The rate limit does
    /// not apply, because the caller waits for an acknowledgement, which paces it.
    pub(crate) fn flush(&mut self, messages: &mut Messages<Server>, now: Instant) -> Range<u64> {
        let start = self.log.1;
        self.write_pending(messages, now);
        start..self.log.1
    }

    /// The end of the log.
    pub(crate) const fn end(&self) -> u64 {
        self.log.1
    }

    /// Returns the number of bytes by which the log has grown.
    fn write_pending(&mut self, messages: &mut Messages<Server>, now: Instant) -> u64 {
        let start = self.log.1;
        for group in core::mem::take(&mut self.pending) {
            let changes = group.iter().map(|(key, has)| (Entry { key, value: self.get(key) }, has));
            // What the others have never had need not be removed there.
            let changes = changes.filter(|(change, has)| change.value.is_some() || **has);
            let changes: Vec<_> = changes.map(|(change, _)| change).collect();
            if !changes.is_empty()
                && let Some(end) = publish(messages, &changes, now)
            {
                self.log.1 = end;
            }
        }
        let limit = (self.entries.len() as u64).saturating_mul(2).saturating_add(SLACK);
        if self.log.1.saturating_sub(self.log.0) > limit {
            self.rewrite(messages, now);
        }
        self.log.1.saturating_sub(start)
    }

    /// Writes all entries again, because most of the log is outdated: short ones first and
    /// together.
    fn rewrite(&mut self, messages: &mut Messages<Server>, now: Instant) {
        let entries = self.entries.iter("").map(|(key, value)| Entry { key, value: Some(value) });
        let is_short = |it: &Entry<'_>| it.value.is_none_or(|value| value.len() <= SHORT);
        let (short, long): (Vec<_>, Vec<_>) = entries.partition(is_short);
        for record in short.chunks(short.len().max(1)).chain(long.chunks(1)) {
            publish(messages, record, now);
        }
        // Members that have the former entries drop them when they have the new ones.
        if let Ok(end) = messages.release(self.log.1, now) {
            self.log = (self.log.1, end);
        }
    }

    /// Delays the next record if this member publishes much.
    fn spend(&mut self, len: u64, now: Instant) {
        let earned = now.since(self.credited_at).as_millis() as u64;
        let earned = earned.saturating_mul(PUBLISHED_PER_SECOND) / 1_000;
        self.credit = self.credit.saturating_add(earned).min(PUBLISHED_AT_ONCE);
        let overdrawn = len.saturating_sub(self.credit);
        self.credit = self.credit.saturating_sub(len);
        let delay = overdrawn.saturating_mul(1_000) / PUBLISHED_PER_SECOND;
        self.publish_at = now.after(Duration::from_millis(delay));
        self.credited_at = self.publish_at;
    }
}

/// Returns the end of the record.
fn publish(messages: &mut Messages<Server>, entries: &[Entry<'_>], now: Instant) -> Option<u64> {
    let lens = entries.iter().map(|it| entry_len(it.key, it.value.unwrap_or_default()));
    let mut buffer = alloc::vec![0; lens.fold(0, usize::saturating_add)];
    let record = write(entries.iter().copied(), &mut buffer)?;
    messages.publish(record, now).ok()
}
