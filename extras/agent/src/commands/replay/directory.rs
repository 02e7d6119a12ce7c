//! The names, addresses and ids of the members in a trace.

use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::storage::Growable;
use swim_protocol::{Member, NodeId};
use swim_trace::Replay;

use super::pass::Place;

/// All members that any node in a trace knows.
pub struct Directory<A> {
    members: BTreeMap<NodeId, Known<A>>,
    /// The ids of the nodes of the trace.
    nodes: BTreeMap<u32, NodeId>,
}

#[derive(Clone)]
struct Known<A> {
    /// The latest one is last.
    names: Vec<String>,
    addresses: Vec<A>,
}

impl<A> Default for Directory<A> {
    fn default() -> Self {
        Self { members: BTreeMap::new(), nodes: BTreeMap::new() }
    }
}

impl<A: Place> Directory<A> {
    /// Adds what a node currently knows of a member.
    pub fn note(&mut self, replay: &Replay<A, Growable>, node: u32, id: NodeId) {
        let member = replay.node(node).and_then(|node| node.member(id));
        if let Some(member) = member {
            self.add(&member);
        }
    }

    /// Adds the current identity of a node.
    pub fn note_node(&mut self, replay: &Replay<A, Growable>, number: u32) {
        let Some(node) = replay.node(number) else { return };
        if self.nodes.insert(number, node.id()) != Some(node.id()) {
            self.add(&node.local());
        }
    }

    /// The number of nodes in the trace.
    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// Finds a member by `#NUMBER`, id, name or address.
    ///
    /// # Errors
    ///
    /// No member or several members match.
    pub fn find(&self, text: &str) -> Result<NodeId, String> {
        let by_number = text.strip_prefix('#').and_then(|number| number.parse().ok());
        if let Some(id) = by_number.and_then(|number: u32| self.nodes.get(&number)) {
            return Ok(*id);
        }
        let id = u64::from_str_radix(text, 16).ok().map(NodeId::new);
        let address = text.parse::<A>().ok();
        let is_match = |(member, known): &(&NodeId, &Known<A>)| {
            id == Some(**member)
                || known.names.iter().any(|name| name == text)
                || address.is_some_and(|address| known.addresses.contains(&address))
        };
        let matches: BTreeSet<_> =
            self.members.iter().filter(is_match).map(|(member, _)| *member).collect();
        match matches.len() {
            0 => Err(format!("no member in the trace has the name, id or address {text}")),
            1 => Ok(matches.into_iter().next().unwrap_or_default()),
            _ => {
                let ids: Vec<_> = matches.iter().map(NodeId::to_string).collect();
                Err(format!("several members match {text}: use one of the ids {}", ids.join(", ")))
            }
        }
    }

    /// The name of a member, or else its address, or else its id.
    pub fn name(&self, id: NodeId) -> String {
        let known = self.members.get(&id);
        let name = known.and_then(|known| known.names.last().cloned());
        let address = || known.and_then(|known| known.addresses.last()).map(A::to_string);
        name.or_else(address).unwrap_or_else(|| id.to_string())
    }

    /// The latest address of a member.
    pub fn address(&self, id: NodeId) -> Option<A> {
        self.members.get(&id).and_then(|known| known.addresses.last().copied())
    }

    fn add(&mut self, member: &Member<'_, A>) {
        let unknown = Known { names: Vec::new(), addresses: Vec::new() };
        let known = self.members.entry(member.id).or_insert(unknown);
        if member.tags().is_some() {
            put_last(&mut known.names, member.display_name().to_string());
        }
        if let Some(address) = member.address {
            put_last(&mut known.addresses, address);
        }
    }
}

fn put_last<T: PartialEq>(all: &mut Vec<T>, last: T) {
    if all.last() != Some(&last) {
        all.retain(|other| *other != last);
        all.push(last);
    }
}
