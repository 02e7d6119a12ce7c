//! The memory of the messaging layer.

use core::cell::{Cell, RefCell};
use core::mem::MaybeUninit;

use swim_messages::{FixedMemory, Memory, Messages};

/// The capacity for messages: the latest `LEN` bytes from each of `LOGS` members, plus `LOCAL`
/// bytes each for outgoing broadcasts and outgoing direct messages. See [`FixedMemory`].
///
/// With a `LEN` of 72, a device receives events whose name and payload have up to 66 bytes, and
/// reports a longer broadcast as `Message::Missed`.
///
/// A device needs one log for each process that has broadcast within a day, and one for each that
/// has sent it a direct message within four minutes. With more, it evicts the log that has been
/// idle the longest. It then skips broadcasts that are no newer than that log's last one. It cannot
/// tell whether it has already delivered them, so it reports `Message::Missed` about once each time
/// all logs have been replaced. Such direct messages are not accepted either, and time out at their
/// senders.
pub type MessageMemory<const LOGS: usize, const LEN: usize, const LOCAL: usize> =
    FixedMemory<LOGS, LEN, LOCAL, false>;

/// The memory for one [`Messenger`](crate::Messenger). `M` is a [`MessageMemory`].
///
/// Store it in a static, for example with `ConstStaticCell` from the `static_cell` crate.
pub struct MessageResources<M: Memory> {
    pub(crate) messages: MaybeUninit<RefCell<Messages<M>>>,
    pub(crate) has_receiver: Cell<bool>,
}

impl<M: Memory> MessageResources<M> {
    /// Creates unused resources. All bytes are zero or uninitialized, so a static of this type
    /// takes no flash.
    pub const fn new() -> Self {
        Self { messages: MaybeUninit::uninit(), has_receiver: Cell::new(false) }
    }
}

impl<M: Memory> Default for MessageResources<M> {
    fn default() -> Self {
        Self::new()
    }
}
