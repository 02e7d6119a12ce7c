//! Tests of φ-accrual monitors in whole clusters.

use std::time::Duration;

use swim_protocol::Status;
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
use swim_sim::{Cluster, Failure, Link, Scenario, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;

const SUBJECT: usize = 0;
const OBSERVER: usize = 1;
const INTERVAL: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_hang_is_detected_in_a_third_of_a_second_and_loss_or_stalls_cause_no_alarm() -> Outcome {
    for seed in test_rng_seeds(0..3) {
        let name = "a_hang_is_detected_in_a_third_of_a_second";
        let mut cluster =
            monitored(Scenario { link: Link::lan().with_loss(50), ..scenario(name, seed) })?;
        for _ in 0..10 {
            cluster.freeze(OBSERVER, SECOND);
            cluster.run_for(5 * SECOND)?;
        }
        let start = cluster.now();
        cluster.freeze(SUBJECT, 5 * SECOND);
        cluster.run_for(SECOND)?;
        let log = &cluster.phi_monitors(OBSERVER)[0];
        let detection =
            log.threshold_reached_at(8).expect("a detection").saturating_duration_since(start);
        assert!(detection <= Duration::from_millis(350), "seed {seed}: {detection:?}");
        assert!(log.false_positives(8) == 0 && log.false_positives(1) > 0, "seed {seed}: {log:?}");
    }
    Ok(())
}

#[test]
fn a_monitor_follows_its_member_through_restarts_and_address_changes() -> Outcome {
    let name = "a_monitor_follows_its_member";
    let returns = [Cluster::restart, Cluster::restart_on_another_port];
    for (seed, restart) in (0..).zip(returns) {
        let mut scenario = scenario(name, seed);
        scenario.keys = Some(|_| (KeyRing::new(Key::new([7; 32])), EncryptionMode::Require));
        let mut cluster = monitored(scenario)?;
        cluster.crash_host(SUBJECT);
        cluster.run_for(10 * SECOND)?;
        assert!(cluster.phi_monitors(OBSERVER)[0].threshold_reached_at(100).is_some());
        restart(&mut cluster, SUBJECT);
        cluster.join(SUBJECT, 2);
        assert_responds_soon(&mut cluster)?;
        cluster.change_address(SUBJECT);
        assert_responds_soon(&mut cluster)?;
    }
    Ok(())
}

/// With one regular probe per minute, only the probe that the monitor triggers can detect the
/// kill.
#[test]
fn port_unreachable_for_a_monitor_starts_the_probe_that_suspects_the_member() -> Outcome {
    let mut scenario = scenario("port_unreachable_for_a_monitor", 1);
    scenario.config.probe_interval = 60 * SECOND;
    let mut cluster = monitored(scenario)?;
    cluster.kill_process(SUBJECT);
    cluster.run_for(SECOND)?;
    assert_eq!(cluster.status_seen_by(OBSERVER, SUBJECT), Some(Status::Suspect));
    Ok(())
}

fn scenario(name: &'static str, seed: u64) -> Scenario {
    Scenario { false_deaths_forbidden: false, ..Scenario::new(name, seed, storage::server(32, 8)) }
}

fn monitored(scenario: Scenario) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(5);
    cluster.join_all(0);
    cluster.run_for(20 * SECOND)?;
    assert!(cluster.all_tables_complete());
    cluster.add_phi_monitor(OBSERVER, SUBJECT, INTERVAL);
    cluster.run_for(SECOND)?;
    Ok(cluster)
}

fn assert_responds_soon(cluster: &mut Cluster) -> Outcome {
    cluster.run_for(10 * SECOND)?;
    let acks = cluster.phi_monitors(OBSERVER)[0].ack_count();
    cluster.run_for(SECOND)?;
    let log = &cluster.phi_monitors(OBSERVER)[0];
    assert!(log.ack_count() >= acks + 9 && log.threshold_reached_at(1).is_none(), "{log:?}");
    Ok(())
}
