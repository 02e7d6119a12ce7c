//! Limits the node's metadata, so that its record always fits in a packet.

use crate::address::{Address, MAX_ADDRESS_LEN, encoded_address_len};
use crate::config::{Label, MIN_DATAGRAM_LEN};
use crate::error::{DatagramTooShort, MetadataTooLong};
use crate::member::{Incarnation, NodeId};
use crate::merge::NodeInfo;
use crate::node::Core;
use crate::storage::Storage;
use crate::wire::{Header, Message, PacketWriter, Page, Update};

/// The most bytes that a packet with a member's record needs besides its address and metadata: 28
/// for the header, 14 for a page, and 31 for the rest of a long record with the longest sleep.
pub(super) const MAX_OVERHEAD_LEN: usize = 73;

/// The length up to which metadata counts as short. It holds a name of 14 bytes.
const SHORT_METADATA_LEN: usize = 16;

/// The first epoch that takes three bytes. Measuring with it allows a small incarnation to grow by
/// two bytes, so the limit does not fall when a boot counter passes 127.
const MIN_MEASURED_EPOCH: u32 = 1 << 14;

/// The lengths of a datagram with one member's record but no metadata, including encryption.
///
/// Any member must be able to pass on a record in a single packet, whatever its own header is. So
/// the limit on metadata normally allows for the longest IDs and incarnations. That would leave
/// nothing on a link with short frames, so short metadata only has to fit with the node's own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordSize {
    /// With the member's own ID and epoch, in both the header and the record.
    actual: usize,
    /// With the longest IDs and incarnations.
    longest: usize,
    encryption_overhead: usize,
    /// The configured maximum, which the other lengths are compared with.
    datagram_len: usize,
}

impl<A: Address, S: Storage> Core<A, S> {
    /// Measures this node's record with `address`, in packets to which encryption adds
    /// `overhead_len` bytes.
    pub(crate) fn record_size(&self, address: A, overhead_len: usize) -> RecordSize {
        let epoch = self.incarnation().epoch();
        RecordSize::measure(self.id(), epoch, address, self.config.max_datagram_len, overhead_len)
    }

    pub(crate) fn check_metadata_len(&self, len: usize) -> Result<(), MetadataTooLong> {
        let size = self.record_size(self.address(), self.crypto.packets.overhead_len());
        size.check_metadata(len, self.table.max_metadata_len())
    }
}

impl RecordSize {
    pub(crate) fn measure<A: Address>(
        id: NodeId,
        epoch: u32,
        address: A,
        max_datagram_len: u16,
        encryption_overhead: usize,
    ) -> Self {
        let longest = MAX_OVERHEAD_LEN.saturating_add(encoded_address_len(&address));
        let actual = page_len(id, epoch, address).unwrap_or(longest);
        Self {
            actual: actual.saturating_add(encryption_overhead),
            longest: longest.saturating_add(encryption_overhead),
            encryption_overhead,
            datagram_len: max_datagram_len.into(),
        }
    }

    /// Checks new metadata against this limit, and against that of the storage.
    pub(crate) fn check_metadata(
        self,
        len: usize,
        storage_limit: usize,
    ) -> Result<(), MetadataTooLong> {
        let short = self.datagram_len.saturating_sub(self.actual).min(SHORT_METADATA_LEN);
        let max_len = short.max(self.datagram_len.saturating_sub(self.longest)).min(storage_limit);
        if len > max_len { Err(MetadataTooLong { len, max_len }) } else { Ok(()) }
    }

    /// Checks that a datagram can carry the record with this much metadata, and any other message.
    pub(crate) fn check_datagram(self, metadata_len: usize) -> Result<(), DatagramTooShort> {
        let base = if metadata_len <= SHORT_METADATA_LEN { self.actual } else { self.longest };
        let other_packets = MIN_DATAGRAM_LEN.saturating_add(self.encryption_overhead);
        let min_len = base.saturating_add(metadata_len).max(other_packets);
        let len = self.datagram_len;
        if len < min_len { Err(DatagramTooShort { len, min_len }) } else { Ok(()) }
    }
}

/// Returns the length of a page with one record. Joins and acks fit then too. A ping may have to go
/// without its sender's record, which its ack then asks for.
fn page_len<A: Address>(id: NodeId, epoch: u32, address: A) -> Option<usize> {
    let incarnation = Incarnation::new(epoch.max(MIN_MEASURED_EPOCH), 0, 0);
    let header = Header { label: Label(0), sender: id, incarnation, period: 0 };
    let mut buffer = [0; MAX_OVERHEAD_LEN + MAX_ADDRESS_LEN];
    let mut writer = PacketWriter::new(&mut buffer, &header)?;
    let is_written = writer.write_message(&Message::<A>::Page(Page { seq: 0, next: 0 }))
        && writer.write_update(&Update::alive(id, NodeInfo::new(incarnation, address)));
    is_written.then(|| writer.finish())
}
