//! Tests of the `swim-extras-sim` commands, each with few nodes and runs.

use swim_experiments::{Error, ExperimentResult};
use swim_extras_experiments::SWIM_EXTRAS_SIM;

/// A short-running command line for every experiment.
const SHORT: [&str; 7] = [
    "coordinates --duration 10s",
    "seed-name --virtual-address",
    "partial-views --rows 4 --age 10s",
    "messages --event steady,partition",
    "messages --event restarts",
    "rapid --faulty 1 --fault crash,lossy-in --duration 5s",
    "failover --event leave,restart-all",
];

fn run_experiment(line: &str) -> Vec<ExperimentResult> {
    SWIM_EXTRAS_SIM.run_command_line(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[test]
fn the_command_of_a_column_computes_the_same_column() {
    for experiment in SHORT {
        for column in run_experiment(&format!("{experiment} --nodes 8 --seeds 2 --first-seed 5")) {
            let again = run_experiment(&column.command);
            assert_eq!(again[0].metrics, column.metrics, "{}", column.command);
            assert!(
                column.metric_value("bytes_per_node_and_second") > Some(1.0),
                "{}",
                column.command
            );
        }
    }
}

#[test]
fn partial_views_reconnect_after_a_mass_failure_a_partition_or_a_power_cut() {
    for fault in ["--failed 70", "--partition 1m", "--power-cut"] {
        let line = format!("partial-views --nodes 120 --rows 24 --age 1m --seeds 1 {fault}");
        let column = &run_experiment(&line)[0];
        for name in ["connected_after_30_s", "reached_in_30_s"] {
            assert_eq!(column.metric_value(name), Some(1.0), "{fault}: {name}");
        }
    }
}

#[test]
fn a_fleet_without_a_server_is_stable_and_hears_every_broadcast() {
    let column = &run_experiment("partial-views --nodes 100 --seeds 1")[0];
    let metric = |name: &str| column.metric_value(name).unwrap_or_else(|| panic!("no {name}"));
    assert!(metric("fewest_tables_per_member") >= 10.0);
    assert!(metric("spurious_joins_per_device_and_minute") <= 0.1);
    assert!(metric("bytes_per_node_and_second") <= 150.0);
    assert!(metric("neighbor_knows_p50_s") <= 9.5);
    assert_eq!([metric("reached_in_30_s"), metric("detected_crashes")], [1.0; 2]);
}

#[test]
fn devices_respond_to_a_server_that_they_do_not_list() {
    for key in ["", " --encrypted"] {
        let line =
            format!("partial-views --nodes 60 --servers 40 --rows 8 --age 1m --seeds 1{key}");
        let column = &run_experiment(&line)[0];
        for name in ["responses_to_a_query", "confirmed_messages"] {
            assert_eq!(column.metric_value(name), Some(1.0), "{line}: {name}");
        }
    }
}

#[test]
fn coordinates_cost_about_200_bytes_per_second() {
    let column = &run_experiment("coordinates --nodes 8 --seeds 1 --duration 1m")[0];
    let bytes = column.metric_value("extra_bytes_per_node_and_second").unwrap();
    assert!((180.0..220.0).contains(&bytes), "{bytes}");
}

#[test]
fn an_unknown_workload_is_explained() {
    let result = SWIM_EXTRAS_SIM.run_command_line("messages --event applause");
    let Err(Error::Usage(error)) = result else { panic!("{result:?}") };
    assert!(error.to_string().contains("possible values: steady"), "{error}");
}
