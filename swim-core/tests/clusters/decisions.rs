//! The decisions that nodes record, which explain every change of a member's status.

use std::time::Duration;

use swim_protocol::driver::Decision;
use swim_protocol::{Event, Instant, NodeId, Status};
use swim_sim::{Cluster, Failure, Link, Scenario, SimAddress, one_key, storage};

/// A decision, with its time and the node that made it.
type TimedDecision = (Instant, usize, Decision<SimAddress>);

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
        | Decision::SuspicionExpired { member, .. }
        | Decision::PortUnreachable { member, .. } => Some(member),
        _ => None,
    }
}

/// Returns a scenario with 10 % packet loss.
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
        Decision::PortUnreachable { member, .. } => *member == run.cluster.id(2),
        _ => false,
    };
    assert!(decisions.iter().any(is_unreachable), "{decisions:#?}");
    Ok(())
}
