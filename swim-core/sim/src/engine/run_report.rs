//! Records a simulation run: counters, a hash of all packets and events, and what happened last.

use core::fmt;
use core::ops::Range;
use std::collections::VecDeque;

use swim_protocol::{Event, Instant, NodeId};

use super::failure::{LoggedEvent, LoggedPacket, seconds};
use crate::scenario::SimAddress;

/// Maximum number of stored events. Excess events are only counted.
const MAX_EVENTS: usize = 1 << 20;
/// How many of the last events are kept for a failure, and how many of the last packets.
const MAX_LOGGED: usize = 4_096;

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
        write!(f, "seed {seed}, {} s, trace {trace_hash:016x}: ", seconds(*at))?;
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

/// Returns the seeds that a test should run. The `SWIM_SEED` environment variable overrides
/// `default` with one seed (`7`), a range (`1..100`), or a first seed and a count (`500+100`).
pub fn test_rng_seeds(default: Range<u64>) -> Range<u64> {
    std::env::var("SWIM_SEED").ok().and_then(|text| parse_seeds(&text)).unwrap_or(default)
}

fn parse_seeds(text: &str) -> Option<Range<u64>> {
    if let Some((first, end)) = text.split_once("..") {
        return Some(first.parse().ok()?..end.parse().ok()?);
    }
    let (first, count) = text.split_once('+').unwrap_or((text, "1"));
    let first: u64 = first.parse().ok()?;
    Some(first..first.saturating_add(count.parse().ok()?))
}

/// Records the counters, trace hash, events and last packets of a run.
#[derive(Debug, Default)]
pub(crate) struct RunRecorder {
    pub counts: RunCounters,
    pub events: Vec<NodeEvent>,
    hash: TraceHasher,
    /// The operations and phases of the run.
    pub timeline: Vec<(Instant, String)>,
    pub last_events: VecDeque<(Instant, usize, LoggedEvent)>,
    pub last_packets: VecDeque<(Instant, usize, LoggedPacket)>,
}

impl RunRecorder {
    /// Stores what has happened to the process of `node`, to show it if the run fails.
    pub fn log_process(&mut self, at: Instant, node: usize, what: &'static str) {
        log(&mut self.last_events, (at, node, LoggedEvent::Process(what)));
    }

    /// Stores a packet of `node`, to show it if the run fails.
    pub fn log_packet(&mut self, at: Instant, node: usize, packet: LoggedPacket) {
        log(&mut self.last_packets, (at, node, packet));
    }

    /// Records a packet sent by `node`.
    pub fn record_packet(&mut self, at: Instant, node: usize, to: SimAddress, bytes: &[u8]) {
        self.counts.sent += 1;
        self.counts.bytes_sent += bytes.len() as u64;
        self.hash.write_u64(at.as_micros());
        self.hash.write_u64(node as u64);
        self.hash.write_u64(to.ip().to_bits().into());
        self.hash.write_bytes(bytes);
    }

    /// Records an event reported by `node`.
    pub fn record_event(&mut self, at: Instant, node: usize, event: Event<SimAddress>) {
        self.counts.events += 1;
        self.hash.write_u64(at.as_micros());
        self.hash.write_u64(node as u64);
        self.hash.write_bytes(&postcard::to_vec(&event).expect("events are always serializable"));
        self.counts.suspicions += u64::from(matches!(event, Event::MemberSuspected(_)));
        self.counts.deaths += u64::from(matches!(event, Event::MemberDead { .. }));
        if self.events.len() < MAX_EVENTS {
            self.events.push(NodeEvent { at, node, event });
        } else {
            self.counts.events_dropped += 1;
        }
        log(&mut self.last_events, (at, node, LoggedEvent::Reported(event)));
    }

    pub fn trace_hash(&self) -> u64 {
        self.hash.0
    }
}

fn log<T>(last: &mut VecDeque<T>, entry: T) {
    if last.len() == MAX_LOGGED {
        last.pop_front();
    }
    last.push_back(entry);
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
        assert_eq!(parse_seeds("0500+100"), Some(500..600));
        assert_eq!(["", "x", "1..", "..2"].map(parse_seeds), [None, None, None, None]);
    }
}
