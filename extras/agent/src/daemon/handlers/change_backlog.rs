//! A priority queue for the state changes that a handler has not processed yet.
//!
//! A member can change thousands of entries at once, and the handler command takes milliseconds for
//! each change. A load balancer must still learn immediately that a server has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swim_tokio::NodeId;

/// After this many service failures have been delivered in a row, another kind of change is
/// delivered. Otherwise a member whose instances keep failing would starve all new instances.
const MAX_CONSECUTIVE_FAILURES: usize = 16;
/// Every second change delivered to the handler is taken, if possible, from a member with at most
/// this many pending changes. This lets the handler learn quickly that a machine with a few service
/// instances has died, even if other members have long queues.
const MAX_SHORT_QUEUE_LEN: usize = 16;

/// A change to a state entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryChange {
    Added(Arc<[u8]>),
    Changed(Arc<[u8]>),
    /// A service instance has a new value that marks it as unhealthy.
    Failed(Arc<[u8]>),
    Removed,
}

/// The pending changes for one handler. Only the latest change per entry is kept, so the backlog is
/// at most twice as large as the state of all members.
#[derive(Default)]
pub struct ChangeBacklog {
    members: BTreeMap<NodeId, PerMemberChanges>,
    /// A counter that records the order in which changes were queued and in which members were
    /// served.
    clock: u64,
    consecutive_failures: usize,
    prefers_short_queues: bool,
}

/// The pending changes of one member.
#[derive(Default)]
struct PerMemberChanges {
    /// The pending change for each key, with its sequence number.
    changes: BTreeMap<Arc<str>, (u64, EntryChange)>,
    /// The keys of pending failures and removals, ordered by sequence number.
    failures: BTreeSet<(u64, Arc<str>)>,
    others: BTreeSet<(u64, Arc<str>)>,
    last_turn: u64,
    /// The number of this member's entries that have been delivered to the handler and not removed.
    /// While this number is nonzero, the queue is kept so that `last_turn` is remembered.
    delivered_entries: usize,
}

impl ChangeBacklog {
    /// Queues a change, merging it with any pending change to the same entry.
    pub fn push(&mut self, member: NodeId, key: Arc<str>, change: EntryChange) {
        self.clock += 1;
        // A new member starts at the back of the round-robin order. Otherwise a few members that
        // keep joining and leaving would get every turn.
        let new = PerMemberChanges { last_turn: self.clock, ..PerMemberChanges::default() };
        let queue = self.members.entry(member).or_insert(new);
        let (seq, merged) = match queue.remove(&key) {
            Some((seq, earlier)) => (seq, earlier.merge(change)),
            None => (self.clock, Some(change)),
        };
        if let Some(change) = merged {
            queue.priority_set_for(&change).insert((seq, Arc::clone(&key)));
            queue.changes.insert(key, (seq, change));
        }
        self.remove_queue_if_unused(member);
    }

    /// Removes and returns the next change. Failures and removals have priority. Members are served
    /// round-robin: the member whose last turn is oldest goes first.
    pub fn pop(&mut self) -> Option<(NodeId, Arc<str>, EntryChange)> {
        let prefers_failures = self.consecutive_failures < MAX_CONSECUTIVE_FAILURES;
        let waiting = self.members.iter_mut().filter(|(_, queue)| !queue.changes.is_empty());
        let (&member, queue) = waiting.min_by_key(|(_, queue)| {
            let is_skipped = self.prefers_short_queues && queue.changes.len() > MAX_SHORT_QUEUE_LEN;
            (queue.keys_by_age(prefers_failures).is_empty(), is_skipped, queue.last_turn)
        })?;
        self.prefers_short_queues = !self.prefers_short_queues;
        let preferred = queue.keys_by_age(prefers_failures).first();
        let (_, key) = preferred.or(queue.keys_by_age(!prefers_failures).first())?.clone();
        let (_, change) = queue.remove(&key)?;
        self.clock += 1;
        queue.last_turn = self.clock;
        match change {
            EntryChange::Added(_) => queue.delivered_entries += 1,
            EntryChange::Removed => {
                queue.delivered_entries = queue.delivered_entries.saturating_sub(1)
            }
            EntryChange::Changed(_) | EntryChange::Failed(_) => {}
        }
        let is_consecutive = prefers_failures && change.is_failure();
        self.consecutive_failures = if is_consecutive { self.consecutive_failures + 1 } else { 0 };
        self.remove_queue_if_unused(member);
        Some((member, key, change))
    }

    /// Returns `true` if this member has pending changes, or state entries that were delivered to
    /// the handler and not removed since.
    pub fn contains_member(&self, member: NodeId) -> bool {
        self.members.contains_key(&member)
    }

    pub fn is_empty(&self) -> bool {
        self.is_drained_to(self.clock)
    }

    /// Returns a marker for all changes queued so far, for use with
    /// [`is_drained_to`](Self::is_drained_to).
    pub fn current_mark(&self) -> u64 {
        self.clock
    }

    /// Returns `true` if all changes up to the given [mark](Self::current_mark) have been dequeued.
    pub fn is_drained_to(&self, mark: u64) -> bool {
        let orders = self.members.values().flat_map(|queue| [&queue.failures, &queue.others]);
        orders.filter_map(BTreeSet::first).all(|(seq, _)| *seq > mark)
    }

    fn remove_queue_if_unused(&mut self, member: NodeId) {
        let queue = self.members.get(&member);
        if queue.is_some_and(|queue| queue.changes.is_empty() && queue.delivered_entries == 0) {
            self.members.remove(&member);
        }
    }
}

impl PerMemberChanges {
    fn remove(&mut self, key: &Arc<str>) -> Option<(u64, EntryChange)> {
        let (seq, change) = self.changes.remove(key)?;
        self.priority_set_for(&change).remove(&(seq, Arc::clone(key)));
        Some((seq, change))
    }

    fn keys_by_age(&self, failures_only: bool) -> &BTreeSet<(u64, Arc<str>)> {
        if failures_only { &self.failures } else { &self.others }
    }

    fn priority_set_for(&mut self, change: &EntryChange) -> &mut BTreeSet<(u64, Arc<str>)> {
        if change.is_failure() { &mut self.failures } else { &mut self.others }
    }
}

impl EntryChange {
    /// Returns the entry's value after the change, or `None` for a removal.
    pub fn into_new_value(self) -> Option<Arc<[u8]>> {
        match self {
            Self::Added(value) | Self::Changed(value) | Self::Failed(value) => Some(value),
            Self::Removed => None,
        }
    }

    /// Merges this change with a later change. Returns `None` if the entry was added and removed
    /// before the handler saw it.
    fn merge(self, later: Self) -> Option<Self> {
        match (self, later) {
            (Self::Added(_), later) => later.into_new_value().map(Self::Added),
            (_, Self::Added(value)) => Some(Self::Changed(value)),
            (_, later) => Some(later),
        }
    }

    const fn is_failure(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Removed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REAL: NodeId = NodeId::new(u64::MAX);

    fn value(seq: usize) -> Arc<[u8]> {
        seq.to_string().into_bytes().into()
    }

    fn push_all(backlog: &mut ChangeBacklog, members: u64, keys: usize, change: &EntryChange) {
        for member in 0..members {
            for key in 0..keys {
                backlog.push(NodeId::new(member), key.to_string().into(), change.clone());
            }
        }
    }

    /// Returns the number of other changes that are delivered before the real member's next change.
    fn position_of_real(backlog: &mut ChangeBacklog) -> usize {
        std::iter::from_fn(|| backlog.pop()).position(|(member, ..)| member == REAL).unwrap()
    }

    /// Attack: registering thousands of instances, to keep handlers busy. Failures and removals are
    /// handled first, and members are served round-robin.
    #[test]
    fn a_failure_waits_neither_for_new_instances_nor_for_busy_members() {
        let mut backlog = ChangeBacklog::default();
        backlog.push(REAL, "web".into(), EntryChange::Added(value(0)));
        backlog.pop();
        push_all(&mut backlog, 100, 200, &EntryChange::Added(value(0)));
        backlog.push(REAL, "web".into(), EntryChange::Failed(value(1)));
        assert_eq!(position_of_real(&mut backlog), 0);
        while backlog.pop().is_some() {}
        push_all(&mut backlog, 100, 200, &EntryChange::Failed(value(1)));
        backlog.push(REAL, "web".into(), EntryChange::Removed);
        assert_eq!(position_of_real(&mut backlog), 0);
    }

    #[test]
    fn a_new_instance_has_its_turn_among_the_changes_of_another_member() {
        let mut backlog = ChangeBacklog::default();
        push_all(&mut backlog, 1, 200, &EntryChange::Added(value(0)));
        backlog.push(REAL, "a".into(), EntryChange::Added(value(0)));
        assert_eq!(position_of_real(&mut backlog), 1);
        while backlog.pop().is_some() {}
        push_all(&mut backlog, 1, 200, &EntryChange::Removed);
        backlog.push(REAL, "b".into(), EntryChange::Added(value(0)));
        assert_eq!(position_of_real(&mut backlog), MAX_CONSECUTIVE_FAILURES);
    }

    #[test]
    fn the_failures_of_one_machine_do_not_wait_a_round_each() {
        let mut backlog = ChangeBacklog::default();
        let keys = ["a", "b", "c", "d"];
        keys.iter().for_each(|key| backlog.push(REAL, (*key).into(), EntryChange::Added(value(0))));
        push_all(&mut backlog, 100, 25, &EntryChange::Added(value(0)));
        while backlog.pop().is_some() {}
        push_all(&mut backlog, 100, 25, &EntryChange::Removed);
        keys.iter().for_each(|key| backlog.push(REAL, (*key).into(), EntryChange::Removed));
        assert!(keys.iter().all(|_| position_of_real(&mut backlog) <= 1));
    }

    #[test]
    fn members_that_come_and_go_do_not_get_all_turns() {
        let mut backlog = ChangeBacklog::default();
        backlog.push(REAL, "web".into(), EntryChange::Added(value(0)));
        backlog.pop();
        backlog.push(REAL, "web".into(), EntryChange::Changed(value(1)));
        push_all(&mut backlog, 5, 1, &EntryChange::Added(value(0)));
        assert_eq!(position_of_real(&mut backlog), 0);
    }

    #[test]
    fn the_delivered_changes_add_up_to_the_entries() {
        let mut rng = fastrand::Rng::with_seed(7);
        let mut backlog = ChangeBacklog::default();
        let mut entries = BTreeMap::new();
        let mut told = BTreeMap::new();
        for round in 0..2_000 {
            let member = NodeId::new(rng.u64(0..3));
            let key: Arc<str> = rng.u8(0..4).to_string().into();
            let change = match (entries.remove(&(member, key.clone())), rng.u8(0..3)) {
                (None, _) => EntryChange::Added(value(round)),
                (Some(_), 0) => EntryChange::Changed(value(round)),
                (Some(_), 1) => EntryChange::Failed(value(round)),
                (Some(_), _) => EntryChange::Removed,
            };
            entries.extend(change.clone().into_new_value().map(|it| ((member, key.clone()), it)));
            backlog.push(member, key, change);
            let count = if round % 50 == 0 { usize::MAX } else { rng.usize(0..2) };
            for (member, key, change) in std::iter::from_fn(|| backlog.pop()).take(count) {
                let was_told = told.remove(&(member, key.clone())).is_some();
                assert_eq!(was_told, !matches!(change, EntryChange::Added(_)));
                told.extend(change.into_new_value().map(|value| ((member, key), value)));
            }
            assert!(!backlog.is_empty() || told == entries);
        }
    }
}
