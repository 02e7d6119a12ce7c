//! Two members with values of the cluster: any bytes as their saved values, and a third member
//! that publishes any bytes as carriers, and forges and replays acknowledgements.

use core::time::Duration;

use swim_messages::{Layer, Messages, Server, Settings};
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, LAYER_KIND_MIN, Layered, Node, NodeId};
use swim_state::{Entry, Replica, ReplicaConfig, ReplicaEvent, Values, Version, WriteId, write};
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
    for replica in &mut cluster.replicas {
        let len = program.below(128);
        let saved = program.take(len);
        if replica.restore_values(saved, cluster.now).is_err() {
            assert_eq!(replica.values().revision(), 0, "damaged values have changed something");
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
    let [one, other] = cluster.replicas.each_ref().map(Replica::values);
    assert_eq!(present(one), present(other), "the members have other values");
    let mut restored = replica(&cluster.nodes[0], cluster.now);
    let saved = cluster.replicas[0].save_values(cluster.now);
    restored.restore_values(&saved, cluster.now).expect("saved values");
    assert!(restored.values().versions("").eq(one.versions("")), "other values were restored");
    assert_eq!(restored.values().stats().len, one.stats().len);
}

/// A node with the layer of the liar, or with that of an honest member.
type Member<'c> =
    Layered<&'c mut TestNode, (Option<&'c mut Messages<Server>>, Option<&'c mut Replica>)>;

struct Cluster {
    now: Instant,
    nodes: [TestNode; 3],
    replicas: [Replica; 2],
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
            let is_liar = usize::from(address) == LIAR;
            let capabilities =
                if is_liar { Layer::State.capability() } else { Replica::CAPABILITIES };
            let identity = Identity { capabilities, ..identity };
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
        let replicas = [replica(&nodes[0], now), replica(&nodes[1], now)];
        let (writes, recorded) = (Vec::new(), Vec::new());
        Self { now, nodes, replicas, liar, writes, recorded, has_forged_ack: false }
    }

    fn change(&mut self, program: &mut Bytes<'_>) {
        let writer = program.below(LIAR);
        let key = program.choose(&KEYS);
        let value = program.flip().then(|| program.choose(&[&b"x"[..], b"y", b""]));
        self.write(writer, Entry { key, value });
    }

    fn write(&mut self, writer: usize, entry: Entry<'static>) {
        let replica = &mut self.replicas[writer];
        let result = replica.update_values(&self.nodes[writer], &[entry], self.now);
        assert_eq!(result.is_ok(), !entry.key.is_empty(), "{result:?}");
        let Some(version) = replica.values().get(entry.key).cloned() else {
            return assert!(result.is_err());
        };
        assert_eq!(version.value.as_deref(), entry.value);
        let id = replica.request_ack(&self.nodes[writer], self.now);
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
            let now = self.now;
            (0..=LIAR).for_each(|at| self.member(at).handle_timeout(now));
            while (0..=LIAR).any(|from| self.send(from)) {}
        }
    }

    /// Delivers the next packet of a member. False if it has none.
    fn send(&mut self, from: usize) -> bool {
        self.poll_events(from);
        let (mut buffer, now) = ([0; 1_400], self.now);
        let Some(sent) = self.member(from).poll_transmit(now, &mut buffer) else { return false };
        self.deliver(from, sent.to.into(), &mut buffer[..sent.len]);
        true
    }

    fn deliver(&mut self, from: usize, to: usize, packet: &mut [u8]) {
        let (now, copy) = (self.now, packet.to_vec());
        if let Ok(received) = self.member(to).handle_datagram(from as u16, packet, now) {
            let has_ack_frame = received.frames().any(|frame| ACK_KINDS.contains(&frame.kind));
            if has_ack_frame && self.recorded.len() < RECORDED_MAX {
                self.recorded.push((from, to, copy));
            }
        }
        self.poll_events(to);
        self.check_acknowledged();
    }

    /// The other member has each acknowledged write, or a later version.
    fn check_acknowledged(&mut self) {
        let replicas = &self.replicas;
        let is_acknowledged =
            |write: &mut Write| replicas[write.writer].state().acknowledged() >= write.id;
        for Write { writer, key, version, .. } in self.writes.extract_if(.., is_acknowledged) {
            let stored = replicas[1 - writer].values().get(key);
            assert!(self.has_forged_ack || stored >= Some(&version), "{key}: {stored:?}");
        }
    }

    fn poll_events(&mut self, at: usize) {
        let mut member = self.member(at);
        while member.poll_event().is_some() {}
        let (liar, replica) = &mut member.layers;
        while liar.as_mut().is_some_and(|messages| messages.poll_event().is_some()) {}
        while let Some(event) = replica.as_mut().and_then(|replica| replica.poll_event()) {
            assert!(!matches!(event, ReplicaEvent::EntryChanged(_)), "{event:?}");
        }
    }

    fn member(&mut self, at: usize) -> Member<'_> {
        let liar = (at == LIAR).then_some(&mut self.liar);
        Layered::new(&mut self.nodes[at], (liar, self.replicas.get_mut(at)))
    }
}

fn replica(node: &TestNode, now: Instant) -> Replica {
    let unix_time = Duration::from_millis(UNIX_TIME) + now.since(Instant::ZERO);
    let config = ReplicaConfig::default();
    let mut replica = Replica::new(node, config, node.layer_secret(), unix_time, now);
    replica.bootstrap();
    replica
}

/// Without removals: a member need not accept one that is older than 30 days.
fn present(values: &Values) -> Vec<(&str, &Version)> {
    let versions = values.versions("").filter(|(_, version)| version.value.is_some());
    versions.map(|(key, version)| (&**key, version)).collect()
}
