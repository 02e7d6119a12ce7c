//! What nodes report about suspicions and deaths, including their own.

use std::time::Duration;

use swim_protocol::unstable::{Decision, NodeExt};
use swim_protocol::{Event, Instant, NodeId, Status};
use swim_sim::{Cluster, Failure, Link, Scenario, SimAddress, one_key, storage, test_rng_seeds};

/// A decision, with its time and the node that made it.
type TimedDecision = (Instant, usize, Decision<SimAddress>);

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
const OUTAGE: Duration = Duration::from_secs(30);
const VICTIM: usize = 1;

// The decisions that nodes record, which explain every change of a member's status.

/// A converged cluster, and the decisions of its nodes so far.
struct Observed {
    cluster: Cluster,
    decisions: Vec<TimedDecision>,
}

impl Observed {
    fn new(scenario: Scenario, count: usize) -> Self {
        let mut cluster = Cluster::new(scenario);
        cluster.add_nodes(count);
        cluster.fill_tables();
        for node in 0..count {
            cluster.with_node(node, |node, _| node.record_decisions());
        }
        Self { cluster, decisions: Vec::new() }
    }

    /// Collects the decisions after each step, and checks that every status change has one.
    fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.cluster.now().saturating_add(duration);
        while let Some(node) = self.cluster.step(end)? {
            let at = self.cluster.now();
            self.cluster.with_node(node, |it, _| {
                while let Some(decision) = it.poll_decision() {
                    self.decisions.push((at, node, decision));
                }
            });
            for report in self.cluster.take_events() {
                if let Event::MemberSuspected(id)
                | Event::MemberDead { id, .. }
                | Event::MemberRecovered(id)
                | Event::MemberLeft(id) = report.event
                {
                    let is_explained = self.decisions.iter().any(|(_, by, decision)| {
                        *by == report.node && affected_member(decision) == Some(id)
                    });
                    assert!(is_explained, "node {} does not say why: {id}", report.node);
                }
            }
        }
        Ok(())
    }
}

/// Returns the member whose status `decision` changed, if any.
fn affected_member(decision: &Decision<SimAddress>) -> Option<NodeId> {
    match *decision {
        Decision::ProbeFailed { member, suspects: true, .. }
        | Decision::StatusChanged { member, .. }
        | Decision::DeathDowngraded { member, .. }
        | Decision::SuspicionExpired { member, .. } => Some(member),
        _ => None,
    }
}

/// Returns a scenario with 10% packet loss.
fn lossy(seed: u64) -> Scenario {
    let scenario = Scenario::new("decisions", seed, storage::server(16, 0));
    Scenario { link: Link::lan().with_loss(100), ..scenario }
}

#[test]
fn decisions_explain_a_crash_by_probes_accusers_and_last_pings() -> Result<(), Failure> {
    for (seed, keys) in [(1, None), (2, Some(one_key as fn(usize) -> _))] {
        let mut run = Observed::new(Scenario { keys, ..lossy(seed) }, 8);
        run.run_for(Duration::from_secs(20))?;
        let crashed_at = run.cluster.now();
        run.cluster.crash_host(3);
        run.run_for(Duration::from_secs(40))?;
        let crashed = run.cluster.id(3);
        let mut after = run.decisions;
        after.retain(|(at, _, decision)| {
            *at > crashed_at && affected_member(decision) == Some(crashed)
        });
        let (suspected_at, accuser, first) = after[0];
        let Decision::ProbeFailed { relays, nacks, .. } = first else { panic!("{first:?}") };
        assert!(relays > 0 && nacks > 0, "{first:?}");
        let accuser = Some(run.cluster.id(accuser));
        let names_it = |(_, _, decision): &TimedDecision| match decision {
            Decision::StatusChanged { after: Status::Suspect, accusers, .. } => {
                accusers.contains(&accuser)
            }
            _ => false,
        };
        assert!(after.iter().any(names_it), "{after:#?}");
        let judge = after.iter().find_map(|(at, _, decision)| match decision {
            Decision::SuspicionExpired { pings, .. } => Some((*at, *pings)),
            _ => None,
        });
        assert!(judge.is_some_and(|(at, pings)| at > suspected_at && pings > 1), "{after:#?}");
    }
    Ok(())
}

#[test]
fn decisions_show_the_refutation_after_a_pause() -> Result<(), Failure> {
    let mut run = Observed::new(lossy(1), 8);
    run.run_for(Duration::from_secs(20))?;
    run.cluster.freeze(3, Duration::from_secs(3));
    run.run_for(Duration::from_secs(20))?;
    let (paused, decisions) = (run.cluster.id(3), run.decisions);
    let refuted = decisions.iter().find_map(|(at, node, decision)| match decision {
        Decision::Refuted { incarnation, .. } if *node == 3 => Some((*at, *incarnation)),
        _ => None,
    });
    let (refuted_at, at_incarnation) = refuted.expect("the paused member refutes");
    let is_known = decisions.iter().any(|(at, _, decision)| match decision {
        Decision::StatusChanged { member, after: Status::Alive, incarnation, .. } => {
            (*member, *incarnation) == (paused, at_incarnation) && *at >= refuted_at
        }
        _ => false,
    });
    assert!(is_known, "{decisions:#?}");
    Ok(())
}

#[test]
fn decisions_explain_leaves_returns_and_unreachable_ports() -> Result<(), Failure> {
    let mut run = Observed::new(Scenario::new("decisions", 4, storage::server(16, 0)), 6);
    run.run_for(Duration::from_secs(5))?;
    run.cluster.leave(1);
    run.cluster.kill_process(2);
    run.run_for(Duration::from_secs(10))?;
    run.cluster.rejoin(1);
    run.run_for(Duration::from_secs(10))?;
    let decisions = run.decisions;
    let changes = |id, from, to| {
        decisions.iter().any(|(_, _, decision)| match *decision {
            Decision::StatusChanged { member, before, after, .. } => {
                (member, before, after) == (id, from, to)
            }
            _ => false,
        })
    };
    assert!(changes(run.cluster.id(1), Status::Alive, Status::Left));
    assert!(changes(run.cluster.id(1), Status::Left, Status::Alive));
    let is_unreachable = |(_, _, decision): &TimedDecision| match decision {
        Decision::SuspicionExpired { member, .. } => *member == run.cluster.id(2),
        _ => false,
    };
    assert!(decisions.iter().any(is_unreachable), "{decisions:#?}");
    Ok(())
}

// A member learns that the others have declared it dead, whatever kept it silent.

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
            cluster.with_node(0, |node, now| node.force_leave(victim, now).unwrap());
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
