//! Two members with values of the cluster: any bytes as their saved values, and a third member
//! that publishes any bytes as carriers, and forges and replays acknowledgements.

use core::time::Duration;

use swim_messages::{Layer, Messages, Server, Settings};
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, LAYER_KIND_MIN, Node, NodeId};
use swim_state::{Entry, Limits, State, VALUES_CAPABILITY, Values, Version, WriteId, write};
use swim_test_node::TestNode;

use super::bytes::Bytes;

const STEPS_MAX: usize = 100;
/// The address of the member that lies. The others are below it.
const LIAR: usize = 2;
/// The kinds of the frames that request and acknowledge a write.
const ACK_KINDS: [u8; 2] = [LAYER_KIND_MIN + 16, LAYER_KIND_MIN + 17];
/// Packets with such frames that are kept for a replay.
const RECORDED_MAX: usize = 64;
const KEYS: [&str; 4] = ["a", "b", "a/b", ""];
/// What the clocks show at first, in milliseconds since 1970.
const UNIX_TIME: u64 = 1_800_000_000_000;
/// Long ago, lately, soon, in 900 years, and in microseconds.
const TIMES: [u64; 5] = [0, UNIX_TIME - 200, UNIX_TIME + 20_000, UNIX_TIME * 17, UNIX_TIME * 1_000];
/// The time in which members take over a value, and decide on old ones.
const SETTLING_MILLIS: u64 = 15_000;

/// In the end, both members must have the same values, and must read what they save. A change of a
/// member must replace whatever it has. A write is acknowledged only if the other member has it,
/// and forged or replayed frames do not prevent that.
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
        match program.below(6) {
            0 => cluster.change(&mut program),
            1 => cluster.pass(u64::from(program.byte()) * 8),
            2 => cluster.forge_ack_frames(&mut program),
            3 => cluster.replay(&mut program),
            _ => cluster.lie(&mut program),
        }
    }
    cluster.pass(SETTLING_MILLIS);
    cluster.write(0, Entry { key: "last", value: Some(b"") });
    cluster.pass(1_000);
    assert!(cluster.writes.is_empty(), "writes are not acknowledged");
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
    /// The writes that wait for an acknowledgement.
    writes: Vec<Write>,
    /// Packets with requests and acknowledgements: source, destination and bytes.
    recorded: Vec<(usize, usize, Vec<u8>)>,
    /// The liar has sent an acknowledgement. A fuzzer sees comparisons, so it may guess the token.
    has_forged_ack: bool,
}

struct Write {
    writer: usize,
    id: WriteId,
    key: &'static str,
    version: Version,
}

impl Cluster {
    fn new() -> Self {
        let now = Instant::ZERO;
        let nodes = [0, 1, 2].map(|address: u16| {
            let identity = Identity::new(NodeId::new(address.into()), address);
            let values = if usize::from(address) == LIAR { 0 } else { VALUES_CAPABILITY };
            let identity =
                Identity { capabilities: Layer::State.capability() | values, ..identity };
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
        let honest = [member(&nodes[0], now), member(&nodes[1], now)];
        let (writes, recorded) = (Vec::new(), Vec::new());
        Self { now, nodes, honest, liar, writes, recorded, has_forged_ack: false }
    }

    fn change(&mut self, program: &mut Bytes<'_>) {
        let writer = program.below(LIAR);
        let key = program.choose(&KEYS);
        let value = program.flip().then(|| program.choose(&[&b"x"[..], b"y", b""]));
        self.write(writer, Entry { key, value });
    }

    fn write(&mut self, writer: usize, entry: Entry<'static>) {
        let (state, values) = &mut self.honest[writer];
        let result = values.update(state, &[entry], unix_time(self.now), self.now);
        assert_eq!(result.is_ok(), !entry.key.is_empty(), "{result:?}");
        let Some(version) = values.get(entry.key).cloned() else { return assert!(result.is_err()) };
        assert_eq!(version.value.as_deref(), entry.value);
        let id = values.request_ack(state, &self.nodes[writer], self.now);
        // Requests are repeated for ten seconds only. A later one covers all earlier writes.
        self.writes.retain(|write| write.writer == writer || entry.key != "last");
        self.writes.push(Write { writer, id, key: entry.key, version });
    }

    /// The liar sends requests or acknowledgements with any content, up to 16 in a packet.
    fn forge_ack_frames(&mut self, program: &mut Bytes<'_>) {
        let (to, kind) = (program.below(LIAR), program.choose(&ACK_KINDS));
        let generation = self.nodes[program.below(LIAR + 1)].local().generation;
        let token = u32::from(program.word()) << 16 | u32::from(program.word());
        let end = if program.flip() { program.byte().into() } else { program.long() };
        let (count, id) = (1 + program.below(16), self.nodes[to].id());
        let mut buffer = [0; 1_400];
        let sent = self.nodes[LIAR].write_to(id, self.now, &mut buffer, |writer| {
            for _ in 0..count {
                writer.frame(kind, &(generation, token, end));
            }
        });
        let Some(sent) = sent else { return };
        self.has_forged_ack |= kind == ACK_KINDS[1] && end > 0 && end < 256;
        self.deliver(LIAR, to, &mut buffer[..sent.len]);
    }

    /// A recorded request or acknowledgement arrives again.
    fn replay(&mut self, program: &mut Bytes<'_>) {
        let chosen = self.recorded.get(program.below(self.recorded.len())).cloned();
        let Some((from, to, mut packet)) = chosen else { return };
        self.deliver(from, to, &mut packet);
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
        self.deliver(from, sent.to.into(), &mut buffer[..sent.len]);
        true
    }

    fn deliver(&mut self, from: usize, to: usize, packet: &mut [u8]) {
        let (node, now, copy) = (&mut self.nodes[to], self.now, packet.to_vec());
        if let Ok(received) = node.handle_datagram(from as u16, packet, now) {
            let has_ack_frame = received.frames().any(|frame| ACK_KINDS.contains(&frame.kind));
            if has_ack_frame && self.recorded.len() < RECORDED_MAX {
                self.recorded.push((from, to, copy));
            }
            match self.honest.get_mut(to) {
                Some((state, _)) => state.handle(node, &received, now),
                None => self.liar.handle(node, &received, now),
            }
        }
        self.poll_events(to);
        self.check_acknowledged();
    }

    /// The other member has each acknowledged write, or a later version.
    fn check_acknowledged(&mut self) {
        let honest = &self.honest;
        let is_acknowledged = |write: &mut Write| honest[write.writer].0.acknowledged() >= write.id;
        for Write { writer, key, version, .. } in self.writes.extract_if(.., is_acknowledged) {
            let stored = honest[1 - writer].1.get(key);
            assert!(self.has_forged_ack || stored >= Some(&version), "{key}: {stored:?}");
        }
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
        values.send_acks(state, now);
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
