//! A member learns that the others have declared it dead, whatever kept it silent.

use std::time::Duration;

use swim_protocol::Event;
use swim_sim::{Cluster, Failure, Scenario, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
const OUTAGE: Duration = Duration::from_secs(30);
const VICTIM: usize = 1;

/// Returns how often `node` has reported that it was declared dead.
fn reports_of(cluster: &Cluster, node: usize) -> usize {
    let events = cluster.events().iter().filter(|it| it.node == node);
    events.filter(|it| matches!(it.event, Event::DeclaredDead { .. })).count()
}

fn check_outage(name: &'static str, start_outage: fn(&mut Cluster)) -> Outcome {
    for members in [2, 3, 32] {
        for seed in test_rng_seeds(1..11) {
            let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(64, 0)));
            cluster.add_nodes(members);
            cluster.join_all(0);
            cluster.run_for(SECOND * 20 + Duration::from_millis(seed * 379 % 1_000))?;
            start_outage(&mut cluster);
            cluster.run_for(OUTAGE)?;
            cluster.network.heal_partitions();
            cluster.run_for(SECOND * 60)?;
            cluster.expect("all see all again", cluster.all_tables_complete())?;

            let victim = cluster.id(VICTIM);
            let was_dead = cluster.events().iter().any(|it| it.is_death_of(victim));
            cluster.expect("the member is declared dead", was_dead)?;
            cluster.expect("it learns that once", reports_of(&cluster, VICTIM) == 1)?;
            // In a partition of two members, each declares the other dead.
            let mut bystanders = (0..members).filter(|&node| node != VICTIM && members > 2);
            let are_spared = bystanders.all(|node| reports_of(&cluster, node) == 0);
            cluster.expect("no bystander reports its own death", are_spared)?;
        }
    }
    Ok(())
}

/// The process first reads the suspicions in its backlog, and refutes those.
#[test]
fn a_paused_process_learns_that_it_was_declared_dead() -> Outcome {
    check_outage("a_paused_process_learns_that_it_was_declared_dead", |cluster| {
        cluster.freeze(VICTIM, OUTAGE);
    })
}

#[test]
fn a_paused_machine_learns_that_it_was_declared_dead() -> Outcome {
    check_outage("a_paused_machine_learns_that_it_was_declared_dead", |cluster| {
        cluster.power_off(VICTIM, cluster.now().saturating_add(OUTAGE));
    })
}

#[test]
fn a_partitioned_member_learns_that_it_was_declared_dead() -> Outcome {
    check_outage("a_partitioned_member_learns_that_it_was_declared_dead", |cluster| {
        cluster.network.partition(&[&[VICTIM]]);
    })
}

/// Waking raises the incarnation, so no record of the death is left to refute.
#[test]
fn a_member_that_oversleeps_learns_of_its_death_after_a_removal_or_the_tombstone() -> Outcome {
    let name = "a_member_that_oversleeps_learns_of_its_death_after_a_removal_or_the_tombstone";
    for (is_removed, absence) in [(true, SECOND * 60), (false, SECOND * 700)] {
        let mut cluster = Cluster::new(Scenario::new(name, 1, storage::server(64, 0)));
        cluster.add_nodes(3);
        cluster.join_all(0);
        cluster.run_for(SECOND * 20)?;
        assert!(cluster.sleep(VICTIM, SECOND * 10));
        cluster.run_for(SECOND * 2)?;
        cluster.power_off(VICTIM, cluster.now().saturating_add(absence));
        cluster.run_for(OUTAGE)?;
        if is_removed {
            let victim = cluster.id(VICTIM);
            cluster.with_node(0, |node, now| node.remove(victim, now).unwrap());
        }
        cluster.run_for(absence)?;
        cluster.expect("all see all again", cluster.all_tables_complete())?;
        cluster.expect("it learns of its death", reports_of(&cluster, VICTIM) == 1)?;
    }
    Ok(())
}

#[test]
fn a_member_that_leaves_and_rejoins_reports_no_death() -> Outcome {
    let name = "a_member_that_leaves_and_rejoins_reports_no_death";
    let mut cluster = Cluster::new(Scenario::new(name, 1, storage::server(64, 0)));
    cluster.add_nodes(3);
    cluster.join_all(0);
    cluster.run_for(SECOND * 20)?;
    cluster.leave(VICTIM);
    cluster.run_for(OUTAGE)?;
    cluster.rejoin(VICTIM);
    cluster.run_for(OUTAGE)?;
    cluster.expect("all see all again", cluster.all_tables_complete())?;
    cluster.expect("it reports no death", reports_of(&cluster, VICTIM) == 0)
}

/// Most members hear of their death only as a suspicion, from their own side.
#[test]
fn both_sides_of_a_partition_learn_that_they_were_declared_dead() -> Outcome {
    let name = "both_sides_of_a_partition_learn_that_they_were_declared_dead";
    for seed in test_rng_seeds(1..11) {
        let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(64, 0)));
        cluster.add_nodes(32);
        cluster.join_all(0);
        cluster.run_for(SECOND * 20)?;
        cluster.network.partition(&[&Vec::from_iter(0..16)]);
        cluster.run_for(OUTAGE * 2)?;
        cluster.network.heal_partitions();
        cluster.run_for(SECOND * 60)?;
        let unaware = (0..32).filter(|&node| reports_of(&cluster, node) == 0).count();
        assert_eq!(unaware, 0, "seed {seed}");
    }
    Ok(())
}
