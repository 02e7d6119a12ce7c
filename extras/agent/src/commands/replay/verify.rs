//! Replays a trace from start to finish, and verifies that the output matches the recording.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io::Read;
use std::str::FromStr;

use serde::Serialize;
use swim_cluster::{Event, NodeId, swim_protocol};
use swim_protocol::storage::Growable;
use swim_protocol::{Address, Instant};
use swim_trace::{Entry, Reader, Replay, ReplayCounts, ReplayError, ReplayOptions, StepOutput};

use super::member_index::MemberIndex;
use crate::cli_error::CliError;

/// An address that can be printed and parsed.
pub trait PrintableAddress: Address + Display + FromStr {}

impl<A: Address + Display + FromStr> PrintableAddress for A {}

/// The totals, members and events of a trace whose replay matched the recording.
pub struct VerifiedTrace<A> {
    pub counts: ReplayCounts,
    pub directory: MemberIndex<A>,
    /// The number of events of each kind, by member.
    pub events: BTreeMap<NodeId, BTreeMap<&'static str, u64>>,
    end: TraceEndReason,
}

/// How a trace ends.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TraceEndReason {
    Complete,
    /// The trace ends in the middle of an entry.
    Truncated,
    /// Recording stopped because the trace reached its size limit.
    SizeLimit,
}

impl<A: PrintableAddress> VerifiedTrace<A> {
    /// Replays the trace and collects its events and members.
    ///
    /// # Errors
    ///
    /// Returns an error if a packet or event differs from the recording, or if the trace cannot be
    /// read.
    pub fn from_reader(
        reader: Reader<impl Read>,
        options: ReplayOptions<A, Growable>,
    ) -> Result<Self, CliError> {
        let mut directory = MemberIndex::default();
        let mut events = BTreeMap::<_, BTreeMap<_, _>>::new();
        let (counts, end) = replay_to_end(reader, options, |replay, entry, event| {
            if let Some((event, id)) = event.and_then(|event| Some((event, event.member()?))) {
                *events.entry(id).or_default().entry(event_name(&event)).or_default() += 1;
                directory.record_member(replay, entry.node_number(), id);
            }
            directory.record_node(replay, entry.node_number());
            Ok(())
        })?;
        Ok(Self { counts, directory, events, end })
    }

    /// Formats the totals of the replay as text or JSON.
    pub fn format_totals(&self, json: bool) -> String {
        let ReplayCounts { inputs, packets, bytes, events, .. } = self.counts;
        let (nodes, end) = (self.directory.node_count(), self.end);
        if json {
            let all = ReplayTotals { inputs, packets, bytes, events, nodes, identical: true, end };
            // Serializing numbers to JSON cannot fail.
            return serde_json::to_string(&all).unwrap_or_default();
        }
        let nodes = if nodes == 1 { "1 node".into() } else { format!("{nodes} nodes") };
        let totals = format!("{inputs} inputs, {packets} packets, identical");
        format!("{totals}\n{nodes}, {bytes} bytes sent, {events} events{end}")
    }
}

#[derive(Serialize)]
struct ReplayTotals {
    inputs: u64,
    packets: u64,
    bytes: u64,
    events: u64,
    nodes: usize,
    identical: bool,
    end: TraceEndReason,
}

impl Display for TraceEndReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Complete => "",
            Self::Truncated => "; the trace is truncated because its process was killed",
            Self::SizeLimit => "; the trace reached its size limit",
        })
    }
}

/// Replays a whole trace. After each trace entry, calls `visit` with that entry's event, if any.
///
/// # Errors
///
/// Returns an error if a packet or event differs from the recording, the trace cannot be read, or
/// `visit` fails.
pub fn replay_to_end<A: PrintableAddress>(
    mut reader: Reader<impl Read>,
    options: ReplayOptions<A, Growable>,
    mut visit: impl FnMut(
        &mut Replay<A, Growable>,
        &Entry<'_, A>,
        Option<Event<A>>,
    ) -> Result<(), CliError>,
) -> Result<(ReplayCounts, TraceEndReason), CliError> {
    let (mut replay, mut end) = (Replay::new(options), TraceEndReason::Complete);
    loop {
        let number = reader.entries_read() + 1;
        let entry = reader.next::<A>().map_err(|error| {
            CliError::Runtime(format!("cannot read the rest of the trace: {error}"))
        })?;
        let Some(entry) = entry else { break };
        let event = match replay.step(&entry) {
            Ok(StepOutput::Event(event)) => Some(event),
            Ok(outcome) => {
                if outcome == StepOutput::Full {
                    end = TraceEndReason::SizeLimit;
                }
                None
            }
            Err(error) => return Err(replay_mismatch_error(&replay, &entry, number, &error)),
        };
        visit(&mut replay, &entry, event)?;
    }
    if reader.is_truncated() {
        end = TraceEndReason::Truncated;
    }
    Ok((replay.counts(), end))
}

/// Converts `at` to seconds since the start of the trace.
pub fn seconds_since_start(at: Instant) -> f64 {
    at.saturating_duration_since(Instant::ZERO).as_secs_f64()
}

fn replay_mismatch_error<A: PrintableAddress>(
    replay: &Replay<A, Growable>,
    entry: &Entry<'_, A>,
    number: u64,
    error: &ReplayError<A>,
) -> CliError {
    let (at, node) = (seconds_since_start(replay.entry_time(entry)), entry.node_number());
    let (input, inputs) = (replay.last_input(), replay.counts().inputs);
    CliError::Runtime(format!(
        "entry {number}, node {node} at {at:.6} s, after input {inputs} ({input}): {error}"
    ))
}

/// Returns a short name for `event`.
pub const fn event_name<A>(event: &Event<A>) -> &'static str {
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
