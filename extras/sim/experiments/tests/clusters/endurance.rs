//! Long sequences of messages and membership operations, which repeat each one more often than any
//! fixed capacity allows. A slot that is never released makes a later operation fail.

use std::time::Duration;

use proptest::prelude::*;
use swim_extras_sim::{Layers, MessageEventKind, Messaging};
use swim_messages::{PayloadKind, SendError};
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
    for &(step, node, value) in steps {
        model.step(node, |model| apply(model, step, node, value))?;
    }
    Ok(())
}

fn apply(model: &mut Model, step: Step, node: usize, value: u8) -> Result<(), Failure> {
    let cluster = &mut model.cluster;
    let id = cluster.id(node);
    let message = vec![value; value.into()];
    match step {
        Step::Broadcast => {
            if cluster.broadcast(node, &message) == Err(SendError::Full) {
                cluster.run_for(15 * SECOND)?;
                cluster.broadcast(node, &message).unwrap();
            }
            expect_delivery(cluster, &[message.len()], 0, |receiver| receiver != node)
        }
        Step::Send => {
            let payload = (PayloadKind::Message, &message[..]);
            let sent = cluster.with_messaging_layer(0, |layer, sender, now| {
                layer.send_to(sender, id, payload, SECOND, now)
            });
            sent.unwrap();
            expect_delivery(cluster, &[message.len()], 1, |receiver| receiver == node)
        }
        Step::SendAndCancel => {
            let kept = send_and_cancel(cluster, node, value);
            expect_delivery(cluster, &kept, kept.len(), |receiver| receiver == node)
        }
        Step::Membership(operation) => model.apply(operation, node, value),
    }
}

fn expect_delivery(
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
                // Restarts make a device evict logs, after which it cannot rule out a loss.
                MessageEventKind::Missed(None) => {}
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
