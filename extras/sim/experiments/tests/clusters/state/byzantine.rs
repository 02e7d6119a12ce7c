//! A Byzantine member that holds the key and lies about members, messages and state.

use std::collections::BTreeSet;

use swim_extras_sim::{FORGE_LOGS, MessageEventKind, Messaging};
use swim_protocol::NodeId;
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
use swim_protocol::internals::fnv1a;
use swim_sim::{Insider, storage};

use super::*;

const NODES: usize = 6;
const LIAR: usize = NODES - 1;
/// The maximum time until forged log ends and contents are corrected.
const MAX_RECOVERY: Duration = Duration::from_secs(60);

fn keys(_: usize) -> (KeyRing, EncryptionMode) {
    (KeyRing::new(Key::new([7; 32])), EncryptionMode::Require)
}

/// The sender and hash of every broadcast message.
#[derive(Default)]
struct Broadcasts(Vec<(usize, u64)>);

impl Broadcasts {
    fn send(&mut self, cluster: &mut Sim, node: usize, len: usize) {
        let mut message = (self.0.len() as u64).to_le_bytes().to_vec();
        message.resize(message.len() + len, node as u8);
        cluster.broadcast(node, &message).unwrap();
        self.0.push((node, fnv1a(&message)));
    }
}

/// The messages that an honest node has delivered.
#[derive(Default)]
struct Inbox {
    messages: BTreeSet<u64>,
    /// The senders whose messages were reported as lost.
    missed: BTreeSet<NodeId>,
}

impl Inbox {
    fn read(&mut self, cluster: &mut Sim, node: usize, seed: u64) {
        for mail in cluster.take_message_events(node) {
            match mail.kind {
                MessageEventKind::Message(_, hash) => {
                    assert!(self.messages.insert(hash), "seed {seed}: node {node} has it twice");
                }
                MessageEventKind::Missed(_) => drop(self.missed.insert(mail.from)),
                _ => {}
            }
        }
    }
}

/// Returns each incorrect copy of a state as the viewer, the owner, the actual keys and the
/// expected keys.
fn wrong_copies(cluster: &Sim, model: &Model) -> Vec<(usize, usize, Vec<String>, Vec<String>)> {
    let mut wrong = Vec::new();
    for (viewer, (owner, entries)) in
        (0..cluster.len()).flat_map(|viewer| model.0.iter().map(move |it| (viewer, it)))
    {
        let Some(state) = cluster.replicated_state(viewer) else { continue };
        let copy = state.entries(cluster.id(*owner), "");
        let copy: Vec<_> = copy.map(|(key, value)| format!("{key}: {}", value.len())).collect();
        let entries = entries.iter().map(|(key, value)| format!("{key}: {}", value.len()));
        let entries: Vec<_> = entries.collect();
        if copy != entries {
            wrong.push((viewer, *owner, copy, entries));
        }
    }
    wrong
}

/// Every message sent during the attack either arrives or is reported as lost. Every message sent
/// afterwards arrives, and all state becomes correct again.
#[test]
fn lies_about_messages_and_states_have_no_lasting_effect() {
    for seed in test_rng_seeds(0..6) {
        let mut rng = Rng::new(seed);
        let scenario = Scenario::new("byzantine", seed, storage::server(2_000, 0));
        let scenario = Scenario { checks: CheckLevel::Light, keys: Some(keys), ..scenario };
        let mut cluster = Layers::default().with_lan_messaging().with_state().cluster(scenario);
        let mut model = Model::default();
        cluster.add_nodes(NODES);
        // Some nodes never set an entry, and must have none at the end.
        (0..NODES).for_each(|node| drop(model.0.insert(node, BTreeMap::new())));
        cluster.join_all(0);
        cluster.run_for(millis(rng.below(10_000) as u64)).unwrap();
        let (fault, packets_per_second) = (FORGE_LOGS, 1 << rng.below(9));
        cluster.add_insider(LIAR, Insider { fault, packets_per_second });
        let mut sent = Broadcasts::default();
        for _ in 0..60 {
            let (node, len) = (rng.below(LIAR), [9, 200, 20_000][rng.below(3)]);
            match rng.below(2) {
                0 => sent.send(&mut cluster, node, len),
                _ => {
                    let (key, value) = (format!("key-{}", rng.below(8)), vec![node as u8; len]);
                    model.set(&mut cluster, node, &[(key, (rng.below(4) > 0).then_some(value))]);
                }
            }
            cluster.run_for(millis(rng.below(500) as u64)).unwrap();
        }
        cluster.stop_adversaries();
        cluster.run_for(Duration::from_secs(1)).unwrap();
        let during = sent.0.len();
        (0..LIAR).for_each(|node| sent.send(&mut cluster, node, 100));
        let is_right = |cluster: &Sim| model.matches_everywhere(cluster);
        let right = cluster.run_until(MAX_RECOVERY, is_right).unwrap();
        let wrong = wrong_copies(&cluster, &model);
        assert!(right.is_some(), "seed {seed}: wrong after {MAX_RECOVERY:?}: {wrong:?}");
        cluster.run_for(Duration::from_secs(20)).unwrap();
        for node in 0..LIAR {
            let mut inbox = Inbox::default();
            inbox.read(&mut cluster, node, seed);
            for (number, (sender, hash)) in sent.0.iter().enumerate() {
                let is_reported = number < during && inbox.missed.contains(&cluster.id(*sender));
                let is_fine = sender == &node || inbox.messages.contains(hash) || is_reported;
                assert!(is_fine, "seed {seed}: node {node} lacks {number} of {during}, {sender}");
            }
        }
        assert_eq!(cluster.run_summary().false_deaths, 0, "seed {seed}");
    }
}
