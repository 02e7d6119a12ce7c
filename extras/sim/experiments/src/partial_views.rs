//! `partial-views`: messages in a fleet of devices whose member tables are smaller than the
//! cluster.

use core::time::Duration;

use swim_experiments::{
    Experiment, ExperimentDefaults, Fleet, Measurement, PartialViewsExperiment, Trial,
};
use swim_extras_sim::{Layers, MessageEventKind, Messaging};
use swim_messages::{PayloadKind, Queries};
use swim_protocol::internals::fnv1a;
use swim_sim::{Cluster, Failure};

const SECOND: Duration = Duration::from_secs(1);
/// The lengths of the broadcasts in bytes. Short messages are pushed, and long ones are pulled.
const BROADCAST_LENS: [usize; 6] = [40, 200, 40, 200, 40, 200];
/// How long a broadcast may take.
const DEADLINE: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the application on a device looks for a query.
const QUERY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Measure messages in a fleet of devices whose member tables are smaller than the cluster.
///
/// The devices have the limits and the fixed message memory of a microcontroller. Without a fault,
/// the experiment measures an idle minute, broadcasts, a query and direct messages from the last
/// server, and ten crashes. With a fault, it measures the recovery and a later set of broadcasts.
#[derive(clap::Args)]
pub struct PartialViewsWithMessages {
    #[command(flatten)]
    membership: PartialViewsExperiment,
}

impl Experiment for PartialViewsWithMessages {
    fn defaults(&self) -> ExperimentDefaults {
        self.membership.defaults()
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        self.membership.run_with(trial, install_messaging, measure_messages)
    }
}

fn install_messaging(cluster: &mut Cluster) {
    Layers::default().with_embedded_messaging().install(cluster);
}

fn measure_messages(fleet: &mut Fleet) -> Result<(), Failure> {
    measure_broadcasts(fleet)?;
    if !fleet.had_fault
        && let Some(server) = fleet.servers.checked_sub(1)
    {
        measure_query(fleet, server)?;
        measure_direct_messages(fleet, server)?;
    }
    Ok(())
}

fn measure_broadcasts(fleet: &mut Fleet) -> Result<(), Failure> {
    let nodes: Vec<_> = fleet.testbed.cluster.live_nodes().collect();
    let mut sent = Vec::new();
    for len in BROADCAST_LENS {
        let sender = nodes[fleet.testbed.rng.below(nodes.len())];
        sent.push((broadcast(fleet, sender, len)?, fleet.testbed.now()));
        fleet.testbed.run_for(2 * SECOND)?;
    }
    fleet.testbed.run_for(DEADLINE)?;
    let mut delays = Vec::new();
    for event in nodes.iter().flat_map(|&it| fleet.testbed.cluster.take_message_events(it)) {
        let broadcast = sent.iter().find(|(kind, _)| *kind == event.kind);
        delays.extend(broadcast.map(|&(_, at)| event.at.saturating_duration_since(at)));
    }
    for (name, limit) in [("reached in 1 s", SECOND), ("reached in 30 s", DEADLINE)] {
        let reached = delays.iter().filter(|&&delay| delay <= limit).count();
        fleet.record_share(name, reached, sent.len() * (nodes.len() - 1));
    }
    Ok(())
}

/// Broadcasts a query from `server`, to which every device responds.
fn measure_query(fleet: &mut Fleet, server: usize) -> Result<(), Failure> {
    let devices = fleet.devices();
    let ids: Vec<_> = devices.iter().map(|&it| fleet.testbed.cluster.id(it)).collect();
    let mut queries = Queries::default();
    fleet.testbed.cluster.with_messaging_layer(server, |_, _, now| {
        queries.open(0, ids, REQUEST_TIMEOUT, (), now);
    });
    let query = broadcast(fleet, server, 20)?;
    while queries.poll_timeout().is_some() {
        fleet.testbed.run_for(QUERY_POLL_INTERVAL)?;
        for &device in &devices {
            if count_message_events(fleet, device, query) > 0 {
                send(fleet, device, server, PayloadKind::Response);
            }
        }
        for event in fleet.testbed.cluster.take_message_events(server) {
            let is_response = matches!(event.kind, MessageEventKind::Message(..));
            queries.handle_response((0, event.from), |()| is_response);
        }
        fleet.testbed.cluster.with_messaging_layer(server, |messages, _, now| {
            messages.run_query_timers(&mut queries, now);
        });
    }
    let responses = queries.get(0).map_or(0, |query| devices.len() - query.missing.len());
    fleet.record_share("responses to a query", responses, devices.len());
    Ok(())
}

fn measure_direct_messages(fleet: &mut Fleet, server: usize) -> Result<(), Failure> {
    let devices = fleet.devices();
    for &device in &devices {
        send(fleet, server, device, PayloadKind::Message);
        fleet.testbed.run_for(Duration::from_millis(1))?;
    }
    fleet.testbed.run_for(REQUEST_TIMEOUT)?;
    let confirmed = count_message_events(fleet, server, MessageEventKind::Delivered);
    fleet.record_share("confirmed messages", confirmed, devices.len());
    Ok(())
}

/// Broadcasts `len` random bytes, and returns the event that their receivers report.
fn broadcast(fleet: &mut Fleet, sender: usize, len: usize) -> Result<MessageEventKind, Failure> {
    let message: Vec<_> = (0..len).map(|_| fleet.testbed.rng.next_u64() as u8).collect();
    let is_sent = fleet.testbed.cluster.broadcast(sender, &message).is_ok();
    fleet.testbed.cluster.expect("a member can broadcast", is_sent)?;
    Ok(MessageEventKind::Message(len, fnv1a(&message)))
}

fn send(fleet: &mut Fleet, from: usize, to: usize, kind: PayloadKind) {
    let to = fleet.testbed.cluster.id(to);
    // A rejected message counts as a missing one.
    let _ = fleet.testbed.cluster.with_messaging_layer(from, |messages, node, now| {
        messages.send_to(node, to, (kind, &[0; 60]), REQUEST_TIMEOUT, now)
    });
}

fn count_message_events(fleet: &mut Fleet, node: usize, kind: MessageEventKind) -> usize {
    fleet.testbed.cluster.take_message_events(node).iter().filter(|it| it.kind == kind).count()
}
