//! The index of Consul: a number for each list that grows when the list changes. A client names
//! that of its last answer, and the agent answers when it has another one.
//!
//! Consul has one log, whose position is the index. Agents of swim share no log, so an index is the
//! time of the last change in milliseconds, followed by a tag: some bits of a digest of the
//! content. By the tag, an agent recognizes that a client has the same content from another agent.

use std::collections::BTreeMap;
use std::ops::Bound;

use tokio::sync::watch;

use crate::clock::unix_ms;

/// With this many bits, an index stays below [`INDEX_MAX`] until the year 2109.
const TAG_BITS: u32 = 11;
const TAG_MASK: u64 = (1 << TAG_BITS) - 1;
/// The largest integer that JavaScript represents exactly.
const INDEX_MAX: u64 = (1 << 53) - 1;
/// Maximum number of prefixes whose index is cached: more than clients can wait.
const PREFIXES_MAX: usize = 8_192;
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
    /// Whether these are the values of the cluster, which have their own readiness.
    const IS_VALUES: bool;

    /// Takes over what has changed, and wakes the clients that wait.
    fn refresh(&mut self);
    fn indexes(&mut self) -> &mut Indexes;
}

/// The index of the last change of each topic. A response can have an older one, if that change did
/// not affect it.
pub struct Indexes {
    /// The greatest one so far.
    last: u64,
    everything: u64,
    nodes: u64,
    names: BTreeMap<String, u64>,
    /// That of all names that are not in the map.
    other_names: u64,
    /// The results for prefixes since the last change. Hundreds of clients can watch the same one.
    prefixes: BTreeMap<String, u64>,
    changes: watch::Sender<()>,
}

/// Identifies the content of a response.
#[derive(Clone, Copy, Debug)]
pub struct Version {
    pub index: u64,
    pub digest: u64,
    /// The index of its topic when the response was last known to be current.
    pub topic_index: u64,
}

/// How the index of a client relates to a [`Version`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    Behind,
    /// The client has this content, from this agent or from another one.
    Current,
    /// The client has other content with a later index, from another agent or an earlier run.
    Ahead,
}

impl Indexes {
    /// All topics start with an index of this time.
    pub fn new(unix_ms: u64) -> Self {
        let last = index_at(unix_ms, 0);
        Self {
            last,
            everything: last,
            nodes: last,
            names: BTreeMap::new(),
            other_names: last,
            prefixes: BTreeMap::new(),
            changes: watch::Sender::new(()),
        }
    }

    pub fn of(&mut self, topic: Topic<'_>) -> u64 {
        match topic {
            Topic::Everything => self.everything,
            Topic::Nodes => self.nodes,
            Topic::Name(name) => self.names.get(name).copied().unwrap_or(self.other_names),
            Topic::Prefix(prefix) => self.of_prefix(prefix),
        }
    }

    fn of_prefix(&mut self, prefix: &str) -> u64 {
        if let Some(index) = self.prefixes.get(prefix) {
            return *index;
        }
        let later = self.names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let below = later.take_while(|(name, _)| name.starts_with(prefix));
        let index = below.map(|(_, index)| *index).max().unwrap_or(self.other_names);
        if self.prefixes.len() >= PREFIXES_MAX {
            self.prefixes.clear();
        }
        self.prefixes.insert(prefix.to_owned(), index);
        index
    }

    /// The greatest index so far.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The index for the next change: greater than all others, also if the clock was set back.
    pub fn next(&self) -> u64 {
        index_at(unix_ms().max(time_of(self.last) + 1), 0)
    }

    /// A topic has changed. The time of `index` must be later than that of all earlier changes.
    pub fn set(&mut self, topic: Topic<'_>, index: u64) {
        self.last = self.last.max(index);
        match topic {
            Topic::Everything => self.everything = index,
            Topic::Nodes => self.nodes = index,
            Topic::Name(name) | Topic::Prefix(name) => {
                self.names.insert(name.to_owned(), index);
            }
        }
    }

    /// Wakes the clients that wait, after all topics of a change were set. The lists now have
    /// `item_count` instances or values.
    pub fn announce(&mut self, item_count: usize) {
        if self.names.len() > item_count + SPARE_NAMES_MAX {
            self.names.clear();
            self.other_names = self.last;
        }
        self.prefixes.clear();
        self.changes.send_replace(());
    }

    /// Notice of later changes.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub fn has_subscribers(&self) -> bool {
        !self.changes.is_closed()
    }
}

impl Version {
    pub fn position_of(&self, known: u64) -> Position {
        // Some clients wait with the greatest `ModifyIndex` in a list, which is that of its topic.
        if known == self.topic_index {
            return Position::Current;
        }
        // Tags can be equal by chance, so an older index is never trusted. A client behind a load
        // balancer soon has the greatest index of all agents, and then blocks at each of them.
        if known < self.index {
            return Position::Behind;
        }
        if known & TAG_MASK == self.index & TAG_MASK { Position::Current } else { Position::Ahead }
    }

    /// The index for a client that has other content with the index `known`. Unless `known` is
    /// absurd, the result is greater, so that the index of a client never goes back.
    pub fn index_after(&self, known: u64) -> u64 {
        if self.index > known || time_of(known) >= time_of(INDEX_MAX) {
            return self.index;
        }
        index_at(time_of(known) + 1, self.index)
    }
}

/// The index of content with this digest that has changed at this time.
pub fn index_at(unix_ms: u64, digest: u64) -> u64 {
    (unix_ms << TAG_BITS) | (digest & TAG_MASK)
}

pub fn time_of(index: u64) -> u64 {
    index >> TAG_BITS
}

/// FNV-1a over several parts. Unlike the standard hasher, it is the same in all builds.
pub fn digest<'b>(parts: impl IntoIterator<Item = &'b [u8]>) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for part in parts {
        for byte in part {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
    // The tag is made of the low bits, which FNV mixes poorly.
    hash ^ (hash >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: Topic<'_> = Topic::Name("web");

    #[test]
    fn an_index_grows_with_each_change_of_its_topic_only() {
        let mut indexes = Indexes::new(unix_ms());
        let of_db = indexes.of(Topic::Name("db"));
        for _ in 0..1_000 {
            let before = indexes.of(WEB);
            indexes.set(WEB, indexes.next());
            indexes.announce(1);
            assert!(indexes.of(WEB) > before);
            assert_eq!(indexes.of(Topic::Prefix("we")), indexes.of(WEB));
        }
        assert_eq!(indexes.of(Topic::Name("db")), of_db);
        assert_eq!(indexes.of(Topic::Prefix("d")), of_db);
        assert!(indexes.next() < INDEX_MAX);
    }

    #[test]
    fn the_index_of_a_client_does_not_go_back_at_an_agent_whose_clock_is_behind() {
        let own = Version { index: index_at(1_000, 7), digest: 7, topic_index: index_at(1_000, 0) };
        let foreign = index_at(5_000, 9);
        assert_eq!(own.position_of(foreign), Position::Ahead);
        let next = own.index_after(foreign);
        assert!(next > foreign);
        assert_eq!(own.position_of(next), Position::Current);
        assert_eq!(own.position_of(index_at(999, 7)), Position::Behind);
        assert_eq!(own.index_after(u64::MAX), own.index);
    }

    #[test]
    fn no_index_goes_back_when_names_are_forgotten() {
        let mut indexes = Indexes::new(unix_ms());
        for number in 0..=SPARE_NAMES_MAX {
            indexes.set(Topic::Name(&number.to_string()), indexes.next());
        }
        indexes.set(WEB, indexes.next());
        let before = indexes.of(WEB);
        indexes.announce(0);
        assert!(indexes.names.is_empty() && indexes.of(WEB) >= before);
    }
}
