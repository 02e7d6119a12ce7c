//! Replays a trace from its beginning to its end.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io::Read;
use std::str::FromStr;

use serde::Serialize;
use swim_protocol::storage::Growable;
use swim_protocol::{Address, Instant};
use swim_tokio::{Event, NodeId, swim_protocol};
use swim_trace::{Counts, Entry, Outcome, Reader, Replay, ReplayError, ReplayOptions};

use super::directory::Directory;
use crate::failure::Failure;

/// An address that can be printed and parsed.
pub trait Place: Address + Display + FromStr {}

impl<A: Address + Display + FromStr> Place for A {}

/// A trace whose replay was identical.
pub struct Recorded<A> {
    pub counts: Counts,
    pub directory: Directory<A>,
    /// The number of events of each kind, by member.
    pub events: BTreeMap<NodeId, BTreeMap<&'static str, u64>>,
    end: End,
}

/// How a trace ends.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    Whole,
    /// Within an entry.
    Cut,
    /// At its maximum length.
    Full,
}

impl<A: Place> Recorded<A> {
    /// Replays the trace, and collects events and members.
    ///
    /// # Errors
    ///
    /// A packet or an event differs, or the trace cannot be read.
    pub fn of(
        reader: Reader<impl Read>,
        options: ReplayOptions<A, Growable>,
    ) -> Result<Self, Failure> {
        let mut directory = Directory::default();
        let mut events = BTreeMap::<_, BTreeMap<_, _>>::new();
        let (counts, end) = replay_all(reader, options, |replay, entry, event| {
            if let Some((event, id)) = event.and_then(|event| Some((event, event.member()?))) {
                *events.entry(id).or_default().entry(name(&event)).or_default() += 1;
                directory.note(replay, entry.node(), id);
            }
            directory.note_node(replay, entry.node());
            Ok(())
        })?;
        Ok(Self { counts, directory, events, end })
    }

    /// The totals.
    pub fn text(&self, json: bool) -> String {
        let Counts { inputs, packets, bytes, events, .. } = self.counts;
        let (nodes, end) = (self.directory.nodes(), self.end);
        if json {
            let all = Identical { inputs, packets, bytes, events, nodes, identical: true, end };
            // Numbers can be written as JSON.
            return serde_json::to_string(&all).unwrap_or_default();
        }
        let nodes = if nodes == 1 { "1 node".into() } else { format!("{nodes} nodes") };
        let totals = format!("{inputs} inputs, {packets} packets, identical");
        format!("{totals}\n{nodes}, {bytes} bytes sent, {events} events{end}")
    }
}

#[derive(Serialize)]
struct Identical {
    inputs: u64,
    packets: u64,
    bytes: u64,
    events: u64,
    nodes: usize,
    identical: bool,
    end: End,
}

impl Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Whole => "",
            Self::Cut => "; the trace ends within an entry, because its process was killed",
            Self::Full => "; the trace reached its maximum length",
        })
    }
}

/// Replays a trace to its end, and calls `look` after each entry, with the event that it contains.
///
/// # Errors
///
/// A packet or an event differs, or the trace cannot be read, or `look` fails.
pub fn replay_all<A: Place>(
    mut reader: Reader<impl Read>,
    options: ReplayOptions<A, Growable>,
    mut look: impl FnMut(
        &mut Replay<A, Growable>,
        &Entry<'_, A>,
        Option<Event<A>>,
    ) -> Result<(), Failure>,
) -> Result<(Counts, End), Failure> {
    let (mut replay, mut end) = (Replay::new(options), End::Whole);
    loop {
        let number = reader.entries() + 1;
        let entry = reader.next::<A>().map_err(|error| {
            Failure::Runtime(format!("cannot read the rest of the trace: {error}"))
        })?;
        let Some(entry) = entry else { break };
        let event = match replay.step(&entry) {
            Ok(Outcome::Event(event)) => Some(event),
            Ok(outcome) => {
                if outcome == Outcome::Full {
                    end = End::Full;
                }
                None
            }
            Err(error) => return Err(different(&replay, &entry, number, &error)),
        };
        look(&mut replay, &entry, event)?;
    }
    if reader.is_cut() {
        end = End::Cut;
    }
    Ok((replay.counts(), end))
}

/// Seconds since the start of the trace.
pub fn seconds(at: Instant) -> f64 {
    at.since(Instant::ZERO).as_secs_f64()
}

fn different<A: Place>(
    replay: &Replay<A, Growable>,
    entry: &Entry<'_, A>,
    number: u64,
    error: &ReplayError<A>,
) -> Failure {
    let (at, node) = (seconds(replay.time_of(entry)), entry.node());
    let (input, inputs) = (replay.last_input(), replay.counts().inputs);
    Failure::Runtime(format!(
        "entry {number}, node {node} at {at:.6} s, after input {inputs} ({input}): {error}"
    ))
}

/// A short name of an event.
pub const fn name<A>(event: &Event<A>) -> &'static str {
    match event {
        Event::MemberJoined(_) => "joined",
        Event::MemberSuspected(_) => "suspected",
        Event::MemberRecovered(_) => "recovered",
        Event::MemberDead(_) => "dead",
        Event::MemberLeft(_) => "left",
        Event::MemberRestarted(_) => "restarted",
        Event::MemberUpdated(_) => "updated",
        Event::MemberForgotten(_) => "forgotten",
        Event::Joined { .. } => "admitted",
        _ => "other",
    }
}
