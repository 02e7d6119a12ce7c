//! Fuzzes the KV store. Two honest members restore arbitrary saved data, while a malicious third
//! member publishes arbitrary replication entries, and forges and replays acknowledgments.

use core::time::Duration;

use swim_fuzz_harness::FuzzInput;
use swim_messages::{HeapMemory, LayerKind, Messages, MessagesConfig};
use swim_protocol::layer::MIN_LAYER_KIND;
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Layered, Node, NodeId};
use swim_state::{
    EntryUpdate, KvStore, Replica, ReplicaConfig, ReplicaEvent, Version, WriteId, encode_record,
};

const MAX_STEPS: usize = 100;
/// The address of the malicious member. The honest members have lower addresses.
const ATTACKER: usize = 2;
/// The kinds of the frames that request and acknowledge a write.
const ACK_KINDS: [u8; 2] = [MIN_LAYER_KIND + 16, MIN_LAYER_KIND + 17];
/// Maximum number of packets with acknowledgment frames that are kept for replay.
const MAX_RECORDED: usize = 64;
const KEYS: [&str; 4] = ["a", "b", "a/b", ""];
/// The initial wall-clock time, in milliseconds since the Unix epoch.
const UNIX_TIME: u64 = 1_800_000_000_000;
/// Timestamps for forged values: the epoch, the recent past, the near future, 900 years from now,
/// and the current time mistakenly given in microseconds.
const FORGED_TIMESTAMPS: [u64; 5] =
    [0, UNIX_TIME - 200, UNIX_TIME + 20_000, UNIX_TIME * 17, UNIX_TIME * 1_000];
/// How long to wait for the KV store to settle, which includes taking over the replication of
/// values and handling old values.
const SETTLING_MILLIS: u64 = 15_000;

/// Fuzzes the KV store. At the end, both honest members must have the same values and must be able
/// to restore what they save. A local write must replace the member's current value. A write must
/// be acknowledged only if the other member has stored it, and forged or replayed frames must not
/// prevent the acknowledgment.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_kv_store(bytes: &[u8]) {
    let mut input = FuzzInput::new(bytes);
    let mut cluster = KvCluster::new();
    for replica in &mut cluster.replicas {
        let len = input.read_below(128);
        let saved = input.take(len);
        if replica.restore_kv(saved, cluster.now).is_err() {
            assert_eq!(replica.kv().revision(), 0, "a failed restore modified the store");
        }
    }
    for _ in 0..MAX_STEPS {
        if input.is_empty() {
            break;
        }
        match input.read_below(6) {
            0 => cluster.write_random_entry(&mut input),
            1 => cluster.advance_time(u64::from(input.read_u8()) * 8),
            2 => cluster.forge_ack_frames(&mut input),
            3 => cluster.replay_ack_packet(&mut input),
            _ => cluster.publish_forged_entry(&mut input),
        }
    }
    cluster.advance_time(SETTLING_MILLIS);
    cluster.write(0, EntryUpdate { key: "last", value: Some(b"") });
    cluster.advance_time(1_000);
    assert!(cluster.writes.is_empty(), "writes are not acknowledged");
    let [one, other] = cluster.replicas.each_ref().map(Replica::kv);
    assert_eq!(live_values(one), live_values(other), "the members' values differ");
    let mut restored = new_replica(&cluster.nodes[0], cluster.now);
    let saved = cluster.replicas[0].save_kv(cluster.now);
    restored.restore_kv(&saved, cluster.now).expect("saved values can be restored");
    assert!(
        restored.kv().latest_versions("").eq(one.latest_versions("")),
        "the restored values differ"
    );
    assert_eq!(restored.kv().stats().len, one.stats().len);
}

/// A node combined with either the attacker's message layer or an honest member's replica.
type LayeredMember<'c> = Layered<
    u16,
    Growable,
    (Option<&'c mut Messages<HeapMemory>>, Option<&'c mut Replica>),
    &'c mut Node<u16, Growable>,
>;

struct KvCluster {
    now: Instant,
    nodes: [Node<u16, Growable>; 3],
    replicas: [Replica; 2],
    attacker: Messages<HeapMemory>,
    /// The writes that are waiting for an acknowledgment.
    writes: Vec<UnackedWrite>,
    /// The source, destination and bytes of recorded packets that request or acknowledge a write.
    recorded: Vec<(usize, usize, Vec<u8>)>,
    /// Whether the attacker has forged an acknowledgment. A forgery may be accepted, because the
    /// fuzzer can learn the secret token by observing comparisons.
    has_forged_ack: bool,
}

struct UnackedWrite {
    writer: usize,
    id: WriteId,
    key: &'static str,
    version: Version,
}

impl KvCluster {
    fn new() -> Self {
        let now = Instant::ZERO;
        let nodes = [0, 1, 2].map(|address: u16| {
            let identity = Identity::new(NodeId::new(address.into()), address);
            let is_attacker = usize::from(address) == ATTACKER;
            let capabilities =
                if is_attacker { LayerKind::State.capability() } else { Replica::CAPABILITIES };
            let identity = identity.with_capabilities(capabilities);
            let node = Node::new(identity, Config::lan(), Growable::new(8, 0), address.into(), now);
            let mut node = node.expect("valid settings");
            if address > 0 {
                node.join(0, now).expect("the seed is accepted");
            }
            node
        });
        let settings = MessagesConfig::lan().with_layer(LayerKind::State);
        let run = (nodes[ATTACKER].id(), nodes[ATTACKER].local().generation);
        let attacker = Messages::new(settings, HeapMemory::default(), run, 2, now);
        let replicas = [new_replica(&nodes[0], now), new_replica(&nodes[1], now)];
        let (writes, recorded) = (Vec::new(), Vec::new());
        Self { now, nodes, replicas, attacker, writes, recorded, has_forged_ack: false }
    }

    fn write_random_entry(&mut self, input: &mut FuzzInput<'_>) {
        let writer = input.read_below(ATTACKER);
        let key = input.choose(&KEYS);
        let value = input.read_bool().then(|| input.choose(&[&b"x"[..], b"y", b""]));
        self.write(writer, EntryUpdate { key, value });
    }

    fn write(&mut self, writer: usize, entry: EntryUpdate<'static>) {
        let replica = &mut self.replicas[writer];
        let replaced = replica.kv().get(entry.key).cloned();
        let result = replica.update_kv(&self.nodes[writer], &[entry], self.now);
        assert_eq!(result.is_ok(), !entry.key.is_empty(), "{result:?}");
        let Some(version) = replica.kv().get(entry.key).cloned() else {
            return assert!(result.is_err());
        };
        assert_eq!(version.value.as_deref(), entry.value);
        assert!(Some(&version) >= replaced.as_ref(), "other members would keep {replaced:?}");
        let id = replica.request_ack(&self.nodes[writer], self.now);
        // Ack requests are retransmitted for only ten seconds, but a later request also covers all
        // earlier writes by the same member.
        self.writes.retain(|write| write.writer == writer || entry.key != "last");
        self.writes.push(UnackedWrite { writer, id, key: entry.key, version });
    }

    /// Makes the attacker send a packet with up to 16 arbitrary ack requests or acknowledgments.
    fn forge_ack_frames(&mut self, input: &mut FuzzInput<'_>) {
        let (to, kind) = (input.read_below(ATTACKER), input.choose(&ACK_KINDS));
        let generation = self.nodes[input.read_below(ATTACKER + 1)].local().generation;
        let token = u32::from(input.read_u16()) << 16 | u32::from(input.read_u16());
        let end =
            if input.read_bool() { input.read_u8().into() } else { input.read_u64_from_byte() };
        let (count, id) = (1 + input.read_below(16), self.nodes[to].id());
        let mut buffer = [0; 1_400];
        let sent = self.nodes[ATTACKER].write_layer_packet(id, self.now, &mut buffer, |writer| {
            for _ in 0..count {
                writer.write_frame(kind, &(generation, token, end));
            }
        });
        let Some(sent) = sent else { return };
        self.has_forged_ack |= kind == ACK_KINDS[1] && end > 0 && end < 256;
        self.deliver(ATTACKER, to, &mut buffer[..sent.len]);
    }

    /// Replays a recorded ack request or acknowledgment.
    fn replay_ack_packet(&mut self, input: &mut FuzzInput<'_>) {
        let chosen = self.recorded.get(input.read_below(self.recorded.len())).cloned();
        let Some((from, to, mut packet)) = chosen else { return };
        self.deliver(from, to, &mut packet);
    }

    /// Makes the attacker publish or remove a replication entry. The entry has either a plausible
    /// timestamp or arbitrary bytes.
    fn publish_forged_entry(&mut self, input: &mut FuzzInput<'_>) {
        let key = format!("={}", input.choose(&KEYS));
        let mut encoded = Vec::new();
        if input.read_bool() {
            encoded.extend(
                (input.choose(&FORGED_TIMESTAMPS) + u64::from(input.read_u8())).to_le_bytes(),
            );
            encoded.extend(input.read_u64_from_byte().to_le_bytes());
            encoded.push(input.read_below(3) as u8);
        }
        let len = input.choose(&[0, 1, 16, 17, 18]);
        encoded.extend(input.take(len));
        let entry =
            EntryUpdate { key: &key, value: Some(&encoded[..]).filter(|it| !it.is_empty()) };
        let mut buffer = [0; 64];
        let record = encode_record([entry], &mut buffer).expect("the entry fits");
        self.attacker.publish(record, self.now).expect("the log is not full");
    }

    /// Advances time by `millis`, firing timers every 50 ms and delivering packets instantly.
    fn advance_time(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(50) {
            self.now = self.now.saturating_add(Duration::from_millis(50));
            let now = self.now;
            (0..=ATTACKER).for_each(|index| self.member(index).handle_timeout(now));
            while (0..=ATTACKER).any(|from| self.deliver_next_packet(from)) {}
        }
    }

    /// Delivers a member's next packet. Returns `false` if the member has nothing to send.
    fn deliver_next_packet(&mut self, from: usize) -> bool {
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
            if has_ack_frame && self.recorded.len() < MAX_RECORDED {
                self.recorded.push((from, to, copy));
            }
        }
        self.poll_events(to);
        self.check_acked_writes_stored();
    }

    /// Checks that the other member has stored each acknowledged write, or a later version of its
    /// key.
    fn check_acked_writes_stored(&mut self) {
        let replicas = &self.replicas;
        let is_acknowledged = |write: &mut UnackedWrite| {
            replicas[write.writer].state().last_acked_write() >= write.id
        };
        for UnackedWrite { writer, key, version, .. } in self.writes.extract_if(.., is_acknowledged)
        {
            let stored = replicas[1 - writer].kv().get(key);
            assert!(self.has_forged_ack || stored >= Some(&version), "{key}: {stored:?}");
        }
    }

    fn poll_events(&mut self, index: usize) {
        let mut member = self.member(index);
        while member.poll_event().is_some() {}
        let (attacker, replica) = &mut member.layers;
        while attacker.as_mut().is_some_and(|messages| messages.poll_event().is_some()) {}
        while let Some(event) = replica.as_mut().and_then(|replica| replica.poll_event()) {
            assert!(!matches!(event, ReplicaEvent::EntryChanged(_)), "{event:?}");
        }
    }

    fn member(&mut self, index: usize) -> LayeredMember<'_> {
        let attacker = (index == ATTACKER).then_some(&mut self.attacker);
        Layered::new(&mut self.nodes[index], (attacker, self.replicas.get_mut(index)))
    }
}

fn new_replica(node: &Node<u16, Growable>, now: Instant) -> Replica {
    let unix_time = Duration::from_millis(UNIX_TIME) + now.saturating_duration_since(Instant::ZERO);
    let config = ReplicaConfig::default();
    let mut replica = Replica::new(node, config, node.layer_secret(), unix_time, now);
    replica.bootstrap();
    replica
}

/// Returns the values in `kv`, excluding tombstones. Members may legitimately differ in their
/// tombstones, because a member need not accept one that is older than 30 days.
fn live_values(kv: &KvStore) -> Vec<(&str, &Version)> {
    let versions = kv.latest_versions("").filter(|(_, version)| version.value.is_some());
    versions.map(|(key, version)| (&**key, version)).collect()
}
