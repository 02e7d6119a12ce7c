//! The handle by which queues refer to a packet in flight.

/// The index of an in-flight packet. The index is only 32 bits wide to keep event queue entries
/// small, because the binary heap moves them often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PacketId(pub u32);

impl PacketId {
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}
