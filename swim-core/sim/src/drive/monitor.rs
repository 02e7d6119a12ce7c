//! The invariants of one node.

use std::collections::BTreeMap;

use crate::ReportedState;
use crate::oracle::{Known, forward, table_is_sound};
use swim_protocol::storage::Storage;
use swim_protocol::wire::Packet;
use swim_protocol::{Event, Incarnation, Member, Node, NodeId, Status, Transmit};

use super::decode::rewritten;
use super::settings::is_allowed;
use super::snapshot::check_round_trip;

/// Checks a node after each input.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    rows: BTreeMap<NodeId, Known>,
    reported: BTreeMap<NodeId, ReportedState>,
    /// The other members, as a program has them that follows `poll_change`.
    copy: BTreeMap<NodeId, CopiedRow>,
    rows_gone: u64,
    packets: u64,
    bytes: u64,
}

/// Status, incarnation, address, metadata, and whether the member is asleep.
type CopiedRow = (Status, Incarnation, Option<u16>, Vec<u8>, bool);

impl Monitor {
    /// Checks a packet of the node, and its decrypted content.
    pub fn packet<S: Storage>(
        &mut self,
        node: &Node<u16, S>,
        transmit: Transmit<u16>,
        decrypted: &[u8],
    ) {
        let len_max = usize::from(node.config().datagram_len_max);
        assert!(transmit.len <= len_max, "{transmit:?}");
        assert!(is_allowed(&transmit.to), "{transmit:?} goes to a forbidden address");
        let packet = Packet::<u16>::parse(decrypted).expect("a node sends valid packets");
        assert_eq!(packet.header.sender, node.id());
        assert_eq!(packet.header.incarnation, node.incarnation());
        assert_eq!(rewritten::<u16>(decrypted), decrypted, "{packet:?} is not canonical");
        self.packets += 1;
        self.bytes += transmit.len as u64;
    }

    /// Checks an event of the node.
    pub fn event<S: Storage>(&mut self, node: &Node<u16, S>, event: &Event<u16>) {
        // These two name the sender of a packet, and say nothing about its state.
        if matches!(event, Event::Joined { .. } | Event::ClockBehind { .. }) {
            return;
        }
        let Some(id) = event.member() else { return };
        assert_ne!(id, node.id(), "{event:?}");
        let reported = self.reported.entry(id).or_default();
        *reported = reported.then(event).unwrap_or_else(|| panic!("{event:?} after {reported:?}"));
    }

    /// Updates the copy of the table for a member that the node has reported as changed.
    pub fn change<S: Storage>(&mut self, node: &Node<u16, S>, id: NodeId) {
        match node.member(id).filter(|_| id != node.id()) {
            Some(member) => self.copy.insert(id, copied(member)),
            None => self.copy.remove(&id),
        };
    }

    /// Events were not polled, or a row was removed.
    pub fn reset(&mut self) {
        self.rows.clear();
        self.reported.values_mut().for_each(|reported| *reported = ReportedState::Missed);
    }

    /// Checks a node after its output was polled.
    pub fn check<S: Storage>(&mut self, node: &Node<u16, S>, rows_max: usize) {
        self.table(node, rows_max);
        self.check_progress(node);
        self.check_reported(node);
        self.check_copy(node);
        self.counts(node);
        snapshot_is_readable(node);
    }

    fn table<S: Storage>(&self, node: &Node<u16, S>, rows_max: usize) {
        let local = node.members().next().map(|member| member.id);
        assert_eq!(local, Some(node.id()));
        let mut ids: Vec<_> = node.members().map(|member| member.id).collect();
        // A leaving node still counts itself.
        let live = node.members().filter(|row| row.status.is_live() || row.id == node.id());
        let sound = table_is_sound(ids.len(), rows_max, live.count(), node.live_count());
        sound.unwrap_or_else(|violation| panic!("{violation}"));
        for member in node.members() {
            assert_eq!(node.member(member.id), Some(member));
            assert!(member.address.is_none() || node.announced_by(member.id).is_some());
        }
        let mut sorted: Vec<_> = node.members_after(None).map(|member| member.id).collect();
        ids.sort_unstable();
        sorted.sort_unstable();
        assert_eq!(sorted, ids);
        ids.dedup();
        assert_eq!(sorted.len(), ids.len(), "a member is listed twice");
    }

    /// No row goes back while it exists.
    fn check_progress<S: Storage>(&mut self, node: &Node<u16, S>) {
        let stats = node.stats().widened();
        let rows_gone = stats.reaped + stats.evicted + stats.members_replaced;
        if core::mem::replace(&mut self.rows_gone, rows_gone) != rows_gone {
            self.rows.clear();
        }
        for member in node.members() {
            let known = Known { incarnation: member.incarnation, status: member.status };
            if let Some(before) = self.rows.insert(member.id, known)
                && !is_wrapped(before, known)
            {
                let outcome = forward(member.id, before, known);
                outcome.unwrap_or_else(|violation| panic!("{violation}"));
            }
        }
    }

    /// The events report all live members.
    fn check_reported<S: Storage>(&self, node: &Node<u16, S>) {
        let others = node.members().filter(|member| member.id != node.id());
        let unreported =
            others.map(|member| member.id).filter(|id| !self.reported.contains_key(id));
        let reported = self.reported.iter().map(|(id, reported)| (*id, *reported));
        for (id, reported) in reported.chain(unreported.map(|id| (id, ReportedState::Unknown))) {
            let status: Option<Status> = node.member(id).map(|member| member.status);
            assert!(reported.agrees(status), "{id} is {status:?}, reported was {reported:?}");
        }
    }

    /// No change of the table is missing from `poll_change`.
    fn check_copy<S: Storage>(&self, node: &Node<u16, S>) {
        for member in node.members().skip(1) {
            assert_eq!(self.copy.get(&member.id), Some(&copied(member)), "{}", member.id);
        }
        assert_eq!(self.copy.len() + 1, node.members().count(), "a removal was not reported");
    }

    fn counts<S: Storage>(&self, node: &Node<u16, S>) {
        let stats = node.stats().widened();
        assert_eq!((stats.packets_sent, stats.bytes_sent), (self.packets, self.bytes));
    }
}

fn copied(member: Member<'_, u16>) -> CopiedRow {
    (member.status, member.incarnation, member.address, member.metadata.to_vec(), member.asleep)
}

/// Whether an incarnation has wrapped around. One packet can raise it so far, in two steps.
fn is_wrapped(before: Known, after: Known) -> bool {
    const QUARTER: u32 = 1 << 30;
    let raised = after.incarnation.number().wrapping_sub(before.incarnation.number());
    (QUARTER..=QUARTER * 3).contains(&raised)
}

/// A snapshot is read back unchanged.
fn snapshot_is_readable<S: Storage>(node: &Node<u16, S>) {
    node.snapshot().for_each(check_round_trip);
}

#[cfg(test)]
mod tests {
    use super::*;
    use swim_protocol::storage::Growable;
    use swim_protocol::wire::{Header, PacketWriter};
    use swim_protocol::{Config, Identity, Instant, Label};
    use swim_test_node::TestNode;

    fn node(number: u16) -> TestNode {
        let identity = Identity::new(NodeId::new(number.into()), number);
        Node::new(identity, Config::lan(), Growable::new(4, 0), 1, Instant::ZERO).unwrap()
    }

    fn empty_packet(sender: u64) -> Vec<u8> {
        let (label, sender) = (Label::default(), NodeId::new(sender));
        let header = Header { label, sender, incarnation: Incarnation::new(0), period: 0 };
        let mut packet = vec![0; header.encoded_len()];
        PacketWriter::new(&mut packet, &header).unwrap();
        packet
    }

    fn monitored(packet: &[u8]) {
        let transmit = Transmit::new(2, packet.len());
        Monitor::default().packet(&node(1), transmit, packet);
    }

    #[test]
    fn a_correct_node_passes() {
        monitored(&empty_packet(1));
        Monitor::default().check(&node(1), 4);
    }

    #[test]
    #[should_panic(expected = "left == right")]
    fn a_packet_with_a_wrong_sender_is_detected() {
        monitored(&empty_packet(2));
    }

    #[test]
    #[should_panic(expected = "is not canonical")]
    fn a_packet_with_an_unknown_frame_is_detected() {
        monitored(&[empty_packet(1), vec![0, 200]].concat());
    }

    #[test]
    #[should_panic(expected = "1 rows in a table for 0")]
    fn a_table_above_its_maximum_is_detected() {
        Monitor::default().check(&node(1), 0);
    }

    #[test]
    #[should_panic(expected = "MemberSuspected(")]
    fn an_event_about_an_unreported_member_is_detected() {
        Monitor::default().event(&node(1), &Event::MemberSuspected(NodeId::new(2)));
    }

    #[test]
    #[should_panic(expected = "reported was Live(Alive)")]
    fn a_reported_member_that_is_not_in_the_table_is_detected() {
        let mut monitor = Monitor::default();
        monitor.event(&node(1), &Event::MemberJoined(NodeId::new(2)));
        monitor.check(&node(1), 4);
    }

    #[test]
    #[should_panic(expected = "left == right")]
    fn a_packet_that_is_not_counted_is_detected() {
        let mut monitor = Monitor::default();
        let packet = empty_packet(1);
        let transmit = Transmit::new(2, packet.len());
        monitor.packet(&node(1), transmit, &packet);
        monitor.check(&node(1), 4);
    }
}
