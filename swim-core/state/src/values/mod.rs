//! Values of the cluster: any member changes them, and the latest change wins.
//!
//! Every member holds all values (`table.rs`). The state only carries them: an entry `=KEY` of a
//! member has the latest version of a value (`version.rs`), and two living members have such an
//! entry (`carrying.rs`). This file takes versions over, and has the timers.

mod carrying;
mod saved;
mod table;
mod version;

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use swim_messages::{Layer, Members};
use swim_protocol::{Instant, NodeId, Quota};

use crate::acks::WriteId;
use crate::record::{CARRIER_PREFIX, Entry};
use crate::state::{Change, State};

use carrying::{Carrying, SETTLE_TIME, Surroundings, carry};
pub use saved::{DamagedValues, read_saved_values};
use saved::{OldValues, Saved};
use table::{Candidates, Table};
use version::{Borrowed, CLOCK_MAX, HORIZON, millis, time_max};
pub use version::{VALUE_KEY_LEN_MAX, VALUES_LEN_MAX, Version};

/// How long a removal is remembered. A member that runs, but is cut off for longer, can bring the
/// value back.
const REMOVAL_KEPT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// How long a tombstone is kept at least, however many there are.
const REMOVAL_KEPT_MIN: Duration = Duration::from_secs(3_600);
/// The capacity for tombstones that are older than [`REMOVAL_KEPT_MIN`], in bytes.
const OLD_REMOVALS_LEN_MAX: usize = 1 << 20;
/// A writer accepts new keys while values and tombstones take at most so many bytes. Values count
/// because each can become a tombstone, and a deletion is never refused. It is enough for the old
/// tombstones, all values, and ten replacements of all keys.
const VERSIONS_LEN_MAX: usize = OLD_REMOVALS_LEN_MAX + 11 * VALUES_LEN_MAX;
/// The time between two searches for removals to forget.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// How often in a second a member that lacks versions compares all writes of another one with its
/// table, in order to acknowledge them.
const ACK_SEARCHES_PER_SECOND: u16 = 20;
/// A member carries no value until it is complete, or has known another member for this time.
/// Otherwise each restart would send all saved values to all members.
const START_TIME: Duration = Duration::from_secs(1);
/// The time that a program has to set its entries after its start. Its first record ends the
/// entries of its former process at all others, so a carrier before them would leave a gap.
const ENTRIES_TIME: Duration = Duration::from_secs(2);
/// A member keeps those [`OldValues`] that cannot have been removed when it has known another
/// member for this time. By then a member that starts with it carries its horizon.
const OLD_VALUES_TIME: Duration = Duration::from_secs(5);
/// It drops the others after this time. By then that member carries its own old values too.
const OLD_VALUES_DROP_TIME: Duration = Duration::from_secs(10);
/// The time from a lack of room to the selection. All members get the new versions meanwhile, so a
/// removal takes effect even if it is not kept.
const SELECTION_DELAY: Duration = Duration::from_secs(1);
/// Added for each carrier that the last selection has read, so that a flood of carriers does not
/// keep a member busy.
const SELECTION_DELAY_PER_CARRIER: Duration = Duration::from_micros(20);

/// The values of the cluster, beside the [`State`] that carries them.
///
/// Every member has all values, and changes any. The change with the latest time wins, at all
/// members. `unix_time` in the calls is the time since 1970 by the clock of this machine.
///
/// A [`Replica`](crate::Replica) owns both, and passes events and changes between them.
#[derive(Debug)]
pub struct Values {
    table: Table,
    carrying: Carrying,
    /// Members whose rows have changed since the last timeout. At most those of the table.
    changed_members: BTreeSet<NodeId>,
    started_at: Instant,
    /// Since when this member knows another one.
    contact_at: Option<Instant>,
    /// Whether the start is over: see [`START_TIME`].
    may_carry: bool,
    old_values: Option<OldValues>,
    /// Whether another living member with state was known at the last timeout.
    has_company: bool,
    /// When to check again whether the start is over, and to decide on old values.
    check_at: Option<Instant>,
    /// Whether others carry versions that the table lacks. Then any change can alter which fit.
    lacks_versions: bool,
    select_at: Option<Instant>,
    selection_delay: Duration,
    sweep_at: Instant,
    ack_searches: Quota,
    refused: u64,
    dropped: u64,
}

/// What the values take of their room, and what was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ValueStats {
    /// The number of values.
    pub values: usize,
    /// Their length in bytes: keys, values, and 64 bytes for each. The room is 1 MiB.
    pub len: usize,
    /// The number of removals that are remembered.
    pub removals: usize,
    /// Versions of others that were refused: damaged, too long, with a time that no clock can have,
    /// or without room here. It only grows.
    pub refused: u64,
    /// Values that were dropped, and removals that were forgotten early, for lack of room. Also
    /// values of an old file that the cluster may have removed. It only grows.
    pub dropped: u64,
}

/// A change of values was not accepted. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ValueUpdateError {
    /// A key is empty, or longer than 254 bytes.
    #[error("a key has {len} bytes; it can have 1 to {VALUE_KEY_LEN_MAX}")]
    KeyLength {
        /// Length of the key, in bytes.
        len: usize,
    },
    /// The values of the cluster would be too long.
    #[error(
        "the values of the cluster would have {len} bytes, with their keys and 64 bytes for each; \
         the maximum is {len_max}"
    )]
    TooLong {
        /// Length of all values, in bytes.
        len: usize,
        /// Maximum length, in bytes.
        len_max: usize,
    },
    /// So many keys were deleted within the last hour that there is no capacity for a new key.
    #[error(
        "too many keys were deleted within the last hour, and their tombstones fill the store \
         (12 MiB); existing keys can be changed and deleted, new ones must wait up to an hour"
    )]
    TooManyTombstones,
    /// Too many concurrent changes: values and tombstones together take more than 16 MiB.
    #[error("values and tombstones would take more than 16 MiB; try again in some seconds")]
    Busy,
    /// The node is leaving or has left, so no other member would get the change.
    #[error("this member is leaving or has left; change the value at another one")]
    Leaving,
    /// The change would get a time that other members refuse.
    #[error(
        "the change would have the time {time}, in milliseconds since 1970, which no clock can \
         have; check the clock of this machine"
    )]
    Clock {
        /// The time, in milliseconds since 1970.
        time: u64,
    },
}

impl Values {
    /// Without values.
    pub fn new(now: Instant) -> Self {
        Self {
            table: Table::default(),
            carrying: Carrying::default(),
            changed_members: BTreeSet::new(),
            started_at: now,
            contact_at: None,
            may_carry: false,
            old_values: None,
            has_company: false,
            check_at: None,
            lacks_versions: false,
            select_at: None,
            selection_delay: SELECTION_DELAY,
            sweep_at: now.after(SWEEP_INTERVAL),
            ack_searches: Quota::new(ACK_SEARCHES_PER_SECOND, ACK_SEARCHES_PER_SECOND),
            refused: 0,
            dropped: 0,
        }
    }

    /// Sets and removes values; the last change of each key counts. All get the same time, and
    /// running members get them together.
    ///
    /// An equal value is a change too, and so is the removal of a value that is not here: behind a
    /// cut, the value may have changed before. Only when the store is full of tombstones, removing
    /// a value that is not here does nothing.
    ///
    /// The change is lost if this member crashes before another one has it: see
    /// [`request_ack`](Self::request_ack).
    ///
    /// # Errors
    ///
    /// A key is empty or too long, there is no room, or the clock is absurd. Nothing has changed.
    pub fn update(
        &mut self,
        state: &mut State,
        changes: &[Entry<'_>],
        unix_time: Duration,
        now: Instant,
    ) -> Result<(), ValueUpdateError> {
        let time = self.time_for(changes, millis(unix_time))?;
        let mut versions = Candidates::new();
        for Entry { key, value } in changes {
            if !(1..=VALUE_KEY_LEN_MAX).contains(&key.len()) {
                return Err(ValueUpdateError::KeyLength { len: key.len() });
            }
            versions.insert(*key, Borrowed { time, writer: state.id(), value: *value });
        }
        self.check_tombstones(&mut versions, millis(unix_time))?;
        self.check_room(&versions)?;
        let carriers: Vec<_> = versions.iter().map(|(key, it)| (*key, Some(*it))).collect();
        carry(state, &carriers, now).map_err(|_| ValueUpdateError::Busy)?;
        for (key, version) in versions {
            self.set(key, Some(version.to_version()), now);
        }
        self.select_if_needed(state, now);
        Ok(())
    }

    /// Publishes the changes of this member at once, instead of batching them, and asks other
    /// members to acknowledge them, for up to 10 s. When [`State::acknowledged`] has reached the
    /// result, another member that stores values has all changes so far, or later versions.
    pub fn request_ack(
        &mut self,
        state: &mut State,
        members: &dyn Members,
        now: Instant,
    ) -> WriteId {
        state.request_ack(members, now)
    }

    /// Acknowledges the writes of other members that are here now. Call it after
    /// [`handle_change`](Self::handle_change) has had all changes, unless this member is about to
    /// stop.
    pub fn send_acks(&mut self, state: &mut State, now: Instant) {
        state.send_acks(|state, writer| {
            // A full table may have refused one of the versions.
            !self.lacks_versions || (self.ack_searches.take(now) && self.has_writes(state, writer))
        });
    }

    /// The latest version of a value, also if it is a removal that is still remembered.
    pub fn get(&self, key: &str) -> Option<&Version> {
        if key == HORIZON { None } else { self.table.get(key) }
    }

    /// The latest versions of the keys that begin with `prefix`, in the order of the keys. Removals
    /// that are still remembered are included.
    pub fn versions<'v>(
        &'v self,
        prefix: &'v str,
    ) -> impl Iterator<Item = (&'v Arc<str>, &'v Version)> {
        self.table.iter(prefix).filter(|(key, _)| ***key != *HORIZON)
    }

    /// A number that changes with each change of a version at this member. 0 before the first.
    pub const fn revision(&self) -> u64 {
        self.table.revision()
    }

    /// The use of the room, and the counters.
    pub const fn stats(&self) -> ValueStats {
        let usage = self.table.usage();
        ValueStats {
            values: usage.values,
            len: usage.values_len,
            removals: usage.removals,
            refused: self.refused,
            dropped: self.dropped,
        }
    }

    /// Whether [restored](Self::restore) values may still be dropped, because they are old. Then
    /// this member is not complete yet. It takes at most 10 s after the first contact.
    pub const fn is_deciding(&self) -> bool {
        self.old_values.is_some() && self.has_company
    }

    /// The number of values and removals that this member has written, and that no other living
    /// member carries yet. They can be lost if it ends now.
    pub fn unconfirmed(&self, state: &State, members: &dyn Members) -> usize {
        let mut count = 0usize;
        for (key, _) in state.carriers(state.id()) {
            let Some(version) = self.get(key).map(Version::borrowed) else { continue };
            if version.writer == state.id()
                && !self.carrying.is_carried(key, version, state, members)
            {
                count = count.saturating_add(1);
            }
        }
        count
    }

    /// Takes over a result of [`State::poll_change`]. Returns false if it is a change of an
    /// ordinary entry, which the caller handles.
    pub fn handle_change(
        &mut self,
        state: &mut State,
        change: &Change,
        unix_time: Duration,
        now: Instant,
    ) -> bool {
        let Some(key) = change.key.strip_prefix(CARRIER_PREFIX) else { return false };
        self.carrying.note_carrier(&change.key, change.member, change.value.is_some());
        match change.value.as_deref().map(Borrowed::read) {
            Some(Some(version)) => self.merge(key, version, millis(unix_time), now),
            Some(None) => self.refused = self.refused.saturating_add(1),
            None => {}
        }
        if self.table.get(key).is_some() {
            self.carrying.touch(key, now);
            state.set_holds_uncarried(true);
        }
        self.select_if_needed(state, now);
        true
    }

    /// Call this when a member has joined, died, left, restarted or returned.
    pub fn handle_member(&mut self, state: &mut State, member: NodeId) {
        let awaits_contact = self.contact_at.is_none() && !self.table.is_empty();
        if awaits_contact || state.carriers(member).next().is_some() {
            self.changed_members.insert(member);
            state.set_holds_uncarried(true);
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout). Ask again after every other call.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let deadlines = [
            (!self.changed_members.is_empty()).then_some(Instant::ZERO),
            self.carrying.deadline(),
            self.check_at,
            self.select_at,
            (!self.table.is_empty() || self.lacks_versions).then_some(self.sweep_at),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Does what is due: carries values that too few living members carry, ends needless carriers,
    /// and forgets old removals.
    pub fn handle_timeout(
        &mut self,
        state: &mut State,
        members: &dyn Members,
        unix_time: Duration,
        now: Instant,
    ) {
        let clock = millis(unix_time);
        self.advance_start(state, members, now);
        for member in core::mem::take(&mut self.changed_members) {
            for (key, _) in state.carriers(member) {
                if self.table.get(key).is_some() {
                    self.carrying.touch(key, now);
                } else {
                    // A member that returns with the same carriers as before causes no change. This
                    // member may have forgotten their removal early, and would stay without them.
                    self.lacks_versions = true;
                }
            }
            self.select_if_needed(state, now);
        }
        if self.sweep_at <= now {
            self.sweep_at = now.after(SWEEP_INTERVAL);
            self.forget_removals(state, members, clock, now);
            // A time that was too far ahead may be possible now.
            self.select_if_needed(state, now);
        }
        if self.select_at.take_if(|at| *at <= now).is_some() {
            self.select(state, members, clock, now);
        }
        let around = Surroundings {
            table: &self.table,
            members,
            may_carry: self.may_carry,
            entries_set_at: self.started_at.after(ENTRIES_TIME),
            old_keys: self.old_values.as_ref().map(|old| &old.keys),
            now,
        };
        for (key, removal) in self.carrying.look(state, &around) {
            // An impossible version was already counted as refused when it arrived.
            if removal.borrowed().is_possible(&key, clock) {
                self.merge(&key, removal.borrowed(), clock, now);
            }
        }
        // Not for longer: two members with old values would wait for each other.
        let awaits_decision = self.old_values.is_some() && !self.knows_others(OLD_VALUES_TIME, now);
        state.set_holds_uncarried(self.carrying.holds_uncarried() || awaits_decision);
    }

    /// All versions as bytes, for [`restore`](Self::restore) in the next run: at most 16 MiB. They
    /// have no checksum.
    pub fn save(&self, unix_time: Duration) -> Vec<u8> {
        match &self.old_values {
            // After a restart, the member must decide on old values in the same way.
            Some(old) => Saved::write(&self.table, old.saved_at, old.horizon),
            None => Saved::write(&self.table, millis(unix_time), self.table.horizon()),
        }
    }

    /// Takes over what [`save`](Self::save) has returned. Call it before the first packet.
    /// Later calls, and calls with the bytes of other members, merge the versions in the same way.
    ///
    /// If the bytes are older than 30 days, the cluster may have removed some of these values and
    /// forgotten that. Then this member does not pass them on until 5 s after its first contact.
    /// After 10 s it drops each value that the others lack, if they have forgotten a later removal
    /// meanwhile.
    ///
    /// # Errors
    ///
    /// The bytes are damaged. Nothing has changed.
    pub fn restore(
        &mut self,
        state: &mut State,
        bytes: &[u8],
        unix_time: Duration,
        now: Instant,
    ) -> Result<(), DamagedValues> {
        let Saved { saved_at, versions } = Saved::read(bytes).ok_or(DamagedValues)?;
        let clock = millis(unix_time);
        // Reversed, so that the horizon comes last. Otherwise `merge` would discard the saved
        // removals before it, which stay while another member has their value.
        for (key, version) in versions.into_iter().rev() {
            self.merge(key, version, clock, now);
        }
        // A clock that is far behind the saved time cannot tell the age either.
        if clock.abs_diff(saved_at) > millis(REMOVAL_KEPT) {
            let values = self.table.iter("").filter(|(_, version)| version.value.is_some());
            let mut keys = BTreeSet::new();
            keys.extend(values.map(|(key, _)| Arc::clone(key)));
            self.old_values = Some(OldValues { keys, saved_at, horizon: self.table.horizon() });
        }
        state.set_holds_uncarried(!self.table.is_empty());
        self.select_if_needed(state, now);
        Ok(())
    }

    /// The time of a change: that of the clock, but later than all versions that it replaces. So a
    /// member can change a value whose writer has a clock that is ahead.
    fn time_for(&self, changes: &[Entry<'_>], clock: u64) -> Result<u64, ValueUpdateError> {
        let replaced = changes.iter().filter_map(|change| self.get(change.key));
        let time = replaced.map(|version| version.time.saturating_add(1)).fold(clock, u64::max);
        if clock > CLOCK_MAX || time > time_max(clock) {
            return Err(ValueUpdateError::Clock { time });
        }
        Ok(time)
    }

    /// Whether the table has every version that `writer` has written and carries, or a later one.
    fn has_writes(&self, state: &State, writer: NodeId) -> bool {
        state.carriers(writer).all(|(key, bytes)| {
            let Some(version) = Borrowed::read(bytes) else { return false };
            let is_here = self.table.get(key).is_some_and(|known| known.borrowed() >= version);
            is_here || version.writer != writer
        })
    }

    /// If the changes leave no capacity for tombstones, refuses new keys, and drops deletions of
    /// keys that the table does not have.
    fn check_tombstones(
        &self,
        versions: &mut Candidates<'_>,
        clock: u64,
    ) -> Result<(), ValueUpdateError> {
        let usage = self.table.usage_with(versions.iter().map(|(key, it)| (*key, *it)));
        // Values that exceed their own limit get the error for that.
        let len = usage.values_len.min(VALUES_LEN_MAX).saturating_add(usage.removals_len);
        let is_present = |key: &&str| self.table.get(key).is_some();
        if len <= VERSIONS_LEN_MAX || versions.keys().all(is_present) {
            return Ok(());
        }
        // Tombstones from the future do not expire, so they would block new keys for good.
        let future = clock.saturating_add(millis(REMOVAL_KEPT_MIN));
        let tombstones =
            self.table.iter("").filter(|(_, it)| it.value.is_none() && it.time > future);
        let future_lens = tombstones.map(|(key, version)| version.borrowed().len(key));
        if future_lens.fold(len, usize::saturating_sub) <= VERSIONS_LEN_MAX {
            return Ok(());
        }
        if versions.iter().any(|(key, it)| it.value.is_some() && !is_present(key)) {
            return Err(ValueUpdateError::TooManyTombstones);
        }
        versions.retain(|key, _| is_present(key));
        Ok(())
    }

    fn check_room(&self, versions: &Candidates<'_>) -> Result<(), ValueUpdateError> {
        let usage = self.table.usage_with(versions.iter().map(|(key, it)| (*key, *it)));
        // After a cut, the room can be more than full. Values can still be removed and replaced.
        let grows = usage.values_len > self.table.usage().values_len;
        let has_oversized = versions.iter().any(|(key, it)| it.len(key) > VALUES_LEN_MAX);
        if usage.values_len > VALUES_LEN_MAX && (grows || has_oversized) {
            let len = usage.values_len;
            return Err(ValueUpdateError::TooLong { len, len_max: VALUES_LEN_MAX });
        }
        if !usage.can_be_held() {
            return Err(ValueUpdateError::Busy);
        }
        Ok(())
    }

    /// Takes over a version if it is the latest one.
    fn merge(&mut self, key: &str, version: Borrowed<'_>, clock: u64, now: Instant) {
        if self.table.get(key).is_some_and(|known| known.borrowed() >= version) {
            self.confirm_old_key(key);
            return;
        }
        if self.is_forgotten(key, version, clock) {
            return;
        }
        if !version.is_possible(key, clock)
            || !self.table.usage_with([(key, version)]).can_be_held()
        {
            self.refused = self.refused.saturating_add(1);
            self.lacks_versions = true;
            return;
        }
        self.set(key, Some(version.to_version()), now);
    }

    /// Whether the version is a removal that this member has forgotten. Members forget at different
    /// times, and would give it to each other without end.
    fn is_forgotten(&self, key: &str, version: Borrowed<'_>, clock: u64) -> bool {
        // The own clock must agree: one member with a wrong clock can move the horizon.
        let removals_len = self.table.usage().removals_len.saturating_add(version.len(key));
        let is_expired = has_expired(key, version, clock, removals_len);
        is_expired && version.time <= self.table.horizon() && self.table.get(key).is_none()
    }

    fn set(&mut self, key: &str, version: Option<Version>, now: Instant) {
        self.table.set(key, version);
        self.carrying.note_version(key, now);
        self.confirm_old_key(key);
    }

    /// The cluster has a version of this key, so it has not forgotten its removal.
    fn confirm_old_key(&mut self, key: &str) {
        if let Some(old) = &mut self.old_values {
            old.keys.remove(key);
        }
    }

    /// Begins to carry values, and decides on old ones, when this member has those of the others.
    fn advance_start(&mut self, state: &State, members: &dyn Members, now: Instant) {
        self.has_company = members.next_after(state.id(), Layer::State.capability()).is_some();
        if self.has_company {
            self.contact_at.get_or_insert(now);
        }
        if self.contact_at.is_none() {
            return;
        }
        if !self.may_carry && (state.is_complete() || self.knows_others(START_TIME, now)) {
            self.may_carry = true;
            for (key, _) in self.table.iter("") {
                self.carrying.note_version(key, now);
            }
        }
        if state.is_complete() && self.knows_others(OLD_VALUES_TIME, now) {
            self.decide_on_old_values(now);
        }
        if self.old_values.take_if(|old| old.keys.is_empty()).is_some() {
            // They are saved with a new time.
            self.table.note_change();
        }
        // The state does not report when it has become complete.
        let is_starting = !self.may_carry || self.old_values.is_some();
        self.check_at = is_starting.then(|| now.after(SETTLE_TIME));
    }

    fn decide_on_old_values(&mut self, now: Instant) {
        let Some(old) = &self.old_values else { return };
        // A member that has ended too early to show its values may have been the only one with
        // them.
        let may_drop = self.has_company && self.knows_others(OLD_VALUES_DROP_TIME, now);
        let mut decided = Vec::new();
        for key in &old.keys {
            let Some(version) = self.table.get(key) else { continue };
            if !old.may_be_removed(version, &self.table) {
                // It is set again, so that it is carried.
                decided.push((Arc::clone(key), Some(version.clone())));
            } else if may_drop {
                decided.push((Arc::clone(key), None));
            }
        }
        for (key, version) in decided {
            self.dropped = self.dropped.saturating_add(version.is_none().into());
            self.set(&key, version, now);
        }
    }

    fn knows_others(&self, time: Duration, now: Instant) -> bool {
        self.contact_at.is_some_and(|at| now.since(at) >= time)
    }

    fn forget_removals(&mut self, state: &State, members: &dyn Members, clock: u64, now: Instant) {
        // Only a horizon of other members says anything about old values.
        if self.old_values.is_some() {
            return;
        }
        let mut removals = Vec::new();
        for (key, version) in self.table.iter("").filter(|(_, it)| it.value.is_none()) {
            removals.push((version.borrowed(), key));
        }
        removals.sort_unstable();
        let mut removals_len = self.table.usage().removals_len;
        let mut forgotten = Vec::new();
        let mut time = 0;
        for (version, key) in removals {
            // A member without room may never have seen the removal.
            if has_expired(key, version, clock, removals_len)
                && !self.carrying.is_contested(key, version, state, members)
            {
                removals_len = removals_len.saturating_sub(version.len(key));
                forgotten.push(Arc::clone(key));
                time = time.max(version.time);
            }
        }
        for key in forgotten {
            self.set(&key, None, now);
        }
        if time > self.table.horizon() {
            // Without a writer, so that all members make the same version.
            let horizon = Version { time, writer: NodeId::new(0), value: None };
            self.set(HORIZON, Some(horizon), now);
        }
    }

    fn select_if_needed(&mut self, state: &State, now: Instant) {
        if self.select_at.is_none() && (self.lacks_versions || self.table.usage().is_crowded()) {
            // An own removal must be published before it can be dropped.
            let published_at = state.publish_at().map_or(now, |at| at.max(now));
            self.select_at = Some(published_at.after(self.selection_delay));
        }
    }

    /// Makes the table of all versions that this member has and living members carry. So what stays
    /// does not depend on the order in which they have arrived.
    fn select(&mut self, state: &State, members: &dyn Members, clock: u64, now: Instant) {
        let mut candidates = Candidates::new();
        for (key, version) in self.table.iter("") {
            candidates.insert(key, version.borrowed());
        }
        let mut carrier_count = 0u32;
        let mut has_impossible = false;
        // Members differ in the entries of dead members that they have.
        let others = state.members().filter(|member| *member != state.id());
        let living = others.filter(|member| members.peer(*member).is_some_and(|it| it.is_live));
        for (key, bytes) in living.flat_map(|member| state.carriers(member)) {
            carrier_count = carrier_count.saturating_add(1);
            let Some(version) = Borrowed::read(bytes) else { continue };
            if !version.is_possible(key, clock) {
                has_impossible = true;
            } else if !self.is_forgotten(key, version, clock) {
                let latest = candidates.entry(key).or_insert(version);
                *latest = version.max(*latest);
            }
        }
        let has_left_out = table::select(&mut candidates);
        self.lacks_versions = has_left_out || has_impossible;
        let extra = SELECTION_DELAY_PER_CARRIER.saturating_mul(carrier_count);
        self.selection_delay = SELECTION_DELAY.saturating_add(extra);
        for (key, version) in self.table.differences(&candidates) {
            self.dropped = self.dropped.saturating_add(version.is_none().into());
            self.set(&key, version, now);
        }
    }
}

/// Whether the version is a tombstone that is old enough to be forgotten, in a table whose
/// tombstones take `removals_len` bytes.
fn has_expired(key: &str, version: Borrowed<'_>, clock: u64, removals_len: usize) -> bool {
    let kept = if removals_len > OLD_REMOVALS_LEN_MAX { REMOVAL_KEPT_MIN } else { REMOVAL_KEPT };
    let is_removal = version.value.is_none() && key != HORIZON;
    is_removal && clock.saturating_sub(version.time) > millis(kept)
}
