//! The benchmark workload, which is the same for every library.

use std::hint::black_box;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use swim_bench::ALLOCATOR;

use super::{Datagram, LibraryAdapter};

/// The number of updates in a full packet: as many as fit in 1,400 bytes in the least compact of
/// the three encodings.
const UPDATES_PER_PACKET: usize = 50;
/// The number of members that send pings, spread evenly over the table. The workload never updates
/// these members, so their pings change no state.
const SENDERS: usize = 16;
/// The maximum number of samples in one measurement round. A round also ends after [`ROUND_TIME`].
const MAX_ROUND_SAMPLES: u32 = 400;
const ROUND_TIME: Duration = Duration::from_millis(25);
/// The maximum number of pings sent to make the node empty its gossip queue by piggybacking updates
/// on its acks. Gossiping all queued updates takes far fewer.
const MAX_ACKS: usize = 1_000_000;

/// A benchmark case: one kind of input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BenchmarkCase {
    Ping,
    KnownUpdates,
    FreshUpdates,
    IdleGossip,
    Probe,
    Backlog,
}

impl BenchmarkCase {
    /// All cases. `Backlog` must come last, because it leaves updates queued.
    pub const ALL: [Self; 6] = [
        Self::Ping,
        Self::KnownUpdates,
        Self::FreshUpdates,
        Self::IdleGossip,
        Self::Probe,
        Self::Backlog,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Ping => "bare ping in, ack out",
            Self::KnownUpdates => "ping + 50 known updates, ack",
            Self::FreshUpdates => "ping + 50 fresh updates, ack",
            Self::IdleGossip => "gossip tick without updates",
            Self::Probe => "probe tick, ping out",
            Self::Backlog => "50 fresh, all members queued",
        }
    }

    /// Returns the number of back-to-back calls that are timed as one sample.
    fn calls_per_sample(self) -> u32 {
        match self {
            Self::Ping => 64,
            Self::KnownUpdates => 4,
            // There are four gossip ticks between two probes.
            Self::IdleGossip => 4,
            Self::FreshUpdates | Self::Probe | Self::Backlog => 1,
        }
    }
}

/// A node under test, with its pregenerated inputs.
pub struct LibraryBenchmark {
    peer: Box<dyn LibraryAdapter>,
    members: usize,
    pings: Vec<Datagram>,
    long_pings: Vec<Datagram>,
    known: Vec<Datagram>,
    fresh: Datagram,
    calls: usize,
    generator: UpdateGenerator,
}

impl LibraryBenchmark {
    pub fn new(peer: Box<dyn LibraryAdapter>, members: usize) -> Self {
        let senders = (0..SENDERS).map(|sender| sender * (members / SENDERS));
        let mut generator = UpdateGenerator::new(members);
        let mut known_from = |sender| {
            let known = generator.next_updates(UPDATES_PER_PACKET).into_iter();
            peer.build_ping_from(sender, &known.map(|(member, _)| (member, 0)).collect::<Vec<_>>())
        };
        let mut workload = Self {
            known: senders.clone().map(&mut known_from).collect(),
            pings: senders.clone().map(|sender| peer.build_ping_from(sender, &[])).collect(),
            long_pings: senders.map(|sender| peer.build_padded_ping_from(sender)).collect(),
            fresh: peer.build_ping_from(0, &[]),
            calls: 0,
            generator: UpdateGenerator::new(members),
            members,
            peer,
        };
        workload.drain_gossip_queue();
        workload
    }

    /// Prepares and warms up a case. Returns `None` if this library skips the case.
    pub fn warm_up_case(&mut self, case: BenchmarkCase) -> Option<Samples> {
        if case == BenchmarkCase::Backlog {
            if self.members > self.peer.max_members_for_backlog_case() {
                return None;
            }
            for _ in 0..self.members.div_ceil(UPDATES_PER_PACKET) {
                self.measure_sample(case);
            }
        }
        // Warm up, so that buffers reach their final size before anything is measured.
        self.run_round(case, &mut Samples::default());
        Some(Samples::default())
    }

    /// Runs one round of a case, and adds the measurements to `samples`.
    pub fn run_round(&mut self, case: BenchmarkCase, samples: &mut Samples) {
        let start = Instant::now();
        for _ in 0..MAX_ROUND_SAMPLES {
            let (time, allocations) = self.measure_sample(case);
            let calls = case.calls_per_sample();
            samples.nanos.push(time.as_nanos() as f64 / f64::from(calls));
            samples.calls += u64::from(calls);
            samples.allocations += allocations;
            if start.elapsed() > ROUND_TIME {
                break;
            }
        }
    }

    /// Times a few back-to-back calls. Returns the elapsed time and the number of allocations.
    fn measure_sample(&mut self, case: BenchmarkCase) -> (Duration, u64) {
        self.prepare_sample(case);
        let allocations = ALLOCATOR.allocations();
        let start = Instant::now();
        for _ in 0..case.calls_per_sample() {
            self.run_timed_call(case);
        }
        let time = start.elapsed().saturating_sub(clock_overhead());
        let allocations = ALLOCATOR.allocations() - allocations;
        self.simulate_cluster_response(case);
        (time, allocations)
    }

    fn prepare_sample(&mut self, case: BenchmarkCase) {
        match case {
            BenchmarkCase::Ping | BenchmarkCase::KnownUpdates => {}
            BenchmarkCase::FreshUpdates | BenchmarkCase::Backlog => {
                let updates = self.generator.next_updates(UPDATES_PER_PACKET);
                self.fresh = self.peer.build_ping_from(0, &updates);
            }
            BenchmarkCase::IdleGossip => {
                self.peer.advance_to_probe();
                self.peer.probe_tick();
                self.peer.ack_probe();
            }
            BenchmarkCase::Probe => self.peer.advance_to_probe(),
        }
    }

    fn run_timed_call(&mut self, case: BenchmarkCase) {
        self.calls += 1;
        match case {
            BenchmarkCase::Ping => self.peer.handle_datagram(&self.pings[self.calls % SENDERS]),
            BenchmarkCase::KnownUpdates => {
                self.peer.handle_datagram(&self.known[self.calls % SENDERS])
            }
            BenchmarkCase::FreshUpdates | BenchmarkCase::Backlog => {
                self.peer.handle_datagram(&self.fresh)
            }
            BenchmarkCase::IdleGossip => self.peer.gossip_tick(),
            BenchmarkCase::Probe => self.peer.probe_tick(),
        }
    }

    /// Simulates the cluster's reaction to the timed calls, for example by acking a probe. This
    /// step is not timed.
    fn simulate_cluster_response(&mut self, case: BenchmarkCase) {
        match case {
            BenchmarkCase::Ping
            | BenchmarkCase::KnownUpdates
            | BenchmarkCase::IdleGossip
            | BenchmarkCase::Backlog => {}
            BenchmarkCase::FreshUpdates => {
                assert!(self.peer.last_packet_had_updates(), "the fresh updates were not gossiped");
                self.drain_gossip_queue();
            }
            BenchmarkCase::Probe => self.peer.ack_probe(),
        }
    }

    fn drain_gossip_queue(&mut self) {
        for ping in self.long_pings.iter().cycle().take(MAX_ACKS) {
            self.peer.handle_datagram(ping);
            if !self.peer.last_packet_had_updates() {
                return;
            }
        }
        panic!("the update queue never drained");
    }
}

/// Generates membership updates for the benchmark, visiting members in an order that causes CPU
/// cache misses. Skips the members that send pings.
struct UpdateGenerator {
    position: usize,
    members: usize,
}

impl UpdateGenerator {
    fn new(members: usize) -> Self {
        Self { position: 0, members }
    }

    /// Returns the next `count` members, each with an incarnation that the node has not seen yet.
    fn next_updates(&mut self, count: usize) -> Vec<(usize, u16)> {
        let mut updates = Vec::with_capacity(count);
        while updates.len() < count {
            let (member, pass) = self.next_member();
            if !member.is_multiple_of(self.members / SENDERS) {
                updates.push((member, pass + 1));
            }
        }
        updates
    }

    fn next_member(&mut self) -> (usize, u16) {
        // The stride is prime, so that each pass visits every member exactly once.
        const STRIDE: usize = 1_299_709;
        let (pass, position) = (self.position / self.members, self.position % self.members);
        self.position += 1;
        (position * STRIDE % self.members, u16::try_from(pass).expect("the pass count fits in u16"))
    }
}

/// The measurements of one library in one case.
#[derive(Default)]
pub struct Samples {
    nanos: Vec<f64>,
    calls: u64,
    pub allocations: u64,
}

impl Samples {
    pub fn median_nanos(&self) -> f64 {
        let mut nanos = self.nanos.clone();
        nanos.sort_by(f64::total_cmp);
        nanos[nanos.len() / 2]
    }

    pub fn allocations_per_call(&self) -> f64 {
        self.allocations as f64 / self.calls as f64
    }
}

/// Returns the time that it takes to read the clock. Some of the measured calls take no longer than
/// that.
fn clock_overhead() -> Duration {
    static COST: OnceLock<Duration> = OnceLock::new();
    *COST.get_or_init(|| {
        let mut costs: Vec<_> = (0..1_001).map(|_| black_box(Instant::now()).elapsed()).collect();
        costs.sort();
        costs[costs.len() / 2]
    })
}
