//! Tests of the simulator itself, on which all other tests here rely.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_experiments::{Error, ExperimentResult, SWIM_SIM};
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Storage;
use swim_protocol::{Address, Event, Instant, Node, NodeId, Transmit};
use swim_sim::{BurstLoss, Cluster, Failure, Link, Scenario, SimAddress, SimStorage, storage};

const SECOND: Duration = Duration::from_secs(1);
const LATENCY: Duration = Duration::from_millis(1);
const PORT_UNREACHABLE: &str = "port unreachable";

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

// Checks that the simulator's fault injection commands affect a node as the real faults would.

/// Creates three nodes with filled tables and a link latency of 1 ms.
fn three_nodes(seed: u64) -> Cluster {
    let link = Link { min_latency: LATENCY, max_latency: LATENCY, ..Link::lan() };
    let scenario = Scenario::new("fault_injection", seed, storage::server(16, 32));
    let mut cluster = Cluster::new(Scenario { link, ..scenario });
    cluster.add_nodes(3);
    cluster.fill_tables();
    cluster
}

/// Returns when `node` has handled a packet of this kind from `peer`.
fn arrivals(cluster: &Cluster, node: usize, peer: usize, kind: &str) -> Vec<Instant> {
    let arrivals = cluster.last_arrivals(node, peer).into_iter();
    arrivals.filter(|arrival| arrival.1 == kind).map(|(at, _)| at).collect()
}

#[test]
fn port_unreachable_takes_a_round_trip_from_a_killed_process() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    cluster.kill_process(1);
    assert!(cluster.node(1).is_none());
    let sent_at = cluster.now();
    cluster.join(0, 1);
    cluster.run_for(SECOND / 2000)?;
    assert_eq!(cluster.run_summary().counts.port_unreachable, 0, "it is still on its way");
    cluster.run_for(SECOND / 10)?;
    assert_eq!(arrivals(&cluster, 0, 1, PORT_UNREACHABLE)[0], sent_at + 2 * LATENCY);
    let counts = cluster.run_summary().counts;
    assert!(counts.port_unreachable > 0 && counts.undeliverable == 0);
    Ok(())
}

#[test]
fn port_unreachable_messages_can_be_lost() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    cluster.kill_process(1);
    cluster.network.block_link(1, 0);
    cluster.join(0, 1);
    cluster.run_for(SECOND / 10)?;
    let counts = cluster.run_summary().counts;
    assert!(counts.port_unreachable > 0 && counts.blocked == counts.port_unreachable);
    assert!(arrivals(&cluster, 0, 1, PORT_UNREACHABLE).is_empty());
    cluster.network.heal_partitions();
    cluster.network.set_link(1, 0, Link::lan().with_loss(1_000));
    cluster.run_for(5 * SECOND)?;
    assert!(cluster.run_summary().counts.lost > 0);
    assert!(arrivals(&cluster, 0, 1, PORT_UNREACHABLE).is_empty());
    Ok(())
}

#[test]
fn a_killed_process_can_be_restarted_and_its_host_can_be_lost() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    cluster.kill_process(1);
    cluster.crash_host(1);
    cluster.run_for(2 * SECOND)?;
    let counts = cluster.run_summary().counts;
    assert!(counts.port_unreachable == 0 && counts.undeliverable > 0);
    cluster.restart(1);
    cluster.join(1, 0);
    assert!(cluster.run_until(20 * SECOND, Cluster::all_tables_agree)?.is_some());
    cluster.kill_process(1);
    cluster.restart(1);
    cluster.join(1, 0);
    assert!(cluster.run_until(20 * SECOND, Cluster::all_tables_agree)?.is_some());
    let excused = cluster.run_summary().false_deaths;
    assert_eq!(excused, 0);
    Ok(())
}

#[test]
fn a_read_delay_can_be_set_and_cleared() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    let (least, most) = (Duration::from_millis(20), Duration::from_millis(60));
    cluster.delay_reads(1, least..most);
    let mut lags = Vec::new();
    for _ in 0..100 {
        let start = cluster.now();
        cluster.join(0, 1);
        cluster.run_for(5 * most)?;
        let read_at = arrivals(&cluster, 1, 0, "join").into_iter().find(|&at| at > start);
        lags.extend(read_at.map(|at| at - start - LATENCY));
    }
    let drawn = lags.iter().filter(|&&lag| lag >= least && lag < most);
    assert!(drawn.count() > 90, "{lags:?}");
    let margin = SECOND / 200;
    assert!(lags.iter().any(|&lag| lag >= least && lag < least + margin), "{lags:?}");
    assert!(lags.iter().any(|&lag| lag < most && lag >= most - margin), "{lags:?}");
    cluster.clear_read_delay(1);
    cluster.run_for(most)?;
    let start = cluster.now();
    cluster.join(0, 1);
    cluster.run_for(SECOND / 500)?;
    assert!(arrivals(&cluster, 1, 0, "join").contains(&(start + LATENCY)));
    Ok(())
}

#[test]
fn a_node_behind_a_rejecting_firewall_can_send() -> Result<(), Failure> {
    let mut cluster = three_nodes(1);
    cluster.network.reject_inbound(1);
    cluster.join(0, 1);
    cluster.run_for(SECOND / 100)?;
    assert!(!arrivals(&cluster, 0, 1, PORT_UNREACHABLE).is_empty());
    cluster.join(1, 0);
    cluster.run_for(SECOND / 100)?;
    assert!(!arrivals(&cluster, 0, 1, "join").is_empty());
    let heard = |node: &Node<SimAddress, SimStorage>| node.stats().packets_received;
    let before = cluster.node(1).map(heard);
    cluster.run_for(5 * SECOND)?;
    assert_eq!(cluster.node(1).map(heard), before);
    for peer in [0, 2] {
        assert_eq!(arrivals(&cluster, 1, peer, PORT_UNREACHABLE), [], "the firewall stops ICMP");
    }
    cluster.network.clear_node_faults(1);
    assert!(cluster.run_until(60 * SECOND, Cluster::all_tables_agree)?.is_some());
    Ok(())
}

#[test]
fn deaths_caused_by_injected_faults_violate_no_invariant() -> Result<(), Failure> {
    type Verb = fn(&mut Cluster);
    let verbs: [Verb; 5] = [
        |cluster| cluster.delay_reads(1, 15 * SECOND..20 * SECOND),
        |cluster| cluster.network.drop_inbound(1),
        |cluster| cluster.network.drop_outbound(1),
        |cluster| cluster.network.reject_inbound(1),
        |cluster| cluster.network.set_node_loss(1, 1_000),
    ];
    for verb in verbs {
        let mut cluster = three_nodes(1);
        verb(&mut cluster);
        cluster.run_for(60 * SECOND)?;
        assert!(cluster.run_summary().false_deaths > 0);
        let dead = cluster.id(1);
        let told = |node| cluster.events().iter().any(|h| h.node == node && h.is_death_of(dead));
        assert!(told(0) && told(2));
    }
    Ok(())
}

#[test]
fn the_same_seed_gives_the_same_trace_with_all_faults() -> Result<(), Failure> {
    let trace = |seed: u64| {
        let mut cluster = three_nodes(seed);
        cluster.network.link = Link::lan()
            .with_burst_loss(BurstLoss::with_mean_loss(180))
            .with_reordering(SECOND / 10);
        cluster.delay_reads(0, Duration::ZERO..SECOND);
        cluster.network.set_node_loss(1, 300);
        cluster.kill_process(2);
        cluster.run_for(20 * SECOND)?;
        cluster.restart(2);
        cluster.join(2, 0);
        cluster.run_for(20 * SECOND)?;
        Ok::<_, Failure>(cluster.trace_hash())
    };
    for seed in 1..4 {
        assert_eq!(trace(seed)?, trace(seed)?);
        assert_ne!(trace(seed)?, trace(seed + 100)?);
    }
    Ok(())
}

// Tests of `Cluster::fill_tables`, which makes all members know each other from the start.

fn cluster(count: usize) -> Cluster {
    let mut cluster = Cluster::new(Scenario::new("fill_tables", 1, storage::server(256, 32)));
    cluster.add_nodes(count);
    cluster
}

#[test]
fn a_cluster_with_filled_tables_has_nothing_to_gossip() -> Result<(), Failure> {
    let mut cluster = cluster(200);
    cluster.fill_tables();
    assert!(cluster.all_tables_agree());
    assert_eq!(cluster.run_summary().counts.sent, 0);
    assert_eq!(cluster.run_summary().counts.rejected, 0);
    assert_eq!(cluster.run_summary().counts.events, 200 * 199);
    assert!(cluster.events().is_empty());
    cluster.run_for(Duration::from_millis(499))?;
    assert_eq!(cluster.sum_stat(|stats| stats.updates_sent), 0);
    cluster.run_for(Duration::from_secs(60))?;
    assert!(cluster.all_tables_agree());
    assert_eq!(cluster.sum_stat(|stats| stats.refutations + stats.suspicions_raised), 0);
    assert_eq!(cluster.sum_stat(|stats| stats.updates_applied), 200 * 199);
    Ok(())
}

#[test]
fn filled_tables_contain_only_running_nodes() {
    let mut cluster = cluster(4);
    cluster.crash_host(1);
    assert!(cluster.set_metadata(2, b"two"));
    cluster.fill_tables();
    assert!(cluster.all_tables_agree());
    assert_eq!(cluster.live_nodes().count(), 3);
    assert_eq!(cluster.status_seen_by(0, 1), None);
}

#[test]
fn tables_of_a_cluster_with_one_or_no_node_can_be_filled() {
    for count in [0, 1] {
        let mut cluster = cluster(count);
        cluster.fill_tables();
        assert!(cluster.all_tables_complete());
    }
}

#[test]
fn small_tables_are_filled_with_different_members() {
    let scenario = Scenario::new("fill_tables", 1, storage::embedded(8, 0));
    let mut cluster = Cluster::new(scenario);
    for number in 0..400 {
        cluster.add_node(NodeId::new(1 << 40 | number));
    }
    cluster.fill_tables();
    assert!(cluster.all_tables_complete());
    let knows = |viewer: usize, subject: usize| cluster.status_seen_by(viewer, subject).is_some();
    for subject in 0..400 {
        let viewers = (0..400).filter(|&viewer| viewer != subject && knows(viewer, subject));
        assert!((1..399).contains(&viewers.count()), "node {subject}");
    }
}

// An application's own layer in the simulator.

#[derive(Default)]
struct EventCounter {
    events: usize,
    events_at_last_poll: usize,
}

impl<A: Address, S: Storage> Layer<A, S> for EventCounter {
    fn handle_event(&mut self, _: &mut Context<'_, A, S>, _: &Event<A>) {
        self.events += 1;
    }

    fn poll_transmit(&mut self, _: &mut Context<'_, A, S>, _: &mut [u8]) -> Option<Transmit<A>> {
        self.events_at_last_poll = self.events;
        None
    }
}

#[test]
fn a_layer_can_send_at_once_in_response_to_an_event() -> Result<(), Failure> {
    let name = "a_layer_can_send_at_once_in_response_to_an_event";
    let mut cluster = Cluster::new(Scenario::new(name, 1, storage::server(4, 0)));
    cluster.set_layer_factory(|_, _| EventCounter::default());
    cluster.add_nodes(3);
    cluster.join_all(0);
    for _ in 0..2_000 {
        cluster.run_for(Duration::from_millis(1))?;
        let layer = cluster.layer::<EventCounter>(0).unwrap();
        assert_eq!(layer.events_at_last_poll, layer.events);
    }
    assert!(cluster.layer::<EventCounter>(0).unwrap().events >= 2);
    Ok(())
}

// Tests of the `swim-sim` commands, each with few nodes and runs.

fn run_experiment(line: &str) -> Vec<ExperimentResult> {
    SWIM_SIM.run_command_line(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn run(line: &str) -> Result<String, Error> {
    SWIM_SIM.run_command(line.split_whitespace().map(OsString::from))
}

/// Keeps `path` as one argument, because home directories on Windows often contain spaces.
fn with_path<'a>(line: &'a str, path: &'a Path) -> impl Iterator<Item = &'a str> {
    line.split_whitespace().chain([path.to_str().expect("a UTF-8 path")])
}

#[test]
fn an_rtt_matrix_sets_the_cluster_size_and_the_latencies() {
    let path = std::env::temp_dir().join(format!("swim-rtts-{}", std::process::id()));
    std::fs::write(&path, "1 1 1 1\n".repeat(4)).unwrap();
    let line = "spread --seeds 1 --rtt-unit 1ms,400ms --rtt-matrix";
    let spread = || SWIM_SIM.run_experiment(with_path(line, &path));
    let columns = spread().unwrap();
    assert!(columns[0].settings.contains(&("nodes".into(), "4".into())));
    assert!(columns[0].metrics[0].estimate.value < columns[1].metrics[0].estimate.value);
    std::fs::remove_file(&path).unwrap();
    assert!(matches!(spread(), Err(Error::Failed(reason)) if reason.contains("swim-rtts")));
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
    let run_on_file = |line| SWIM_SIM.run_command(with_path(line, &file).map(OsString::from));
    let difference = run_on_file("check").expect_err("a metric differs").to_string();
    assert!(difference.contains("seeds 2: false_deaths 3 -> 0\n1 of 2 metrics"), "{difference}");
    run_on_file("check --write").expect("the file can be written");
    assert_eq!(fs::read_to_string(&file).expect("the file"), lines("0"));
    assert!(run_on_file("check").expect("no difference").contains("all 2 metrics match"));
    for (line, reason) in [
        ("crush,false_deaths,1", "unrecognized subcommand"),
        ("crash --nodes 6 --seeds 1,joy,1", "has no metric joy; `--json` lists"),
        ("crash", "expected `command,figure,value`"),
    ] {
        fs::write(&file, line).expect("a folder for tests");
        let error = run_on_file("check").expect_err(line).to_string();
        assert!(error.contains(reason), "{line}: {error}");
    }
}
