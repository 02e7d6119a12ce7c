//! Checks the delivery guarantee of `swim-messages` against a model, in random histories. Senders
//! and readers restart, leave, are replaced, suspended and cut off, also at the same time.
//! The same histories check the Lamport times.
//!
//! `SWIM_SEED=FIRST+COUNT cargo test --test clusters delivery::` searches other histories.

mod model;
mod order;

use core::time::Duration;
use std::collections::BTreeSet;

use swim_extras_sim::{Layers, MessageEventKind, Messaging, MessagingConfigFn};
use swim_messages::{HeapMemory, MessagesConfig, PayloadKind, SendError};
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
use swim_protocol::internals::Rng;
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Instant, Lifecycle, NodeId};
use swim_sim::{CheckLevel, Cluster, EpochSource, Link, Scenario, storage, test_rng_seeds};

use model::{Model, RETENTION};
use order::Order;

const SECOND: Duration = Duration::from_secs(1);
/// The lengths of faults, in milliseconds. Ten minutes is also how long a tombstone is kept.
const FAULT_MILLIS: [u64; 10] =
    [300, 2_000, 3_000, 8_000, 20_000, 60_000, 110_000, 200_000, 700_000, 3_600_000];
const OPERATIONS: usize = 25;
/// More than the logs of a device.
const MANY_JOBS: usize = 18;
const MAX_EXTRA_MINUTES: usize = 20;

#[test]
fn a_broadcast_is_delivered_once_or_reported_as_missed_in_any_history() {
    let (mut failed, mut checked_requests) = (Vec::new(), 0);
    let seeds = test_rng_seeds(0..60);
    for seed in seeds.clone() {
        let mut history = History::new(seed);
        if let Err(violation) = history.run() {
            println!("seed {seed}: {violation}\n{}\n", history.timeline.join("\n"));
            failed.push(seed);
        }
        checked_requests += history.checked_requests;
    }
    assert!(failed.is_empty(), "replay one of {failed:?} with SWIM_SEED");
    assert!(checked_requests >= seeds.count() / 50, "clusters are too rarely healthy");
    println!("{checked_requests} requests had to get a response");
}

#[test]
fn a_member_that_asked_for_the_time_before_its_peer_delivered_a_broadcast_catches_up() -> Outcome {
    let seeds = [2_495_017_268, 2_495_020_455, 2_495_020_724, 2_495_021_826];
    seeds.into_iter().try_for_each(|seed| History::new(seed).run())
}

#[test]
fn a_later_process_does_not_await_old_broadcasts_that_a_resumed_sender_announces() -> Outcome {
    History::new(2_495_021_144).run()
}

#[test]
fn a_resumed_relay_with_a_drifted_clock_causes_no_second_delivery() -> Outcome {
    History::new(771_628_030).run()
}

type Outcome = Result<(), String>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Memory {
    Heap,
    /// Every second member has the fixed memory of a device.
    Fixed,
    /// Every second member has three logs.
    FewLogs,
}

struct History {
    cluster: Cluster,
    model: Model,
    order: Order,
    rng: Rng,
    memory: Memory,
    /// How many of [`FAULT_MILLIS`] this history uses. Without long faults, more of them overlap.
    fault_lengths: usize,
    /// The groups that are cut off, and until when.
    partitions: Vec<(Vec<usize>, Instant)>,
    /// When the last suspension or partition ends.
    faults_end_at: Instant,
    /// From when on all listed members should be running.
    stable_at: Instant,
    checked_requests: usize,
    timeline: Vec<String>,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let memory = [Memory::Heap, Memory::Heap, Memory::Fixed, Memory::FewLogs][rng.below(4)];
        let loss = [0, 0, 20, 150][rng.below(4)];
        let max_latency = Duration::from_millis([2, 2, 2, 120][rng.below(4)]);
        let link = Link { duplication_permille: loss, max_latency, ..Link::lan().with_loss(loss) };
        let mut model = Model::default();
        model.max_delay = max_latency;
        let keys: fn(usize) -> _ = |_| (KeyRing::new(Key::new([7; 32])), EncryptionMode::Require);
        let scenario = Scenario {
            link,
            keys: (rng.below(4) == 0).then_some(keys),
            epochs: EpochSource::Increasing,
            max_drift_ppm: 200,
            checks: CheckLevel::Light,
            false_deaths_forbidden: false,
            ..Scenario::new("delivery", seed, storage::server(64, 0))
        };
        let config: MessagingConfigFn = match memory {
            Memory::FewLogs => |node| {
                let max_logs = if node % 2 == 1 { 3 } else { 1_000 };
                (MessagesConfig::lan(), HeapMemory::default().with_max_logs(max_logs))
            },
            _ => |_| (MessagesConfig::lan(), HeapMemory::default()),
        };
        let timeline = vec![format!("{memory:?} memory, loss of {loss} permille, {max_latency:?}")];
        Self {
            cluster: Layers::default().with_messaging(config).cluster(scenario),
            model,
            order: Order::default(),
            fault_lengths: [4, 5, 6, 7, 7, 8, 8, 9, 10][rng.below(9)],
            rng,
            memory,
            partitions: Vec::new(),
            faults_end_at: Instant::ZERO,
            stable_at: Instant::ZERO,
            checked_requests: 0,
            timeline,
        }
    }

    fn run(&mut self) -> Outcome {
        for _ in 0..2 + self.rng.below(5) {
            let id = self.cluster.random_id();
            self.add_member(id);
        }
        self.wait(3 * SECOND)?;
        for _ in 0..OPERATIONS {
            self.random_operation()?;
            let pause = [0, 0, 5, 300, 4_000, 30_000][self.rng.below(6)];
            self.wait(Duration::from_millis(pause))?;
            self.record_lone_members();
        }
        let members = self.settle(3 * RETENTION)?;
        self.check_clocks_caught_up(&members)?;
        // An idle log that only one member has kept is found by anti-entropy alone, which asks one
        // random member a minute.
        for _ in 0..MAX_EXTRA_MINUTES {
            if self.model.check_accounted_for(&members).is_err() {
                self.narrate("a report is still missing".to_owned());
                self.wait(60 * SECOND)?;
            }
        }
        self.model.check_accounted_for(&members)
    }

    fn random_operation(&mut self) -> Outcome {
        let Some(node) = self.random_member() else { return self.end_faults() };
        match self.rng.below(20) {
            0..6 => self.broadcast(node)?,
            6 | 7 => self.request_from_all(node)?,
            8..11 => self.restart(node)?,
            11 | 12 => self.run_job()?,
            13 if self.rng.below(4) == 0 => (0..MANY_JOBS).try_for_each(|_| self.run_job())?,
            13 => self.replace(node),
            14 | 15 => self.suspend(node),
            16..19 => self.cut_off(node),
            _ => self.check_prompt_delivery()?,
        }
        Ok(())
    }
}

/// Messages.
impl History {
    fn broadcast(&mut self, node: usize) -> Outcome {
        let max_len = if self.has_small_memory(node) { 100 } else { usize::MAX };
        let len = [8, 8, 50, 200, 5_000, 100_000][self.rng.below(6)].min(max_len);
        let message = self.model.new_message(len);
        if let Ok(time) = self.cluster.broadcast(node, &message) {
            let number = self.model.record_broadcast(node, &message, self.cluster.now());
            self.narrate(format!("{node} broadcasts #{number}, {len} bytes"));
            self.order.check_broadcast(node, &message, time)?;
        }
        Ok(())
    }

    /// Checks that every member's next broadcast would supersede all that any of them has seen.
    fn check_clocks_caught_up(&mut self, members: &[usize]) -> Outcome {
        let latest = members.iter().map(|&node| self.order.seen_by(node)).max().unwrap_or(0);
        for &node in members {
            let clock = self.cluster.with_messaging_layer(node, |it, cx, _| it.fetched_time(cx));
            let clock = clock.ok_or_else(|| format!("{node} has not fetched the time"))?;
            self.order.check_clock(node, clock, latest)?;
        }
        Ok(())
    }

    /// Sends a request to every listed member. In a healthy cluster, all of them must respond.
    fn request_from_all(&mut self, node: usize) -> Outcome {
        self.narrate(format!("{node} sends requests"));
        let members = self.cluster.node(node).into_iter().flat_map(|it| it.members().skip(1));
        let listed: Vec<_> = members.filter(|it| it.status.is_live()).map(|it| it.id).collect();
        let mut requests = Vec::new();
        for id in listed {
            let request = self.model.new_message(16);
            if self.send(node, id, PayloadKind::Query, &request)? {
                requests.push(self.model.record_request(&request));
            }
        }
        let is_healthy = self.memory == Memory::Heap
            && self.cluster.network.link.loss_permille == 0
            && (self.stable_at == Instant::ZERO
                || self.cluster.now() > self.stable_at.saturating_add(60 * SECOND));
        if is_healthy {
            self.wait(SECOND + 20 * self.model.max_delay)?;
            self.checked_requests += requests.len();
            requests.into_iter().try_for_each(|request| self.model.check_responded(request))?;
        }
        Ok(())
    }

    /// Returns whether there was capacity for the message. Any other error is a violation.
    fn send(
        &mut self,
        node: usize,
        to: NodeId,
        kind: PayloadKind,
        message: &[u8],
    ) -> Result<bool, String> {
        let sent = self.cluster.with_messaging_layer(node, |layer, members, now| {
            layer.send_to(members, to, (kind, message), 10 * SECOND, now)
        });
        match sent {
            Ok(_) => Ok(true),
            Err(SendError::TooManyOpen) => Ok(false),
            Err(error) => Err(format!("{node} cannot send a {kind:?} to {to:?}: {error}")),
        }
    }

    /// A layer that reported every message as missed would keep the guarantee, but fail here.
    fn check_prompt_delivery(&mut self) -> Outcome {
        let members = self.settle(45 * SECOND)?;
        self.check_clocks_caught_up(&members)?;
        if self.memory != Memory::Heap || self.cluster.network.link.loss_permille > 20 {
            return Ok(());
        }
        self.model.check_recent_delivered(&members, self.cluster.now())
    }

    /// Passes a node's events to the model, and responds to its requests.
    fn read_events(&mut self, node: usize) -> Outcome {
        for event in self.cluster.take_message_events(node) {
            if let MessageEventKind::Missed(bytes) = event.kind {
                self.narrate(format!("  {node} misses {bytes:?} of {:?}", event.from));
            }
            self.order.check_event(node, event)?;
            let response = self.model.record_event(node, event)?;
            if let Some(response) = response.filter(|_| self.cluster.is_responsive(node)) {
                self.send(node, event.from, PayloadKind::Response, &response)?;
            }
        }
        Ok(())
    }
}

/// Members and faults.
impl History {
    fn add_member(&mut self, id: NodeId) -> usize {
        let is_device = self.memory == Memory::Fixed && self.cluster.len() % 2 == 1;
        let storage = if is_device { storage::embedded(64, 0) } else { storage::server(64, 0) };
        let seed = self.random_member();
        let node = self.cluster.add_node_with_storage(id, storage);
        self.on_start(node, seed);
        node
    }

    fn on_start(&mut self, node: usize, seed: Option<usize>) {
        let id = self.cluster.id(node);
        self.narrate(format!("{node} starts as {id:?} with seed {seed:?}"));
        self.order.record_start(node);
        self.model.record_start(node, id, self.has_small_memory(node), self.cluster.now());
        if self.partitions.iter().any(|(group, _)| group.contains(&node)) {
            self.model.record_fault(node, self.stable_at, true);
        }
        if let Some(seed) = seed {
            self.cluster.join(node, seed);
        }
    }

    fn stop(&mut self, node: usize) -> Outcome {
        let leaves = self.rng.below(2) == 0;
        self.narrate(format!("{node} {}", if leaves { "leaves" } else { "crashes" }));
        if leaves {
            self.cluster.leave(node);
            let millis = [700, 3_000][self.rng.below(2)];
            self.wait(Duration::from_millis(millis))?;
        }
        self.read_events(node)?;
        self.cluster.crash_host(node);
        Ok(())
    }

    fn restart(&mut self, node: usize) -> Outcome {
        self.stop(node)?;
        let downtime = [0, 0, 500, 8_000][self.rng.below(4)];
        self.wait(Duration::from_millis(downtime))?;
        if self.rng.below(10) == 0 {
            self.narrate(format!("{node} keeps its generation"));
            self.cluster.repeat_generation(node);
        }
        let seed = self.random_member();
        self.cluster.restart(node);
        self.on_start(node, seed);
        if self.rng.below(4) == 0 {
            self.broadcast(node)?;
        }
        if self.wait_synchronized(node)? { self.request_from_all(node) } else { Ok(()) }
    }

    /// Runs a member that joins, broadcasts and stops.
    fn run_job(&mut self) -> Outcome {
        let id = self.cluster.random_id();
        let node = self.add_member(id);
        if self.wait_synchronized(node)? {
            self.broadcast(node)?;
        }
        let millis = [0, 2, 50][self.rng.below(3)];
        self.wait(Duration::from_millis(millis))?;
        self.stop(node)?;
        self.stable_at = self.stable_at.max(self.cluster.now());
        Ok(())
    }

    /// Starts a second process for a member that is suspended meanwhile.
    fn replace(&mut self, node: usize) {
        self.suspend(node);
        let successor = self.add_member(self.cluster.id(node));
        // Either process may lose the ID, and be out of reach from then on.
        for process in [node, successor] {
            self.model.record_fault(process, Instant::MAX, true);
        }
        self.stable_at = Instant::MAX;
    }

    fn suspend(&mut self, node: usize) {
        let (duration, until) = self.draw_fault();
        self.narrate(format!("{node} is suspended for {duration:?}"));
        self.model.record_fault(node, until, false);
        self.cluster.freeze(node, duration);
    }

    /// Cuts off a member, alone or with some others, in which case a job may start on its side.
    fn cut_off(&mut self, node: usize) {
        let (duration, until) = self.draw_fault();
        let mut group = vec![node];
        if self.rng.below(3) == 0 {
            let next = self.cluster.len();
            group.extend((0..=next).filter(|&other| other != node && self.rng.below(2) == 0));
        }
        self.narrate(format!("{group:?} are cut off for {duration:?}"));
        match group.len() {
            1 => self.model.record_fault(node, until, false),
            _ => (0..self.cluster.len()).for_each(|it| self.model.record_fault(it, until, true)),
        }
        self.partitions.push((group, until));
        self.apply_partitions();
    }

    /// A process whose seed has stopped, that has lost its ID or that has no peers left is cut
    /// off too.
    fn record_lone_members(&mut self) {
        for node in 0..self.cluster.len() {
            if self.cluster.node(node).is_some_and(|it| it.is_alone()) {
                self.model.record_fault(node, self.cluster.now(), true);
            }
        }
    }

    fn draw_fault(&mut self) -> (Duration, Instant) {
        let duration = Duration::from_millis(FAULT_MILLIS[self.rng.below(self.fault_lengths)]);
        let until = self.cluster.now().saturating_add(duration);
        self.stable_at = self.stable_at.max(until);
        self.faults_end_at = self.faults_end_at.max(until);
        (duration, until)
    }

    fn apply_partitions(&mut self) {
        let groups: Vec<_> = self.partitions.iter().map(|(group, _)| &group[..]).collect();
        self.cluster.network.partition(&groups);
    }

    /// Runs without faults for `duration`, and returns the processes that were members both before
    /// and after it. An ID with several copies can still change hands in that time.
    fn settle(&mut self, duration: Duration) -> Result<Vec<usize>, String> {
        self.end_faults()?;
        let before: Vec<_> = self.cluster.live_nodes().collect();
        self.wait(duration)?;
        Ok(self.cluster.live_nodes().filter(|node| before.contains(node)).collect())
    }

    /// Waits for all faults to end, and for the members to become one cluster.
    fn end_faults(&mut self) -> Outcome {
        while self.cluster.now() < self.faults_end_at {
            let rest = self.faults_end_at.saturating_duration_since(self.cluster.now());
            self.wait(rest.min(10 * SECOND))?;
            self.record_lone_members();
        }
        self.narrate("all faults have ended".to_owned());
        for _ in 0..120 {
            self.wait(SECOND)?;
            let members: Vec<_> = self.cluster.live_nodes().collect();
            let ids: BTreeSet<_> = members.iter().map(|&node| self.cluster.id(node)).collect();
            if ids.len() == members.len() && self.cluster.all_see_the_truth() {
                return Ok(());
            }
            // The seed of a process may have stopped before it joined.
            for &node in &members {
                let seed = members[self.rng.below(members.len())];
                if seed != node {
                    self.cluster.join(node, seed);
                }
            }
        }
        Err("the members do not find each other".to_owned())
    }

    fn wait_synchronized(&mut self, node: usize) -> Result<bool, String> {
        for _ in 0..2_000 {
            if self.cluster.node(node).is_some_and(|it| {
                it.is_synchronized() && it.lifecycle() == Lifecycle::Alive && !it.is_leave_pending()
            }) {
                return Ok(true);
            }
            self.wait(Duration::from_millis(1))?;
        }
        self.stable_at = self.stable_at.max(self.cluster.now());
        Ok(false)
    }

    fn wait(&mut self, duration: Duration) -> Outcome {
        let end = self.cluster.now().saturating_add(duration);
        loop {
            let until = self.partitions.iter().map(|(_, until)| *until).fold(end, Instant::min);
            while let Some(node) = self.cluster.step(until).map_err(|it| it.to_string())? {
                self.read_events(node)?;
            }
            self.partitions.retain(|(_, heals_at)| *heals_at > until);
            self.apply_partitions();
            if until == end {
                return Ok(());
            }
        }
    }

    fn random_member(&mut self) -> Option<usize> {
        let members = self.cluster.live_nodes().filter(|&node| self.cluster.is_responsive(node));
        let members: Vec<_> = members.collect();
        members.get(self.rng.below(members.len().max(1))).copied()
    }

    fn has_small_memory(&self, node: usize) -> bool {
        self.memory != Memory::Heap && node % 2 == 1
    }

    fn narrate(&mut self, step: String) {
        let time = self.cluster.now().saturating_duration_since(Instant::ZERO);
        self.timeline.push(format!("{:9.3} s  {step}", time.as_secs_f64()));
    }
}
