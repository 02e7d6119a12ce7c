//! `coordinates`: measures the accuracy and the traffic of network coordinates.

use core::time::Duration;

use swim_coordinates::{CAPABILITY, Vivaldi};
use swim_experiments::{
    Experiment, ExperimentDefaults, Measurement, Testbed, Trial, parse_duration,
};
use swim_protocol::Capabilities;
use swim_sim::{Application, Cluster, Failure, HEADERS_LEN, Host, Link, SimLayer, SimNode};

/// Measure the error of network coordinates over all pairs of members, and their traffic.
///
/// Use --rtt-matrix; without it, the network is a LAN. The extra bytes are those that a member
/// sends beyond a cluster without the layer, including 28 bytes of IP and UDP headers per packet.
#[derive(clap::Args)]
pub struct CoordinatesExperiment {
    /// The time from the start of the members until the error is measured.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    duration: Duration,
}

/// Runs the layer on every node, which announces it from the start.
struct WithCoordinates;

impl Application for WithCoordinates {
    fn capabilities(&self) -> Capabilities {
        CAPABILITY
    }

    fn start(&mut self, _: &mut Host<'_>, _: &SimNode) -> Box<dyn SimLayer> {
        Box::new(Vivaldi::new())
    }
}

impl Experiment for CoordinatesExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { seeds: 3, ..ExperimentDefaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut baseline = Testbed::empty(trial, trial.scenario(Link::lan()));
        let mut testbed = Testbed::empty(trial, trial.scenario(Link::lan()));
        testbed.cluster.set_application(WithCoordinates);
        let baseline_rate = self.run_cluster(&mut baseline, trial)?;
        let rate = self.run_cluster(&mut testbed, trial)?;
        let errors = sorted_errors(&testbed.cluster, trial);
        Ok(testbed.finish_with_common_measurements(vec![
            Measurement::mean("median error in percent", 100.0 * errors[errors.len() / 2]),
            Measurement::mean("p90 error in percent", 100.0 * errors[errors.len() * 9 / 10]),
            Measurement::mean("extra bytes per node and second", rate - baseline_rate),
        ]))
    }
}

impl CoordinatesExperiment {
    /// Returns the bytes that were sent per node and second.
    fn run_cluster(&self, testbed: &mut Testbed, trial: &Trial) -> Result<f64, Failure> {
        for _ in 0..trial.nodes {
            testbed.add_node();
        }
        testbed.cluster.fill_tables();
        testbed.start_measuring_traffic();
        testbed.run_for(self.duration)?;
        let counts = testbed.cluster.run_summary().counts;
        let bytes = counts.bytes_sent as f64 + counts.sent as f64 * HEADERS_LEN as f64;
        Ok(bytes / trial.nodes as f64 / self.duration.as_secs_f64())
    }
}

/// Returns the relative error for each pair of hosts. A missing coordinate counts as 100%.
fn sorted_errors(cluster: &Cluster, trial: &Trial) -> Vec<f64> {
    let coordinate = |node| cluster.layer::<Vivaldi>(node)?.coordinate();
    let lan_rtt = Link::lan().min_latency + Link::lan().max_latency;
    let mut errors = Vec::new();
    for a in 0..trial.nodes {
        for b in 0..a {
            let rtt = trial.rtt_matrix.as_ref().map_or(lan_rtt, |matrix| matrix.rtt(a, b));
            let estimate = coordinate(a).zip(coordinate(b)).map(|(a, b)| a.rtt_to(&b));
            if !rtt.is_zero() {
                errors.push(estimate.unwrap_or_default().abs_diff(rtt).div_duration_f64(rtt));
            }
        }
    }
    errors.sort_by(f64::total_cmp);
    errors
}
