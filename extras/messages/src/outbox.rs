//! The queue of outgoing frames. Frames are encoded only when the driver polls for a packet, so
//! they always reflect the current state.

use swim_protocol::NodeId;

use crate::frame::{DigestBucket, DigestScope, FrameFlags, PullRequestId};
use crate::list::List;
use crate::log_id::LogId;
use crate::storage_backends::Memory;

/// A queued frame and its recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueuedFrame {
    pub to: NodeId,
    pub content: UnencodedFrame,
}

/// Describes a frame that has yet to be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnencodedFrame {
    /// An advertisement of the local copy of a log, limited to the part from `first` onward. With a
    /// nonzero `request_id`, the frame is a response to that request.
    Have { log: LogId, first: u64, flags: FrameFlags, request_id: PullRequestId },
    /// An announcement of the bytes from `since` onward. A few bytes are sent inline, and a larger
    /// amount is only advertised.
    Announcement { log: LogId, since: u64, flags: FrameFlags },
    /// A request for the missing ranges of a log, or for the position at which to start reading it.
    Pull(LogId),
    /// An acknowledgment of an announcement.
    Confirm(LogId),
    /// The rejection of a request that had no valid cookie.
    Retry(PullRequestId),
    /// A response to a digest, stating that the peer is not missing any state.
    Complete(DigestBucket),
    /// A range of bytes of a log.
    Data { log: LogId, from: u64, until: u64, request_id: PullRequestId },
    /// A request for the direct messages that the peer could not send by itself.
    Poll,
    /// The Lamport clock.
    Time { is_request: bool },
    /// The checksum of all logs in a scope.
    Digest(DigestScope),
    /// A list of the logs in a bucket, or the checksums of its sub-buckets.
    Bucket(DigestBucket, DigestScope),
}

/// A response with at least this many bytes of log data does not share packets with other frames.
const LARGE_RESPONSE_LEN: u64 = 400;

impl UnencodedFrame {
    /// Creates an advertisement of the whole local copy of a log.
    pub(crate) fn new_have(log: LogId, request_id: PullRequestId) -> Self {
        Self::Have { log, first: 0, flags: FrameFlags::default(), request_id }
    }

    /// Returns `true` if the frame can carry log data.
    pub(crate) fn carries_log_data(self) -> bool {
        matches!(self, Self::Data { .. } | Self::Announcement { .. })
    }

    /// Returns `true` if the frame must not share a packet with other frames. On a path that drops
    /// large packets, combining frames could make the packet too large, and the reader would never
    /// learn where the log starts.
    pub(crate) fn needs_own_packet(self) -> bool {
        let Self::Data { from, until, .. } = self else { return false };
        until.saturating_sub(from) >= LARGE_RESPONSE_LEN
    }
}

/// Maximum number of queued frames, on embedded targets and on servers.
const MAX_QUEUED_FRAMES_EMBEDDED: usize = 8;
const MAX_QUEUED_FRAMES: usize = 4_096;

/// A FIFO queue of outgoing frames. Consecutive frames for the same member share a packet.
#[derive(Default)]
pub(crate) struct Outbox<M: Memory> {
    frames: M::List<QueuedFrame, MAX_QUEUED_FRAMES_EMBEDDED, MAX_QUEUED_FRAMES>,
    /// Number of frames at the front of `frames` that have already been sent.
    written: usize,
}

impl<M: Memory> Outbox<M> {
    /// Queues a frame. If the queue is full, drops the frame and returns `false`.
    pub(crate) fn push(&mut self, frame: QueuedFrame) -> bool {
        if self.frames.is_full() {
            self.remove_sent_frames();
        }
        self.frames.push(frame).is_ok()
    }

    /// Returns the recipient of the next packet.
    pub(crate) fn next_recipient(&self) -> Option<NodeId> {
        self.frames.as_slice().get(self.written).map(|next| next.to)
    }

    /// Returns the frame at the head of the queue if it is addressed to `to`.
    pub(crate) fn peek_for(&self, to: NodeId) -> Option<UnencodedFrame> {
        let next = self.frames.as_slice().get(self.written).filter(|next| next.to == to);
        next.map(|next| next.content)
    }

    /// Removes the frame at the head of the queue.
    pub(crate) fn pop(&mut self) {
        self.written = self.written.saturating_add(1);
        if self.written >= self.frames.len() {
            self.remove_sent_frames();
        }
    }

    /// Replaces the partially sent frame at the head of the queue with its remainder.
    pub(crate) fn replace_head(&mut self, rest: UnencodedFrame) {
        if let Some(next) = self.frames.as_mut_slice().get_mut(self.written) {
            next.content = rest;
        }
    }

    fn remove_sent_frames(&mut self) {
        let written = core::mem::take(&mut self.written).min(self.frames.len());
        self.frames.as_mut_slice().copy_within(written.., 0);
        for _ in 0..written {
            let _ = self.frames.pop();
        }
    }
}
