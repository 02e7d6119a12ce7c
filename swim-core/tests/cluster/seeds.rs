//! Seeds that are names or virtual addresses: clusters merge through them, at a bounded cost.

use std::time::Duration;

use proptest::prelude::*;
use swim_protocol::unstable::NodeExt;
use swim_sim::{CheckLevel, Cluster, Failure, Scenario, SimAddress, VIRTUAL_ADDRESS, storage};
use swim_test_support::random_cases;

type Outcome = Result<(), Failure>;

const FAILURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/seeds.txt");
const NAME: &str = "peers";
const SECOND: Duration = Duration::from_secs(1);

/// How the seed name leads to the members.
#[derive(Clone, Copy, Debug)]
enum Service {
    AllRecords,
    OneRandomRecord,
    VirtualAddress,
}

/// A step of a history. Each set of nodes is a bit mask.
#[derive(Clone, Copy, Debug)]
enum Step {
    Publish {
        nodes: u16,
    },
    /// The `nodes` resolve the name only to each other.
    SplitRecords {
        nodes: u16,
    },
    Partition {
        nodes: u16,
    },
    Heal,
    /// Replaces a member by one with a new ID and address. The records become stale.
    Replace {
        node: usize,
        leaves: bool,
    },
    Restart {
        node: usize,
    },
    Wait {
        seconds: u32,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => any::<u16>().prop_map(|nodes| Step::Publish { nodes }),
        2 => any::<u16>().prop_map(|nodes| Step::SplitRecords { nodes }),
        2 => any::<u16>().prop_map(|nodes| Step::Partition { nodes }),
        1 => Just(Step::Heal),
        4 => (0..16usize, any::<bool>()).prop_map(|(node, leaves)| Step::Replace { node, leaves }),
        1 => (0..16usize).prop_map(|node| Step::Restart { node }),
        6 => (1..40u32).prop_map(|seconds| Step::Wait { seconds }),
        1 => (200..700u32).prop_map(|seconds| Step::Wait { seconds }),
    ]
}

fn scenario(seed: u64) -> Scenario {
    let scenario = Scenario::new("seeds", seed, storage::server(1_024, 0));
    Scenario { checks: CheckLevel::Light, false_deaths_forbidden: false, ..scenario }
}

fn addresses(cluster: &Cluster, nodes: &[usize]) -> Vec<SimAddress> {
    nodes.iter().map(|&node| cluster.address(node)).collect()
}

fn publish(cluster: &mut Cluster, service: Service, nodes: &[usize]) {
    let mut records = addresses(cluster, nodes);
    match service {
        Service::AllRecords => {}
        Service::OneRandomRecord => cluster.dns.max_records = Some(1),
        Service::VirtualAddress => {
            cluster.set_backends(records);
            records = vec![VIRTUAL_ADDRESS];
        }
    }
    cluster.dns.set_records(NAME, records);
}

/// Starts groups that are partitioned from each other. The name leads only to the latest one.
fn start_groups(scenario: Scenario, service: Service, sizes: &[usize]) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(scenario);
    let mut groups = Vec::new();
    for &size in sizes {
        let nodes: Vec<_> = (cluster.len()..cluster.len() + size).collect();
        cluster.add_nodes(size);
        groups.push(nodes.clone());
        cluster.network.partition(&groups.iter().map(Vec::as_slice).collect::<Vec<_>>());
        publish(&mut cluster, service, &nodes);
        assert!(nodes.iter().all(|&node| cluster.join_name(node, NAME)));
        cluster.run_for(30 * SECOND)?;
    }
    Ok(cluster)
}

fn apply(cluster: &mut Cluster, service: Service, step: Step) -> Outcome {
    let live: Vec<_> = cluster.live_nodes().collect();
    let select = |mask: u16| -> Vec<_> {
        (0..live.len()).filter(|bit| mask >> bit & 1 == 1).map(|bit| live[bit]).collect()
    };
    match step {
        Step::Publish { nodes } => publish(cluster, service, &select(nodes)),
        Step::SplitRecords { nodes } => {
            let records = addresses(cluster, &select(nodes));
            for node in select(nodes) {
                cluster.dns.set_records_for(node, NAME, records.clone());
            }
        }
        Step::Partition { nodes } => cluster.network.partition(&[&select(nodes)]),
        Step::Heal => cluster.network.heal_partitions(),
        Step::Replace { node, leaves } => {
            let node = live[node % live.len()];
            if leaves {
                cluster.leave(node);
                cluster.run_for(2 * SECOND)?;
            }
            cluster.crash_host(node);
            cluster.add_nodes(1);
            cluster.join_name(cluster.len() - 1, NAME);
        }
        Step::Restart { node } => {
            let node = live[node % live.len()];
            cluster.restart(node);
            cluster.join_name(node, NAME);
        }
        Step::Wait { seconds } => cluster.run_for(seconds * SECOND)?,
    }
    Ok(())
}

fn heal(cluster: &mut Cluster, service: Service) {
    cluster.network.heal_partitions();
    let live: Vec<_> = cluster.live_nodes().collect();
    publish(cluster, service, &live);
}

/// Returns the lookups and join requests of the whole cluster in the next 100 s.
fn count_requests(cluster: &mut Cluster) -> Result<(u64, u64), Failure> {
    let (lookups, joins) = (cluster.dns.lookups(), cluster.sum_stat(|it| it.joins_sent));
    cluster.run_for(100 * SECOND)?;
    Ok((cluster.dns.lookups() - lookups, cluster.sum_stat(|it| it.joins_sent) - joins))
}

proptest! {
    #![proptest_config(random_cases(100, FAILURES))]

    #[test]
    fn members_with_the_same_seed_become_one_cluster_after_any_history(
        seed: u64,
        service in prop::sample::select(
            &[Service::AllRecords, Service::OneRandomRecord, Service::VirtualAddress][..]
        ),
        sizes in prop::collection::vec(1..5usize, 1..4),
        steps in prop::collection::vec(step(), 0..16),
    ) {
        let mut cluster = start_groups(scenario(seed), service, &sizes)?;
        for step in steps {
            apply(&mut cluster, service, step)?;
        }
        heal(&mut cluster, service);
        cluster.expect_within(120 * SECOND, "one cluster", Cluster::all_tables_agree)?;
    }
}

#[test]
fn a_settled_cluster_revisits_its_seed_less_than_once_per_second_without_events() -> Outcome {
    for (service, expected_joins) in
        [(Service::AllRecords, 0..1), (Service::VirtualAddress, 10..100)]
    {
        let mut cluster = start_groups(scenario(1), service, &[100])?;
        heal(&mut cluster, service);
        cluster.run_for(60 * SECOND)?;
        cluster.take_events();
        let (lookups, joins) = count_requests(&mut cluster)?;
        assert!((10..100).contains(&lookups), "{service:?}: {lookups}");
        assert!(expected_joins.contains(&joins), "{service:?}: {joins}");
        assert!(cluster.events().is_empty(), "{:?}", cluster.events());
    }
    Ok(())
}

/// Returns a cluster whose seed, node 0, has left.
fn without_seed(scenario: Scenario, members: usize) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(members + 1);
    publish(&mut cluster, Service::AllRecords, &[0]);
    assert!((1..=members).all(|node| cluster.join_name(node, NAME)));
    cluster.run_for(20 * SECOND)?;
    cluster.leave(0);
    cluster.run_for(5 * SECOND)?;
    cluster.crash_host(0);
    Ok(cluster)
}

#[test]
fn a_lost_seed_is_found_within_two_seconds_at_a_bounded_rate() -> Outcome {
    for members in [1, 2, 5, 100] {
        let mut cluster = without_seed(scenario(1), members)?;
        let (lookups, joins) = count_requests(&mut cluster)?;
        assert!(lookups <= 750 && (200..2_200).contains(&joins), "{members}: {lookups}, {joins}");
        cluster.restart(0);
        cluster.expect_within(2 * SECOND, "the seed is found", |cluster| {
            cluster.node(0).is_some_and(|seed| !seed.is_alone())
        })?;
    }
    Ok(())
}

#[test]
fn a_member_with_a_partial_view_retries_a_lost_seed_once_per_reconnect_interval() -> Outcome {
    let mut cluster = without_seed(Scenario { storage: storage::server(8, 0), ..scenario(1) }, 50)?;
    let (lookups, joins) = count_requests(&mut cluster)?;
    assert!(lookups < 600 && (400..600).contains(&joins), "{lookups}, {joins}");
    Ok(())
}

#[test]
fn a_cancelled_seed_causes_no_merge() -> Outcome {
    let mut cluster = start_groups(scenario(1), Service::AllRecords, &[2, 2])?;
    for node in 0..4 {
        assert_eq!(
            cluster.with_node(node, |node, _| node.remove_seed_name(NAME).is_ok()),
            Some(true)
        );
    }
    heal(&mut cluster, Service::AllRecords);
    assert_eq!(count_requests(&mut cluster)?, (0, 0));
    assert!((0..4).all(|node| cluster.member_table(node).len() == 2));
    Ok(())
}

/// glibc reports an outage as "no such name" if another source follows DNS in `nsswitch.conf`.
#[test]
fn a_missing_name_costs_no_traffic_but_still_serves_a_member_that_is_alone() -> Outcome {
    let name = "a_missing_name_costs_no_traffic_but_still_serves_a_member_that_is_alone";
    let scenario = Scenario::new(name, 0, storage::server(64, 0));
    let config = scenario.config.with_label(swim_protocol::Label::new("db"));
    let mut cluster = Cluster::new(Scenario { config, ..scenario });
    cluster.add_nodes(3);
    publish(&mut cluster, Service::AllRecords, &[0]);
    assert!((1..3).all(|node| cluster.join_name(node, NAME)));
    cluster.run_until_formed()?;

    cluster.dns.denies_names = true;
    publish(&mut cluster, Service::AllRecords, &[]);
    cluster.leave(0);
    cluster.run_for(2 * SECOND)?;
    cluster.crash_host(0);
    cluster.run_for(180 * SECOND)?;
    let joins = cluster.sum_stat(|stats| stats.joins_sent);
    cluster.run_for(600 * SECOND)?;
    assert_eq!(cluster.sum_stat(|stats| stats.joins_sent), joins);

    cluster.leave(2);
    cluster.restart(0);
    cluster
        .expect_within(20 * SECOND, "it finds its seed", |it| it.node(0).unwrap().live_count() == 2)
}
