//! Padding that makes a packet long enough for its reply to fit.
//!
//! To prevent amplification, a reply to an unverified address is never longer than the request (see
//! [`amplification`](crate::amplification)). A node therefore pads a request when it needs a longer
//! reply.

use crate::address::{Address, MAX_ADDRESS_LEN};
use crate::member::{Incarnation, NodeId, Status};
use crate::merge::{MemberState, NodeInfo};
use crate::node::Node;
use crate::node::packets::outbox::{Body, OutgoingPacket};
use crate::storage::Storage;
use crate::wire::{
    Ack, Digest, DigestComparison, Header, KnownTargetState, Message, PacketWriter, Ping,
    PingRequest, Update,
};

/// The length of a padded join request in bytes. A welcome of this length can list several members.
const PADDED_JOIN_LEN: usize = 256;

/// The maximum length of an ack that carries its sender's record, excluding the address and
/// metadata.
const MAX_ACK_BASE_LEN: usize = 57;

/// How many bytes an encoded incarnation can grow by when it is raised.
const MAX_INCARNATION_GROWTH: usize = 4;

/// How many bytes longer a record can be than the record that it supersedes.
const MAX_RECORD_GROWTH: usize = 8;

impl<A: Address, S: Storage> Node<A, S> {
    /// Pads a packet so that its reply fits. `len` is the length of the packet without gossip.
    pub(in crate::node) fn pad_for_reply(
        &self,
        outgoing: &OutgoingPacket<A>,
        len: usize,
        writer: &mut PacketWriter<'_>,
    ) {
        match outgoing.body {
            Body::Message(Message::Join(_)) => writer.pad(PADDED_JOIN_LEN),
            Body::Message(Message::PingRequest(request)) => {
                let len = self.min_ping_request_len(&request, writer);
                writer.pad_to_at_least(len);
            }
            Body::Updates if outgoing.subject == Some(self.id()) => {
                writer.pad_to_at_least(len.saturating_add(MAX_RECORD_GROWTH));
            }
            Body::Message(message) => {
                if let Some(ping) = message.as_ping() {
                    let len = self.min_ping_len(&ping, writer);
                    writer.pad_to_at_least(len);
                }
            }
            _ => {}
        }
    }

    /// Returns how long a ping must be for its ack to have space for this record.
    pub(in crate::node) fn ping_len_for_record(&self, info: &NodeInfo<'_, A>) -> u16 {
        let len = ack_len_with_record(info).saturating_add(self.crypto.packets.overhead_len());
        u16::try_from(len).unwrap_or(u16::MAX)
    }

    /// Returns the minimum length of a ping, which must leave space in the ack for either a
    /// differing digest or one record. The record may be an accusation against this node, the
    /// target's notice that it has left, or the target's refutation if this node lists it as
    /// suspect or dead.
    fn min_ping_len(&self, ping: &Ping, writer: &mut PacketWriter<'_>) -> usize {
        let known = ping.known_state;
        let may_refute = known.is_some_and(|known| known.status != Status::Alive);
        let target = may_refute.then(|| self.table.find_row(ping.target)).flatten();
        let record_len = match target.and_then(|row| row.as_alive_update()) {
            Some(info) => writer
                .measure_appended_len(|writer| writer.write_update(&info))
                .saturating_add(MAX_INCARNATION_GROWTH),
            None => {
                // A `Left` record is one byte shorter than an accusation. Dropping seven bits from
                // the target's varint-encoded ID accounts for that byte.
                let id = self.id().max(NodeId::new(ping.target.number() >> 7));
                let incarnation = known.map_or(0, |known| known.incarnation.number());
                let incarnation = Incarnation::new(incarnation.max(self.incarnation().number()));
                accusation_len::<A>(id, incarnation, writer)
            }
        };
        let corrected_len = self.ack_len(ping.target, known, None, writer);
        let compared_len = self.ack_len(ping.target, known, ping.digest, writer);
        corrected_len.saturating_add(record_len).max(compared_len)
    }

    /// Returns the minimum length of a ping-req. The length of the ping-req limits the relay's ping
    /// and therefore the target's ack, which must have space to tell the relay that it is suspect
    /// or dead.
    fn min_ping_request_len(
        &self,
        request: &PingRequest<A>,
        writer: &mut PacketWriter<'_>,
    ) -> usize {
        let (id, incarnation) = (NodeId::new(u64::MAX), Incarnation::new(u32::MAX));
        let ack_len = self.ack_len(request.target, request.known_state, None, writer);
        ack_len.saturating_add(accusation_len::<A>(id, incarnation, writer))
    }

    /// Returns the encoded length of an ack from `target`. If `digest` is given, the ack is assumed
    /// to report a mismatch.
    fn ack_len(
        &self,
        target: NodeId,
        known: Option<KnownTargetState>,
        digest: Option<Digest>,
        writer: &mut PacketWriter<'_>,
    ) -> usize {
        let incarnation = known.map(|known| known.incarnation).unwrap_or_default();
        let header = Header { label: self.config.label, sender: target, incarnation, period: 0 };
        let digest_result = match digest {
            Some(digest) => DigestComparison::Differs { digest, cookie: 0 },
            None => DigestComparison::NotCompared,
        };
        let ack = Message::<A>::Ack(Ack { digest_result, ..Ack::new(0) });
        header
            .encoded_len()
            .saturating_add(writer.measure_appended_len(|writer| writer.write_message(&ack)))
    }
}

fn accusation_len<A: Address>(
    id: NodeId,
    incarnation: Incarnation,
    writer: &mut PacketWriter<'_>,
) -> usize {
    let state = MemberState::new(incarnation, Status::Suspect);
    writer.measure_appended_len(|writer| writer.write_update(&Update::<A>::from_state(id, state)))
}

/// Returns the maximum length of a cleartext ack that carries this record.
pub(in crate::node) fn ack_len_with_record<A: Address>(info: &NodeInfo<'_, A>) -> usize {
    let mut buffer = [0; MAX_ADDRESS_LEN];
    let address = postcard::to_slice(&info.address, &mut buffer);
    let address_len = address.map_or(MAX_ADDRESS_LEN, |address| address.len());
    MAX_ACK_BASE_LEN.saturating_add(address_len).saturating_add(info.metadata.len())
}
