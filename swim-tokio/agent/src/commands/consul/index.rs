//! The index of Consul: a number for each list that grows when the list changes. A client names
//! that of its last answer, and the agent answers when it has another one.
//!
//! Consul has one log, whose position is the index. Agents of swim share no log, so the index is
//! made of the time. Then it also grows when the agent restarts.

use std::collections::BTreeMap;

use swim_tokio::NodeId;

use crate::clock::unix_ms;

/// The lowest bits of an index are those of the agent's id. Two agents can have other lists in the
/// same millisecond, and a client that moves between them must not seem to be up to date. With ten
/// bits, an index is below 2^53, which JavaScript needs.
const AGENT_BITS: u32 = 10;
/// An index that is further ahead of the clock was not made by an agent, in milliseconds.
const AHEAD_MAX: u64 = 24 * 3_600 * 1_000;
/// So many more names than services can have an index of their own. Then all get a new one.
const SPARE_NAMES_MAX: usize = 10_000;

/// What a client can wait for.
#[derive(Clone, Copy, Debug)]
pub enum Topic<'n> {
    Everything,
    Nodes,
    /// The instances of a service, by its name in lower case.
    Service(&'n str),
}

/// The present index of each topic.
pub struct Indexes {
    agent: u64,
    /// The greatest one so far.
    last: u64,
    everything: u64,
    nodes: u64,
    services: BTreeMap<String, u64>,
    /// That of all services that are not in the map.
    other_services: u64,
}

impl Indexes {
    pub fn new(agent: NodeId) -> Self {
        let agent = agent.number() % (1 << AGENT_BITS);
        let last = unix_ms() << AGENT_BITS | agent;
        let services = BTreeMap::new();
        Self { agent, last, everything: last, nodes: last, services, other_services: last }
    }

    pub fn of(&self, topic: Topic<'_>) -> u64 {
        match topic {
            Topic::Everything => self.everything,
            Topic::Nodes => self.nodes,
            Topic::Service(name) => self.services.get(name).copied().unwrap_or(self.other_services),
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
            Topic::Service(name) => _ = self.services.insert(name.to_owned(), index),
        }
    }

    /// A client has this index. If it is from another agent or an earlier run, it can be the
    /// greater one. Then the topic gets a still greater one, so that the index of the client does
    /// not go back, and it gets the list of this agent at once.
    pub fn overtake(&mut self, topic: Topic<'_>, known: u64) {
        let is_possible = known >> AGENT_BITS <= unix_ms() + AHEAD_MAX;
        if known > self.of(topic) && is_possible {
            self.set(topic, self.after(known.max(self.last)));
        }
    }

    /// Forgets names, if there are many more than `instance_count`.
    pub fn limit(&mut self, instance_count: usize) {
        if self.services.len() > instance_count + SPARE_NAMES_MAX {
            self.services.clear();
            self.other_services = self.last;
        }
    }

    fn after(&self, index: u64) -> u64 {
        unix_ms().max((index >> AGENT_BITS) + 1) << AGENT_BITS | self.agent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: Topic<'_> = Topic::Service("web");

    #[test]
    fn an_index_grows_with_each_change_of_its_topic_only() {
        let mut indexes = Indexes::new(NodeId::new(7));
        let of_db = indexes.of(Topic::Service("db"));
        for _ in 0..1_000 {
            let before = indexes.of(WEB);
            indexes.set(WEB, indexes.next());
            assert!(indexes.of(WEB) > before);
        }
        assert_eq!(indexes.of(Topic::Service("db")), of_db);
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
            indexes.set(Topic::Service(&number.to_string()), indexes.next());
        }
        indexes.set(WEB, indexes.next());
        let before = indexes.of(WEB);
        indexes.limit(0);
        assert!(indexes.services.is_empty() && indexes.of(WEB) >= before);
    }
}
