//! Members that hold the key and publish more small entries than the other members can store.

use swim_state::Limits;

use super::*;

const HONEST: usize = 4;
const NODES: usize = HONEST + 3;
/// The memory limit for remote entries, small enough that a thousand entries exceed it.
const CAPACITY: usize = 60_000;
/// The minimum memory that one entry uses, in bytes.
const ENTRY_MEMORY: usize = 136;

#[test]
fn greedy_members_do_not_evict_the_services_of_others() {
    test_rng_seeds(0..6).for_each(run_history);
}

#[test]
#[ignore = "a thousand histories"]
fn nightly_greedy_members_evict_no_service_in_a_thousand_histories() {
    test_rng_seeds(0..1_000).for_each(run_history);
}

fn run_history(seed: u64) {
    let mut rng = Rng::new(seed);
    let scenario = Scenario::new("memory_exhaustion", seed, storage::server(100, 0));
    let link = Link::lan().with_loss(rng.below(50) as u16);
    let layers =
        Layers::default().with_state_limits(Limits::default().with_max_remote_len(CAPACITY));
    let mut cluster = layers.cluster(Scenario { link, checks: CheckLevel::Light, ..scenario });
    cluster.add_nodes(NODES);
    cluster.join_all(0);
    let mut services = Model::default();
    for step in 0..24 {
        let node = rng.below(NODES);
        if node < HONEST {
            let value = (rng.below(4) > 0).then(|| format!("80 tag={step}").into_bytes());
            services.set(&mut cluster, node, &[(format!("service/web/{}", rng.below(5)), value)]);
        } else {
            let first = rng.below(1_000);
            let value = (rng.below(4) > 0).then(|| vec![step; rng.below(40)]);
            let keys = (first..first + rng.below(800)).map(|key| format!("service/x/{key:x}"));
            let entries: Vec<_> = keys.map(|key| (key, value.clone())).collect();
            Model::default().set(&mut cluster, node, &entries);
        }
        cluster.run_for(millis(rng.below(1_500) as u64)).unwrap();
        for viewer in 0..HONEST {
            let state = cluster.replicated_state(viewer).unwrap();
            let others = (0..NODES).filter(|node| *node != viewer);
            let count: usize = others.map(|node| state.entries(cluster.id(node), "").count()).sum();
            assert!(count * ENTRY_MEMORY <= CAPACITY, "seed {seed}: {count} entries");
        }
    }
    cluster.run_for(Duration::from_secs(30)).unwrap();
    // Rejected states are retried, which must not evict the honest members' entries even briefly.
    for _ in 0..20 {
        cluster.run_for(millis(500)).unwrap();
        assert!((0..HONEST).all(|viewer| services.matches_at(&cluster, viewer)), "seed {seed}");
    }
    assert_eq!(cluster.run_summary().false_deaths, 0, "seed {seed}");
}
