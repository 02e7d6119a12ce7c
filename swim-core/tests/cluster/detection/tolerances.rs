//! Clusters whose members differ in `pause_tolerance`.

use std::time::Duration;

use swim_experiments::SWIM_SIM;
use swim_protocol::{Event, Status};
use swim_sim::{Cluster, Failure, Scenario, storage, test_rng_seeds};

const SECOND: Duration = Duration::from_secs(1);
const SERVER_TOLERANCE: Duration = Duration::from_millis(2_500);
const DEVICE_TOLERANCE: Duration = Duration::from_secs(15);

#[test]
fn servers_fail_over_quickly_among_devices_on_cellular_links() {
    let command = "mixed --pause-tolerance 2.5s --device-tolerance 15s --seeds 5";
    let results = SWIM_SIM.run_command_line(command).unwrap();
    let metric = |name| results[0].metric_value(name).unwrap();
    assert_eq!(metric("false_deaths"), 0.0);
    assert!(metric("server_suspected_p50_s") <= 5.0);
    assert!(metric("server_dead_p50_s") <= 8.0);
}

#[test]
fn an_impatient_member_kills_no_other_within_its_tolerance() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..4) {
        let mut tolerances = [7 * SECOND; 8];
        tolerances[0] = SECOND / 4;
        let name = "an_impatient_member_kills_no_other_within_its_tolerance";
        let mut cluster = formed(name, seed, &tolerances)?;
        for member in 1..8 {
            cluster.network.partition(&[&[member]]);
            cluster.run_for(7 * SECOND)?;
            cluster.network.heal_partitions();
            cluster.run_for(30 * SECOND)?;
        }
        cluster.expect("no member is reported dead", !has_reported_death(&cluster))?;
    }
    Ok(())
}

/// The devices still reach each other, so they blame the servers.
#[test]
fn an_outage_of_the_uplink_of_devices_kills_no_server() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..4) {
        let mut tolerances = [DEVICE_TOLERANCE; 20];
        tolerances[..5].fill(SERVER_TOLERANCE);
        let name = "an_outage_of_the_uplink_of_devices_kills_no_server";
        let mut cluster = formed(name, seed, &tolerances)?;
        cluster.network.partition(&[&[0, 1, 2, 3, 4]]);
        cluster.run_for(10 * SECOND)?;
        cluster.network.heal_partitions();
        cluster.run_for(60 * SECOND)?;
        cluster.expect("no member is reported dead", !has_reported_death(&cluster))?;
    }
    Ok(())
}

#[test]
fn patient_members_believe_a_death_report_without_waiting() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..4) {
        let mut tolerances = [60 * SECOND; 12];
        tolerances[..5].fill(SERVER_TOLERANCE);
        let name = "patient_members_believe_a_death_report_without_waiting";
        let mut cluster = formed(name, seed, &tolerances)?;
        cluster.crash_host(4);
        cluster.expect_within(10 * SECOND, "all report the death", Cluster::all_tables_complete)?;
    }
    Ok(())
}

#[test]
fn the_end_of_an_isolation_gives_each_member_its_own_tolerance() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..4) {
        let mut tolerances = [60 * SECOND; 9];
        tolerances[..2].fill(SERVER_TOLERANCE);
        let name = "the_end_of_an_isolation_gives_each_member_its_own_tolerance";
        let mut cluster = formed(name, seed, &tolerances)?;
        cluster.crash_host(1);
        cluster.network.partition(&[&[0]]);
        cluster.run_for(14 * SECOND)?;
        cluster.expect("the gateway is isolated", cluster.node(0).unwrap().is_isolated())?;
        cluster.network.partition(&[&[0, 2]]);
        cluster.run_for(31 * SECOND)?;
        let status = |member| cluster.status_seen_by(0, member).unwrap();
        cluster.expect("the crashed server is dead", status(1) == Status::Dead)?;
        cluster
            .expect("the devices are suspects", (3..9).all(|it| status(it) == Status::Suspect))?;
        let healthy = cluster.node(0).unwrap().healthy_members(|_| true).count();
        cluster.expect("they no longer count as healthy", healthy == 2)?;
        let updated = Event::MemberUpdated(cluster.id(3));
        cluster
            .expect("an event says so", cluster.events().iter().any(|it| it.event == updated))?;
    }
    Ok(())
}

#[test]
fn repeated_isolations_do_not_hide_the_crash_of_a_tolerant_member() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..4) {
        let name = "repeated_isolations_do_not_hide_the_crash_of_a_tolerant_member";
        let mut cluster = formed(name, seed, &[SERVER_TOLERANCE, 600 * SECOND, 60 * SECOND])?;
        cluster.crash_host(2);
        for _ in 0..3 {
            cluster.network.partition(&[&[0]]);
            cluster.run_for(15 * SECOND)?;
            cluster.network.heal_partitions();
            cluster.run_for(25 * SECOND)?;
        }
        cluster.expect("it is dead", cluster.status_seen_by(0, 2) == Some(Status::Dead))?;
    }
    Ok(())
}

fn formed(name: &'static str, seed: u64, tolerances: &[Duration]) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(32, 0)));
    cluster.set_pause_tolerances(tolerances);
    cluster.add_nodes(tolerances.len());
    cluster.join_all(0);
    cluster.run_until_formed()?;
    Ok(cluster)
}

fn has_reported_death(cluster: &Cluster) -> bool {
    cluster.events().iter().any(|it| matches!(it.event, Event::MemberDead { .. }))
}
