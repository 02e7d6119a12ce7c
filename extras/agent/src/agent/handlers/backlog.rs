//! Changes of entries that wait for a handler, and their order.
//!
//! A member can change thousands of entries at once, and a command takes milliseconds for each. A
//! load balancer must still hear at once that a server has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swim_tokio::NodeId;

/// After so many failures in a row, another change has its turn. Otherwise a member whose instances
/// fail without end would keep all new ones out.
const FAILURES_IN_A_ROW_MAX: usize = 16;
/// Members with at most so many waiting changes get every second turn. A machine that dies with
/// some instances must not wait a whole round for each of them.
const FEW_CHANGES_MAX: usize = 16;

/// What has happened to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Added(Arc<[u8]>),
    Changed(Arc<[u8]>),
    /// An instance of a service has this value now, with which it fails.
    Failed(Arc<[u8]>),
    Removed,
}

/// The latest change of each entry. So it is at most twice as long as the state of all members.
#[derive(Default)]
pub struct Backlog {
    members: BTreeMap<NodeId, Queue>,
    /// Numbers the changes in the order of their arrival, and the turns.
    count: u64,
    failures_in_a_row: usize,
    is_turn_of_few: bool,
}

/// The changes of one member.
#[derive(Default)]
struct Queue {
    /// Each with its number.
    changes: BTreeMap<Arc<str>, (u64, Change)>,
    /// Failures and removals, by their numbers.
    failures: BTreeSet<(u64, Arc<str>)>,
    others: BTreeSet<(u64, Arc<str>)>,
    last_turn: u64,
    /// Number of entries that the handler has. The last turn is kept as long as there are any.
    told_count: usize,
}

impl Backlog {
    /// Merges a change with the one that waits for this entry.
    pub fn push(&mut self, member: NodeId, key: Arc<str>, change: Change) {
        self.count += 1;
        // A new member queues up behind the others. Otherwise a few that come and go without end
        // would get all turns.
        let new = Queue { last_turn: self.count, ..Queue::default() };
        let queue = self.members.entry(member).or_insert(new);
        let (number, merged) = match queue.remove(&key) {
            Some((number, former)) => (number, former.then(change)),
            None => (self.count, Some(change)),
        };
        if let Some(change) = merged {
            queue.order_of(&change).insert((number, Arc::clone(&key)));
            queue.changes.insert(key, (number, change));
        }
        self.forget_if_idle(member);
    }

    /// Failures and removals come first. Among the members that have one, or else among all, it is
    /// the turn of the one that has waited longest since its last turn.
    pub fn pop(&mut self) -> Option<(NodeId, Arc<str>, Change)> {
        let prefers_failures = self.failures_in_a_row < FAILURES_IN_A_ROW_MAX;
        let waiting = self.members.iter_mut().filter(|(_, queue)| !queue.changes.is_empty());
        let (&member, queue) = waiting.min_by_key(|(_, queue)| {
            let is_skipped = self.is_turn_of_few && queue.changes.len() > FEW_CHANGES_MAX;
            (queue.order(prefers_failures).is_empty(), is_skipped, queue.last_turn)
        })?;
        self.is_turn_of_few = !self.is_turn_of_few;
        let preferred = queue.order(prefers_failures).first();
        let (_, key) = preferred.or(queue.order(!prefers_failures).first())?.clone();
        let (_, change) = queue.remove(&key)?;
        self.count += 1;
        queue.last_turn = self.count;
        match change {
            Change::Added(_) => queue.told_count += 1,
            Change::Removed => queue.told_count = queue.told_count.saturating_sub(1),
            Change::Changed(_) | Change::Failed(_) => {}
        }
        let is_in_a_row = prefers_failures && change.is_failure();
        self.failures_in_a_row = if is_in_a_row { self.failures_in_a_row + 1 } else { 0 };
        self.forget_if_idle(member);
        Some((member, key, change))
    }

    /// Whether the handler has entries of a member, or changes of it wait.
    pub fn knows(&self, member: NodeId) -> bool {
        self.members.contains_key(&member)
    }

    pub fn is_empty(&self) -> bool {
        self.is_through(self.count)
    }

    /// Stands for the changes until now: see [`is_through`](Self::is_through).
    pub fn mark(&self) -> u64 {
        self.count
    }

    /// Whether all changes until a [`mark`](Self::mark) were taken.
    pub fn is_through(&self, mark: u64) -> bool {
        let orders = self.members.values().flat_map(|queue| [&queue.failures, &queue.others]);
        orders.filter_map(BTreeSet::first).all(|(number, _)| *number > mark)
    }

    fn forget_if_idle(&mut self, member: NodeId) {
        let queue = self.members.get(&member);
        if queue.is_some_and(|queue| queue.changes.is_empty() && queue.told_count == 0) {
            self.members.remove(&member);
        }
    }
}

impl Queue {
    fn remove(&mut self, key: &Arc<str>) -> Option<(u64, Change)> {
        let (number, change) = self.changes.remove(key)?;
        self.order_of(&change).remove(&(number, Arc::clone(key)));
        Some((number, change))
    }

    fn order(&self, of_failures: bool) -> &BTreeSet<(u64, Arc<str>)> {
        if of_failures { &self.failures } else { &self.others }
    }

    fn order_of(&mut self, change: &Change) -> &mut BTreeSet<(u64, Arc<str>)> {
        if change.is_failure() { &mut self.failures } else { &mut self.others }
    }
}

impl Change {
    /// The value after the change.
    pub fn into_value(self) -> Option<Arc<[u8]>> {
        match self {
            Self::Added(value) | Self::Changed(value) | Self::Failed(value) => Some(value),
            Self::Removed => None,
        }
    }

    /// This change and a later one together. `None` if the handler never had the entry.
    fn then(self, later: Self) -> Option<Self> {
        match (self, later) {
            (Self::Added(_), later) => later.into_value().map(Self::Added),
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

    fn value(number: usize) -> Arc<[u8]> {
        number.to_string().into_bytes().into()
    }

    fn push_all(backlog: &mut Backlog, members: u64, keys: usize, change: &Change) {
        for member in 0..members {
            for key in 0..keys {
                backlog.push(NodeId::new(member), key.to_string().into(), change.clone());
            }
        }
    }

    /// How many other changes come before the next one of the real member.
    fn place_of_real(backlog: &mut Backlog) -> usize {
        std::iter::from_fn(|| backlog.pop()).position(|(member, ..)| member == REAL).unwrap()
    }

    #[test]
    fn a_failure_waits_neither_for_new_instances_nor_for_busy_members() {
        let mut backlog = Backlog::default();
        backlog.push(REAL, "web".into(), Change::Added(value(0)));
        backlog.pop();
        push_all(&mut backlog, 100, 200, &Change::Added(value(0)));
        backlog.push(REAL, "web".into(), Change::Failed(value(1)));
        assert_eq!(place_of_real(&mut backlog), 0);
        while backlog.pop().is_some() {}
        push_all(&mut backlog, 100, 200, &Change::Failed(value(1)));
        backlog.push(REAL, "web".into(), Change::Removed);
        assert_eq!(place_of_real(&mut backlog), 0);
    }

    #[test]
    fn a_new_instance_has_its_turn_among_the_changes_of_another_member() {
        let mut backlog = Backlog::default();
        push_all(&mut backlog, 1, 200, &Change::Added(value(0)));
        backlog.push(REAL, "a".into(), Change::Added(value(0)));
        assert_eq!(place_of_real(&mut backlog), 1);
        while backlog.pop().is_some() {}
        push_all(&mut backlog, 1, 200, &Change::Removed);
        backlog.push(REAL, "b".into(), Change::Added(value(0)));
        assert_eq!(place_of_real(&mut backlog), FAILURES_IN_A_ROW_MAX);
    }

    #[test]
    fn the_failures_of_one_machine_do_not_wait_a_round_each() {
        let mut backlog = Backlog::default();
        let keys = ["a", "b", "c", "d"];
        keys.iter().for_each(|key| backlog.push(REAL, (*key).into(), Change::Added(value(0))));
        push_all(&mut backlog, 100, 25, &Change::Added(value(0)));
        while backlog.pop().is_some() {}
        push_all(&mut backlog, 100, 25, &Change::Removed);
        keys.iter().for_each(|key| backlog.push(REAL, (*key).into(), Change::Removed));
        assert!(keys.iter().all(|_| place_of_real(&mut backlog) <= 1));
    }

    #[test]
    fn members_that_come_and_go_do_not_get_all_turns() {
        let mut backlog = Backlog::default();
        backlog.push(REAL, "web".into(), Change::Added(value(0)));
        backlog.pop();
        backlog.push(REAL, "web".into(), Change::Changed(value(1)));
        push_all(&mut backlog, 5, 1, &Change::Added(value(0)));
        assert_eq!(place_of_real(&mut backlog), 0);
    }

    #[test]
    fn what_a_handler_gets_adds_up_to_the_entries() {
        let mut rng = fastrand::Rng::with_seed(7);
        let mut backlog = Backlog::default();
        let mut entries = BTreeMap::new();
        let mut told = BTreeMap::new();
        for round in 0..2_000 {
            let member = NodeId::new(rng.u64(0..3));
            let key: Arc<str> = rng.u8(0..4).to_string().into();
            let change = match (entries.remove(&(member, key.clone())), rng.u8(0..3)) {
                (None, _) => Change::Added(value(round)),
                (Some(_), 0) => Change::Changed(value(round)),
                (Some(_), 1) => Change::Failed(value(round)),
                (Some(_), _) => Change::Removed,
            };
            entries.extend(change.clone().into_value().map(|it| ((member, key.clone()), it)));
            backlog.push(member, key, change);
            let count = if round % 50 == 0 { usize::MAX } else { rng.usize(0..2) };
            for (member, key, change) in std::iter::from_fn(|| backlog.pop()).take(count) {
                let was_told = told.remove(&(member, key.clone())).is_some();
                assert_eq!(was_told, !matches!(change, Change::Added(_)));
                told.extend(change.into_value().map(|value| ((member, key), value)));
            }
            assert!(!backlog.is_empty() || told == entries);
        }
    }
}
