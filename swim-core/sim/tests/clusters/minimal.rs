//! Minimal members, in a cluster with servers and on their own.

use std::time::Duration;

use swim_protocol::{NodeId, Status};
use swim_sim::{
    Cluster, ClusterAction, Failure, Link, Scenario, SimStorage, storage, test_rng_seeds,
};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);
const SERVERS: usize = 5;
const DEVICES: usize = 7;
const EMBEDDED: SimStorage = storage::embedded(16, 32);
const MINIMAL: SimStorage = storage::minimal(16, 32);

/// With `--nocapture`, this prints the measurements in `docs/microcontrollers.md`.
#[test]
fn a_crash_is_detected_at_most_15_percent_later_than_with_full_members() -> Outcome {
    const NAME: &str = "a_crash_is_detected_at_most_15_percent_later_than_with_full_members";
    for loss_permille in [0, 200] {
        let mean = |storage| -> Outcome<Duration> {
            let mut times = Vec::new();
            for seed in test_rng_seeds(0..24) {
                let mut cluster = mixed_cluster(NAME, seed, storage)?;
                cluster.network.link = Link::lan().with_loss(loss_permille);
                cluster.run_for(SECOND * 20)?;
                times.push(measure_crash_detection(
                    &mut cluster,
                    seed as usize % (SERVERS + DEVICES),
                )?);
                cluster.expect("no death is false", cluster.run_summary().false_deaths == 0)?;
            }
            Ok(times.iter().sum::<Duration>() / times.len() as u32)
        };
        let (complete, minimal) = (mean(EMBEDDED)?, mean(MINIMAL)?);
        println!("{loss_permille} ‰ loss: {complete:?} for full members, {minimal:?} for minimal");
        assert!(minimal <= complete.mul_f64(1.15), "{minimal:?}, and {complete:?} before");
    }
    Ok(())
}

/// After ten minutes all tombstones have expired, so only seeds and lost peers remain.
#[test]
fn a_partition_heals() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        for (minority, secs) in [(&[5, 6, 7][..], 30), (&[5, 6, 7], 600), (&[0, 5, 6], 600)] {
            let mut cluster = mixed_cluster("minimal::a_partition_heals", seed, MINIMAL)?;
            let majority: Vec<_> = (0..cluster.len()).filter(|it| !minority.contains(it)).collect();
            cluster.network.partition(&[minority, &majority]);
            cluster.run_for(SECOND * secs)?;
            cluster.network.heal_partitions();
            let healed = cluster.run_until(SECOND * 240, Cluster::all_tables_complete)?;
            cluster.expect("the partition heals", healed.is_some())?;
        }
    }
    Ok(())
}

#[test]
fn minimal_members_need_no_server() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let mut cluster = Cluster::new(Scenario::new("minimal_members_need_no", seed, MINIMAL));
        cluster.add_nodes(16);
        cluster.join_all(0);
        let met = cluster.run_until(SECOND * 60, Cluster::all_tables_agree)?;
        cluster.expect("all meet", met.is_some())?;
        cluster.set_metadata(3, b"night");
        let agreed = cluster.run_until(SECOND * 10, Cluster::all_tables_agree)?;
        cluster.expect("an update spreads", agreed.is_some())?;
        measure_crash_detection(&mut cluster, 0)?;
    }
    Ok(())
}

#[test]
fn a_second_node_with_the_id_of_a_member_does_not_replace_it() -> Outcome {
    let mut cluster = Cluster::new(Scenario::new("a_second_node_with_the_id", 1, MINIMAL));
    cluster.add_nodes(6);
    cluster.join_all(0);
    cluster.run_for(SECOND * 30)?;
    let (id, address) = (cluster.id(3), cluster.address(3));
    let duplicate = cluster.add_node(id);
    cluster.join(duplicate, 1);
    for _ in 0..60 {
        cluster.run_for(SECOND)?;
        let member = |viewer| cluster.node(viewer).and_then(|node| node.member(id));
        let is_kept = (0..6).all(|it| member(it).is_some_and(|it| it.address == Some(address)));
        cluster.expect("all keep the first node", is_kept)?;
    }
    Ok(())
}

/// The survivor has no relay left, so it may suspect the old process only after a long silence
/// (R4). The packets of the new process must not interrupt that silence.
#[test]
fn the_last_survivor_admits_a_member_that_restarts_at_another_address() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let mut cluster = Cluster::new(Scenario::new("the_last_survivor_admits", seed, MINIMAL));
        cluster.add_nodes(2);
        cluster.add_node_with_storage(NodeId::new(1_000), storage::server(64, 32));
        cluster.join_all(0);
        cluster.run_for(SECOND * 10)?;
        // The survivor sleeps through the gossip about this crash.
        cluster.sleep(0, SECOND * 20);
        cluster.crash_host(1);
        cluster.apply_action(ClusterAction::RestartAtAnotherAddress(2, 0))?;
        cluster.heal_and_converge()?;
    }
    Ok(())
}

/// Creates five servers and seven embedded devices that have joined through the first server.
fn mixed_cluster(name: &'static str, seed: u64, device: SimStorage) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(64, 32)));
    cluster.add_nodes(SERVERS);
    for number in 0..DEVICES as u64 {
        cluster.add_node_with_storage(NodeId::new(1_000 + number), device);
    }
    cluster.join_all(0);
    let met = cluster.run_until(SECOND * 60, Cluster::all_tables_agree)?;
    cluster.expect("all meet", met.is_some())?;
    Ok(cluster)
}

/// Crashes `node` and returns the time until all members have detected the crash.
fn measure_crash_detection(cluster: &mut Cluster, node: usize) -> Outcome<Duration> {
    cluster.crash_host(node);
    let is_known = |cluster: &Cluster| {
        cluster
            .live_nodes()
            .all(|viewer| cluster.status_seen_by(viewer, node) == Some(Status::Dead))
    };
    let time = cluster.run_until(SECOND * 30, is_known)?;
    cluster.expect("all know of the crash", time.is_some())?;
    Ok(time.unwrap_or_default())
}
