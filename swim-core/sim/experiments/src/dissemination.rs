//! `swim-sim spread`: measures how long an update takes from the first member to the last.

use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::{Event, NodeId};
use swim_sim::{Failure, Link, NodeEvent};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(300);

/// Measure the time from the first member that reports a change until all have reported it.
#[derive(clap::Args)]
pub struct DisseminationExperiment {
    /// What happens to one member.
    #[arg(long, value_enum, default_value_t = Change::Crash)]
    change: Change,

    /// When to count the members that know.
    #[arg(long, value_name = "TIME", default_value = "30ms", value_parser = parse_duration)]
    time_since_first_report: Duration,

    /// Mute every second member on the ring, like attackers that have chosen their IDs and forward
    /// nothing. Use with --change metadata.
    #[arg(long)]
    mute_successors: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Change {
    /// Its host crashes.
    Crash,
    /// Its process is killed.
    Kill,
    /// It leaves gracefully.
    Leave,
    /// It joins the cluster.
    Join,
    /// It changes its metadata.
    Metadata,
}

impl Experiment for DisseminationExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { seeds: 20, ..ExperimentDefaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
        if self.mute_successors {
            mute_every_second_member(&mut testbed);
        }
        let subject = self.change.apply(&mut testbed);
        let observers = testbed.healthy_nodes().count();
        let end = testbed.now().saturating_add(TIMEOUT);
        let mut reported_at = BTreeMap::new();
        while reported_at.len() < observers && testbed.now() < end {
            for report in testbed.step_and_take_events(POLL_INTERVAL)? {
                if self.change.is_reported_by(&report, subject) && testbed.is_healthy(report.node) {
                    reported_at.entry(report.node).or_insert(report.at);
                }
            }
        }

        let first = reported_at.values().copied().min().unwrap_or(end);
        let delays = reported_at.values().map(|at| at.saturating_duration_since(first));
        let last = delays.clone().max().filter(|_| reported_at.len() == observers);
        let in_time = delays.filter(|delay| *delay <= self.time_since_first_report).count();
        Ok(testbed.finish_with_common_measurements(vec![
            Measurement::from_duration("first to last", last),
            Measurement::proportion("members that know", in_time as u64, observers as u64),
        ]))
    }
}

impl Change {
    /// Makes the change, and returns the ID of the member that it affects.
    fn apply(self, testbed: &mut Testbed) -> NodeId {
        let node = match self {
            Self::Join => testbed.add_node(),
            _ => testbed.pick_faulty_nodes(1)[0],
        };
        testbed.mark_faulty(node);
        match self {
            Self::Crash => testbed.cluster.crash_host(node),
            Self::Kill => testbed.cluster.kill_process(node),
            Self::Leave => testbed.cluster.leave(node),
            Self::Join => _ = testbed.cluster.join(node, 0),
            Self::Metadata => _ = testbed.cluster.set_metadata(node, b"changed"),
        }
        testbed.cluster.id(node)
    }

    fn is_reported_by(self, report: &NodeEvent, subject: NodeId) -> bool {
        match self {
            Self::Crash | Self::Kill => report.is_death_of(subject),
            Self::Leave => report.event == Event::MemberLeft(subject),
            Self::Join => report.event == Event::MemberJoined(subject),
            Self::Metadata => report.event == Event::MemberUpdated(subject),
        }
    }
}

fn mute_every_second_member(testbed: &mut Testbed) {
    let mut nodes: Vec<_> = testbed.healthy_nodes().collect();
    nodes.sort_by_key(|&node| testbed.cluster.id(node).sort_key());
    for node in nodes.into_iter().skip(1).step_by(2) {
        testbed.cluster.network.drop_outbound(node);
        testbed.mark_faulty(node);
    }
}
