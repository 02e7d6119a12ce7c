//! The index of Consul: a number for each list that grows when the list changes. A client names
//! that of its last answer, and the agent answers when it has another one.
//!
//! Consul has one log, whose position is the index. Agents of swim share no log, so the index is
//! made of the time. Then it also grows when the agent restarts.

use std::collections::BTreeMap;
use std::ops::Bound;

use swim_tokio::NodeId;
use tokio::sync::watch;

use crate::clock::unix_ms;

/// The lowest bits of an index are those of the agent's id. Two agents can have other lists in the
/// same millisecond, and a client that moves between them must not seem to be up to date. With ten
/// bits, an index is below 2^53, which JavaScript needs.
const AGENT_BITS: u32 = 10;
/// An index that is further ahead of the clock was not made by an agent, in milliseconds.
const AHEAD_MAX: u64 = 24 * 3_600 * 1_000;
/// So many more names than items can have an index of their own. Then all get a new one.
const SPARE_NAMES_MAX: usize = 10_000;

/// What a client can wait for.
#[derive(Clone, Copy, Debug)]
pub enum Topic<'n> {
    Everything,
    Nodes,
    /// The instances of a service, by its name in lower case, or the value with this key.
    Name(&'n str),
    /// All names that begin with this.
    Prefix(&'n str),
}

/// Lists that clients can wait for.
pub trait Indexed: Send {
    /// Takes over what has changed, and wakes the clients that wait.
    fn refresh(&mut self);
    fn indexes(&mut self) -> &mut Indexes;
}

/// The present index of each topic.
pub struct Indexes {
    agent: u64,
    /// The greatest one so far.
    last: u64,
    everything: u64,
    nodes: u64,
    names: BTreeMap<String, u64>,
    /// That of all names that are not in the map.
    other_names: u64,
    /// Maximum length of the map. It grows with the number of items.
    names_max: usize,
    changes: watch::Sender<()>,
}

impl Indexes {
    pub fn new(agent: NodeId) -> Self {
        let agent = agent.number() % (1 << AGENT_BITS);
        let last = unix_ms() << AGENT_BITS | agent;
        Self {
            agent,
            last,
            everything: last,
            nodes: last,
            names: BTreeMap::new(),
            other_names: last,
            names_max: SPARE_NAMES_MAX,
            changes: watch::Sender::new(()),
        }
    }

    pub fn of(&self, topic: Topic<'_>) -> u64 {
        match topic {
            Topic::Everything => self.everything,
            Topic::Nodes => self.nodes,
            Topic::Name(name) => self.names.get(name).copied().unwrap_or(self.other_names),
            Topic::Prefix(prefix) => {
                let later = self.names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
                let below = later.take_while(|(name, _)| name.starts_with(prefix));
                below.map(|(_, index)| *index).max().unwrap_or(self.other_names)
            }
        }
    }

    /// The index for the next change: greater than all others, also if the clock was set back.
    pub fn next(&self) -> u64 {
        self.after(self.last)
    }

    /// A topic has changed. `index` is from [`next`](Self::next).
    pub fn set(&mut self, topic: Topic<'_>, index: u64) {
        self.last = index;
        match topic {
            Topic::Everything => self.everything = index,
            Topic::Nodes => self.nodes = index,
            Topic::Name(name) | Topic::Prefix(name) => {
                self.names.insert(name.to_owned(), index);
            }
        }
    }

    /// A client has this index. If it is from another agent or an earlier run, it can be the
    /// greater one. Then the topic gets a still greater one, so that the index of the client does
    /// not go back, and it gets the list of this agent at once.
    pub fn overtake(&mut self, topic: Topic<'_>, known: u64) {
        let is_possible = known >> AGENT_BITS <= unix_ms() + AHEAD_MAX;
        if known > self.of(topic) && is_possible {
            self.set(topic, self.after(known.max(self.last)));
            self.limit();
        }
    }

    /// Wakes the clients that wait, after all topics of a change were set. The lists now have
    /// `item_count` instances or values.
    pub fn announce(&mut self, item_count: usize) {
        self.names_max = item_count + SPARE_NAMES_MAX;
        self.limit();
        self.changes.send_replace(());
    }

    /// Notice of later changes.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    fn limit(&mut self) {
        if self.names.len() > self.names_max {
            self.names.clear();
            self.other_names = self.last;
        }
    }

    fn after(&self, index: u64) -> u64 {
        unix_ms().max((index >> AGENT_BITS) + 1) << AGENT_BITS | self.agent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: Topic<'_> = Topic::Name("web");

    #[test]
    fn an_index_grows_with_each_change_of_its_topic_only() {
        let mut indexes = Indexes::new(NodeId::new(7));
        let of_db = indexes.of(Topic::Name("db"));
        for _ in 0..1_000 {
            let before = indexes.of(WEB);
            indexes.set(WEB, indexes.next());
            assert!(indexes.of(WEB) > before);
        }
        assert_eq!(indexes.of(Topic::Name("db")), of_db);
        assert_eq!(indexes.of(Topic::Prefix("we")), indexes.of(WEB));
        assert_eq!(indexes.of(Topic::Prefix("d")), of_db);
        assert!(indexes.next() < 1 << 53);
    }

    #[test]
    fn the_index_of_a_client_does_not_go_back_at_an_agent_whose_clock_is_behind() {
        let mut indexes = Indexes::new(NodeId::new(7));
        let foreign = (unix_ms() + 3_600_000) << AGENT_BITS | 9;
        indexes.overtake(WEB, foreign);
        let own = indexes.of(WEB);
        assert!(own > foreign && indexes.next() > own);
        // The client waits with it, and no client can use up the numbers.
        for known in [own, foreign, 1, u64::MAX] {
            indexes.overtake(WEB, known);
            assert_eq!(indexes.of(WEB), own);
        }
    }

    #[test]
    fn no_index_goes_back_when_names_are_forgotten() {
        let mut indexes = Indexes::new(NodeId::new(7));
        for number in 0..=SPARE_NAMES_MAX {
            indexes.set(Topic::Name(&number.to_string()), indexes.next());
        }
        indexes.set(WEB, indexes.next());
        let before = indexes.of(WEB);
        indexes.announce(0);
        assert!(indexes.names.is_empty() && indexes.of(WEB) >= before);
    }
}
