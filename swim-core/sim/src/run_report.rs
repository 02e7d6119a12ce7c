//! Reporting on a simulation run: counters, a hash of all packets and events, and the command to
//! replay a failure.

use core::fmt;
use core::ops::Range;
use std::collections::VecDeque;

use swim_protocol::{Event, Instant, NodeId};

use super::oracle::Violation;
use super::scenario::SimAddress;

/// Maximum number of stored events. Excess events are only counted.
const MAX_EVENTS: usize = 1 << 20;
/// Maximum number of recent node inputs, outputs and faults that are kept for failure reports.
const MAX_STEPS: usize = 4_096;
/// Maximum number of logged steps (node inputs, outputs and faults) printed in a failure report.
/// These are the most recent steps of the failing node, or of all nodes if the failure is
/// cluster-wide.
const MAX_STEPS_SHOWN: usize = 40;

/// An event that a node reported, with its time and origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeEvent {
    /// The time since the start of the simulation.
    pub at: Instant,
    /// The index of the node.
    pub node: usize,
    /// The event.
    pub event: Event<SimAddress>,
}

impl NodeEvent {
    /// Returns whether the event reports the death of `member`, whatever its cause.
    pub fn is_death_of(&self, member: NodeId) -> bool {
        matches!(self.event, Event::MemberDead { id, .. } if id == member)
    }
}

/// One entry in the log of a run: an input to a node, an output from it, or a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoggedStep {
    /// The process started.
    Started,
    /// The process and its host crashed.
    Crashed,
    /// The process was killed, but its host stayed up.
    Killed,
    /// The process froze.
    Froze,
    /// The process resumed after a freeze.
    Resumed,
    /// The application called a method on the node.
    Command,
    /// A packet arrived.
    Received(SimAddress, usize),
    /// A packet sent to this address caused a "port unreachable" error.
    PortUnreachable(SimAddress),
    /// A timer fired.
    TimedOut,
    /// A packet was sent.
    Sent(SimAddress, usize),
    /// An event was polled.
    Reported(Event<SimAddress>),
}

/// Counters for an entire simulation run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunCounters {
    /// Inputs to nodes: packets, "port unreachable" errors, timeouts and commands.
    pub inputs: u64,
    /// Packets sent.
    pub sent: u64,
    /// Bytes sent.
    pub bytes_sent: u64,
    /// Packets delivered to nodes.
    pub delivered: u64,
    /// Packets that a node rejected.
    pub rejected: u64,
    /// Datagrams lost by a link.
    pub lost: u64,
    /// Datagrams that arrived twice.
    pub duplicated: u64,
    /// Packets dropped by a blocked link or a partition.
    pub blocked: u64,
    /// Packets sent to an address where no node was listening.
    pub undeliverable: u64,
    /// Packets that a host or firewall rejected with "port unreachable".
    pub port_unreachable: u64,
    /// Packets dropped because a process's receive queue was full.
    pub overflowed: u64,
    /// Events polled.
    pub events: u64,
    /// Events that reported a suspicion.
    pub suspicions: u64,
    /// Events that reported a death.
    pub deaths: u64,
    /// Events that were not stored because the event buffer was full.
    pub events_dropped: u64,
}

/// The network traffic of one node, across restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeTraffic {
    /// Packets sent.
    pub packets_out: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// Packets received.
    pub packets_in: u64,
    /// Bytes received.
    pub bytes_in: u64,
}

impl NodeTraffic {
    /// Returns the traffic since an `earlier` reading.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Self {
        Self {
            packets_out: self.packets_out - earlier.packets_out,
            bytes_out: self.bytes_out - earlier.bytes_out,
            packets_in: self.packets_in - earlier.packets_in,
            bytes_in: self.bytes_in - earlier.bytes_in,
        }
    }

    /// Returns the field-wise sum of `self` and `other`.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            packets_out: self.packets_out + other.packets_out,
            bytes_out: self.bytes_out + other.bytes_out,
            packets_in: self.packets_in + other.packets_in,
            bytes_in: self.bytes_in + other.bytes_in,
        }
    }

    /// Returns the field-wise maximum of `self` and `other`.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self {
            packets_out: self.packets_out.max(other.packets_out),
            bytes_out: self.bytes_out.max(other.bytes_out),
            packets_in: self.packets_in.max(other.packets_in),
            bytes_in: self.bytes_in.max(other.bytes_in),
        }
    }
}

/// The summary of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunSummary {
    /// The seed of the scenario.
    pub seed: u64,
    /// The elapsed simulation time.
    pub at: Instant,
    /// A hash of every packet and event so far.
    pub trace_hash: u64,
    /// All counters.
    pub counts: RunCounters,
    /// The number of times a healthy member was declared dead, counted once per incarnation.
    pub false_deaths: u64,
}

impl fmt::Display for RunSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, at, trace_hash, counts, false_deaths } = self;
        write!(f, "seed {seed}, {} s, trace {trace_hash:016x}: ", format_seconds(*at))?;
        write!(f, "{} inputs, {} packets, {} B; ", counts.inputs, counts.sent, counts.bytes_sent)?;
        write!(f, "{} suspicions, {} deaths reported, ", counts.suspicions, counts.deaths)?;
        write!(f, "{false_deaths} false; {} lost, {} blocked, ", counts.lost, counts.blocked)?;
        write!(
            f,
            "{} undeliverable, {} port unreachable, ",
            counts.undeliverable, counts.port_unreachable
        )?;
        write!(f, "{} overflowed", counts.overflowed)
    }
}

/// A failed simulation run. Both `Display` and `Debug` print the last steps and the replay command,
/// so a test can simply return this error.
#[derive(Clone)]
pub struct Failure {
    /// The violated invariant.
    pub violation: Violation,
    /// The index and ID of the failing node, or `None` for a cluster-wide violation.
    pub node: Option<(usize, NodeId)>,
    /// The summary of the run up to the failure.
    pub report: Box<RunSummary>,
    test: &'static str,
    steps: Vec<(Instant, usize, LoggedStep)>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { violation, node, report, test, steps } = self;
        write!(f, "at {} s", format_seconds(report.at))?;
        if let Some((node, id)) = node {
            write!(f, ", node {node} (id {id})")?;
        }
        writeln!(f, ": {violation}")?;
        writeln!(f, "{report}")?;
        writeln!(f, "the last steps:")?;
        for (at, node, step) in steps {
            writeln!(f, "  {} s  node {node}  {step:?}", format_seconds(*at))?;
        }
        let seed = report.seed;
        write!(f, "replay: SWIM_SEED={seed} cargo test {test}")
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Failure {}

/// Returns the seeds that a test should run. The `SWIM_SEED` environment variable, such as `7` or
/// `1..100`, overrides `default`.
pub fn test_rng_seeds(default: Range<u64>) -> Range<u64> {
    std::env::var("SWIM_SEED").ok().and_then(|text| parse_seeds(&text)).unwrap_or(default)
}

fn parse_seeds(text: &str) -> Option<Range<u64>> {
    match text.split_once("..") {
        Some((first, end)) => Some(first.parse().ok()?..end.parse().ok()?),
        None => text.parse().ok().map(|seed: u64| seed..seed.saturating_add(1)),
    }
}

/// Records the counters, trace hash, events and recent steps of a run.
#[derive(Debug, Default)]
pub(super) struct RunRecorder {
    pub counts: RunCounters,
    pub events: Vec<NodeEvent>,
    hash: TraceHasher,
    steps: VecDeque<(Instant, usize, LoggedStep)>,
}

impl RunRecorder {
    /// Stores `step` so that it can be shown if the run fails.
    pub fn log_step(&mut self, at: Instant, node: usize, step: LoggedStep) {
        if self.steps.len() == MAX_STEPS {
            self.steps.pop_front();
        }
        self.steps.push_back((at, node, step));
    }

    /// Records a packet sent by `node`.
    pub fn record_packet(&mut self, at: Instant, node: usize, to: SimAddress, bytes: &[u8]) {
        self.counts.sent += 1;
        self.counts.bytes_sent += bytes.len() as u64;
        self.hash.write_u64(at.as_micros());
        self.hash.write_u64(node as u64);
        self.hash.write_u64(to.ip().to_bits().into());
        self.hash.write_bytes(bytes);
        self.log_step(at, node, LoggedStep::Sent(to, bytes.len()));
    }

    /// Records an event reported by `node`.
    pub fn record_event(&mut self, at: Instant, node: usize, event: Event<SimAddress>) {
        self.counts.events += 1;
        self.hash.write_u64(at.as_micros());
        self.hash.write_u64(node as u64);
        self.hash
            .write_bytes(&postcard::to_stdvec(&event).expect("events are always serializable"));
        self.counts.suspicions += u64::from(matches!(event, Event::MemberSuspected(_)));
        self.counts.deaths += u64::from(matches!(event, Event::MemberDead { .. }));
        if self.events.len() < MAX_EVENTS {
            self.events.push(NodeEvent { at, node, event });
        } else {
            self.counts.events_dropped += 1;
        }
        self.log_step(at, node, LoggedStep::Reported(event));
    }

    pub fn trace_hash(&self) -> u64 {
        self.hash.0
    }

    pub fn build_failure(
        &self,
        violation: Violation,
        node: Option<(usize, NodeId)>,
        report: RunSummary,
        test: &'static str,
    ) -> Failure {
        let concerned =
            |step: &&(Instant, usize, LoggedStep)| node.is_none_or(|node| node.0 == step.1);
        let steps = self.steps.iter().rev().filter(concerned).take(MAX_STEPS_SHOWN);
        let mut steps: Vec<_> = steps.copied().collect();
        steps.reverse();
        Failure { violation, node, report: Box::new(report), test, steps }
    }
}

fn format_seconds(at: Instant) -> impl fmt::Display {
    let micros = at.as_micros();
    std::format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000)
}

/// An FNV-1a hash over 64-bit words, with a rotation that mixes in the upper bits.
#[derive(Clone, Copy, Debug)]
struct TraceHasher(u64);

impl Default for TraceHasher {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl TraceHasher {
    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(29);
    }

    fn write_bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        self.write_u64(u64::from_le_bytes(last));
        self.write_u64(bytes.len() as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(bytes: &[u8]) -> u64 {
        let mut hash = TraceHasher::default();
        hash.write_bytes(bytes);
        hash.0
    }

    #[test]
    fn the_trace_hash_depends_on_every_byte_and_its_position() {
        let bytes: Vec<u8> = (0..37).collect();
        for index in 0..bytes.len() {
            for bit in 0..8 {
                let mut other = bytes.clone();
                other[index] ^= 1 << bit;
                assert_ne!(hash(&bytes), hash(&other), "byte {index}, bit {bit}");
            }
        }
        assert_ne!(hash(b""), hash(b"\0"));
        assert_ne!(hash(b"12345678abcdefgh"), hash(b"abcdefgh12345678"));
    }

    #[test]
    fn seeds_are_given_as_one_or_as_a_range() {
        assert_eq!(parse_seeds("7"), Some(7..8));
        assert_eq!(parse_seeds("1..100"), Some(1..100));
        assert_eq!(["", "x", "1..", "..2"].map(parse_seeds), [None, None, None, None]);
    }

    #[test]
    fn a_failure_has_the_seed_the_time_and_the_replay_command() {
        let mut recorder = RunRecorder::default();
        recorder.log_step(Instant::from_millis(1_250), 3, LoggedStep::TimedOut);
        let at = Instant::from_millis(1_500);
        let (counts, trace_hash) = (recorder.counts, recorder.trace_hash());
        let report = RunSummary { seed: 42, at, trace_hash, counts, false_deaths: 0 };
        let node = Some((3, NodeId::new(0xab)));
        let failure = recorder.build_failure(Violation::TimerLoop, node, report, "a_test");
        let text = failure.to_string();
        for part in [
            "at 1.500000 s, node 3 (id ab): a timer keeps firing at the same instant",
            "1.250000 s  node 3  TimedOut",
            "replay: SWIM_SEED=42 cargo test a_test",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn a_failure_has_the_last_steps_of_its_node() {
        let mut recorder = RunRecorder::default();
        for second in 0..2 * MAX_STEPS {
            recorder.log_step(Instant::from_secs(second as u64), second % 2, LoggedStep::TimedOut);
        }
        assert_eq!(recorder.steps.len(), MAX_STEPS);
        let (at, trace_hash, counts) = (Instant::ZERO, 0, RunCounters::default());
        let report = RunSummary { seed: 42, at, trace_hash, counts, false_deaths: 0 };
        let node = Some((0, NodeId::new(5)));
        let failure = recorder.build_failure(Violation::TimerLoop, node, report, "a_test");
        assert_eq!(failure.steps.len(), MAX_STEPS_SHOWN);
        assert!(failure.steps.iter().all(|step| step.1 == 0));
        let last = failure.steps.last().map(|step| step.0);
        assert_eq!(last, Some(Instant::from_secs(2 * MAX_STEPS as u64 - 2)));
    }
}
