//! Members whose tags are too long for some tables.

use std::time::Duration;

use swim_protocol::{Event, Status, TagsBuf, Warning};
use swim_sim::{Cluster, Failure, Scenario, SimStorage, storage, test_rng_seeds};

const SECOND: Duration = Duration::from_secs(1);
const SMALL: SimStorage = storage::embedded(32, 20);
const LARGE: SimStorage = storage::embedded(32, 200);
const SERVER: SimStorage = storage::server(64, 200);

fn start(name: &'static str, seed: u64, tables: &[SimStorage]) -> Cluster {
    let mut cluster = Cluster::new(Scenario::new(name, seed, SMALL));
    for &table in tables {
        let id = cluster.random_id();
        cluster.add_node_with_storage(id, table);
    }
    cluster
}

fn set_tags(cluster: &mut Cluster, node: usize, tags: &[(&str, &str)]) {
    let mut metadata = TagsBuf::<200>::new("db").unwrap();
    tags.iter().for_each(|(key, value)| metadata.set(key, value).unwrap());
    assert!(cluster.set_metadata(node, metadata.as_bytes()));
}

fn set_long_tags(cluster: &mut Cluster, node: usize) {
    set_tags(cluster, node, &[("role", "broker"), ("notes", &"x".repeat(150))]);
}

/// Returns the keys that node 1 has of node 0, and whether it lists that as truncated.
fn kept(cluster: &Cluster) -> (Vec<&str>, bool) {
    let member = cluster.node(1).unwrap().member(cluster.id(0)).unwrap();
    (member.tags().unwrap().iter().map(|(key, _)| key).collect(), member.truncated)
}

#[test]
fn a_new_tag_does_not_displace_one_that_the_row_holds() -> Result<(), Failure> {
    let mut cluster =
        start("a_new_tag_does_not_displace_one_that_the_row_holds", 0, &[SERVER, SMALL]);
    set_tags(&mut cluster, 0, &[("role", "broker")]);
    cluster.join(1, 0);
    cluster.run_for(5 * SECOND)?;
    assert_eq!(kept(&cluster), (vec!["role"], false));

    cluster.take_events();
    for version in ["1.4.2", "1.4.3"] {
        set_tags(&mut cluster, 0, &[("build", version), ("role", "broker")]);
        cluster.run_for(5 * SECOND)?;
        assert_eq!(kept(&cluster), (vec!["role"], true));
    }
    let events = Vec::from_iter(cluster.events().iter().map(|it| it.event));
    let warning = Event::Warning(Warning::MetadataTruncated(cluster.id(0)));
    assert_eq!(events, [Event::MemberUpdated(cluster.id(0)), warning]);

    // After a reboot, the row holds nothing.
    for (needed, expected) in [(&[][..], "build"), (&["role"], "role")] {
        cluster.restart(1);
        cluster.with_node(1, |node, _| node.keep_tags(needed));
        cluster.join(1, 0);
        cluster.run_for(5 * SECOND)?;
        assert_eq!(kept(&cluster), (vec![expected], true));
    }
    Ok(())
}

#[test]
fn large_tables_find_each_other_through_a_small_seed() -> Result<(), Failure> {
    let name = "large_tables_find_each_other_through_a_small_seed";
    for seed in test_rng_seeds(0..10) {
        let large = if seed % 2 == 0 { LARGE } else { SERVER };
        let mut cluster = start(name, seed, &[SMALL, large, large, large, SMALL]);
        for node in 1..5 {
            if node < 4 {
                set_long_tags(&mut cluster, node);
            }
            cluster.join(node, 0);
            cluster.run_for(SECOND / 10)?;
            cluster.expect(
                "it has all members",
                cluster.node(node).unwrap().live_count() == node + 1,
            )?;
            cluster.run_for(5 * SECOND)?;
        }
        let is_whole = |node| cluster.node(node).unwrap().members().all(|it| !it.truncated);
        cluster.expect("all agree", cluster.all_see_the_truth() && (1..4).all(is_whole))?;
    }
    Ok(())
}

#[test]
fn small_tables_pass_on_the_absence_of_a_member_that_they_truncate() -> Result<(), Failure> {
    let name = "small_tables_pass_on_the_absence_of_a_member_that_they_truncate";
    for seed in test_rng_seeds(0..5) {
        let mut cluster = start(name, seed, &[&[SERVER, LARGE][..], &[SMALL; 28]].concat());
        set_long_tags(&mut cluster, 0);
        cluster.join_all(0);
        cluster.run_until_formed()?;
        cluster.stop_for(0, 60 * SECOND);
        cluster.run_for(50 * SECOND)?;
        for node in 1..cluster.len() {
            let listed = cluster.node(node).unwrap().member(cluster.id(0)).unwrap();
            let is_away = listed.asleep && listed.status == Status::Alive;
            cluster
                .expect("it keeps its place", is_away && listed.tag("role") == Some("broker"))?;
        }
    }
    Ok(())
}
