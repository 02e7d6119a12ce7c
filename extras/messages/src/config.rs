//! Configuration of the messaging layer.

use core::time::Duration;

use swim_protocol::unstable::CompactDuration;

use crate::layer_kind::LayerKind;

/// Configures when messages are sent and how long they are retained. The members of a cluster do
/// not need to use the same configuration.
///
/// Change individual fields as in `MessagesConfig::lan().with_retention(retention)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessagesConfig {
    /// Minimum interval between announcements of new broadcast messages. The first message is
    /// announced immediately, and further messages within the interval are batched. Default: 10 ms.
    pub announce_interval: Duration,
    /// Maximum number of message bytes that are sent inline when new messages are announced to
    /// peers. If there is more new data, the other members pull it instead. Default: 128.
    pub max_push: usize,
    /// Maximum number of bytes to request at once. The limit grows up to eightfold for peers with a
    /// long response time. Default: 32 KiB.
    pub window: u32,
    /// Minimum time to wait for a response before a request is retransmitted. For a slow peer, the
    /// timeout grows to three times the peer's typical response time, up to 1 s. Default: 20 ms.
    pub retry_timeout: Duration,
    /// Minimum time for which a sent broadcast is retained, even if new broadcasts must be rejected
    /// because the send buffer is full. Default: 5 s.
    pub min_retention: Duration,
    /// How long a node delays a [leave](swim_protocol::Layered::leave) or a sleep after its last
    /// broadcast, or while direct messages are unconfirmed. Default: 500 ms.
    ///
    /// The node waits up to 10 times as long for a peer to confirm a recent broadcast, and up to 40
    /// times as long while peers are fetching it. If none has it by then, the call fails with
    /// [`Unconfirmed`](swim_protocol::error::LeaveError::Unconfirmed).
    pub linger: Duration,
    /// How long messages are retained so that partitioned members can catch up. Maximum: 1 h.
    /// Default: 2 min.
    pub retention: Duration,
    /// Whether this instance replicates messages or per-node state. Default:
    /// [`LayerKind::Messages`].
    pub layer: LayerKind,
}

impl MessagesConfig {
    /// Sets [`announce_interval`](#structfield.announce_interval).
    #[must_use]
    pub const fn with_announce_interval(mut self, announce_interval: Duration) -> Self {
        self.announce_interval = announce_interval;
        self
    }

    /// Sets [`max_push`](#structfield.max_push).
    #[must_use]
    pub const fn with_max_push(mut self, max_push: usize) -> Self {
        self.max_push = max_push;
        self
    }

    /// Sets [`window`](#structfield.window).
    #[must_use]
    pub const fn with_window(mut self, window: u32) -> Self {
        self.window = window;
        self
    }

    /// Sets [`retry_timeout`](#structfield.retry_timeout).
    #[must_use]
    pub const fn with_retry_timeout(mut self, retry_timeout: Duration) -> Self {
        self.retry_timeout = retry_timeout;
        self
    }

    /// Sets [`min_retention`](#structfield.min_retention).
    #[must_use]
    pub const fn with_min_retention(mut self, min_retention: Duration) -> Self {
        self.min_retention = min_retention;
        self
    }

    /// Sets [`linger`](#structfield.linger).
    #[must_use]
    pub const fn with_linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// Sets [`retention`](#structfield.retention).
    #[must_use]
    pub const fn with_retention(mut self, retention: Duration) -> Self {
        self.retention = retention;
        self
    }

    /// Sets [`layer`](#structfield.layer).
    #[must_use]
    pub const fn with_layer(mut self, layer: LayerKind) -> Self {
        self.layer = layer;
        self
    }
}

impl MessagesConfig {
    /// Returns the default configuration, which suits servers on a LAN.
    pub const fn lan() -> Self {
        Self {
            announce_interval: Duration::from_millis(10),
            max_push: 128,
            window: 32 << 10,
            retry_timeout: Duration::from_millis(20),
            min_retention: Duration::from_secs(5),
            linger: Duration::from_millis(500),
            retention: Duration::from_secs(120),
            layer: LayerKind::Messages,
        }
    }

    /// Returns a configuration for embedded devices with a slow radio link.
    pub const fn embedded() -> Self {
        Self {
            announce_interval: Duration::from_millis(200),
            max_push: 80,
            window: 1_024,
            retry_timeout: Duration::from_millis(500),
            linger: Duration::from_secs(1),
            ..Self::lan()
        }
    }
}

/// A [`MessagesConfig`] with its values clamped to their valid ranges and its durations in compact
/// form.
pub(crate) struct ClampedConfig {
    pub announce_interval: CompactDuration,
    pub max_push: usize,
    pub window: u32,
    pub retry_timeout: CompactDuration,
    pub min_retention: CompactDuration,
    pub linger: CompactDuration,
    pub retention: CompactDuration,
    pub layer: LayerKind,
}

impl From<MessagesConfig> for ClampedConfig {
    fn from(config: MessagesConfig) -> Self {
        Self {
            announce_interval: config.announce_interval.into(),
            max_push: config.max_push,
            window: config.window.max(MIN_WINDOW),
            retry_timeout: MIN_RETRY_TIMEOUT.max(config.retry_timeout.into()),
            min_retention: config.min_retention.into(),
            linger: config.linger.into(),
            retention: MAX_RETENTION.min(config.retention.into()),
            layer: config.layer,
        }
    }
}

/// Upper bound of [`MessagesConfig::retention`], well below the time for which logs are remembered.
const MAX_RETENTION: CompactDuration = CompactDuration::from_secs(3_600);
/// Lower bound of [`MessagesConfig::window`], in bytes.
const MIN_WINDOW: u32 = 64;
const MIN_RETRY_TIMEOUT: CompactDuration = CompactDuration::from_millis(1);
