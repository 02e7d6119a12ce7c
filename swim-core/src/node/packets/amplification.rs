//! Limits the replies to an unverified address, so that spoofed packets cannot flood it.

use crate::address::{Address, encoded_address_len};
use crate::member::NodeId;
use crate::node::packets::record_size::MAX_OVERHEAD_LEN;
use crate::node::{Core, Inbound, OutgoingPacket};
use crate::storage::{List, Storage};

/// The replies to a packet whose source is not its sender's address in the table add up to at most
/// this multiple of that packet (compare QUIC, RFC 9000, section 8.1).
const MAX_AMPLIFICATION: u16 = 3;

impl<A: Address, S: Storage> Core<A, S> {
    /// Queues a reply to a received packet, within the [limit](Self::max_reply_len).
    pub(crate) fn enqueue_reply(&mut self, mut reply: OutgoingPacket<A>, inbound: &Inbound<'_, A>) {
        if !self.is_from_listed_address(inbound) {
            reply.max_len = reply.max_len.min(self.max_reply_len(inbound));
            // Gossip would use up the limit, and may go to a spoofed address.
            reply.has_gossip = false;
            reply.shares_limit = inbound.has_reply.replace(true);
        }
        self.enqueue(reply);
    }

    /// Replies with a member's record.
    pub(crate) fn reply_with_record(&mut self, id: NodeId, inbound: &Inbound<'_, A>) {
        self.enqueue_reply(OutgoingPacket::updates(inbound.from).with_record(id), inbound);
    }

    /// Returns the maximum length of the replies to a packet. This is the only rule against
    /// amplification, apart from those for requests for the table.
    pub(crate) fn max_reply_len(&self, inbound: &Inbound<'_, A>) -> u16 {
        if self.is_from_listed_address(inbound) {
            u16::MAX
        } else {
            inbound.len.saturating_mul(MAX_AMPLIFICATION)
        }
    }

    /// Subtracts the `len` bytes of a reply from the limit of further replies to the same packet.
    pub(super) fn charge_further_replies(&mut self, sent: &OutgoingPacket<A>, len: usize) {
        let len = u16::try_from(len).unwrap_or(u16::MAX);
        let queued = self.outbox.as_mut_slice().iter_mut().filter(|packet| packet.to == sent.to);
        for reply in queued.take_while(|packet| packet.shares_limit) {
            reply.max_len = reply.max_len.saturating_sub(len);
        }
    }
}

/// Returns the length to which a ping is padded, so that its ack can carry a record with this
/// address and this much metadata even if the target does not list the ping's source.
pub(crate) fn padded_ping_len<A: Address>(address: &A, metadata_len: usize) -> u16 {
    let record_len = encoded_address_len(address).saturating_add(metadata_len);
    let ack_len = record_len.saturating_add(MAX_OVERHEAD_LEN);
    u16::try_from(ack_len).unwrap_or(u16::MAX).div_ceil(MAX_AMPLIFICATION)
}
