//! Every arrow and box in the sequence diagrams of `docs/how-it-works.md` occurs in a run of real
//! nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use swim_protocol::Instant;
use swim_sim::{Cluster, Failure, Scenario, storage};

const PAGE: &str = include_str!("../../../docs/how-it-works.md");
const MEMBERS: usize = 20;
/// A diagram shows one run, so one of this many must match it.
const SEEDS: u64 = 30;

/// A packet, or an event if `from` and `to` are the same. In a diagram, those are roles, and in a
/// run, they are the indices of nodes.
#[derive(Debug)]
struct Step<N> {
    millis: f64,
    from: N,
    to: N,
    kind: String,
}

#[test]
fn the_diagram_of_a_crash_shows_a_real_run() -> Result<(), Failure> {
    check_diagram("## A host crashes", 40.0, |cluster| {
        let target = MEMBERS - 1;
        cluster.crash_host(target);
        cluster.run_for(Duration::from_secs(8))?;
        Ok(target)
    })
}

#[test]
fn the_diagram_of_a_join_shows_a_real_run() -> Result<(), Failure> {
    check_diagram("## A node joins", 1.0, |cluster| {
        cluster.add_nodes(1);
        cluster.join(MEMBERS, 0);
        cluster.run_for(Duration::from_millis(20))?;
        Ok(MEMBERS)
    })
}

/// Runs `story` in settled clusters, until one run has every step of the diagram under `heading`,
/// each within `slack_millis` of its time. `story` returns the node that has the role T.
fn check_diagram(
    heading: &str,
    slack_millis: f64,
    story: fn(&mut Cluster) -> Result<usize, Failure>,
) -> Result<(), Failure> {
    let drawn = parse_diagram(heading);
    assert!(!drawn.is_empty(), "how-it-works.md has no diagram under {heading:?}");
    let mut most_matched = 0;
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(Scenario::new("diagrams", seed, storage::server(32, 0)));
        cluster.add_nodes(MEMBERS);
        cluster.join_all(0);
        cluster.run_for(Duration::from_secs(60))?;
        let started_at = cluster.now();
        let target = story(&mut cluster)?;

        let run = steps_since(&cluster, started_at);
        most_matched = most_matched.max(count_matches(&drawn, &run, target, slack_millis));
        if most_matched == drawn.len() {
            return Ok(());
        }
    }
    panic!("no run has this step of {heading:?}: {:?}", drawn[most_matched]);
}

/// Parses lines such as `P->>R: 0.77 s ping-req` and `Note over P: 1.38 s MemberSuspected`.
fn parse_diagram(heading: &str) -> Vec<Step<char>> {
    let (_, section) = PAGE.split_once(heading).expect(heading);
    let block = section.split("```").nth(1).expect(heading);
    let lines = block.lines().filter_map(|line| line.trim().split_once(": "));
    let steps = lines.map(|(ends, label)| {
        let roles = ends.strip_prefix("Note over ").unwrap_or(ends);
        let words = Vec::from_iter(label.split(' '));
        let unit = if words[1] == "s" { 1_000.0 } else { 1.0 };
        Step {
            millis: words[0].parse::<f64>().expect(label) * unit,
            from: roles.chars().next().expect(ends),
            to: roles.chars().last().expect(ends),
            kind: words[2].to_owned(),
        }
    });
    steps.collect()
}

fn steps_since(cluster: &Cluster, start: Instant) -> Vec<Step<usize>> {
    let packets = cluster.last_departures().into_iter();
    let packets = packets.map(|(at, from, to, kind)| (at, from, to, kind.to_owned()));
    let events = cluster.events().iter().map(|it| {
        let variant =
            format!("{:?}", it.event).chars().take_while(char::is_ascii_alphabetic).collect();
        (it.at, it.node, it.node, variant)
    });
    let recent = packets.chain(events).filter(|(at, ..)| *at >= start);
    let steps = recent.map(|(at, from, to, kind)| {
        let millis = (at - start).as_secs_f64() * 1_000.0;
        Step { millis, from, to, kind }
    });
    steps.collect()
}

/// Returns how many steps of the diagram the run has, up to the first that it lacks. Each role is
/// bound to the first node that fits it. Times count from the first arrow, because the first probe
/// of a crashed member comes at a random time.
fn count_matches(
    drawn: &[Step<char>],
    run: &[Step<usize>],
    target: usize,
    slack_millis: f64,
) -> usize {
    let mut roles = BTreeMap::from([('T', target)]);
    let mut offset = None;
    for (index, step) in drawn.iter().enumerate() {
        let can_play = |role, node| match roles.get(&role) {
            Some(&bound) => bound == node,
            None => !roles.values().any(|&bound| bound == node),
        };
        let found = run.iter().find(|real| {
            let delay = real.millis - step.millis;
            real.kind == step.kind
                && can_play(step.from, real.from)
                && can_play(step.to, real.to)
                && offset.is_none_or(|offset: f64| (delay - offset).abs() <= slack_millis)
        });
        let Some(real) = found else { return index };
        offset.get_or_insert(real.millis - step.millis);
        roles.extend([(step.from, real.from), (step.to, real.to)]);
    }
    drawn.len()
}
