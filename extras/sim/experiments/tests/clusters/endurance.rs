//! Long sequences of messages and membership operations, which repeat each one more often than any
//! fixed capacity allows. A slot that is never released makes a later operation fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use swim_extras_sim::{Layers, MessageEventKind, Messaging};
use swim_messages::{PayloadKind, SendError};
use swim_protocol::NodeId;
use swim_sim::{Cluster, Failure};
use swim_test_support::random_cases;

use crate::support::endurance::{MEMBERS, Model, OPERATIONS, Operation, steps};

const SECOND: Duration = Duration::from_secs(1);
const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../proptest-regressions/endurance.txt");

#[derive(Clone, Copy, Debug)]
enum Step {
    Broadcast,
    Send,
    SendAndCancel,
    Membership(Operation),
}

fn all_steps() -> Vec<Step> {
    let messages = [Step::Broadcast, Step::Send, Step::SendAndCancel];
    messages.into_iter().chain(OPERATIONS.map(Step::Membership)).collect()
}

proptest! {
    #![proptest_config(random_cases(30, FAILURES))]

    #[test]
    fn operations_succeed_however_often_they_are_repeated(seed: u64, steps in steps(all_steps())) {
        run(seed, &steps)?;
    }
}

fn run(seed: u64, steps: &[(Step, usize, u8)]) -> Result<(), Failure> {
    let mut model = Model::new(seed, |cluster| {
        Layers::default().with_embedded_messaging().install(cluster);
    })?;
    let mut messages = MessageModel::default();
    for &(step, node, value) in steps {
        model.step(node, |model| messages.apply(model, step, node, value))?;
    }
    Ok(())
}

#[derive(Default)]
struct MessageModel {
    /// The generations of the earlier processes of each member that has restarted.
    former_generations: BTreeMap<NodeId, BTreeSet<u16>>,
    /// The receivers and senders of reports that a repeated generation has caused.
    reported_rewrites: BTreeSet<(usize, NodeId)>,
}

impl MessageModel {
    fn apply(
        &mut self,
        model: &mut Model,
        step: Step,
        node: usize,
        value: u8,
    ) -> Result<(), Failure> {
        let cluster = &mut model.cluster;
        let id = cluster.id(node);
        let message = vec![value; value.into()];
        match step {
            Step::Broadcast => {
                if cluster.broadcast(node, &message) == Err(SendError::Full) {
                    cluster.run_for(15 * SECOND)?;
                    cluster.broadcast(node, &message).unwrap();
                }
                self.expect_delivery(cluster, &[message.len()], 0, |receiver| receiver != node)
            }
            Step::Send => {
                let payload = (PayloadKind::Message, &message[..]);
                let sent = cluster.with_messaging_layer(0, |layer, sender, now| {
                    layer.send_to(sender, id, payload, SECOND, now)
                });
                sent.unwrap();
                self.expect_delivery(cluster, &[message.len()], 1, |receiver| receiver == node)
            }
            Step::SendAndCancel => {
                let kept = send_and_cancel(cluster, node, value);
                self.expect_delivery(cluster, &kept, kept.len(), |receiver| receiver == node)
            }
            Step::Membership(operation) => {
                if let Operation::Restart | Operation::CrashAndRemove = operation {
                    let generation = cluster.node(node).unwrap().local().generation;
                    self.former_generations.entry(id).or_default().insert(generation);
                    self.reported_rewrites.retain(|&(_, sender)| sender != id);
                }
                model.apply(operation, node, value)
            }
        }
    }

    fn expect_delivery(
        &mut self,
        cluster: &mut Cluster,
        lengths: &[usize],
        confirmations: usize,
        is_receiver: impl Fn(usize) -> bool,
    ) -> Result<(), Failure> {
        cluster.run_for(2 * SECOND)?;
        let mut confirmed = 0;
        for node in 0..MEMBERS {
            let mut received = Vec::new();
            for event in cluster.take_message_events(node) {
                match event.kind {
                    MessageEventKind::Message(len, _) => received.push(len),
                    MessageEventKind::Delivered => confirmed += 1,
                    MessageEventKind::Missed(None)
                        if self.may_suspect_loss(cluster, node, event.from) => {}
                    kind => panic!("node {node}: {kind:?} from {:?} at {:?}", event.from, event.at),
                }
            }
            cluster.expect(
                "a message arrives once",
                received == if is_receiver(node) { lengths } else { &[] },
            )?;
        }
        cluster.expect("a direct message is confirmed", confirmed == confirmations)
    }

    /// Returns whether `node` has reason to report that it may have missed messages of `sender`.
    fn may_suspect_loss(&mut self, cluster: &Cluster, node: usize, sender: NodeId) -> bool {
        // A new process cannot tell whether an expired message predates its start.
        let has_restarted = self.former_generations.contains_key(&cluster.id(node));
        // A process that draws the generation of an earlier one seems to have rewritten its log,
        // which each receiver may report once.
        let generation = cluster.node(node).unwrap().member(sender).unwrap().generation;
        let former = self.former_generations.get(&sender);
        let is_repeated = former.is_some_and(|former| former.contains(&generation));
        has_restarted || (is_repeated && self.reported_rewrites.insert((node, sender)))
    }
}

/// Queues up to four messages, and cancels those that the bits of `mask` select. Returns the
/// lengths of the others.
fn send_and_cancel(cluster: &mut Cluster, node: usize, mask: u8) -> Vec<usize> {
    let id = cluster.id(node);
    cluster.with_messaging_layer(0, |layer, sender, now| {
        let mut send = |len| {
            let payload = (PayloadKind::Message, &[mask; 4][..len]);
            Some((len, layer.send_to(sender, id, payload, SECOND, now).ok()?))
        };
        let mut sent: Vec<_> = (1..=4).filter_map(&mut send).collect();
        sent.retain(|&(len, receipt)| mask >> len & 1 == 0 || !layer.cancel(receipt));
        sent.into_iter().map(|(len, _)| len).collect()
    })
}
