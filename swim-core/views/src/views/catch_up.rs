//! Catching up: a member that lags fetches the changes that it lacks, or the whole view in pages.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use swim_protocol::{Instant, NodeId};

use super::Views;
use crate::frame::{Body, MAX_SEATS_LEN, Page};
use crate::view::{Change, MAX_SEATS, View};

/// The number of changes that are kept for members that lag.
const MAX_LOG_LEN: usize = 64;
/// A member without a view trusts that there is none once it has heard this many frames without
/// one. A single peer may just have started too.
const MIN_FRAMES_HEARD: u8 = 4;

#[derive(Clone, Debug, Default)]
pub(super) struct CatchUp {
    /// The changes that led to the current view, oldest first.
    log: VecDeque<Change>,
    /// A view whose last seats are still missing.
    loading: Option<View>,
    /// No further request is sent before this time, unless the last one is answered.
    next_fetch_at: Instant,
    /// The member that was asked last, and its cookie.
    source: Option<(NodeId, u32)>,
    /// The greatest view number that a peer has shown.
    greatest_number: u64,
    frames_heard: u8,
}

impl Views {
    /// Whether this member's view is to be replaced by the given one. The number decides, also
    /// between two bootstraps, so that tokens never fall.
    pub(super) fn is_older_than(&self, number: u64, lineage: u32) -> bool {
        (self.view.number, self.view.lineage) < (number, lineage)
    }

    pub(super) fn fetch(&mut self, from: NodeId) {
        if self.now < self.catch_up.next_fetch_at {
            return;
        }
        self.catch_up.next_fetch_at = self.now.after(self.tick_interval() / 2);
        let CatchUp { loading, source, .. } = &self.catch_up;
        let loading = loading.as_ref().map_or((0, 0), |it| (it.number, it.seats.len() as u16));
        // Without the right cookie, the answer is a hint that has it.
        let cookie = source.filter(|&(peer, _)| peer == from).map_or(0, |(_, cookie)| cookie);
        self.catch_up.source = Some((from, cookie));
        self.send(from, Body::Fetch { cookie, loading });
    }

    /// `parent` is the number of the requester's view, if that is of the same lineage.
    pub(super) fn handle_fetch(&mut self, from: NodeId, parent: Option<u64>, loading: (u64, u16)) {
        if self.view().is_none() || parent >= Some(self.view.number) {
            return;
        }
        let chosen = parent.and_then(|parent| {
            let behind = usize::try_from(self.view.number - parent).ok()?;
            let log = &self.catch_up.log;
            let change = log.get(log.len().checked_sub(behind)?)?.clone();
            Some(Body::Chosen { parent, change })
        });
        let (number, received) = loading;
        let offset = if number == self.view.number { received } else { 0 };
        self.send(from, chosen.unwrap_or_else(|| Body::Page(self.page(offset))));
    }

    fn page(&self, offset: u16) -> Page {
        let mut seats = Vec::new();
        let mut len = 0;
        for seat in self.view.seats.iter().skip(offset.into()) {
            len += seat.max_encoded_len();
            if len > MAX_SEATS_LEN {
                break;
            }
            seats.push(seat.clone());
        }
        let voters = self.view.voters.clone();
        let total = self.view.seats.len() as u16;
        Page { offset, total, part: View { seats, voters, ..self.view } }
    }

    pub(super) fn handle_page(&mut self, Page { offset, total, part }: Page) {
        let end = usize::from(offset) + part.seats.len();
        if end > usize::from(total).min(MAX_SEATS) || !part.is_valid() {
            self.stats.frames_rejected += 1;
            return;
        }
        let is_same = |view: &View| (view.lineage, view.number) == (part.lineage, part.number);
        match &mut self.catch_up.loading {
            Some(view) if is_same(view) && view.seats.len() == usize::from(offset) => {
                view.seats.extend(part.seats);
            }
            // A repeated page must not restart the load.
            Some(view) if is_same(view) => return,
            loading if offset == 0 => *loading = Some(part),
            _ => return,
        }
        self.catch_up.resume();
        if let Some(view) = self.catch_up.loading.take_if(|_| end == usize::from(total)) {
            self.stats.views_loaded += 1;
            self.replace_view(view);
        }
    }
}

impl CatchUp {
    pub(super) fn note_peer(&mut self, number: u64) {
        self.greatest_number = self.greatest_number.max(number);
        self.frames_heard = self.frames_heard.saturating_add(1);
    }

    /// Keeps the cookie of the member that is being fetched from, or of any member between fetches.
    pub(super) fn note_cookie(&mut self, from: NodeId, cookie: u32, now: Instant) {
        let is_waiting = now < self.next_fetch_at;
        match self.source {
            Some((peer, _)) if peer != from && is_waiting => {}
            // If the same cookie were tried again at once, a refusal would repeat without end.
            Some(source) if source == (from, cookie) => {}
            _ => {
                self.source = Some((from, cookie));
                self.resume();
            }
        }
    }

    pub(super) fn greatest_number(&self) -> u64 {
        self.greatest_number
    }

    pub(super) fn has_heard_peers(&self) -> bool {
        self.frames_heard >= MIN_FRAMES_HEARD
    }

    pub(super) fn remember(&mut self, change: Change) {
        if self.log.len() == MAX_LOG_LEN {
            self.log.pop_front();
        }
        self.log.push_back(change);
    }

    pub(super) fn forget_changes(&mut self) {
        self.log.clear();
    }

    /// The last request has been answered.
    pub(super) fn resume(&mut self) {
        self.next_fetch_at = Instant::ZERO;
    }
}
