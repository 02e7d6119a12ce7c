//! Three members with consistent views: any bytes as their saved state, any schedule of frames and
//! disk results, and a member with the key that sends altered or arbitrary frames.

use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::storage::Growable;
use swim_protocol::{
    Config, EncryptionMode, Identity, Instant, KEY_LEN, Key, KeyRing, Layered, Node, NodeId, Nonces,
};
use swim_test_node::TestNode;
use swim_views::{
    Bootstrap, CAPABILITY, Candidacy, FRAME_KIND, MAX_SEATS, Restored, Settings, View, Views,
};

use super::bytes::Bytes;

const MAX_STEPS: usize = 100;
const MEMBERS: usize = 3;
/// Frames that are kept for replays and as material for lies.
const MAX_RECORDED: usize = 64;
/// More packets without time passing count as endless.
const MAX_PACKETS_AT_ONCE: usize = 10_000;
const STEP: Duration = Duration::from_millis(50);
const ROLES: [&str; 4] = ["a", "b", "", "not valid"];

/// Whatever arrives, a member does not panic, sends a bounded number of packets, keeps a bounded
/// view, and can read what it saves. As long as no member has lied, views with the same number are
/// equal and there is at most one leader, however frames are lost, replayed or reordered.
///
/// # Panics
///
/// A rule is broken.
pub fn views(bytes: &[u8]) {
    let mut program = Bytes::new(bytes);
    let mut cluster = Cluster::new();
    let len = program.below(48);
    let restored = layer(&cluster.nodes[0], Some(program.take(len)), 0, cluster.now);
    assert!(restored.view().is_none() || restored.restored() == Restored::Intact);

    cluster.pass(8);
    let unix_time = Duration::from_secs(1_800_000_000);
    let created =
        cluster.layers[0].bootstrap(&cluster.nodes[0], Bootstrap::Force, unix_time, cluster.now);
    created.expect("a member with a disk can bootstrap");
    for _ in 0..MAX_STEPS {
        if program.is_empty() {
            break;
        }
        let at = program.below(MEMBERS);
        match program.below(10) {
            0..=2 => cluster.pass(program.below(16)),
            3 => cluster.is_cut_off[at] ^= true,
            4 => cluster.is_disk_failing[at] ^= true,
            5 => cluster.restart_layer(at, program.below(4) > 0),
            6 => cluster.toggle_candidacy(at, program.choose(&ROLES)),
            7 => cluster.replay(&mut program),
            _ => cluster.lie(at, &mut program),
        }
    }
    cluster.pass(8);
}

struct Cluster {
    now: Instant,
    nodes: [TestNode; MEMBERS],
    layers: [Views; MEMBERS],
    files: [Option<Vec<u8>>; MEMBERS],
    candidacies: [Option<Candidacy>; MEMBERS],
    /// Its frames of the layer are recorded, but not delivered.
    is_cut_off: [bool; MEMBERS],
    is_disk_failing: [bool; MEMBERS],
    /// Sender, receiver and body.
    recorded: Vec<(usize, usize, Vec<u8>)>,
    restarts: u64,
    has_lied: bool,
    seen: BTreeMap<u64, View>,
}

impl Cluster {
    fn new() -> Self {
        let now = Instant::ZERO;
        let nodes = [0, 1, 2].map(|address: u16| {
            let identity = Identity::new(NodeId::new(address.into()), address);
            let identity = Identity { capabilities: CAPABILITY, ..identity };
            let node = Node::new(identity, Config::lan(), Growable::new(8, 0), address.into(), now);
            let mut node = node.expect("valid settings");
            let keys = KeyRing::new(Key::new([7; KEY_LEN]));
            let nonces = Nonces { salt: address.into(), seconds: 1_800_000_000 };
            node.set_keys(keys, EncryptionMode::Require, nonces, now).expect("valid keys");
            if address > 0 {
                node.join(0, now).expect("a seed");
            }
            node
        });
        let layers = [0, 1, 2].map(|at| layer(&nodes[at], None, at as u64, now));
        Self {
            now,
            nodes,
            layers,
            files: Default::default(),
            candidacies: [None; MEMBERS],
            is_cut_off: [false; MEMBERS],
            is_disk_failing: [false; MEMBERS],
            recorded: Vec::new(),
            restarts: MEMBERS as u64,
            has_lied: false,
            seen: BTreeMap::new(),
        }
    }

    /// The node keeps running, so even frames for the former process reach the new one.
    fn restart_layer(&mut self, at: usize, keeps_file: bool) {
        self.files[at].take_if(|_| !keeps_file);
        self.restarts += 1;
        let file = self.files[at].as_deref();
        self.layers[at] = layer(&self.nodes[at], file, self.restarts, self.now);
        self.candidacies[at] = None;
        let expected = if file.is_some() { Restored::Intact } else { Restored::Missing };
        assert_eq!(self.layers[at].restored(), expected);
    }

    fn toggle_candidacy(&mut self, at: usize, role: &str) {
        match self.candidacies[at].take() {
            Some(candidacy) => self.layers[at].resign(candidacy, self.now),
            None => self.candidacies[at] = self.layers[at].campaign(role, self.now).ok(),
        }
    }

    fn replay(&mut self, program: &mut Bytes<'_>) {
        let chosen = self.recorded.get(program.below(self.recorded.len())).cloned();
        if let Some((from, to, body)) = chosen {
            self.inject(from, to, &body);
        }
    }

    /// Sends a recorded frame with some bytes replaced, which gets past the decoder far more often
    /// than arbitrary bytes would.
    fn lie(&mut self, from: usize, program: &mut Bytes<'_>) {
        self.has_lied = true;
        let recorded = self.recorded.get(program.below(self.recorded.len() + 1));
        let mut body = recorded.map(|(.., body)| body.clone()).unwrap_or_default();
        let start = program.below(body.len() + 1);
        let end = start + program.below(body.len() - start + 1).min(program.below(12));
        let len = program.below(24);
        body.splice(start..end, program.take(len).iter().copied());
        self.inject(from, (from + 1 + program.below(MEMBERS - 1)) % MEMBERS, &body);
    }

    fn inject(&mut self, from: usize, to: usize, body: &[u8]) {
        let mut frame = postcard::to_stdvec(&body.len()).expect("a varint");
        frame.push(FRAME_KIND);
        frame.extend(body);
        let (mut buffer, id) = ([0; 1_400], self.nodes[to].id());
        let write = |writer: &mut swim_protocol::PacketWriter<'_>| _ = writer.copy_frames(&frame);
        if let Some(sent) = self.nodes[from].write_to(id, self.now, &mut buffer, write) {
            let mut member = Layered::new(&mut self.nodes[to], &mut self.layers[to]);
            _ = member.handle_datagram(from as u16, &mut buffer[..sent.len], self.now);
        }
        self.flush();
    }

    fn pass(&mut self, steps: usize) {
        for _ in 0..steps {
            self.now = self.now.after(STEP);
            for (node, layer) in self.nodes.iter_mut().zip(&mut self.layers) {
                Layered::new(node, layer).handle_timeout(self.now);
            }
            self.flush();
        }
    }

    fn flush(&mut self) {
        let mut packets = 0..MAX_PACKETS_AT_ONCE;
        while (0..MEMBERS).any(|from| self.save(from) || self.send(from)) {
            packets.next().expect("the output ends");
            self.check();
        }
    }

    fn save(&mut self, at: usize) -> bool {
        let Some(bytes) = self.layers[at].poll_save() else { return false };
        let is_durable = !self.is_disk_failing[at];
        if is_durable {
            self.files[at] = Some(bytes);
        }
        self.layers[at].handle_save_result(&self.nodes[at], is_durable, self.now);
        true
    }

    /// Delivers the next packet of a member. False if it has none.
    fn send(&mut self, from: usize) -> bool {
        let mut buffer = [0; 1_400];
        let mut sender = Layered::new(&mut self.nodes[from], &mut self.layers[from]);
        while sender.poll_event().is_some() {}
        let Some(sent) = sender.poll_transmit(self.now, &mut buffer) else { return false };
        let to = usize::from(sent.to);
        let is_delivered = !self.is_cut_off[from] && !self.is_cut_off[to];
        let layer = is_delivered.then_some(&mut self.layers[to]);
        let mut receiver = Layered::new(&mut self.nodes[to], layer);
        let received = receiver.handle_datagram(from as u16, &mut buffer[..sent.len], self.now);
        let frames = received.iter().flat_map(|received| received.frames());
        for frame in frames.filter(|frame| frame.kind == FRAME_KIND) {
            if self.recorded.len() == MAX_RECORDED {
                // Renewals are the shortest frames, and would soon displace all others.
                let shortest = (0..MAX_RECORDED).min_by_key(|&at| self.recorded[at].2.len() / 8);
                self.recorded.remove(shortest.unwrap_or_default());
            }
            self.recorded.push((from, to, frame.body.to_vec()));
        }
        true
    }

    fn check(&mut self) {
        for view in self.layers.iter().filter_map(Views::view) {
            assert!(view.members().count() <= MAX_SEATS);
            let seen = self.seen.entry(view.number()).or_insert_with(|| view.clone());
            assert!(self.has_lied || seen == view, "two views have one number");
        }
        let leads = |layer: &&Views| layer.leadership(Candidacy::MEMBER, self.now).is_some();
        assert!(self.has_lied || self.layers.iter().filter(leads).count() <= 1, "two leaders");
    }
}

fn layer(node: &TestNode, saved: Option<&[u8]>, seed: u64, now: Instant) -> Views {
    let settings = Settings {
        lease_duration: Duration::from_millis(800),
        quiet_period: Duration::ZERO,
        probation: Duration::ZERO,
        ..Settings::default()
    };
    Views::new(node, settings, saved, seed, now).expect("a node with keys")
}
