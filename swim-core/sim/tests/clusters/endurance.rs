//! Long sequences of operations, which repeat each one more often than any fixed capacity allows.
//! A slot that is never released makes a later operation fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use swim_messages::{HeapMemory, MessagesConfig, PayloadKind, SendError};
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};
use swim_protocol::storage::EmbeddedLimits;
use swim_protocol::{NodeId, Status};
use swim_sim::{Cluster, Failure, MessageEventKind, Scenario, SimAddress, address, storage};

use swim_test_support::random_cases;

const SECOND: Duration = Duration::from_secs(1);
const MEMBERS: usize = 4;
const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../../proptest-regressions/endurance.txt");

#[derive(Clone, Copy, Debug)]
enum Operation {
    Broadcast,
    Send,
    SendAndCancel,
    SetMetadata,
    ChangeAddress,
    Sleep,
    LeaveAndRejoin,
    Restart,
    CrashAndRemove,
    ProbeIndirectly,
    RotateKey,
    ToggleSeed,
}

/// Picks only a few kinds of operation, so that each one occurs often (swarm testing, Groce et al.,
/// ISSTA 2012).
fn operations() -> impl Strategy<Value = Vec<(Operation, usize, u8)>> {
    use Operation::*;
    let all = vec![
        Broadcast,
        Send,
        SendAndCancel,
        SetMetadata,
        ChangeAddress,
        Sleep,
        LeaveAndRejoin,
        Restart,
        CrashAndRemove,
        ProbeIndirectly,
        RotateKey,
        ToggleSeed,
    ];
    prop::sample::subsequence(all, 1..4).prop_flat_map(|kinds| {
        prop::collection::vec((prop::sample::select(kinds), 1..MEMBERS, any::<u8>()), 1..80)
    })
}

proptest! {
    #![proptest_config(random_cases(30, FAILURES))]

    #[test]
    fn operations_succeed_however_often_they_are_repeated(seed: u64, steps in operations()) {
        run(seed, &steps).map_err(|failure| TestCaseError::fail(failure.to_string()))?;
    }
}

fn run(seed: u64, steps: &[(Operation, usize, u8)]) -> Result<(), Failure> {
    let mut cluster = Cluster::new(Scenario {
        // The oracle decrypts with the initial keys, so they include the one for rotations.
        keys: Some(|_| {
            let mut keys = KeyRing::new(key(0));
            keys.add(key(1)).unwrap();
            (keys, EncryptionMode::Require)
        }),
        messaging: Some(|_| (MessagesConfig::embedded(), HeapMemory::default())),
        ..Scenario::new("endurance", seed, storage::embedded(8, 8))
    });
    cluster.add_nodes(MEMBERS);
    cluster.join_all(0);
    cluster.run_until_formed()?;
    let mut model = Model {
        cluster,
        seeds: BTreeSet::new(),
        former_generations: BTreeMap::new(),
        reported_rewrites: BTreeSet::new(),
    };
    for &(operation, node, value) in steps {
        let before = model.visible_rows(node);
        model.cluster.take_events();
        model.apply(operation, node, value)?;
        model.cluster.expect_within(
            5 * SECOND,
            "all see the result",
            Cluster::all_see_the_truth,
        )?;
        let subject = Some(model.cluster.id(node));
        for (viewer, row) in model.visible_rows(node).into_iter().enumerate() {
            let is_told = model
                .cluster
                .events()
                .iter()
                .any(|it| it.node == viewer && it.event.member() == subject);
            model.cluster.expect(
                "a change has an event",
                viewer == node || is_told || row == before[viewer],
            )?;
        }
    }
    Ok(())
}

/// A member's generation, address and metadata.
type VisibleRow = (u16, Option<SimAddress>, Vec<u8>);

struct Model {
    cluster: Cluster,
    /// The seeds of node 0, which is never the subject of an operation.
    seeds: BTreeSet<u32>,
    /// The generations of the earlier processes of each member that has restarted.
    former_generations: BTreeMap<NodeId, BTreeSet<u16>>,
    /// The receivers and senders of reports that a repeated generation has caused.
    reported_rewrites: BTreeSet<(usize, NodeId)>,
}

impl Model {
    /// Returns the row of `node` in each table.
    fn visible_rows(&self, node: usize) -> Vec<Option<VisibleRow>> {
        let row = |viewer| {
            let member = self.cluster.node(viewer)?.member(self.cluster.id(node))?;
            Some((member.generation, member.address, member.metadata.to_vec()))
        };
        (0..MEMBERS).map(row).collect()
    }

    fn apply(&mut self, operation: Operation, node: usize, value: u8) -> Result<(), Failure> {
        let cluster = &mut self.cluster;
        let id = cluster.id(node);
        let message = vec![value; value.into()];
        match operation {
            Operation::Broadcast => {
                if cluster.broadcast(node, &message) == Err(SendError::Full) {
                    cluster.run_for(15 * SECOND)?;
                    cluster.broadcast(node, &message).unwrap();
                }
                self.expect_delivery(&[message.len()], 0, |receiver| receiver != node)?;
            }
            Operation::Send => {
                let payload = (PayloadKind::Message, &message[..]);
                let sent = cluster.with_messaging_layer(0, |layer, sender, now| {
                    layer.send_to(sender, id, payload, SECOND, now)
                });
                sent.unwrap();
                self.expect_delivery(&[message.len()], 1, |receiver| receiver == node)?;
            }
            Operation::SendAndCancel => {
                let kept = self.send_and_cancel(node, value);
                self.expect_delivery(&kept, kept.len(), |receiver| receiver == node)?;
            }
            Operation::SetMetadata => assert!(cluster.set_metadata(node, &[value])),
            Operation::ChangeAddress => cluster.change_address(node),
            Operation::Sleep => {
                assert!(cluster.sleep(node, 10 * SECOND));
                self.expect_no_suspicion(10 * SECOND)?;
            }
            Operation::LeaveAndRejoin => {
                cluster.leave(node);
                self.expect_status(node, Status::Left)?;
                self.cluster.rejoin(node);
            }
            Operation::Restart => self.restart(node),
            Operation::CrashAndRemove => {
                cluster.crash_host(node);
                self.expect_status(node, Status::Dead)?;
                self.cluster.with_node(0, |it, now| it.remove(id, now).unwrap());
                self.expect_status(node, Status::Left)?;
                self.restart(node);
            }
            Operation::ProbeIndirectly => {
                cluster.network.block_link(0, node);
                self.expect_no_suspicion(5 * SECOND)?;
                self.cluster.network.heal_partitions();
            }
            Operation::RotateKey => {
                self.rotate_key(0, 1)?;
                self.rotate_key(1, 0)?;
            }
            Operation::ToggleSeed => self.toggle_seed(1_000 + u32::from(value % 8)),
        }
        self.cluster.run_for(SECOND)
    }

    /// Queues up to four messages, and cancels those that the bits of `mask` select. Returns the
    /// lengths of the others.
    fn send_and_cancel(&mut self, node: usize, mask: u8) -> Vec<usize> {
        let id = self.cluster.id(node);
        self.cluster.with_messaging_layer(0, |layer, sender, now| {
            let mut send = |len| {
                let payload = (PayloadKind::Message, &[mask; 4][..len]);
                Some((len, layer.send_to(sender, id, payload, SECOND, now).ok()?))
            };
            let mut sent: Vec<_> = (1..=4).filter_map(&mut send).collect();
            sent.retain(|&(len, receipt)| mask >> len & 1 == 0 || !layer.cancel(receipt));
            sent.into_iter().map(|(len, _)| len).collect()
        })
    }

    fn restart(&mut self, node: usize) {
        // Node 0 also remembers the generation of a process that has crashed.
        let former = self.cluster.node(0).unwrap().member(self.cluster.id(node)).unwrap();
        self.former_generations.entry(former.id).or_default().insert(former.generation);
        self.reported_rewrites.retain(|&(_, sender)| sender != former.id);
        self.cluster.restart(node);
        assert!(self.cluster.join(node, 0));
    }

    fn rotate_key(&mut self, old: u8, new: u8) -> Result<(), Failure> {
        let steps: [&dyn Fn(&mut KeyRing) -> bool; 3] = [
            &|keys| keys.add(key(new)).is_ok(),
            &|keys| keys.use_key(key(new).id()).is_ok(),
            &|keys| keys.remove(key(old).id()).is_ok(),
        ];
        for step in steps {
            for node in 0..MEMBERS {
                self.cluster.with_node(node, |it, _| assert_eq!(it.change_keys(step), Some(true)));
                self.expect_no_suspicion(SECOND / 2)?;
            }
        }
        Ok(())
    }

    fn toggle_seed(&mut self, seed: u32) {
        let was_seed = self.seeds.remove(&seed);
        let fits = !was_seed && self.seeds.len() < EmbeddedLimits::MAX_SEEDS;
        self.seeds.extend(fits.then_some(seed));
        self.cluster.with_node(0, |node, now| {
            assert_eq!(node.cancel_join(address(seed)), was_seed);
            assert!(was_seed || node.join(address(seed), now).is_ok() == fits);
        });
    }

    fn expect_delivery(
        &mut self,
        lengths: &[usize],
        confirmations: usize,
        is_receiver: impl Fn(usize) -> bool,
    ) -> Result<(), Failure> {
        self.cluster.run_for(2 * SECOND)?;
        let mut confirmed = 0;
        for node in 0..MEMBERS {
            let mut received = Vec::new();
            for event in self.cluster.take_message_events(node) {
                match event.kind {
                    MessageEventKind::Message(len, _) => received.push(len),
                    MessageEventKind::Delivered => confirmed += 1,
                    MessageEventKind::Missed(None) if self.may_suspect_loss(node, event.from) => {}
                    kind => panic!("node {node}: {kind:?} from {:?} at {:?}", event.from, event.at),
                }
            }
            self.cluster.expect(
                "a message arrives once",
                received == if is_receiver(node) { lengths } else { &[] },
            )?;
        }
        self.cluster.expect("a direct message is confirmed", confirmed == confirmations)
    }

    /// Returns whether `node` has reason to report that it may have missed messages of `sender`.
    fn may_suspect_loss(&mut self, node: usize, sender: NodeId) -> bool {
        // A new process cannot tell whether an expired message predates its start.
        let has_restarted = self.former_generations.contains_key(&self.cluster.id(node));
        // A process that draws the generation of an earlier one seems to have rewritten its log,
        // which each receiver may report once.
        let generation = self.cluster.node(node).unwrap().member(sender).unwrap().generation;
        let former = self.former_generations.get(&sender);
        let is_repeated = former.is_some_and(|former| former.contains(&generation));
        has_restarted || (is_repeated && self.reported_rewrites.insert((node, sender)))
    }

    fn expect_status(&mut self, node: usize, status: Status) -> Result<(), Failure> {
        self.cluster.expect_within(20 * SECOND, "all learn of the departure", |cluster| {
            (0..MEMBERS).all(|it| it == node || cluster.status_seen_by(it, node) == Some(status))
        })
    }

    fn expect_no_suspicion(&mut self, duration: Duration) -> Result<(), Failure> {
        let before = self.cluster.sum_stat(|it| it.suspected);
        self.cluster.run_for(duration)?;
        self.cluster
            .expect("no member is suspected", self.cluster.sum_stat(|it| it.suspected) == before)
    }
}

fn key(byte: u8) -> Key {
    Key::new([byte; KEY_LEN])
}
