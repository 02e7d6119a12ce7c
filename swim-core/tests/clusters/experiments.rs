//! Tests of the `swim-sim` commands, each with few nodes and runs.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

use swim_experiments::{Error, ExperimentResult, SWIM_SIM};

/// A short-running command line for every experiment.
const SHORT: [&str; 20] = [
    "crash --loss 0,20 --regions --burst 5",
    "crash --crashed 2 --processes",
    "pauses --pause 1s,12s",
    "pauses --pause 2s --every 8s --paused 2 --duration 20s",
    "pauses --late --paused 2 --duration 20s",
    "loss --duration 20s",
    "phi --pauses --jitter 5ms --duration 20s",
    "seed-name --virtual-address",
    "views joins",
    "views restarts --within 1s --gone 0,1 --port-unreachable",
    "views outage --within 1s --gone 1",
    "views partition --duration 1m --minority 2 --known-seeds 0,1",
    "views islands --first 3 --age 3s",
    "views lost-rows --rows 1,3",
    "partial-views --rows 4 --age 10s",
    "idle --changes 0,0.5 --duration 20s",
    "regions --phase 10s --crashes 12",
    "radio --crashes 3 --loss 200 --duration 60s",
    "flaps --fault lossy,partition --duration 20s --then recover,kill",
    "batches --crashed 2",
];

fn run_experiment(line: &str) -> Vec<ExperimentResult> {
    SWIM_SIM.run_command_line(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn run(line: &str) -> Result<String, Error> {
    SWIM_SIM.run_command(line.split_whitespace().map(OsString::from))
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
fn other_seeds_give_other_results() {
    let [one, other] = [1, 2].map(|seed| {
        run_experiment(&format!("crash --nodes 8 --seeds 1 --first-seed {seed}"))[0].metrics.clone()
    });
    assert_ne!(one, other);
}

#[test]
fn full_dissemination_is_no_sooner_than_the_first_detection() {
    for column in run_experiment("crash --nodes 6,9 --crashed 2 --seeds 6") {
        let metric = |name: &str| column.metric_value(name).expect("all crashes are detected");
        assert!(metric("first_detection_p50_s") <= metric("full_dissemination_p50_s"));
        assert!(metric("first_detection_max_s") <= metric("full_dissemination_max_s"));
        assert!(metric("first_detection_p50_s") > 0.1);
        assert_eq!(metric("full_dissemination_missed"), 0.0);
    }
}

#[test]
fn partial_views_reconnect_after_a_mass_failure_a_partition_or_a_power_cut() {
    for fault in ["--failed 70", "--partition 1m", "--power-cut"] {
        let line = format!("partial-views --nodes 120 --rows 24 --age 1m --seeds 1 {fault}");
        let column = &run_experiment(&line)[0];
        assert_eq!(column.metric_value("connected_after_30_s"), Some(1.0), "{fault}");
    }
}

#[test]
fn a_fleet_without_a_server_is_stable_and_detects_every_crash() {
    let column = &run_experiment("partial-views --nodes 100 --seeds 1")[0];
    let metric = |name: &str| column.metric_value(name).unwrap_or_else(|| panic!("no {name}"));
    assert!(metric("fewest_tables_per_member") >= 10.0);
    assert!(metric("spurious_joins_per_device_and_minute") <= 0.1);
    assert!(metric("bytes_per_node_and_second") <= 150.0);
    assert!(metric("neighbor_knows_p50_s") <= 7.0);
    assert_eq!(metric("detected_crashes"), 1.0);
}

#[test]
fn only_long_pauses_cause_a_death() {
    let columns = run_experiment("pauses --pause 1s,1m --nodes 12 --seeds 2");
    let killed = |column: &ExperimentResult| column.metric_value("paused_members_declared_dead");
    assert_eq!(columns.iter().map(killed).collect::<Vec<_>>(), [Some(0.0), Some(1.0)]);
}

#[test]
fn a_long_partition_kills_the_minority_and_tables_converge_afterwards() {
    let columns =
        run_experiment("views partition --minority 4 --duration 40s --nodes 12 --seeds 2");
    assert_eq!(columns[0].metric_value("affected_members_declared_dead"), Some(1.0));
    assert!(columns[0].metric_value("all_views_correct_max_s") > Some(0.0));
    assert!(
        columns[0].metric_value("false_deaths") >= Some(12.0),
        "each half declares the other one dead"
    );
}

#[test]
fn multiple_values_become_table_columns_or_json_objects() {
    let line = "crash --nodes 6,8 --loss 0,20 --seeds 1";
    let text = run(line).expect("an experiment");
    let loss = text.lines().find(|line| line.starts_with("loss")).expect("a line for the option");
    assert!(loss.split_whitespace().eq(["loss", "0", "20", "0", "20"]), "{text}");
    let json = run(&format!("{line} --json")).expect("an experiment");
    assert_eq!(json.lines().count(), 4, "{json}");
    let first = r#"{"command":"crash --nodes 6 --loss 0 --seeds 1 --json","runs":1,"#;
    assert!(json.starts_with(first), "{json}");
}

#[test]
fn invalid_command_lines_are_explained() {
    for (line, reason) in [
        ("", "Usage: swim-sim"),
        ("dance", "unrecognized subcommand 'dance'"),
        ("crash --seeds 0", "0 is not in 1..=1000000"),
        ("crash --nodes 2,8", "2 is not in 3..=100000"),
        ("crash --loss 1001", "1001 is not in 0..=1000"),
        ("crash --profile warp", "possible values: lan"),
        ("crash --probe-interval 0s", "probe_interval"),
        ("crash --crashed 8 --nodes 8,9", "cannot inject faults into 8 of 8 nodes"),
        ("pauses --every 9s --nodes 9", "cannot inject faults into 9 of 9 nodes"),
        ("loss --duration 5", "expected a duration such as 250ms"),
        ("views", "joins"),
        ("flaps --fault applause", "possible values:"),
    ] {
        let Err(Error::Usage(error)) = run(line) else { panic!("{line}: no wrong usage") };
        assert!(error.to_string().contains(reason), "{line}: {error}");
    }
}

fn file(name: &str) -> PathBuf {
    let file = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = fs::remove_file(&file);
    file
}

#[test]
fn check_fails_if_a_metric_differs_and_writes_new_values_on_demand() {
    let file = file("headline.csv");
    let lines = |late| {
        format!(
            "command,figure,value\ncrash --nodes 6 --seeds 2,false_deaths,{late}\n\
             crash --nodes 6 --seeds 2,full_dissemination_missed,0\n"
        )
    };
    fs::write(&file, lines("3")).expect("a folder for tests");
    let check = format!("check {}", file.display());
    let difference = run(&check).expect_err("a metric differs").to_string();
    assert!(difference.contains("seeds 2: false_deaths 3 -> 0\n1 of 2 metrics"), "{difference}");
    run(&format!("{check} --write")).expect("the file can be written");
    assert_eq!(fs::read_to_string(&file).expect("the file"), lines("0"));
    assert!(run(&check).expect("no difference").contains("all 2 metrics match"));
    for (line, reason) in [
        ("crush,false_deaths,1", "unrecognized subcommand"),
        ("crash --nodes 6 --seeds 1,joy,1", "has no metric joy; `--json` lists"),
        ("crash", "expected `command,figure,value`"),
    ] {
        fs::write(&file, line).expect("a folder for tests");
        let error = run(&check).expect_err(line).to_string();
        assert!(error.contains(reason), "{line}: {error}");
    }
}
