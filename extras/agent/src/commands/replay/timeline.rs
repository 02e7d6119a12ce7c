//! Builds the timeline of one member in a trace, as text or JSON.

use std::io::Read;

use serde::Serialize;
use swim_cluster::swim_protocol;
use swim_protocol::storage::Growable;
use swim_protocol::{Event, Instant, Node, NodeId};
use swim_trace::{Reader, ReplayOptions};

use super::member_index::MemberIndex;
use super::verify::{PrintableAddress, event_name, replay_to_end, seconds_since_start};
use crate::cli_error::CliError;
use crate::print::{DecisionFormatter, NameResolver, decision_subject_id};

/// Replays the trace and calls `emit` for each line in the timeline of `member`.
pub fn replay_timeline<A: PrintableAddress>(
    reader: Reader<impl Read>,
    options: ReplayOptions<A, Growable>,
    member: NodeId,
    directory: &MemberIndex<A>,
    mut emit: impl FnMut(TimelineEntry) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let reasons = DecisionFormatter(directory);
    // The node number of the member itself in the trace, while that node is running.
    let mut member_node = None;
    replay_to_end(reader, options, |replay, entry, event| {
        let (at, node) = (replay.entry_time(entry), entry.node_number());
        let Some(viewer) = replay.node(node).map(Node::id) else {
            return match member_node.take_if(|member_node| *member_node == node) {
                Some(_) => {
                    emit(TimelineEntry { at, node, viewer: member, text: "stops".to_owned() })
                }
                None => Ok(()),
            };
        };
        let mut emit = |text| emit(TimelineEntry { at, node, viewer, text });
        if viewer == member && member_node.replace(node) != Some(node) {
            emit("starts".to_owned())?;
        }
        while let Some(decision) = replay.poll_decision(node) {
            if decision_subject_id(&decision, viewer) == Some(member) {
                emit(reasons.describe(&decision))?;
            }
        }
        match event
            .filter(|event| event.member() == Some(member) && !is_redundant_with_decision(event))
        {
            Some(event) => emit(event_name(&event).to_owned()),
            None => Ok(()),
        }
    })
    .map(drop)
}

/// Returns whether the timeline can omit an event, because a recorded protocol decision already
/// reports the same change and its reason.
const fn is_redundant_with_decision<A>(event: &Event<A>) -> bool {
    matches!(
        event,
        Event::MemberSuspected(_)
            | Event::MemberRecovered(_)
            | Event::MemberDead(_)
            | Event::MemberLeft(_)
    )
}

impl<A: PrintableAddress> NameResolver for &MemberIndex<A> {
    fn name(&self, id: NodeId) -> String {
        MemberIndex::name(self, id)
    }
}

/// One observation of the member by a node in the trace.
pub struct TimelineEntry {
    at: Instant,
    /// The number of the observing node in the trace.
    pub node: u32,
    viewer: NodeId,
    text: String,
}

#[derive(Serialize)]
struct TimelineJson<'l> {
    at_s: f64,
    node: u32,
    viewer: String,
    name: String,
    text: &'l str,
}

impl TimelineEntry {
    pub fn format<A: PrintableAddress>(&self, json: bool, directory: &MemberIndex<A>) -> String {
        let Self { at, node, viewer, text } = self;
        let (at_s, name) = (seconds_since_start(*at), directory.name(*viewer));
        if !json {
            return format!("{at_s:>14.6}  node {node:<4} {name:<22} {text}");
        }
        let record = TimelineJson { at_s, node: *node, viewer: viewer.to_string(), name, text };
        // Serializing strings and numbers to JSON cannot fail.
        serde_json::to_string(&record).unwrap_or_default()
    }
}
