//! Random histories for the KV store: writes, kills, restarts with old snapshots or none,
//! partitions, clock jumps, members without memory or without a KV store, and shutdowns of the
//! whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use swim_protocol::internals::Rng;

use super::kv::{DAY, HOUR, Versions};
use super::net::Net;
use crate::{Limits, Version};

const STEPS: usize = 60;
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Members have the addresses from 1 to this one.
const ADDRESSES: usize = 12;
/// In a history with weak members, this member has no memory for remote entries.
const WITHOUT_MEMORY: u16 = 11;
/// In a history with weak members, this member has no KV store, like an embedded device.
const WITHOUT_KV: u16 = 12;

struct History {
    net: Net,
    rng: Rng,
    seed: u64,
    has_weak_members: bool,
    files: BTreeMap<u16, Vec<u8>>,
    /// The members whose snapshots lack tombstones that the cluster has since purged.
    outdated: BTreeSet<u16>,
    /// Tombstones that all members had and have purged.
    forgotten: Versions,
    newcomers: usize,
}

#[test]
fn no_value_is_lost_in_some_histories() {
    run(0..4);
}

/// `SWIM_SEED=42` runs one history, and `SWIM_SEED=0..10000` more.
#[test]
#[ignore = "slow"]
fn no_value_is_lost_and_none_returns() {
    let text = std::env::var("SWIM_SEED").unwrap_or_else(|_| "0..200".to_owned());
    run(match text.split_once("..") {
        Some((first, end)) => first.parse().unwrap()..end.parse().unwrap(),
        None => text.parse().unwrap()..text.parse::<u64>().unwrap() + 1,
    });
}

fn run(seeds: Range<u64>) {
    let mut newcomers = 0;
    for seed in seeds.clone() {
        let mut history = History::new(seed);
        for _ in 0..STEPS {
            history.step();
        }
        history.settle();
        newcomers += history.newcomers;
    }
    // A new member cannot synchronize during a partition, but each history has several that do.
    assert!(newcomers >= (seeds.end - seeds.start) as usize / 2, "{newcomers} newcomers");
    println!("seeds {seeds:?}: {newcomers} newcomers had all values when they were complete");
}

impl History {
    fn new(seed: u64) -> Self {
        Self {
            net: Net::new(6),
            rng: Rng::new(seed),
            seed,
            has_weak_members: seed % 2 == 1,
            files: BTreeMap::new(),
            outdated: BTreeSet::new(),
            forgotten: Versions::new(),
            newcomers: 0,
        }
    }

    fn step(&mut self) {
        let members: Vec<_> = self.net.members.keys().copied().collect();
        let at = members[self.rng.below(members.len())];
        let mut before = self.latest();
        match self.rng.below(200) {
            0..70 => self.change(at),
            70..105 if self.capable().len() > 2 => {
                self.kill(at);
                before = self.latest();
            }
            105..150 => {
                let at = 1 + self.rng.below(ADDRESSES) as u16;
                self.start_new_member(at);
            }
            150..165 => {
                self.net.partitioned =
                    members.into_iter().filter(|_| self.rng.below(2) == 0).collect();
            }
            165..180 => self.net.partitioned.clear(),
            180..195 => {
                let ahead = self.rng.below(4 * HOUR as usize) as i64 - 2 * HOUR as i64;
                self.net.ahead.insert(at, ahead);
            }
            195..199 => self.stop_all_and_return(),
            199 => self.pass_month(),
            _ => {}
        }
        let time = [100, 8_000][self.rng.below(4).min(1)];
        self.net.pass(self.rng.below(time) as u64);
        self.assert_includes(&self.latest(), &before, "the cluster");
        self.assert_none_returned();
    }

    fn change(&mut self, at: u16) {
        if !self.net.kv_stores.contains_key(&at) {
            return;
        }
        let bytes = self.rng.below(1_000).to_string();
        let mut changes = BTreeMap::new();
        for _ in 0..=self.rng.below(2) {
            let value = (self.rng.below(3) > 0).then_some(bytes.as_bytes());
            changes.insert(KEYS[self.rng.below(KEYS.len())], value);
        }
        let changes: Vec<_> = changes.into_iter().collect();
        self.net.try_values(at, &changes).unwrap();
        for (key, value) in changes {
            assert_eq!(self.net.value(at, key), value, "seed {}: a local write wins", self.seed);
        }
    }

    fn kill(&mut self, at: u16) {
        let saved = self.net.kill(at);
        self.files.insert(at, saved);
        self.outdated.remove(&at);
    }

    fn start(&mut self, at: u16, has_file: bool) {
        let saved = self.files.get(&at).filter(|_| has_file).cloned().unwrap_or_default();
        if !self.is_weak(at) {
            return self.net.restart(at, Limits::default(), &saved);
        }
        self.net.restart(at, Limits { max_remote_len: 0, ..Limits::default() }, &[]);
        if at == WITHOUT_KV {
            self.net.kv_stores.remove(&at);
        }
    }

    /// Starts a new member, which must have the versions that all others have as soon as it is
    /// synchronized.
    fn start_new_member(&mut self, at: u16) {
        if self.net.members.contains_key(&at) {
            return;
        }
        let has_file = self.rng.below(2) == 0;
        if has_file && self.outdated.contains(&at) {
            // Only a member that knows what was purged can tell the new member.
            self.settle();
            let has_horizon = !self.net.replicas("").is_empty();
            self.start(at, has_horizon);
            return self.net.pass(40_000);
        }
        let mut common = self.latest();
        for other in self.capable() {
            let values = self.net.kv_stores.get(&other);
            common.retain(|key, version| values.is_some_and(|it| it.get(key) == Some(version)));
        }
        // If a partition leaves the new member with only weak peers, no reachable member has the
        // values.
        let side = self.net.partitioned.contains(&at);
        if self.capable().iter().all(|other| self.net.partitioned.contains(other) != side) {
            common.clear();
        }
        self.start(at, has_file);
        if self.net.wait_synchronized(at, 5_000) && !self.is_weak(at) {
            self.newcomers += 1;
            self.assert_includes(&self.net.versions(at), &common, "a newcomer");
        }
    }

    /// Stops the members one after the other, so that their snapshots differ. They come back in any
    /// order, perhaps months later, and so do members that stopped earlier.
    fn stop_all_and_return(&mut self) {
        self.settle();
        while let Some(&at) = self.net.members.keys().next() {
            if self.rng.below(2) == 0 && !self.is_weak(at) {
                self.change(at);
            }
            self.kill(at);
            self.net.pass(self.rng.below(3_000) as u64);
        }
        self.net.epoch += [0, 40 * DAY][self.rng.below(2)];
        let mut waiting: Vec<_> = self.files.keys().copied().collect();
        waiting.retain(|at| !self.outdated.contains(at));
        while !waiting.is_empty() {
            let at = waiting.swap_remove(self.rng.below(waiting.len()));
            self.start(at, true);
            self.net.pass(self.rng.below(10_000) as u64);
        }
        self.net.pass(40_000);
    }

    fn pass_month(&mut self) {
        self.settle();
        let removals = self.latest().into_iter().filter(|(_, version)| version.value.is_none());
        self.forgotten.extend(removals);
        self.outdated.extend(self.files.keys());
        self.net.pass_month();
    }

    /// Heals the network. All members must then have the latest version that any of them had, and
    /// two must replicate it.
    fn settle(&mut self) {
        self.net.partitioned.clear();
        let latest = self.latest();
        // A member's seeds may have stopped before it reached them.
        let capable = self.capable();
        for (at, (node, _)) in &mut self.net.members {
            if *at != capable[0] {
                let _ = node.join(capable[0], self.net.now);
            }
        }
        self.net.pass(200_000);
        for at in &capable {
            let versions = self.net.versions(*at);
            self.assert_includes(&versions, &latest, "a member");
            self.assert_includes(&latest, &versions, "the cluster before");
        }
        for (key, _) in latest.iter().filter(|(_, version)| !self.may_be_forgotten(version)) {
            // A member without memory does not see the other replicas.
            let holders = self.net.replicas(key);
            let most = 2 + usize::from(holders.iter().any(|at| self.is_weak(*at)));
            assert!((2..=most).contains(&holders.len()), "seed {}: {key}: {holders:?}", self.seed);
        }
    }

    /// Returns the latest versions that any live member has.
    fn latest(&self) -> Versions {
        let mut latest = Versions::new();
        for (key, version) in self.net.kv_stores.keys().flat_map(|at| self.net.versions(*at)) {
            if latest.get(&key).is_none_or(|known| *known < version) {
                latest.insert(key, version);
            }
        }
        latest
    }

    fn capable(&self) -> Vec<u16> {
        self.net.members.keys().copied().filter(|at| !self.is_weak(*at)).collect()
    }

    fn is_weak(&self, at: u16) -> bool {
        self.has_weak_members && [WITHOUT_MEMORY, WITHOUT_KV].contains(&at)
    }

    fn may_be_forgotten(&self, version: &Version) -> bool {
        version.value.is_none() && version.time + 29 * DAY < self.net.epoch
    }

    #[track_caller]
    fn assert_includes(&self, versions: &Versions, expected: &Versions, subject: &str) {
        for (key, version) in expected.iter().filter(|(_, it)| !self.may_be_forgotten(it)) {
            let found = versions.get(key);
            let seed = self.seed;
            assert!(
                found >= Some(version),
                "seed {seed}: {subject} has {found:?}, not {version:?}"
            );
        }
    }

    fn assert_none_returned(&self) {
        for (key, version) in self.latest().iter().filter(|(_, it)| it.value.is_some()) {
            let is_held = self.capable().iter().any(|at| self.net.value(*at, key).is_some());
            let has_returned = is_held && self.forgotten.get(key) > Some(version);
            assert!(!has_returned, "seed {}: {key} has returned: {version:?}", self.seed);
        }
    }
}
