//! Two members with values of the cluster: any bytes as their saved values, and a third member
//! that publishes any bytes as carriers.

use core::time::Duration;

use swim_messages::{Layer, Messages, Server, Settings};
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Node, NodeId};
use swim_state::{Entry, Limits, State, Values, Version, write};
use swim_test_node::TestNode;

use super::bytes::Bytes;

const STEPS_MAX: usize = 100;
/// The address of the member that lies. The others are below it.
const LIAR: usize = 2;
const KEYS: [&str; 4] = ["a", "b", "a/b", ""];
/// What the clocks show at first, in milliseconds since 1970.
const UNIX_TIME: u64 = 1_800_000_000_000;
/// Long ago, lately, soon, in 900 years, and in microseconds.
const TIMES: [u64; 5] = [0, UNIX_TIME - 200, UNIX_TIME + 20_000, UNIX_TIME * 17, UNIX_TIME * 1_000];
/// The time in which members take over a value, and decide on old ones.
const SETTLING_MILLIS: u64 = 15_000;

/// In the end, both members must have the same values, and must read what they save. A change of a
/// member must replace whatever it has.
///
/// # Panics
///
/// A rule is broken.
pub fn values(bytes: &[u8]) {
    let mut program = Bytes::new(bytes);
    let mut cluster = Cluster::new();
    for (state, values) in &mut cluster.honest {
        let len = program.below(128);
        let saved = program.take(len);
        if values.restore(state, saved, unix_time(cluster.now), cluster.now).is_err() {
            assert_eq!(values.revision(), 0, "damaged values have changed something");
        }
    }
    for _ in 0..STEPS_MAX {
        if program.is_empty() {
            break;
        }
        match program.below(4) {
            0 => cluster.change(&mut program),
            1 => cluster.pass(u64::from(program.byte()) * 8),
            _ => cluster.lie(&mut program),
        }
    }
    cluster.pass(SETTLING_MILLIS);
    let [(_, one), (_, other)] = &cluster.honest;
    assert_eq!(present(one), present(other), "the members have other values");
    let (mut state, mut restored) = member(&cluster.nodes[0], cluster.now);
    let time = unix_time(cluster.now);
    restored.restore(&mut state, &one.save(time), time, cluster.now).expect("saved values");
    assert!(restored.versions("").eq(one.versions("")), "other values were restored");
    assert_eq!(restored.stats().len, one.stats().len);
}

struct Cluster {
    now: Instant,
    nodes: [TestNode; 3],
    honest: [(State, Values); 2],
    liar: Messages<Server>,
}

impl Cluster {
    fn new() -> Self {
        let now = Instant::ZERO;
        let nodes = [0, 1, 2].map(|address: u16| {
            let identity = Identity::new(NodeId::new(address.into()), address);
            let identity = Identity { capabilities: Layer::State.capability(), ..identity };
            let node = Node::new(identity, Config::lan(), Growable::new(8, 0), address.into(), now);
            let mut node = node.expect("valid settings");
            if address > 0 {
                node.join(0, now).expect("a seed");
            }
            node
        });
        let settings = Settings { layer: Layer::State, ..Settings::lan() };
        let run = (nodes[LIAR].id(), nodes[LIAR].local().generation);
        let liar = Messages::new(settings, Server::default(), run, 2, now);
        Self { now, honest: [member(&nodes[0], now), member(&nodes[1], now)], nodes, liar }
    }

    fn change(&mut self, program: &mut Bytes<'_>) {
        let (state, values) = &mut self.honest[program.below(LIAR)];
        let key = program.choose(&KEYS);
        let value = program.flip().then(|| program.take(1));
        let result = values.update(state, &[Entry { key, value }], unix_time(self.now), self.now);
        assert_eq!(result.is_ok(), !key.is_empty(), "{result:?}");
        assert_eq!(values.get(key).map(|it| it.value.as_deref()), result.ok().map(|()| value));
    }

    /// Publishes a carrier with a plausible time, or any bytes, or removes one.
    fn lie(&mut self, program: &mut Bytes<'_>) {
        let key = format!("={}", program.choose(&KEYS));
        let mut carrier = Vec::new();
        if program.flip() {
            carrier.extend((program.choose(&TIMES) + u64::from(program.byte())).to_le_bytes());
            carrier.extend(program.long().to_le_bytes());
            carrier.push(program.below(3) as u8);
        }
        let len = program.choose(&[0, 1, 16, 17, 18]);
        carrier.extend(program.take(len));
        let entry = Entry { key: &key, value: Some(&carrier[..]).filter(|it| !it.is_empty()) };
        let mut buffer = [0; 64];
        let record = write([entry], &mut buffer).expect("a short entry");
        self.liar.publish(record, self.now).expect("a short log");
    }

    /// Timers fire every 50 ms, and packets take no time.
    fn pass(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(50) {
            self.now = self.now.after(Duration::from_millis(50));
            for (at, node) in self.nodes.iter_mut().enumerate() {
                node.handle_timeout(self.now);
                match self.honest.get_mut(at) {
                    Some((state, _)) => state.handle_timeout(node, self.now),
                    None => self.liar.handle_timeout(node, self.now),
                }
            }
            while (0..=LIAR).any(|from| self.send(from)) {}
        }
    }

    /// Delivers the next packet of a member. False if it has none.
    fn send(&mut self, from: usize) -> bool {
        self.poll_events(from);
        let (node, now) = (&mut self.nodes[from], self.now);
        let mut buffer = [0; 1_400];
        let sent =
            node.poll_transmit(now, &mut buffer).or_else(|| match self.honest.get_mut(from) {
                Some((state, _)) => {
                    state.poll_transmit(now, |to, fill| node.write_to(to, now, &mut buffer, fill))
                }
                None => self
                    .liar
                    .poll_transmit(now, |to, fill| node.write_to(to, now, &mut buffer, fill)),
            });
        let Some(sent) = sent else { return false };
        let to = usize::from(sent.to);
        let node = &mut self.nodes[to];
        if let Ok(received) = node.handle_datagram(from as u16, &mut buffer[..sent.len], now) {
            match self.honest.get_mut(to) {
                Some((state, _)) => state.handle(node, &received, now),
                None => self.liar.handle(node, &received, now),
            }
        }
        self.poll_events(to);
        true
    }

    fn poll_events(&mut self, at: usize) {
        let (node, now) = (&mut self.nodes[at], self.now);
        let Some((state, values)) = self.honest.get_mut(at) else {
            while node.poll_event().is_some() || self.liar.poll_event().is_some() {}
            return;
        };
        while let Some(event) = node.poll_event() {
            if let Some(member) = event.member() {
                values.handle_member(state, member);
            }
        }
        while let Some(change) = state.poll_change() {
            assert!(values.handle_change(state, &change, unix_time(now), now), "{change:?}");
        }
        if values.poll_timeout().is_some_and(|due| due <= now) {
            values.handle_timeout(state, node, unix_time(now), now);
        }
    }
}

fn member(node: &TestNode, now: Instant) -> (State, Values) {
    let run = (node.id(), node.local().generation);
    let mut state = State::new(Limits::default(), run, node.layer_secret(), now);
    state.bootstrap();
    (state, Values::new(now))
}

fn unix_time(now: Instant) -> Duration {
    Duration::from_millis(UNIX_TIME) + now.since(Instant::ZERO)
}

/// Without removals: a member need not accept one that is older than 30 days.
fn present(values: &Values) -> Vec<(&str, &Version)> {
    let versions = values.versions("").filter(|(_, version)| version.value.is_some());
    versions.map(|(key, version)| (&**key, version)).collect()
}
