//! Random histories of state entries, with partitions, loss and restarts. Checks what each reader
//! sees after every change, and not only at the end.

use std::collections::BTreeMap;

use swim_protocol::internals::Rng;

use super::net::{Net, ROWS, id};
use crate::Limits;

const MEMBERS: u16 = 3;
const STEPS: usize = 80;
/// Written once by each process.
const CONSTANT: &str = "constant";
/// Always written together.
const PAIR: [&str; 2] = ["a", "z"];

struct History {
    net: Net,
    rng: Rng,
    seed: u64,
    /// The number of the latest update, with which every value begins.
    serial: u32,
    /// The first update of each member's current process.
    first_serials: BTreeMap<u16, u32>,
    /// The serial of each entry by reader, owner and key, according to the reported changes.
    seen: BTreeMap<(u16, u16, String), u32>,
}

#[test]
fn readers_see_whole_updates_in_order_in_random_histories() {
    for seed in 0..6 {
        let mut history = History::new(seed);
        for _ in 0..STEPS {
            history.step();
        }
        history.check_convergence();
    }
}

impl History {
    fn new(seed: u64) -> Self {
        let (first_serials, seen) = Default::default();
        let (net, rng) = (Net::new(MEMBERS), Rng::new(seed));
        let mut history = Self { net, rng, seed, serial: 0, first_serials, seen };
        (1..=MEMBERS).for_each(|at| history.publish_constant(at));
        history
    }

    fn step(&mut self) {
        let at = 1 + self.rng.below(MEMBERS.into()) as u16;
        match self.rng.below(20) {
            0 if at > 1 => {
                self.net.start(at, Limits::default(), ROWS);
                self.seen.retain(|(reader, ..), _| *reader != at);
                self.publish_constant(at);
            }
            1..3 => self.net.partitioned = [at].into(),
            3..5 => self.net.partitioned.clear(),
            5 => self.net.loss_percent = self.rng.below(20),
            6..10 => {
                let key = format!("short-lived-{}", self.rng.below(4));
                let value = (self.rng.below(2) == 0).then(|| self.next_value());
                self.net.update(at, &[(&key, value.as_deref())]);
            }
            _ => {
                let value = self.next_value();
                self.net.update(at, &PAIR.map(|key| (key, Some(&value[..]))));
            }
        }
        let millis = self.rng.below(1_000);
        self.pass(millis);
    }

    fn publish_constant(&mut self, at: u16) {
        let value = self.next_value();
        self.first_serials.insert(at, self.serial);
        self.net.update(at, &[(CONSTANT, Some(&value))]);
    }

    /// Long values take many packets, and make the owner compact its log.
    fn next_value(&mut self) -> Vec<u8> {
        self.serial += 1;
        let mut value = self.serial.to_le_bytes().to_vec();
        value.resize([4, 100, 30_000][self.rng.below(3)], 0);
        value
    }

    fn pass(&mut self, millis: usize) {
        for _ in 0..=millis {
            self.net.pass(1);
            if !self.net.changes.is_empty() {
                self.apply_changes();
                self.check_entries();
            }
        }
    }

    fn apply_changes(&mut self) {
        for (reader, change) in std::mem::take(&mut self.net.changes) {
            let owner = change.member.number() as u16;
            let entry = (reader, owner, change.key.to_string());
            let serial = change.value.as_deref().map(serial_of);
            let before = match serial {
                Some(serial) => self.seen.insert(entry, serial),
                None => self.seen.remove(&entry),
            };
            let is_live = self.net.members[&reader].0.member(change.member);
            let is_live = is_live.is_some_and(|it| it.status.is_live());
            let is_permanent = &*change.key == CONSTANT || PAIR.contains(&&*change.key);
            let must_stay = is_live && is_permanent && before >= Some(self.first_serials[&owner]);
            assert!(
                serial >= before || (serial.is_none() && !must_stay),
                "seed {}: {reader} sees {} of {owner} go from {before:?} to {serial:?}",
                self.seed,
                change.key,
            );
        }
    }

    fn check_entries(&self) {
        for (reader, owner) in pairs() {
            let seen = self.seen.iter().filter(|((r, o, _), _)| (*r, *o) == (reader, owner));
            let seen = seen.map(|((.., key), serial)| (key.clone(), *serial)).collect();
            let entries = self.entries(reader, owner);
            assert_eq!(entries, seen, "seed {}: {reader} missed a change of {owner}", self.seed);
            if let [Some(first), Some(second)] = PAIR.map(|key| entries.get(key)) {
                assert_eq!(first, second, "seed {}: {reader} sees half an update", self.seed);
            }
        }
    }

    fn check_convergence(&mut self) {
        self.net.partitioned.clear();
        self.net.loss_percent = 0;
        self.pass(30_000);
        for (reader, owner) in pairs() {
            let (seen, actual) = (self.entries(reader, owner), self.entries(owner, owner));
            assert_eq!(seen, actual, "seed {}: {reader} about {owner}", self.seed);
        }
    }

    fn entries(&self, reader: u16, owner: u16) -> BTreeMap<String, u32> {
        let entries = self.net.members[&reader].1.entries(id(owner), "");
        entries.map(|(key, value)| (key.to_string(), serial_of(value))).collect()
    }
}

/// Returns each reader with each other member.
fn pairs() -> impl Iterator<Item = (u16, u16)> {
    let pairs = (1..=MEMBERS).flat_map(|reader| (1..=MEMBERS).map(move |owner| (reader, owner)));
    pairs.filter(|(reader, owner)| reader != owner)
}

fn serial_of(value: &[u8]) -> u32 {
    u32::from_le_bytes(*value.first_chunk().unwrap())
}
