//! An index of the names, addresses and IDs of the members in a trace.

use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::storage::Growable;
use swim_protocol::{Member, NodeId};
use swim_trace::Replay;

use super::verify::PrintableAddress;

/// An index of all members known to any node in a trace.
pub struct MemberIndex<A> {
    members: BTreeMap<NodeId, NamesAndAddresses<A>>,
    /// The ID of each recorded node, by its number in the trace.
    nodes: BTreeMap<u32, NodeId>,
}

#[derive(Clone)]
struct NamesAndAddresses<A> {
    /// All names that the member has used, with the most recent last.
    names: Vec<String>,
    addresses: Vec<A>,
}

impl<A> Default for MemberIndex<A> {
    fn default() -> Self {
        Self { members: BTreeMap::new(), nodes: BTreeMap::new() }
    }
}

impl<A: PrintableAddress> MemberIndex<A> {
    /// Records what the node numbered `node` currently knows about the member `id`.
    pub fn record_member(&mut self, replay: &Replay<A, Growable>, node: u32, id: NodeId) {
        let member = replay.node(node).and_then(|node| node.member(id));
        if let Some(member) = member {
            self.record_name_and_address(&member);
        }
    }

    /// Records the current ID, name and address of a node in the trace.
    pub fn record_node(&mut self, replay: &Replay<A, Growable>, number: u32) {
        let Some(node) = replay.node(number) else { return };
        if self.nodes.insert(number, node.id()) != Some(node.id()) {
            self.record_name_and_address(&node.local());
        }
    }

    /// Returns the number of nodes in the trace.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Finds a member by `#NUMBER`, ID, name or address.
    ///
    /// # Errors
    ///
    /// Returns an error unless exactly one member matches.
    pub fn find(&self, text: &str) -> Result<NodeId, String> {
        let by_number = text.strip_prefix('#').and_then(|number| number.parse().ok());
        if let Some(id) = by_number.and_then(|number: u32| self.nodes.get(&number)) {
            return Ok(*id);
        }
        let id = u64::from_str_radix(text, 16).ok().map(NodeId::new);
        let address = text.parse::<A>().ok();
        let is_match = |(member, known): &(&NodeId, &NamesAndAddresses<A>)| {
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

    /// Returns a member's name, falling back to its address and then to its ID.
    pub fn name(&self, id: NodeId) -> String {
        let known = self.members.get(&id);
        let name = known.and_then(|known| known.names.last().cloned());
        let address = || known.and_then(|known| known.addresses.last()).map(A::to_string);
        name.or_else(address).unwrap_or_else(|| id.to_string())
    }

    /// Returns a member's most recent address.
    pub fn address(&self, id: NodeId) -> Option<A> {
        self.members.get(&id).and_then(|known| known.addresses.last().copied())
    }

    fn record_name_and_address(&mut self, member: &Member<'_, A>) {
        let unknown = NamesAndAddresses { names: Vec::new(), addresses: Vec::new() };
        let known = self.members.entry(member.id).or_insert(unknown);
        if member.tags().is_some() {
            push_or_move_to_end(&mut known.names, member.display_name().to_string());
        }
        if let Some(address) = member.address {
            push_or_move_to_end(&mut known.addresses, address);
        }
    }
}

fn push_or_move_to_end<T: PartialEq>(all: &mut Vec<T>, last: T) {
    if all.last() != Some(&last) {
        all.retain(|other| *other != last);
        all.push(last);
    }
}
