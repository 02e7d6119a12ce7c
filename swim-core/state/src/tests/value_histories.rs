//! Random histories of values: changes, kills, restarts with old files or none, cuts, clocks that
//! jump, members without room or without values, and stops of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use swim_protocol::internals::Rng;

use super::net::Net;
use super::values::{DAY, HOUR, Versions};
use crate::{Limits, Version};

const STEPS: usize = 60;
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Members have the addresses from 1 to this one.
const ADDRESSES: usize = 12;
/// In a history with weak members, this one has no room for the entries of others.
const WITHOUT_ROOM: u16 = 11;
/// And this one has no values, like a board.
const WITHOUT_VALUES: u16 = 12;

struct History {
    net: Net,
    rng: Rng,
    seed: u64,
    has_weak_members: bool,
    files: BTreeMap<u16, Vec<u8>>,
    /// The members whose files lack removals that the cluster has forgotten since.
    outdated: BTreeSet<u16>,
    /// Removals that all members had, and have forgotten.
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
    // Behind a cut, a newcomer is not complete. A history has several that are.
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
                self.start_newcomer(at);
            }
            150..165 => {
                self.net.cut = members.into_iter().filter(|_| self.rng.below(2) == 0).collect();
            }
            165..180 => self.net.cut.clear(),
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
        if !self.net.values.contains_key(&at) {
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
            assert_eq!(self.net.value(at, key), value, "seed {}: an own change wins", self.seed);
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
        self.net.restart(at, Limits { others: 0, ..Limits::default() }, &[]);
        if at == WITHOUT_VALUES {
            self.net.values.remove(&at);
        }
    }

    /// The newcomer must have the versions that all others have, as soon as it is complete.
    fn start_newcomer(&mut self, at: u16) {
        if self.net.members.contains_key(&at) {
            return;
        }
        let has_file = self.rng.below(2) == 0;
        if has_file && self.outdated.contains(&at) {
            // Only a member that knows what was forgotten can tell it.
            self.settle();
            let has_horizon = !self.net.holders("").is_empty();
            self.start(at, has_horizon);
            return self.net.pass(40_000);
        }
        let mut common = self.latest();
        for other in self.capable() {
            let values = self.net.values.get(&other);
            common.retain(|key, version| values.is_some_and(|it| it.get(key) == Some(version)));
        }
        // If a cut leaves it with only weak members, no member that it reaches has the values.
        let side = self.net.cut.contains(&at);
        if self.capable().iter().all(|other| self.net.cut.contains(other) != side) {
            common.clear();
        }
        self.start(at, has_file);
        if self.net.complete(at, 5_000) && !self.is_weak(at) {
            self.newcomers += 1;
            self.assert_includes(&self.net.versions(at), &common, "a newcomer");
        }
    }

    /// Members end one after the other, so their files differ. They return in any order, perhaps
    /// after months, and so do members that have ended before.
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

    /// Repairs the network. Then all members must have the latest version that any of them had,
    /// and two must carry it.
    fn settle(&mut self) {
        self.net.cut.clear();
        let latest = self.latest();
        // The seeds of a member may have ended before it has reached them.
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
            // A member without room does not see the other holders.
            let holders = self.net.holders(key);
            let most = 2 + usize::from(holders.iter().any(|at| self.is_weak(*at)));
            assert!((2..=most).contains(&holders.len()), "seed {}: {key}: {holders:?}", self.seed);
        }
    }

    /// The latest versions that any living member has.
    fn latest(&self) -> Versions {
        let mut latest = Versions::new();
        for (key, version) in self.net.values.keys().flat_map(|at| self.net.versions(*at)) {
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
        self.has_weak_members && [WITHOUT_ROOM, WITHOUT_VALUES].contains(&at)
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
