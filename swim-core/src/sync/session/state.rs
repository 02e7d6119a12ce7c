//! The state of one sync session: its peer, its outstanding request and its progress.

use crate::time::Instant;
use crate::wire::Receiver;

/// Maximum number of pages in one pull, which is enough for a million members with server-sized
/// packets. This bounds how long a peer can keep a session busy.
pub(super) const MAX_PAGES: u16 = 20_000;

/// A sync session started by the local node, with one request awaiting a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SyncSession<A> {
    pub seq: u32,
    pub peer: SyncPeer<A>,
    /// The packet length limit of the peer and the network path, in bytes, or `u16::MAX` while no
    /// limit is known.
    pub max_len: u16,
    pub kind: SyncKind,
    /// Number of attempts since the last response.
    pub attempts: u8,
    pub(super) deadline: Instant,
}

/// The peer of a sync session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SyncPeer<A> {
    pub address: A,
    /// Binds the requests to the peer's ID, or is [`Receiver::Any`] if the ID is unknown.
    pub receiver: Receiver,
    /// The cookie that proves the local node's address to the peer, or 0 until the peer has issued
    /// one.
    pub cookie: u32,
}

/// The kind of a sync session, and its progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncKind {
    /// Pulls the rows with sort keys from `from` to `last`, one page at a time.
    Pull { from: u64, last: u64, pages: u16 },
    /// Finds the differences between two member tables by comparing ranges. `step` counts the
    /// packets exchanged so far, in both directions.
    Reconcile { step: u8 },
}

impl SyncKind {
    /// The start of a pull of all rows from one peer.
    pub(crate) const WHOLE_TABLE: Self = Self::Pull { from: 0, last: u64::MAX, pages: 0 };
}

/// How a received page affects the download of a peer's member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PageOutcome {
    /// The page is a duplicate or belongs to no session.
    Stale,
    /// More pages follow.
    More,
    /// The pull is complete.
    Last,
}

impl<A> SyncSession<A> {
    /// Records that a page of the peer's member table has arrived, covering the sort keys before
    /// `next`. A `next` of 0 marks the last page.
    pub(super) fn record_page(&mut self, next: u64) -> PageOutcome {
        let SyncKind::Pull { from, last, pages } = &mut self.kind else {
            return PageOutcome::Stale;
        };
        // Every page must advance the position, so that neither duplicates nor a malicious peer can
        // prolong the session.
        if next == 0 || next > *last || *pages >= MAX_PAGES {
            return PageOutcome::Last;
        }
        if next <= *from {
            return PageOutcome::Stale;
        }
        *from = next;
        *pages = pages.saturating_add(1);
        PageOutcome::More
    }
}
