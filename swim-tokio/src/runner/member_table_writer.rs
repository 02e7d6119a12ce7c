//! Keeps the [`SharedMemberTable`], which is the handles' copy of the member table, in sync with
//! the node.

use std::sync::atomic::Ordering;

use swim_protocol::NodeId;

use crate::shared::{MemberInfo, Node, SharedMemberTable};

/// Copies a member's state into the member table that `Swim` handles read, and returns the copy.
/// Removes the member from that table if the node no longer knows it.
pub(crate) fn copy_member_to_shared_table(
    id: NodeId,
    node: &Node,
    table: &SharedMemberTable,
) -> Option<MemberInfo> {
    let previous = table.member(id);
    let now = table.clock.system_time();
    let member = node.member(id).map(|member| MemberInfo::new(member, previous.as_ref(), now));
    table.set_member(id, member.clone());
    member
}

/// Makes the local node's current state, such as its health score, visible to `Swim` handles.
pub(crate) fn copy_local_node_to_shared_table(node: &Node, table: &SharedMemberTable) {
    table.health_score.store(node.health_score(), Ordering::Relaxed);
    table.is_isolated.store(node.is_isolated(), Ordering::Relaxed);
    copy_member_if_changed(node.id(), node, table);
    if let Some(id) = node.last_acked_member() {
        copy_rtt_to_shared_table(id, node, table);
    }
}

/// Updates a member in the table that `Swim` handles read, unless it is already up to date, for
/// example because an event was just published for it.
pub(crate) fn copy_member_if_changed(id: NodeId, node: &Node, table: &SharedMemberTable) {
    let is_same = match (node.member(id), table.read_members().get(&id)) {
        (Some(member), Some(known)) => known.matches_table_row(&member),
        (member, known) => member.is_none() && known.is_none(),
    };
    if !is_same {
        copy_member_to_shared_table(id, node, table);
    }
}

/// Updates a member's RTT in the table that `Swim` handles read. Watches are not notified, because
/// they do not report RTT changes.
fn copy_rtt_to_shared_table(id: NodeId, node: &Node, table: &SharedMemberTable) {
    let rtt = node.rtt(id);
    let is_known = |known: &MemberInfo| known.rtt == rtt;
    if !table.read_members().get(&id).is_none_or(is_known)
        && let Some(known) = table.write_members().get_mut(&id)
    {
        known.rtt = rtt;
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use swim_protocol::storage::Growable;
    use swim_protocol::wire::{Header, PacketWriter, Update};
    use swim_protocol::{Config, Identity, Incarnation, Instant, Label, NodeInfo};

    use super::*;
    use crate::shared::Clock;

    /// Makes `node` receive a packet in which member 1 reports itself alive at `incarnation`.
    fn introduce(node: &mut Node, incarnation: u32) {
        let (id, address) = (NodeId::new(1), SocketAddr::from(([127, 0, 0, 1], 1)));
        let incarnation = Incarnation::new(incarnation);
        let header = Header { label: Label::new(""), sender: id, incarnation, period: 0 };
        let mut packet = [0; 128];
        let mut writer = PacketWriter::new(&mut packet, &header).unwrap();
        assert!(writer.write_update(&Update::alive(id, NodeInfo::new(incarnation, 7, address))));
        let len = writer.finish();
        node.handle_datagram(address, &mut packet[..len], Instant::ZERO).unwrap();
    }

    #[test]
    fn changes_without_an_event_are_copied_too() {
        let identity = Identity::new(NodeId::new(0), SocketAddr::from(([127, 0, 0, 1], 2)));
        let storage = Growable::default();
        let node = Node::new(identity, Config::lan(), storage, 1, Instant::ZERO, None);
        let (mut node, table) = (node.unwrap(), SharedMemberTable::new(Clock::start(None)));
        node.track_changes();
        introduce(&mut node, 0);
        while node.poll_event().is_some() {}
        introduce(&mut node, 5);
        assert_eq!(node.poll_event(), None);
        copy_member_if_changed(node.poll_change().unwrap(), &node, &table);
        assert_eq!(table.member(NodeId::new(1)).unwrap().incarnation.number(), 5);
    }
}
