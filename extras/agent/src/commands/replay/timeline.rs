//! The timeline of one member, as text or JSON.

use std::io::Read;

use serde::Serialize;
use swim_protocol::storage::Growable;
use swim_protocol::{Event, Instant, Node, NodeId};
use swim_tokio::swim_protocol;
use swim_trace::{Reader, ReplayOptions};

use super::directory::Directory;
use super::pass::{Place, name, replay_all, seconds};
use crate::failure::Failure;
use crate::print::{Names, Reasons, subject};

/// Replays the trace, and calls `tell` for each line in the timeline of `member`.
pub fn timeline<A: Place>(
    reader: Reader<impl Read>,
    options: ReplayOptions<A, Growable>,
    member: NodeId,
    directory: &Directory<A>,
    mut tell: impl FnMut(Line) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let reasons = Reasons(directory);
    // The number of the member's own node, while it runs.
    let mut own = None;
    replay_all(reader, options, |replay, entry, event| {
        let (at, node) = (replay.time_of(entry), entry.node());
        let Some(viewer) = replay.node(node).map(Node::id) else {
            return match own.take_if(|own| *own == node) {
                Some(_) => tell(Line { at, node, viewer: member, text: "ends".to_owned() }),
                None => Ok(()),
            };
        };
        let mut tell = |text| tell(Line { at, node, viewer, text });
        if viewer == member && own.replace(node) != Some(node) {
            tell("starts".to_owned())?;
        }
        while let Some(decision) = replay.poll_decision(node) {
            if subject(&decision, viewer) == Some(member) {
                tell(reasons.text(&decision))?;
            }
        }
        match event.filter(|event| event.member() == Some(member) && !has_reason(event)) {
            Some(event) => tell(name(&event).to_owned()),
            None => Ok(()),
        }
    })
    .map(drop)
}

/// Whether a decision tells of the change, and why.
const fn has_reason<A>(event: &Event<A>) -> bool {
    matches!(
        event,
        Event::MemberSuspected(_)
            | Event::MemberRecovered(_)
            | Event::MemberDead(_)
            | Event::MemberLeft(_)
    )
}

impl<A: Place> Names for &Directory<A> {
    fn name(&self, id: NodeId) -> String {
        Directory::name(self, id)
    }
}

/// What a node of the trace has noticed of the member.
pub struct Line {
    at: Instant,
    /// The number of the node.
    pub node: u32,
    viewer: NodeId,
    text: String,
}

#[derive(Serialize)]
struct Record<'l> {
    at_s: f64,
    node: u32,
    viewer: String,
    name: String,
    text: &'l str,
}

impl Line {
    pub fn text<A: Place>(&self, json: bool, directory: &Directory<A>) -> String {
        let Self { at, node, viewer, text } = self;
        let (at_s, name) = (seconds(*at), directory.name(*viewer));
        if !json {
            return format!("{at_s:>14.6}  node {node:<4} {name:<22} {text}");
        }
        let record = Record { at_s, node: *node, viewer: viewer.to_string(), name, text };
        // Texts and numbers can be written as JSON.
        serde_json::to_string(&record).unwrap_or_default()
    }
}
