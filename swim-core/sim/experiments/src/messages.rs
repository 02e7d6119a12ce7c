//! `swim-sim messages`: the time until messages and states arrive, and their traffic.

use core::time::Duration;

use swim_messages::{Server, Settings, Stats};
use swim_protocol::Instant;
use swim_protocol::internals::Rng;
use swim_sim::{Delivered, Deliveries, Failure, HEADERS_LEN, Line, Link, Load, Scenario};

use crate::options::Defaults;
use crate::reading::Reading;
use crate::stage::Stage;
use crate::{Experiment, Trial};

/// Separates the random origins of messages from the random numbers of the cluster.
const STREAM: u64 = 0xe0e0_0002;
/// The time between two messages that are sent steadily.
const INTERVAL: Duration = Duration::from_millis(100);
/// The length of each of these messages.
const LEN: usize = 256;
const STEADY: u32 = 200;
const BURST: u32 = 1_000;
const BURST_LEN: usize = 100;
const LARGE_LEN: usize = 1 << 20;
/// Messages during the partition: 60 s.
const CUT: u32 = 600;
const RESTARTS: usize = 20;
/// Messages between a crash and the return: 5 s.
const RESTART: u32 = 50;
/// The time for late deliveries.
const WAIT: Duration = Duration::from_secs(60);

/// Messages to all members: the time until all have them, losses and traffic.
///
/// Packets take 0.25 to 0.75 ms. Lines have 1 Gbit/s, and a node reads a packet in 5 us and drops
/// packets while 256 are waiting. Bytes include 28 for IP and UDP in each packet, and exclude the
/// traffic of membership.
#[derive(clap::Args)]
pub struct Messages {
    /// What is sent, and what happens meanwhile.
    #[arg(long, value_enum, default_value_t = Event::Steady)]
    event: Event,
}

/// What is sent, and what happens to the cluster meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Event {
    /// 256 bytes, 10 times a second for 20 s, from random members.
    Steady,
    /// 1 000 messages of 100 bytes at once from one member.
    Burst,
    /// 1 000 messages of 100 bytes at once from random members.
    Bursts,
    /// 1 MiB from one member.
    Large,
    /// Steady messages during a partition into halves for 60 s.
    Cut,
    /// Steady messages while every 5 s a member crashes and the one before returns.
    Restarts,
}

impl Experiment for Messages {
    fn defaults(&self) -> Defaults {
        Defaults { nodes: 100, seeds: 10, ..Defaults::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        // Membership has traffic of its own. A second cluster, to which the same happens without
        // any message, shows how much.
        let mut silent = Sending::new(trial, true)?;
        silent.play(self.event, trial.seed)?;
        let mut sending = Sending::new(trial, false)?;
        let end = sending.play(self.event, trial.seed)?;
        let readings = sending.readings(silent.sent(), end);
        Ok(sending.stage.finish(readings))
    }
}

/// A converged cluster whose members send messages.
struct Sending {
    stage: Stage,
    deliveries: Deliveries,
    is_silent: bool,
    /// The length of all messages.
    bytes: u64,
    /// The traffic before the first message.
    before: Vec<Load>,
    /// Bytes of messages that each member has sent in former processes.
    bodies_sent: Vec<u64>,
    /// Bytes of messages that arrived again.
    duplicate_bytes: u64,
}

impl Sending {
    fn new(trial: &Trial, is_silent: bool) -> Result<Self, Failure> {
        let (latency_min, latency_max) = (Duration::from_micros(250), Duration::from_micros(750));
        let scenario = trial.scenario(Link { latency_min, latency_max, ..Link::lan() });
        let messaging: fn(usize) -> _ = |_| (Settings::lan(), Server::default());
        let mut stage = Stage::empty(trial, Scenario { messaging: Some(messaging), ..scenario });
        stage.cluster.network.limit_lines(Line::gigabit());
        (0..trial.nodes).for_each(|_| _ = stage.add());
        stage.settle(trial)?;
        Ok(Self {
            before: (0..trial.nodes).map(|node| stage.cluster.load(node)).collect(),
            stage,
            deliveries: Deliveries::default(),
            is_silent,
            bytes: 0,
            bodies_sent: vec![0; trial.nodes],
            duplicate_bytes: 0,
        })
    }

    /// Returns when the event was over.
    fn play(&mut self, event: Event, seed: u64) -> Result<Instant, Failure> {
        let (count, mut rng) = (self.before.len(), Rng::new(seed ^ STREAM));
        match event {
            Event::Steady => self.send_steadily(STEADY, || rng.below(count))?,
            Event::Burst => (0..BURST).for_each(|_| self.broadcast(0, BURST_LEN)),
            Event::Bursts => (0..BURST).for_each(|_| self.broadcast(rng.below(count), BURST_LEN)),
            Event::Large => self.broadcast(0, LARGE_LEN),
            Event::Cut => {
                let half: Vec<_> = (0..count / 2).collect();
                self.stage.cluster.network.partition(&[&half]);
                self.send_steadily(CUT, || rng.below(count))?;
                self.stage.cluster.network.heal();
            }
            Event::Restarts => {
                for node in (1..count).take(RESTARTS) {
                    self.keep_counters(node);
                    self.stage.disturb_one(node);
                    self.stage.cluster.crash(node);
                    let origin = || (node + 1 + rng.below(count - 1)) % count;
                    self.send_steadily(RESTART, origin)?;
                    self.stage.cluster.restart(node);
                    self.deliveries.note_start(node, self.stage.now());
                    self.stage.cluster.join(node, 0);
                }
            }
        }
        let end = self.stage.now();
        self.stage.run_for(WAIT)?;
        (0..count).for_each(|node| self.keep_counters(node));
        Ok(end)
    }

    fn send_steadily(
        &mut self,
        messages: u32,
        mut origin: impl FnMut() -> usize,
    ) -> Result<(), Failure> {
        for _ in 0..messages {
            self.broadcast(origin(), LEN);
            self.stage.run_for(INTERVAL)?;
        }
        Ok(())
    }

    fn broadcast(&mut self, origin: usize, len: usize) {
        if !self.is_silent {
            let accepted = self.deliveries.broadcast(&mut self.stage.cluster, origin, len);
            accepted.expect("logs have room for all messages");
            self.bytes += len as u64;
        }
    }

    /// Keeps the counters of a process.
    fn keep_counters(&mut self, node: usize) {
        let stats = self.stage.cluster.messages(node).map(|messages| *messages.stats());
        let Stats { bytes_sent, duplicate_bytes, .. } = stats.unwrap_or_default();
        self.bodies_sent[node] += bytes_sent;
        self.duplicate_bytes += duplicate_bytes;
    }

    /// What all members have sent.
    fn sent(&self) -> Load {
        let loads = self.before.iter().enumerate();
        let loads = loads.map(|(node, before)| self.stage.cluster.load(node).since(*before));
        loads.fold(Load::default(), Load::plus)
    }

    /// `besides` was sent for other purposes.
    fn readings(&mut self, besides: Load, end: Instant) -> Vec<Reading> {
        let delivered = self.deliveries.evaluate(&mut self.stage.cluster);
        let (sent, members) = (self.sent(), self.before.len() as u64);
        let (messages, others) = (self.deliveries.len() as u64, members - 1);
        let packets = sent.packets_out as f64 - besides.packets_out as f64;
        let bytes = sent.bytes_out as f64 - besides.bytes_out as f64 + packets * HEADERS_LEN as f64;
        let missing = delivered.missing as f64 / (messages * others) as f64;
        let again = self.duplicate_bytes as f64 / (self.bytes * others) as f64;
        let busiest = self.bodies_sent.iter().max().copied().unwrap_or_default();
        let all = (delivered.missing == 0).then(|| delivered.last.since(end));
        vec![
            Reading::time("all have a message, median", time(&delivered, 0.5)),
            Reading::time("all have a message, slowest", time(&delivered, 1.0)),
            Reading::time("all have everything after the event", all),
            Reading::share("deliveries missing", delivered.missing, messages * others),
            Reading::mean("bytes per member and message", bytes / (messages * members) as f64),
            Reading::mean("copies received", 1.0 - missing + again),
            Reading::mean("copies from the busiest member", busiest as f64 / self.bytes as f64),
        ]
    }
}

/// `None`: a member never had it.
fn time(delivered: &Delivered, share: f64) -> Option<Duration> {
    Some(delivered.quantile(share)).filter(|time| *time < Duration::MAX)
}
