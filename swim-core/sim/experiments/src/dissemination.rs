//! `swim-sim spread`: measures how long an update takes from the first member to the last.

use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::Event;
use swim_sim::{Failure, Link, SimAddress};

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
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Change {
    /// Its host crashes.
    Crash,
    /// Its process is killed.
    Kill,
    Leave,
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
        let expected = self.change.apply(&mut testbed);
        let observers = testbed.cluster.len() - 1;
        let end = testbed.now().saturating_add(TIMEOUT);
        let mut reported_at = BTreeMap::new();
        while reported_at.len() < observers && testbed.now() < end {
            for report in testbed.step_and_take_events(POLL_INTERVAL)? {
                if report.event == expected {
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
    /// Makes the change, and returns the event with which the other members report it.
    fn apply(self, testbed: &mut Testbed) -> Event<SimAddress> {
        let node = testbed.pick_faulty_nodes(1)[0];
        let id = testbed.cluster.id(node);
        match self {
            Self::Crash => {
                testbed.cluster.crash_host(node);
                Event::MemberDead(id)
            }
            Self::Kill => {
                testbed.cluster.kill_process(node);
                Event::MemberDead(id)
            }
            Self::Leave => {
                testbed.cluster.leave(node);
                Event::MemberLeft(id)
            }
            Self::Join => {
                let joiner = testbed.add_node();
                testbed.cluster.join(joiner, node);
                Event::MemberJoined(testbed.cluster.id(joiner))
            }
            Self::Metadata => {
                testbed.cluster.set_metadata(node, b"changed");
                Event::MemberUpdated(id)
            }
        }
    }
}
