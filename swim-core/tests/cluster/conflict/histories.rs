//! Conflicts between two live nodes with the same ID, after random histories. A clone must give up,
//! and otherwise the later node must keep the ID at all members.

use std::time::Duration;

use swim_protocol::internals::Rng;
use swim_protocol::{Event, Lifecycle, NodeId, Status};
use swim_sim::{CheckLevel, Cluster, Failure, Link, Scenario, storage, test_rng_seeds};

/// The ID that the conflicting nodes share.
const SHARED_ID: NodeId = NodeId::new(5_000);

/// How two nodes came to have the same ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum History {
    /// The first node's machine was suspended along with those of some other members, and the node
    /// was replaced.
    Suspended,
    /// Like `Suspended`, but the replacement was also suspended and replaced. Both resume at the
    /// same time.
    SuspendedTwice,
    /// The first node was partitioned along with some other members, and was replaced on the other
    /// side.
    Partitioned,
    /// The nodes belong to two clusters that have never been in contact.
    SeparateClusters,
    /// The second node was started by mistake.
    Clone,
}

/// A cluster in two groups, plus the nodes that share an ID.
struct ConflictScenario {
    cluster: Cluster,
    rng: Rng,
    rest: Vec<usize>,
    /// The members that are suspended or partitioned together with the first duplicate.
    site_members: Vec<usize>,
    duplicates: Vec<usize>,
    /// Whether a node exits when it loses the ID.
    losers_exit: bool,
}

impl ConflictScenario {
    fn new(name: &'static str, seed: u64, loss_permille: u16) -> Self {
        let scenario = Scenario::new(name, seed, storage::server(64, 8));
        let link = Link::lan().with_loss(loss_permille);
        let cluster = Cluster::new(Scenario { checks: CheckLevel::Light, link, ..scenario });
        let mut rng = Rng::new(seed);
        let losers_exit = rng.below(4) > 0;
        let (rest, site_members, duplicates) = (Vec::new(), Vec::new(), Vec::new());
        Self { cluster, rng, rest, site_members, duplicates, losers_exit }
    }

    /// Adds members to both groups.
    fn populate(&mut self, max_mates: usize) {
        let rest = 3 + self.rng.below(10);
        let mates = self.rng.below(max_mates.min(rest + 4) + 1);
        self.cluster.add_nodes(rest + mates);
        self.rest = (0..rest).collect();
        self.site_members = (rest..rest + mates).collect();
    }

    /// Starts a node with the shared ID that joins through `seed`.
    fn start(&mut self, seed: Option<usize>) -> usize {
        let node = self.cluster.add_node(SHARED_ID);
        self.duplicates.push(node);
        seed.inspect(|&seed| assert!(self.cluster.join(node, seed)));
        node
    }

    fn random_other_member(&mut self) -> Option<usize> {
        Some(self.rest[self.rng.below(self.rest.len())])
    }

    fn run(&mut self, least: u64, most: u64) -> Result<(), Failure> {
        let millis = least * 1_000 + self.rng.below((most - least) as usize * 1_000) as u64;
        let end = self.cluster.now().saturating_add(Duration::from_millis(millis));
        while self.cluster.now() < end {
            self.cluster.run_for(Duration::from_millis(50))?;
            let lost =
                self.cluster.take_events().into_iter().filter(|heard| {
                    matches!(heard.event, Event::IdLost { .. }) && self.losers_exit
                });
            lost.for_each(|heard| self.cluster.kill_process(heard.node));
        }
        Ok(())
    }

    /// Changes the metadata of `node` up to three times, which raises its incarnation.
    fn change_metadata(&mut self, node: usize) -> Result<(), Failure> {
        for value in 0..self.rng.below(4) {
            self.cluster.set_metadata(node, &[value as u8]);
            self.run(0, 1)?;
        }
        Ok(())
    }

    /// Suspends the machines in `site` and replaces the node with the shared ID. Each replacement
    /// except the last is then suspended and replaced in turn. All machines resume at the end.
    fn suspend(&mut self, site: &[usize], replacements: usize) -> Result<(), Failure> {
        let mut draw = |least, more| Duration::from_millis(least + self.rng.below(more) as u64);
        // For each round: how long the node is missing, and how long its replacement runs.
        let spans: Vec<_> =
            (0..replacements).map(|_| (draw(1_000, 19_000), draw(5_000, 55_000))).collect();
        let has_queue = self.rng.below(2) == 0;
        let mut machines = site.to_vec();
        for (round, &(missing, working)) in spans.iter().enumerate() {
            let duration = spans[round..].iter().map(|span| span.0 + span.1).sum();
            let until = self.cluster.now().saturating_add(duration);
            for &machine in &machines {
                match has_queue {
                    true => self.cluster.freeze(machine, duration),
                    false => self.cluster.power_off(machine, until),
                }
            }
            self.cluster.run_for(missing)?;
            let seed = self.random_other_member();
            machines = vec![self.start(seed)];
            self.cluster.run_for(working)?;
        }
        Ok(())
    }

    /// Plays a history until all nodes can reach each other. Returns the node that should keep the
    /// ID.
    fn play(&mut self, history: History) -> Result<usize, Failure> {
        self.populate(if history == History::Clone { 0 } else { 16 });
        let are_separate = history == History::SeparateClusters;
        let seed = if are_separate { self.site_members.first().copied() } else { Some(0) };
        for node in 1..self.cluster.len() {
            let seed = if self.site_members.contains(&node) { seed } else { Some(0) };
            if let Some(seed) = seed.filter(|&seed| seed != node) {
                self.cluster.join(node, seed);
            }
        }
        let first = self.start(seed);
        let site: Vec<usize> = [first].iter().chain(&self.site_members).copied().collect();
        if are_separate {
            self.cluster.network.partition(&[&site]);
        }
        self.run(15, 20)?;
        self.change_metadata(first)?;
        match history {
            History::Suspended => self.suspend(&site, 1)?,
            History::SuspendedTwice => self.suspend(&site, 2)?,
            History::Partitioned | History::SeparateClusters => {
                self.cluster.network.partition(&[&site]);
                self.run(1, 20)?;
                let seed = self.random_other_member();
                let second = self.start(seed);
                self.cluster.network.partition(&[&site]);
                self.run(5, 60)?;
                self.change_metadata(first)?;
                self.change_metadata(second)?;
                self.cluster.network.heal_partitions();
                if let Some(&mate) = self.site_members.first().filter(|_| are_separate) {
                    self.cluster.join(mate, 0);
                } else if are_separate {
                    self.cluster.join(first, 0);
                }
            }
            History::Clone => {
                let seed = self.random_other_member();
                self.start(seed);
            }
        }
        let is_first = history == History::Clone;
        Ok(if is_first { first } else { self.duplicates[self.duplicates.len() - 1] })
    }

    fn has_id(&self, node: usize) -> bool {
        self.cluster.node(node).is_some_and(|node| node.lifecycle() == Lifecycle::Alive)
    }
}

/// Plays a history with each seed. The wrong node may keep the ID in at most `wrong_permille` of 1
/// 000 runs.
fn check_conflict_resolution(
    name: &'static str,
    history: History,
    (loss_permille, wrong_permille): (u16, usize),
) -> Result<(), Failure> {
    let (mut count, mut wrong) = (0, 0);
    for seed in test_rng_seeds(1..21) {
        let mut world = ConflictScenario::new(name, seed, loss_permille);
        let keeper = world.play(history)?;
        world.run(30, 31)?;
        let having = world.duplicates.iter().filter(|&&node| world.has_id(node)).count();
        world.cluster.expect("exactly one node has the id", having == 1)?;
        count += 1;
        if !world.has_id(keeper) {
            wrong += 1;
            let parts = (world.site_members.len(), world.rest.len());
            println!("{history:?}: wrong with seed {seed}, mates and others: {parts:?}");
            continue;
        }
        let address = Some(world.cluster.address(keeper));
        let agree = world.rest.iter().chain(&world.site_members).all(|&node| {
            let known = world.cluster.node(node).and_then(|node| node.member(SHARED_ID));
            known.is_some_and(|known| (known.status, known.address) == (Status::Alive, address))
        });
        world.cluster.expect("all members work with that node", agree)?;
        let sent_by_losers = |world: &ConflictScenario| -> u64 {
            let losers = world.duplicates.iter().filter(|&&node| node != keeper);
            losers.map(|&node| world.cluster.node_traffic(node).packets_out).sum()
        };
        let before = sent_by_losers(&world);
        world.run(10, 11)?;
        // Otherwise a loser and a member could respond to each other forever.
        world.cluster.expect("the losers are silent", sent_by_losers(&world) < before + 100)?;
    }
    println!("{history:?}: {wrong} of {count} wrong at a loss of {loss_permille} permille");
    assert!(wrong * 1_000 <= count * wrong_permille, "{wrong} of {count}");
    Ok(())
}

#[test]
fn a_node_that_was_suspended_and_replaced_loses_its_id() -> Result<(), Failure> {
    let name = "a_node_that_was_suspended_and_replaced_loses_its_id";
    check_conflict_resolution(name, History::Suspended, (0, 0))?;
    check_conflict_resolution(name, History::SuspendedTwice, (0, 0))
}

#[test]
fn after_a_partition_the_later_node_keeps_the_id() -> Result<(), Failure> {
    let name = "after_a_partition_the_later_node_keeps_the_id";
    check_conflict_resolution(name, History::Partitioned, (0, 0))
}

#[test]
fn when_clusters_merge_the_later_node_keeps_the_id() -> Result<(), Failure> {
    let name = "when_clusters_merge_the_later_node_keeps_the_id";
    check_conflict_resolution(name, History::SeparateClusters, (0, 0))
}

#[test]
fn a_clone_does_not_take_the_id_of_a_member() -> Result<(), Failure> {
    check_conflict_resolution("a_clone_does_not_take_the_id_of_a_member", History::Clone, (0, 0))
}

#[test]
fn a_clone_does_not_replace_a_distant_member() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..10) {
        let name = "a_clone_does_not_replace_a_distant_member";
        let scenario = Scenario::new(name, seed, storage::server(8, 0));
        let mut cluster = Cluster::new(scenario);
        cluster.add_nodes(4);
        cluster.network.set_distant_node(1, scenario.config.probe_timeout * 9 / 10);
        cluster.join_all(0);
        cluster.run_for(Duration::from_secs(30))?;
        let clone = cluster.add_node(cluster.id(1));
        // The first ping to the member is lost.
        cluster.network.block_link(0, 1);
        assert!(cluster.join(clone, 0));
        cluster.run_for(Duration::from_millis(50))?;
        cluster.network.heal_partitions();
        cluster.run_for(Duration::from_secs(10))?;
        let mut events = cluster.events().iter();
        let is_replaced = events.any(|it| matches!(it.event, Event::MemberRestarted(_)));
        cluster.expect("the member keeps its ID", !is_replaced && cluster.is_running_member(1))?;
    }
    Ok(())
}

#[test]
fn an_id_conflict_is_resolved_despite_twenty_percent_loss() -> Result<(), Failure> {
    let name = "an_id_conflict_is_resolved_despite_twenty_percent_loss";
    for history in
        [History::Suspended, History::Partitioned, History::SeparateClusters, History::Clone]
    {
        check_conflict_resolution(name, history, (200, 50))?;
    }
    Ok(())
}
