//! Which members carry a value: two living ones have its latest version as an entry.
//!
//! Each member looks at a key when a carrier of it has changed, or a member that has one. If too
//! few members carry the value, the best by a hash of key and member begins to. If too many do, the
//! worst end.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use swim_messages::{Layer, Members};
use swim_protocol::{Instant, NodeId};

use super::table::Table;
use super::version::{Borrowed, Version, carrier_name};
use crate::own::UpdateError;
use crate::record::Entry;
use crate::state::State;

/// Living members that carry each value. With one, a member that restarts without its entries would
/// be complete without the values that it has carried.
const COPIES: usize = 2;
/// A member waits so long after a change before it acts: further changes may be on their way.
pub(super) const SETTLE_TIME: Duration = Duration::from_millis(100);
/// If the best member does not carry a value after this time, the next two do, then four, and so
/// on. Boards, and members without room, take over none.
const TURN: Duration = Duration::from_secs(1);
/// Keys that one call looks at, so that it does not delay the node. The others stay due.
const LOOKS_MAX: usize = 512;
/// Members among which the best are searched. In a larger cluster, more than two may begin to carry
/// a value, and the needless ones end.
const CANDIDATES_MAX: usize = 16_384;

/// The carriers of others, and the keys to look at.
#[derive(Debug, Default)]
pub(super) struct Carrying {
    /// The name of each carrier of another member that the state has, with the member.
    carriers: BTreeSet<(Arc<str>, NodeId)>,
    /// Keys that may have too few or too many carriers. Only keys that this member has, or had
    /// since the last look.
    open: BTreeMap<Arc<str>, Open>,
    /// The same keys by their [`due`](Open::due).
    queue: BTreeSet<(Instant, Arc<str>)>,
    /// Keys that may have no carrier at all.
    uncarried: BTreeSet<Arc<str>>,
}

#[derive(Clone, Copy, Debug)]
struct Open {
    /// When the turns have begun.
    since: Instant,
    /// The time of the next look.
    due: Instant,
}

/// What a look needs.
pub(super) struct Surroundings<'s> {
    pub table: &'s Table,
    pub members: &'s dyn Members,
    /// False while this member may still lack carriers of the others.
    pub may_carry: bool,
    /// Before this time, it begins to carry only values that no other member carries.
    pub entries_set_at: Instant,
    /// Keys that this member does not carry yet: see [`OldValues`](super::saved::OldValues).
    pub old_keys: Option<&'s BTreeSet<Arc<str>>>,
    pub now: Instant,
}

/// The carriers of a value at other living members.
#[derive(Debug, Default)]
struct Census {
    /// The members that carry the version of this member.
    carrying_members: Vec<NodeId>,
    /// Whether a member has a carrier of its former process, which does not count.
    has_former: bool,
    /// Whether a member carries an older version.
    has_older: bool,
    /// A later removal, which this member has forgotten before it got the value again.
    later_removal: Option<Version>,
}

/// The result of a look.
#[derive(Clone, Copy, Debug)]
struct Step {
    /// Whether this member carries the latest version from now on.
    carries: bool,
    next_look: Option<Instant>,
}

impl Carrying {
    /// Another member has set or removed the carrier with this name.
    pub(super) fn note_carrier(&mut self, name: &Arc<str>, member: NodeId, is_set: bool) {
        let carrier = (Arc::clone(name), member);
        if is_set {
            self.carriers.insert(carrier);
        } else {
            self.carriers.remove(&carrier);
        }
    }

    /// The version of a key has changed, so the turns begin anew. Otherwise all members would soon
    /// carry a value that changes all the time.
    pub(super) fn note_version(&mut self, key: &str, now: Instant) {
        self.close(key);
        self.touch(key, now);
    }

    /// Looks at a key in the next call of [`look`](Self::look).
    pub(super) fn touch(&mut self, key: &str, now: Instant) {
        // A member with thousands of carriers can restart faster than they are looked at.
        if self.open.get(key).is_some_and(|open| open.due <= now) && self.uncarried.contains(key) {
            return;
        }
        let since = self.close(key).map_or(now, |open| open.since);
        let key: Arc<str> = key.into();
        self.uncarried.insert(Arc::clone(&key));
        self.schedule(key, Open { since, due: now });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.queue.first().map(|(due, _)| *due)
    }

    /// Whether this member may hold a value that no living member carries.
    pub(super) fn holds_uncarried(&self) -> bool {
        !self.uncarried.is_empty()
    }

    /// Whether another living member carries this version of the value.
    pub(super) fn is_carried(
        &self,
        key: &str,
        version: Borrowed<'_>,
        state: &State,
        members: &dyn Members,
    ) -> bool {
        !self.census(&carrier_name(key), version, state, members).carrying_members.is_empty()
    }

    /// Whether another living member carries an older version of the value.
    pub(super) fn is_contested(
        &self,
        key: &str,
        version: Borrowed<'_>,
        state: &State,
        members: &dyn Members,
    ) -> bool {
        self.census(&carrier_name(key), version, state, members).has_older
    }

    /// Looks at the keys that are due, and changes the own carriers. Returns the removals that
    /// others carry and the table lacks.
    pub(super) fn look(
        &mut self,
        state: &mut State,
        around: &Surroundings<'_>,
    ) -> Vec<(Arc<str>, Version)> {
        let now = around.now;
        let mut candidates = None;
        let mut ended = Vec::new();
        let mut begun = Vec::new();
        let mut removals = Vec::new();
        for _ in 0..LOOKS_MAX {
            let Some((key, since)) = self.take_due(now) else { break };
            let name = carrier_name(&key);
            let own = state.carrier(state.id(), &name);
            let is_old = around.old_keys.is_some_and(|keys| keys.contains(&key));
            let Some(version) = around.table.get(&key).filter(|_| !is_old) else {
                self.uncarried.remove(&key);
                if own.is_some() {
                    ended.push((key, None));
                }
                continue;
            };
            let version = version.borrowed();
            let mut census = self.census(&name, version, state, around.members);
            if let Some(removal) = census.later_removal.take() {
                removals.push((Arc::clone(&key), removal));
            }
            let carries = own.and_then(Borrowed::read) == Some(version);
            if carries || !census.carrying_members.is_empty() {
                self.uncarried.remove(&key);
            }
            // All keys are touched when this member may carry them.
            if !around.may_carry {
                continue;
            }
            let settled_at = since.after(SETTLE_TIME);
            if now < settled_at {
                self.schedule(key, Open { since, due: settled_at });
                continue;
            }
            let candidates = candidates.get_or_insert_with(|| living(state.id(), around.members));
            let mut step = next_step(&key, state.id(), carries, &census, candidates, since, now);
            let is_second_copy = step.carries && !carries && !census.carrying_members.is_empty();
            if is_second_copy && now < around.entries_set_at {
                step = Step { carries: false, next_look: Some(around.entries_set_at) };
            }
            if step.carries && !carries {
                begun.push((Arc::clone(&key), Some(version)));
            } else if !step.carries && own.is_some() {
                ended.push((Arc::clone(&key), None));
            }
            if let Some(due) = step.next_look {
                self.schedule(key, Open { since, due });
            }
        }
        // First, because it makes room. There is always room for a removal.
        let _ = carry(state, &ended, now);
        let has_room = carry(state, &begun, now).is_ok();
        for (key, _) in begun {
            if !has_room {
                // Outdated carriers take the room, and end at their next look.
                self.close(&key);
                self.schedule(key, Open { since: now, due: now.after(TURN) });
            } else if self.uncarried.remove(&key) {
                state.note_takeover();
            }
        }
        removals
    }

    fn take_due(&mut self, now: Instant) -> Option<(Arc<str>, Instant)> {
        let (_, key) = self.queue.first().filter(|(due, _)| *due <= now)?;
        let key = Arc::clone(key);
        let open = self.close(&key)?;
        Some((key, open.since))
    }

    fn schedule(&mut self, key: Arc<str>, open: Open) {
        self.queue.insert((open.due, Arc::clone(&key)));
        self.open.insert(key, open);
    }

    fn close(&mut self, key: &str) -> Option<Open> {
        let (key, open) = self.open.remove_entry(key)?;
        self.queue.remove(&(open.due, key));
        Some(open)
    }

    fn census(
        &self,
        name: &str,
        version: Borrowed<'_>,
        state: &State,
        members: &dyn Members,
    ) -> Census {
        let mut census = Census::default();
        let following = self.carriers.range((Arc::from(name), NodeId::new(0))..);
        for (_, member) in following.take_while(|(other, _)| **other == *name) {
            // A member that starts does not get the entries of dead members.
            let Some(peer) = members.peer(*member).filter(|peer| peer.is_live) else { continue };
            if !state.is_current(*member, peer.generation) {
                census.has_former = true;
                continue;
            }
            let Some(carried) = state.carrier(*member, name).and_then(Borrowed::read) else {
                continue;
            };
            if carried == version {
                census.carrying_members.push(*member);
            } else if carried < version {
                census.has_older = true;
            } else if carried.value.is_none() {
                census.later_removal = Some(carried.to_version());
            }
        }
        census
    }
}

/// Sets own carriers, and removes those without a version. Others see all of these changes or none.
pub(super) fn carry<K: AsRef<str>>(
    state: &mut State,
    versions: &[(K, Option<Borrowed<'_>>)],
    now: Instant,
) -> Result<(), UpdateError> {
    let mut carriers: Vec<(String, Option<Vec<u8>>)> = Vec::new();
    for (key, version) in versions {
        carriers.push((carrier_name(key.as_ref()), version.map(Borrowed::write)));
    }
    let entries = carriers.iter().map(|(key, bytes)| Entry { key, value: bytes.as_deref() });
    state.update_carriers(&entries.collect::<Vec<_>>(), now)
}

/// Decides whether the member `own` carries a value. `candidates` are the other living members.
fn next_step(
    key: &str,
    own: NodeId,
    carries: bool,
    census: &Census,
    candidates: &[NodeId],
    since: Instant,
    now: Instant,
) -> Step {
    let key = NodeId::from_name(key).number();
    let better_carrying = count_better(key, own, &census.carrying_members);
    // No change is reported if the new process of a member has the same carrier as the former one.
    let recheck_at = census.has_former.then(|| now.after(TURN));
    let missing = COPIES.saturating_sub(census.carrying_members.len());
    if carries || missing == 0 {
        // The best of them never end, so the others cannot all end at once.
        let carries = carries && better_carrying < COPIES;
        return Step { carries, next_look: recheck_at };
    }
    // The best `missing` members begin at once. Each further turn doubles their number.
    let better_idle = count_better(key, own, candidates).saturating_sub(better_carrying);
    let place = better_idle.saturating_sub(missing.saturating_sub(1));
    let turn_at = since.after(TURN.saturating_mul(place.saturating_add(1).ilog2()));
    if now < turn_at {
        return Step { carries: false, next_look: Some(turn_at) };
    }
    Step { carries: true, next_look: recheck_at }
}

/// How many of the members have a greater rank for a key than `own`.
fn count_better(key: u64, own: NodeId, members: &[NodeId]) -> usize {
    let own_rank = rank(key, own);
    members.iter().filter(|member| rank(key, **member) > own_rank).count()
}

/// Rendezvous hashing: each key has another order of the members, the same at all of them.
fn rank(key: u64, member: NodeId) -> u64 {
    NodeId::new(key ^ member.sort_key()).sort_key()
}

/// The other living members that have state.
fn living(own: NodeId, members: &dyn Members) -> Vec<NodeId> {
    let mut living = Vec::new();
    for _ in 0..CANDIDATES_MAX {
        let last = living.last().copied().unwrap_or(own);
        match members.next_after(last, Layer::State.capability()) {
            Some(next) if living.first() != Some(&next) => living.push(next),
            _ => break,
        }
    }
    living
}
