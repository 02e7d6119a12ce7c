//! The two protocol layers that are built on replicated logs: messages and per-node state.

use swim_protocol::Capabilities;
use swim_protocol::unstable::MIN_LAYER_KIND;

/// The [capability bit](LayerKind::capability) that a member advertises if it supports messaging.
pub const CAPABILITY: Capabilities = LayerKind::Messages.capability();

/// Selects what a [`Messages`](crate::Messages) instance replicates. A node can run one instance
/// for each layer. The two layers have separate packets, anti-entropy and memory, so neither delays
/// the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum LayerKind {
    /// Messages, which every member discards after the retention period.
    #[default]
    Messages,
    /// Per-node state, which is retained until its owner [compacts](crate::Messages::compact_state)
    /// it. A joining node downloads the full state of every other member.
    State,
}

/// Number of frame kinds reserved for each layer.
const FRAME_KINDS_PER_LAYER: u8 = 8;

impl LayerKind {
    /// Returns the bit for this layer in
    /// [`Member::capabilities`](swim_protocol::Member::capabilities).
    /// [`Layered::new`](swim_protocol::Layered::new) sets it for the local node.
    pub const fn capability(self) -> Capabilities {
        match self {
            Self::Messages => Capabilities::from_bits(1),
            Self::State => Capabilities::from_bits(1 << 1),
        }
    }

    /// Converts a frame kind to the value that this layer uses for it on the wire.
    pub(crate) const fn frame_kind_to_wire(self, kind: u8) -> u8 {
        match self {
            Self::Messages => kind,
            Self::State => kind.saturating_add(FRAME_KINDS_PER_LAYER),
        }
    }

    /// Converts a wire value to a frame kind, or returns `None` if the value belongs to another
    /// layer.
    pub(crate) fn frame_kind_from_wire(self, number: u8) -> Option<u8> {
        let kind = number.checked_sub(self.frame_kind_to_wire(0))?;
        (MIN_LAYER_KIND..MIN_LAYER_KIND.saturating_add(FRAME_KINDS_PER_LAYER))
            .contains(&kind)
            .then_some(kind)
    }
}
