//! A leave is not a death, and neither is distance.

use std::time::Duration;

use swim_protocol::Config;
use swim_sim::{Cluster, Failure, Name, Operation, Scenario, SimStorage, storage, test_rng_seeds};

const SECOND: Duration = Duration::from_secs(1);
const SERVER: SimStorage = storage::server(64, 16);
const EMBEDDED: SimStorage = storage::embedded(8, 8);
const MEMBERS: usize = 5;
/// The member that must never be reported as dead.
const SUBJECT: usize = 2;

/// Runs `faults` on one cluster per seed, and counts those that report `SUBJECT` as dead.
fn count_false_deaths(
    config: Config,
    storage: SimStorage,
    faults: impl Fn(&mut Cluster) -> Result<(), Failure>,
) -> usize {
    let run = |seed| {
        let scenario = Scenario::new("accuracy", seed, storage);
        let mut cluster =
            Cluster::new(Scenario { config, false_deaths_forbidden: false, ..scenario });
        cluster.add_nodes(MEMBERS);
        cluster.join_all(0);
        cluster.run_for(5 * SECOND)?;
        faults(&mut cluster)?;
        cluster.run_for(30 * SECOND)?;
        let subject = cluster.id(SUBJECT);
        Ok::<_, Failure>(cluster.events().iter().any(|it| it.is_death_of(subject)))
    };
    test_rng_seeds(0..10).filter(|&seed| run(seed).expect("no invariant is violated")).count()
}

/// Returns the number of false deaths for each RTT between `SUBJECT` and all other members.
fn false_deaths_by_rtt(changes_address: bool) -> [(u64, usize); 5] {
    [100, 250, 350, 450, 490].map(|rtt_millis| {
        let deaths = count_false_deaths(Config::wan(), SERVER, |cluster| {
            cluster.network.set_distant_node(SUBJECT, Duration::from_millis(rtt_millis));
            cluster.run_for(60 * SECOND)?;
            if changes_address {
                cluster.change_address(SUBJECT);
            }
            Ok(())
        });
        (rtt_millis, deaths)
    })
}

#[test]
fn a_distant_member_stays_alive() {
    let deaths = false_deaths_by_rtt(false);
    assert!(deaths.iter().all(|&(_, count)| count == 0), "(RTT, deaths): {deaths:?}");
}

/// The errors of killed relays end the stages of a probe at once. The prober may not have measured
/// the target yet, and the other members of its subnet suggest a short RTT.
#[test]
fn a_distant_member_is_not_suspected_when_all_relays_are_killed() -> Result<(), Failure> {
    const PROBER: usize = 1;
    for seed in test_rng_seeds(0..40) {
        let name = "a_distant_member_is_not_suspected_when_all_relays_are_killed";
        let mut cluster = Cluster::new(Scenario::new(name, seed, SERVER));
        cluster.add_nodes(12);
        // The RTT is just below `probe_timeout`, the longest that the guarantees assume.
        cluster.network.set_distant_node(SUBJECT, Duration::from_millis(490));
        cluster.join_all(0);
        cluster.run_for(5 * SECOND)?;
        for node in (0..cluster.len()).filter(|node| ![PROBER, SUBJECT].contains(node)) {
            cluster.kill_process(node);
        }
        cluster.run_for(15 * SECOND)?;
        let refutations = cluster.node(SUBJECT).unwrap().stats().refutations;
        cluster.expect("the distant member is not suspected", refutations == 0)?;
    }
    Ok(())
}

#[test]
fn a_distant_member_stays_alive_when_it_changes_its_address() {
    let deaths = false_deaths_by_rtt(true);
    assert!(deaths.iter().all(|&(_, count)| count == 0), "(RTT, deaths): {deaths:?}");
}

#[test]
fn a_leave_during_a_short_outage_is_not_reported_as_a_death() {
    let deaths = [SERVER, EMBEDDED].map(|storage| {
        count_false_deaths(Config::lan(), storage, |cluster| {
            cluster.network.partition(&[&[1]]);
            cluster.leave(SUBJECT);
            cluster.run_for(SECOND * 3 / 2)?;
            cluster.kill_process(SUBJECT);
            cluster.network.heal_partitions();
            Ok(())
        })
    });
    assert!(deaths == [0, 0], "deaths (server, embedded): {deaths:?}");
}

#[test]
fn a_leave_during_a_sleep_is_not_reported_as_a_death() {
    let deaths = [SERVER, EMBEDDED].map(|storage| {
        count_false_deaths(Config::lan(), storage, |cluster| {
            cluster.sleep(1, 20 * SECOND);
            cluster.run_for(3 * SECOND)?;
            cluster.leave(SUBJECT);
            cluster.run_for(3 * SECOND)?;
            cluster.crash_host(SUBJECT);
            Ok(())
        })
    });
    assert!(deaths == [0, 0], "deaths (server, embedded): {deaths:?}");
}

#[test]
fn a_distant_multi_homed_node_joins() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..2) {
        for rtt_millis in [100, 350, 450, 600] {
            let scenario = Scenario::new("a_distant_multi_homed_node_joins", seed, SERVER);
            let mut cluster = Cluster::new(Scenario { config: Config::wan(), ..scenario });
            cluster.add_nodes(3);
            cluster.join_all(0);
            cluster.run_for(20 * SECOND)?;
            cluster.add_nodes(1);
            cluster.network.set_distant_node(3, Duration::from_millis(rtt_millis));
            cluster.make_multi_homed(3);
            cluster.join(3, 0);
            cluster.expect_within(10 * SECOND, "it joins", Cluster::all_tables_agree)?;
        }
    }
    Ok(())
}

#[test]
fn a_leave_during_an_isolation_is_not_reported_as_a_death() {
    let deaths = [SERVER, EMBEDDED].map(|storage| {
        count_false_deaths(Config::lan(), storage, |cluster| {
            cluster.network.partition(&[&[1]]);
            cluster.apply(&Operation::LeaveAndExit { member: Name(SUBJECT) })?;
            cluster.run_for(25 * SECOND)?;
            cluster.network.heal_partitions();
            Ok(())
        })
    });
    assert!(deaths == [0, 0], "deaths (server, embedded): {deaths:?}");
}

#[test]
fn a_multi_homed_member_returns_soon_after_a_one_way_outage() -> Result<(), Failure> {
    let name = "a_multi_homed_member_returns_soon_after_a_one_way_outage";
    let mut cluster = Cluster::new(Scenario::new(name, 0, SERVER));
    cluster.add_nodes(2);
    cluster.make_multi_homed(1);
    cluster.join_all(0);
    cluster.run_for(10 * SECOND)?;
    cluster.network.block_link(0, 1);
    cluster.run_for(10 * SECOND)?;
    cluster.network.heal_partitions();
    cluster.expect_within(20 * SECOND, "it returns", Cluster::all_tables_agree)
}
