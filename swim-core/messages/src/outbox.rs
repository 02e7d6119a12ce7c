//! Frames to send. They are written when the driver polls the packet, so they have the latest
//! state.

use swim_protocol::NodeId;
use swim_protocol::storage::List;

use crate::frame::{Flags, Number, Part};
use crate::log_id::LogId;
use crate::memory::Memory;

/// A frame to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Intent {
    pub to: NodeId,
    pub content: Content,
}

/// The content of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// How much of a log this member has, or what is left of it from `first` on. With a number, it
    /// answers a request.
    Have { log: LogId, first: u64, flags: Flags, number: Number },
    /// The bytes of a log from `since` on if there are few, else how many there are.
    Announcement { log: LogId, since: u64, flags: Flags },
    /// The gaps in a log, or the request for the position at which it begins for this member.
    Pull(LogId),
    /// The answer to an announcement.
    Confirm(LogId),
    /// The answer to a request without the right cookie.
    Retry(Number),
    /// The answer to a comparison that shows no missing state.
    Complete(Part),
    /// Bytes of a log.
    Data { log: LogId, from: u64, until: u64, number: Number },
    /// The sum of all logs.
    Digest,
    /// What this member has in a part of all logs.
    Part(Part),
}

/// Answers from this length on have packets of their own.
const LONG_ANSWER_LEN: u64 = 400;

impl Content {
    /// How much of a log this member has.
    pub(crate) fn have(log: LogId, number: Number) -> Self {
        Self::Have { log, first: 0, flags: Flags::default(), number }
    }

    /// Whether the frame can have bytes of a log.
    pub(crate) fn has_bytes(self) -> bool {
        matches!(self, Self::Data { .. } | Self::Announcement { .. })
    }

    /// Whether nothing else is in the same packet: a member that gets no long packets asks for
    /// short pieces, and has to learn where a log begins.
    pub(crate) fn is_alone(self) -> bool {
        let Self::Data { from, until, .. } = self else { return false };
        until.saturating_sub(from) >= LONG_ANSWER_LEN
    }
}

/// Frames that wait, on a board and on a server.
const BOARD_WAITING: usize = 8;
const WAITING: usize = 4_096;

/// Frames to send, oldest first. Those for one member that follow each other share a packet.
#[derive(Default)]
pub(crate) struct Outbox<M: Memory> {
    frames: M::List<Intent, BOARD_WAITING, WAITING>,
    /// How many of them have left.
    written: usize,
}

impl<M: Memory> Outbox<M> {
    /// Returns false, and drops the frame, if too many wait.
    pub(crate) fn push(&mut self, intent: Intent) -> bool {
        if self.frames.is_full() {
            self.forget_written();
        }
        self.frames.push(intent).is_ok()
    }

    /// The receiver of the next packet.
    pub(crate) fn receiver(&self) -> Option<NodeId> {
        self.frames.as_slice().get(self.written).map(|next| next.to)
    }

    /// The next frame, if it is for this member.
    pub(crate) fn next_for(&self, to: NodeId) -> Option<Content> {
        let next = self.frames.as_slice().get(self.written).filter(|next| next.to == to);
        next.map(|next| next.content)
    }

    /// The next frame has left.
    pub(crate) fn pop(&mut self) {
        self.written = self.written.saturating_add(1);
        if self.written >= self.frames.len() {
            self.forget_written();
        }
    }

    /// A part of the next frame has left, and this is the rest.
    pub(crate) fn keep(&mut self, rest: Content) {
        if let Some(next) = self.frames.as_mut_slice().get_mut(self.written) {
            next.content = rest;
        }
    }

    fn forget_written(&mut self) {
        let written = core::mem::take(&mut self.written).min(self.frames.len());
        self.frames.as_mut_slice().copy_within(written.., 0);
        for _ in 0..written {
            let _ = self.frames.pop();
        }
    }
}
