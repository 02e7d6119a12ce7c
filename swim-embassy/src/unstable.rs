//! Further methods for layers and diagnostics. **Any release may change these items**, so require
//! an exact version of this crate if you use them.

use swim_protocol::layer::Context;
use swim_protocol::storage::{Fixed, Storage};
use swim_protocol::{Address, Node};

use crate::handle::Swim;

/// The unstable methods of a [`Swim`].
pub trait SwimExt<A: Address, S: Storage> {
    /// Calls `read` with the protocol's state machine, for example to create a
    /// [layer](crate::LayerHandle).
    ///
    /// # Panics
    ///
    /// Panics if `read` calls a method of this handle that changes the node, or
    /// [`with_context`](Self::with_context).
    fn with_node<R>(self, read: impl FnOnce(&Node<A, S>) -> R) -> R;

    /// Calls `read` with the [`Context`] that layers get, for example to create a layer from its
    /// [secret](swim_protocol::unstable::ContextExt::secret).
    ///
    /// # Panics
    ///
    /// Panics if `read` uses this handle.
    fn with_context<R>(self, read: impl FnOnce(&Context<'_, A, S>) -> R) -> R;
}

impl<const MEMBERS: usize, const METADATA: usize, A: Address> SwimExt<A, Fixed<MEMBERS, METADATA>>
    for Swim<'_, MEMBERS, METADATA, A>
{
    fn with_node<R>(self, read: impl FnOnce(&Node<A, Fixed<MEMBERS, METADATA>>) -> R) -> R {
        self.shared.with_node(read)
    }

    fn with_context<R>(
        self,
        read: impl FnOnce(&Context<'_, A, Fixed<MEMBERS, METADATA>>) -> R,
    ) -> R {
        self.shared.with_context(|cx| read(cx))
    }
}
