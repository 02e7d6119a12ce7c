//! Members with the key that publish more short entries than the others have room for.

use super::*;

const HONEST: usize = 4;
const NODES: usize = HONEST + 3;
/// Small, so that some thousand entries exceed it.
const ROOM: usize = 60_000;
/// An entry takes at least this much memory.
const ENTRY_MEMORY: usize = 136;

#[test]
fn hoarders_take_no_room_from_the_services_of_others() {
    seeds(0..6).for_each(run_history);
}

#[test]
#[ignore = "a thousand histories"]
fn hoarders_take_no_room_in_a_thousand_histories() {
    seeds(0..1_000).for_each(run_history);
}

fn run_history(seed: u64) {
    let mut rng = Rng::new(seed);
    let scenario = Scenario::new("hoarders", seed, storage::server(100, 0));
    let link = Link::lan().losing(rng.below(50) as u16);
    let state = Some(Limits { others: ROOM, ..Limits::default() });
    let mut cluster = Cluster::new(Scenario { link, checks: Checks::Light, state, ..scenario });
    cluster.add_many(NODES);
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
            let state = cluster.state(viewer).unwrap();
            let others = (0..NODES).filter(|node| *node != viewer);
            let count: usize = others.map(|node| state.entries(cluster.id(node), "").count()).sum();
            assert!(count * ENTRY_MEMORY <= ROOM, "seed {seed}: {count} entries");
        }
    }
    cluster.run_for(Duration::from_secs(30)).unwrap();
    // Refused states are tried again, which must not drop the others for a moment either.
    for _ in 0..20 {
        cluster.run_for(millis(500)).unwrap();
        assert!((0..HONEST).all(|viewer| services.is_at(&cluster, viewer)), "seed {seed}");
    }
    assert_eq!(cluster.report().false_deaths, 0, "seed {seed}");
}
