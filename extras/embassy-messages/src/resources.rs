//! The memory of the messaging layer.

use core::cell::{Cell, RefCell};
use core::mem::MaybeUninit;

use swim_messages::{FixedMemory, Memory, Messages};

/// The capacity for messages: the latest `LEN` bytes from each of `LOGS` members, plus `LOCAL`
/// bytes each for outgoing broadcasts and outgoing direct messages. See [`FixedMemory`].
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
