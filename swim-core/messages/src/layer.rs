//! The two layers that have logs.

use swim_protocol::LAYER_KIND_MIN;

/// The [capability](Layer::capability) of members that have messages.
pub const CAPABILITY: u8 = Layer::Messages.capability();

/// What the logs of a [`Messages`](crate::Messages) have. A node can run one of each: their
/// packets, comparisons and memory are separate, so neither delays the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Layer {
    /// Messages, which every member forgets after the retention.
    #[default]
    Messages,
    /// The state of the members, which stays until its owner [releases](crate::Messages::release)
    /// it. A member that starts gets the whole state of all others.
    State,
}

/// Kinds of frames in each layer.
const KINDS: u8 = 8;

impl Layer {
    /// The bit of this layer in [`Member::capabilities`](swim_protocol::Member::capabilities). A
    /// member must announce it: [`Identity::capabilities`](swim_protocol::Identity::capabilities).
    pub const fn capability(self) -> u8 {
        match self {
            Self::Messages => 1,
            Self::State => 2,
        }
    }

    /// The number of a kind of frames in packets.
    pub(crate) const fn number(self, kind: u8) -> u8 {
        match self {
            Self::Messages => kind,
            Self::State => kind.saturating_add(KINDS),
        }
    }

    /// The kind that has a number in packets. `None` if it belongs to another layer.
    pub(crate) fn kind(self, number: u8) -> Option<u8> {
        let kind = number.checked_sub(self.number(0))?;
        (LAYER_KIND_MIN..LAYER_KIND_MIN.saturating_add(KINDS)).contains(&kind).then_some(kind)
    }
}
