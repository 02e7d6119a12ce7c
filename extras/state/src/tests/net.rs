//! A simulated network of members that loses and delays packets, in virtual time.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use swim_messages::LayerKind;
use swim_protocol::internals::Rng;
use swim_protocol::layer::Context;
use swim_protocol::storage::Growable;
use swim_protocol::unstable::ContextExt;
use swim_protocol::{Config, Identity, Instant, Node, NodeId};

use crate::{Change, EntryUpdate, Limits, SeedCount, State};

pub type Member = (Node<u16, Growable>, State);
type Flight = (u16, u16, Vec<u8>);

pub const ROWS: usize = 4_096;

pub fn id(address: u16) -> NodeId {
    NodeId::new(address.into())
}

/// Members by address. One step is 1 ms.
pub struct Net {
    pub now: Instant,
    config: Config,
    pub members: BTreeMap<u16, Member>,
    /// The packets in flight, keyed by arrival time and sequence number.
    flights: BTreeMap<(Instant, u64), Flight>,
    number: u64,
    starts: u32,
    /// The secret of each member's latest process.
    secrets: BTreeMap<u16, u128>,
    /// One restart in this many gets the secret, and so the generation, of the previous process.
    pub restarts_per_repeated_generation: u64,
    /// The members that can neither send nor receive packets.
    pub partitioned: BTreeSet<u16>,
    pub loss_percent: usize,
    /// In milliseconds.
    pub latency: u64,
    pub jitter: usize,
    rng: Rng,
    /// The number of packets sent by the state layer.
    pub sent: usize,
    pub changes: Vec<(u16, Change)>,
    seeds: BTreeMap<u16, Vec<u16>>,
}

impl Net {
    /// Creates members 1 to `count`, which all know each other.
    pub fn new(count: u16) -> Self {
        Self::with(Config::lan(), count)
    }

    pub fn with(config: Config, count: u16) -> Self {
        let mut net = Self {
            now: Instant::from_secs(1_000),
            config,
            members: BTreeMap::new(),
            flights: BTreeMap::new(),
            number: 0,
            starts: 0,
            secrets: BTreeMap::new(),
            restarts_per_repeated_generation: 10,
            partitioned: BTreeSet::new(),
            loss_percent: 0,
            latency: 1,
            jitter: 1,
            rng: Rng::new(1),
            sent: 0,
            changes: Vec::new(),
            seeds: BTreeMap::new(),
        };
        (1..=count).for_each(|address| net.start(address, Limits::default(), ROWS));
        net.pass(10_000);
        assert!(net.members.values().all(|(node, _)| node.live_count() == count.into()));
        net
    }

    /// Starts a member whose table has `rows` rows, and joins it to the first member.
    pub fn start(&mut self, address: u16, limits: Limits, rows: usize) {
        self.start_with_seeds(address, limits, rows, if address > 1 { &[1] } else { &[] });
    }

    pub fn start_with_seeds(&mut self, address: u16, limits: Limits, rows: usize, seeds: &[u16]) {
        self.starts += 1;
        let capabilities = LayerKind::State.capability();
        let identity = Identity::new(id(address), address).with_capabilities(capabilities);
        let identity = identity.with_epoch(self.starts);
        let draw = Rng::new(self.now.as_micros() ^ self.number).next_u64();
        let repeats = draw.is_multiple_of(self.restarts_per_repeated_generation);
        let previous = self.secrets.get(&address).copied().filter(|_| repeats);
        let secret = previous.unwrap_or(u128::from(self.starts) << 64 | 5);
        self.secrets.insert(address, secret);
        let storage = Growable::new(rows, 64);
        let mut node = Node::new(identity, self.config, storage, secret, self.now).unwrap();
        let run = (node.id(), node.local().generation);
        let state = State::new(limits, run, Context::new(&mut node, self.now).secret(), self.now);
        for seed in seeds {
            node.add_seed(*seed, self.now).unwrap();
        }
        self.seeds.insert(address, seeds.to_vec());
        self.members.insert(address, (node, state));
        self.poll(address);
    }

    /// Starts a new process of a member, with up to four running members as its seeds.
    pub fn restart(&mut self, address: u16, limits: Limits) {
        self.members.remove(&address);
        let seeds: Vec<_> = self.members.keys().copied().take(4).collect();
        self.start_with_seeds(address, limits, ROWS, &seeds);
    }

    /// Advances time until a member is synchronized. Returns `false` if that takes more than
    /// `millis`.
    pub fn wait_synchronized(&mut self, at: u16, millis: u64) -> bool {
        for _ in 0..millis {
            if self.is_synchronized(at) {
                return true;
            }
            self.pass(1);
        }
        false
    }

    pub fn pass(&mut self, millis: u64) {
        // Asking every member for its deadline at every step would take most of the time.
        let mut deadlines: BTreeMap<_, _> =
            self.members.keys().map(|&address| (address, self.deadline(address))).collect();
        let mut rest = millis;
        while rest > 0 {
            let step = self.idle_millis(&deadlines).clamp(1, rest);
            rest -= step;
            self.now = self.now.saturating_add(Duration::from_millis(step));
            let now = self.now;
            while let Some(flight) = self.flights.first_entry().filter(|it| it.key().0 <= now) {
                let (from, to, mut bytes) = flight.remove();
                let Some((node, state)) = self.members.get_mut(&to) else { continue };
                if let Ok(received) = node.handle_datagram(from, &mut bytes, now) {
                    state.handle_frames(&mut Context::new(node, now), &received, now);
                }
                self.poll(to);
                deadlines.insert(to, self.deadline(to));
            }
            for (&address, deadline) in &mut deadlines {
                if deadline.is_some_and(|at| at <= now) {
                    let (node, state) = self.members.get_mut(&address).unwrap();
                    node.handle_timeout(now);
                    state.handle_timeout(&Context::new(node, now), now);
                    self.poll(address);
                    *deadline = self.deadline(address);
                }
            }
        }
    }

    /// Returns the whole milliseconds until the next packet arrives or a timer is due.
    fn idle_millis(&self, deadlines: &BTreeMap<u16, Option<Instant>>) -> u64 {
        let arrival = self.flights.first_key_value().map(|((at, _), _)| *at);
        let timers = deadlines.values().copied().flatten();
        timers
            .chain(arrival)
            .min()
            .map_or(u64::MAX, |at| at.saturating_duration_since(self.now).as_millis() as u64)
    }

    fn deadline(&self, address: u16) -> Option<Instant> {
        let (node, state) = &self.members[&address];
        [node.poll_timeout(), state.poll_timeout()].into_iter().flatten().min()
    }

    /// Lets a member bootstrap if it may, and collects its changes.
    fn poll_events(&mut self, address: u16) {
        let now = self.now;
        let (node, state) = self.members.get_mut(&address).unwrap();
        if !state.is_synchronized() {
            let seeds = &self.seeds[&address];
            let is_live =
                |seed: &&u16| node.member(id(**seed)).is_some_and(|it| it.status.is_live());
            let joined = seeds.iter().filter(is_live).count();
            let seeds = SeedCount { joined, missing: seeds.len() - joined, includes_self: false };
            state.try_bootstrap(&Context::new(node, now), seeds, crate::BOOTSTRAP_DELAY, now);
        }
        while node.poll_event().is_some() {}
        while let Some(change) = state.poll_change() {
            self.changes.push((address, change));
        }
    }

    pub fn poll(&mut self, address: u16) {
        let (mut buffer, now) = ([0; 1_400], self.now);
        loop {
            self.poll_events(address);
            let (node, state) = self.members.get_mut(&address).unwrap();
            let sent = node.poll_transmit(now, &mut buffer).or_else(|| {
                self.sent += 1;
                state.poll_transmit(&mut Context::new(node, now), &mut buffer)
            });
            let Some(sent) = sent else { return self.sent -= 1 };
            let is_cut = self.partitioned.contains(&address) != self.partitioned.contains(&sent.to);
            if is_cut || self.rng.below(100) < self.loss_percent {
                continue;
            }
            self.number += 1;
            let delay = self.latency + self.rng.below(self.jitter) as u64;
            let at = now.saturating_add(Duration::from_millis(delay));
            self.flights.insert((at, self.number), (address, sent.to, buffer[..sent.len].to_vec()));
        }
    }

    pub fn update(&mut self, at: u16, entries: &[(&str, Option<&[u8]>)]) {
        let changes: Vec<_> =
            entries.iter().map(|&(key, value)| EntryUpdate { key, value }).collect();
        let now = self.now;
        self.members.get_mut(&at).unwrap().1.update(&changes, now).unwrap();
        self.poll(at);
    }

    pub fn get(&self, at: u16, of: u16, key: &str) -> Option<Vec<u8>> {
        self.members[&at].1.get(id(of), key).map(|value| value.to_vec())
    }

    pub fn count(&self, at: u16, of: u16) -> usize {
        self.members[&at].1.entries(id(of), "").count()
    }

    pub fn is_synchronized(&self, at: u16) -> bool {
        self.members[&at].1.is_synchronized()
    }
}
