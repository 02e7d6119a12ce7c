//! Catch-up for lagging members, which fetch the changes that they missed or load the whole view in
//! pages.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::{Instant, NodeId};

use super::Views;
use super::recent_reports::RecentReports;
use crate::frame::{FrameBody, LeaseAge, MAX_SEATS_LEN, ViewPage};
use crate::membership_view::{MAX_SEATS, View, ViewChange};

/// The number of recent changes that are kept for lagging members.
const MAX_LOG_LEN: usize = 64;
/// For how long a bootstrap relies on a peer's statement that it has no view.
pub(super) const CONFIRMATION_TTL: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(super) struct CatchUpState {
    /// The changes that led to the current view, oldest first.
    log: VecDeque<(ViewChange, LeaseAge)>,
    /// The membership view that is being downloaded from a peer page by page and is still
    /// incomplete.
    loading: Option<View>,
    /// The earliest time for the next fetch request, unless the previous request gets a response
    /// first.
    next_fetch_at: Instant,
    /// The member that the last fetch was sent to, and that member's cookie.
    source: Option<(NodeId, u32)>,
    /// The greatest view number seen in a frame from a peer.
    highest_peer_view_number: u64,
    /// When each peer last had no view. Empty once any peer has one.
    without_view_at: RecentReports<()>,
}

impl Views {
    /// Returns whether the local view should be replaced by the view with this `number` and
    /// `lineage`. The greater view number wins even if the views come from different bootstraps, so
    /// that fencing tokens never decrease.
    pub(super) fn is_older_than(&self, number: u64, lineage: u32) -> bool {
        (self.view.number, self.view.lineage) < (number, lineage)
    }

    pub(super) fn send_fetch(&mut self, from: NodeId) {
        if self.now < self.catch_up.next_fetch_at {
            return;
        }
        self.catch_up.next_fetch_at = self.now.saturating_add(self.tick_interval() / 2);
        let CatchUpState { loading, source, .. } = &self.catch_up;
        let loading = loading.as_ref().map(|it| (it.number, it.seats.len() as u16));
        // If the cookie is wrong, the peer responds with a hint that contains the right one.
        let cookie = source.filter(|&(peer, _)| peer == from).map_or(0, |(_, cookie)| cookie);
        self.catch_up.source = Some((from, cookie));
        self.send(from, FrameBody::Fetch { cookie, loading });
    }

    /// Responds to a lagging member with the next view change that it missed, or with one page of
    /// the whole membership view. `parent` is the number of the requester's view, if that view has
    /// the same lineage as the local one.
    pub(super) fn handle_fetch(
        &mut self,
        from: NodeId,
        parent: Option<u64>,
        loading: Option<(u64, u16)>,
    ) {
        if self.view().is_none() || parent >= Some(self.view.number) {
            return;
        }
        let chosen = parent.and_then(|parent| {
            let behind = usize::try_from(self.view.number - parent).ok()?;
            let log = &self.catch_up.log;
            let (change, lease_age) = log.get(log.len().checked_sub(behind)?)?.clone();
            Some(FrameBody::Chosen { parent, change, lease_age })
        });
        let loading = loading.filter(|&(number, _)| number == self.view.number);
        let offset = loading.map_or(0, |(_, received)| received);
        self.send(from, chosen.unwrap_or_else(|| FrameBody::Page(self.build_page(offset))));
    }

    fn build_page(&self, offset: u16) -> ViewPage {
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
        ViewPage { offset, total, part: View { seats, voters, ..self.view } }
    }

    pub(super) fn handle_page(&mut self, ViewPage { offset, total, part }: ViewPage) {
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
            // A duplicate page must not restart the load.
            Some(view) if is_same(view) => return,
            loading if offset == 0 => *loading = Some(part),
            _ => return,
        }
        self.catch_up.allow_next_fetch();
        if let Some(view) = self.catch_up.loading.take_if(|_| end == usize::from(total)) {
            self.stats.views_loaded += 1;
            self.replace_view(view);
        }
    }

    pub(super) fn note_peer_view_number(&mut self, from: NodeId, number: u64) {
        let CatchUpState { highest_peer_view_number, without_view_at, .. } = &mut self.catch_up;
        *highest_peer_view_number = number.max(*highest_peer_view_number);
        if *highest_peer_view_number > 0 {
            return without_view_at.clear();
        }
        if without_view_at.insert(from, (), self.now) {
            self.stats.frames_dropped += 1;
        }
    }
}

impl CatchUpState {
    /// Stores the cookie that is needed to fetch the membership view from a peer. While a fetch is
    /// outstanding, only the cookie of the member being fetched from is accepted.
    pub(super) fn store_fetch_cookie(&mut self, from: NodeId, cookie: u32, now: Instant) {
        let is_waiting = now < self.next_fetch_at;
        match self.source {
            Some((peer, _)) if peer != from && is_waiting => {}
            // Retrying the same cookie immediately would repeat a rejected fetch forever.
            Some(source) if source == (from, cookie) => {}
            _ => {
                self.source = Some((from, cookie));
                self.allow_next_fetch();
            }
        }
    }

    pub(super) fn highest_peer_view_number(&self) -> u64 {
        self.highest_peer_view_number
    }

    pub(super) fn has_no_view(&self, id: NodeId, now: Instant) -> bool {
        self.without_view_at
            .get(id)
            .is_some_and(|(_, at)| now < at.saturating_add(CONFIRMATION_TTL))
    }

    pub(super) fn record_change(&mut self, change: ViewChange, lease_age: LeaseAge) {
        if self.log.len() == MAX_LOG_LEN {
            self.log.pop_front();
        }
        self.log.push_back((change, lease_age));
    }

    pub(super) fn clear_change_log(&mut self) {
        self.log.clear();
    }

    /// Allows the next fetch to be sent immediately, because the previous one got a response.
    pub(super) fn allow_next_fetch(&mut self) {
        self.next_fetch_at = Instant::ZERO;
    }
}
