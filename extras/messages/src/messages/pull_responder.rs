//! Responds to pull requests for the bytes of a log.

use swim_protocol::NodeId;
use swim_protocol::layer::Members;

use crate::fetch_window;
use crate::frame::{FrameFlags, MissingRanges, Pull, PullRequestId, WantedBytes};
use crate::log_id::{LogId, LogKind};
use crate::outbox::UnencodedFrame;
use crate::replicated_log::OVERLAP_LEN;
use crate::storage_backends::Memory;
use crate::timestamp::Timestamp;

use super::Messages;

/// Maximum number of bytes sent in response to one `Pull`. Readers normally request less: see
/// [`MessagesConfig::window`](crate::MessagesConfig::window).
const MAX_PULL_RESPONSE_LEN: u64 = 256 << 10;

/// Rate limit for scanning a log to find where a peer should start reading it. A search costs one
/// token, plus one for every [`RECORDS_PER_SEARCH`] records that it scans. This also pays for
/// the `Have` in the response, which scans the same records once more.
pub(super) const SEARCHES_PER_SECOND: u16 = 8_192;
const RECORDS_PER_SEARCH: usize = 256;

impl<M: Memory> Messages<M> {
    /// Handles a request for bytes of a log. A request without a valid cookie gets only a Retry,
    /// because its source address may be spoofed.
    pub(super) fn handle_pull(
        &mut self,
        members: &mut dyn Members,
        request: (NodeId, LogId),
        pull: &Pull,
    ) {
        let (from, log) = request;
        if !members.check_cookie(from, pull.proof.0, self.now) {
            // The data is much larger than the request, so sending it to a spoofed address would
            // allow an amplification attack.
            return self.queue_frame(from, UnencodedFrame::Retry(pull.request_id));
        }
        if log == self.local_log_id(LogKind::Broadcast) && self.broadcast_active_at.is_some() {
            self.broadcast_active_at = Some(self.now);
        }
        match pull.wanted {
            WantedBytes::Initial { since } => {
                self.handle_initial_pull(request, pull.request_id, since)
            }
            WantedBytes::Gaps { from, ref gaps } => {
                self.send_requested_ranges(request, pull.request_id, from, gaps)
            }
        }
    }

    fn send_requested_ranges(
        &mut self,
        (from, log): (NodeId, LogId),
        request_id: PullRequestId,
        mut position: u64,
        gaps: &MissingRanges,
    ) {
        let held = self.logs.get(log);
        let Some((first, next)) = held.map(|log| (log.first_position(), log.next_position()))
        else {
            return;
        };
        let (mut budget, mut is_incomplete) = (MAX_PULL_RESPONSE_LEN, false);
        for &(held, missing) in gaps {
            let start = position.saturating_add(held.into());
            position = start.saturating_add(missing.into());
            let until = position.min(next).min(start.saturating_add(budget));
            is_incomplete |= start < first || next < position;
            // A request starts with a few bytes that the reader already has and only uses for
            // comparison. If only those bytes are unavailable, the rest of the range is still worth
            // sending.
            let can_clamp = log.owner == self.id || first <= start.saturating_add(OVERLAP_LEN);
            let start = if can_clamp { start.max(first) } else { start };
            if first <= start && start < until {
                budget = budget.saturating_sub(until.saturating_sub(start));
                self.queue_frame(
                    from,
                    UnencodedFrame::Data { log, from: start, until, request_id },
                );
            }
        }
        // Some requested bytes are unavailable. Sending a `Have` lets the reader try another peer
        // immediately.
        if is_incomplete {
            self.queue_frame(from, UnencodedFrame::new_have(log, request_id));
        }
    }

    /// Responds to an initial pull, in which a new reader asks for the records written since a
    /// given time.
    fn handle_initial_pull(
        &mut self,
        (from, id): (NodeId, LogId),
        request_id: PullRequestId,
        since: Timestamp,
    ) {
        if !self.search_limiter.try_acquire(self.now) {
            return;
        }
        let Some(log) = self.logs.get(id) else { return };
        let (now, next) = (Timestamp::new(self.now), log.next_position());
        let mut scanned = 0;
        let (first, is_exact) = match id.kind.is_broadcast() {
            true => log.first_position_within_age(
                since.age(log.advertised_extent(now).now),
                now,
                &mut scanned,
            ),
            false => (log.first_position(), true),
        };
        // The cost of a search is only known afterwards, so charge the extra tokens for a long
        // search now.
        for _ in 0..scanned / RECORDS_PER_SEARCH {
            if !self.search_limiter.try_acquire(self.now) {
                break;
            }
        }
        if !is_exact && id.owner != self.id {
            // The owner or another peer may have earlier records that this node has discarded or
            // never received.
            return self.queue_frame(from, UnencodedFrame::new_have(id, request_id));
        }
        let flags = FrameFlags::BEGIN.with(FrameFlags::LOST, !is_exact);
        self.queue_frame(from, UnencodedFrame::Have { log: id, first, flags, request_id });
        // Send the first bytes without waiting for another request, which saves a round trip.
        let window = self.config.window.min(fetch_window::INITIAL_WINDOW);
        let until = next.min(first.saturating_add(window.into()));
        if first < until {
            self.queue_frame(
                from,
                UnencodedFrame::Data { log: id, from: first, until, request_id },
            );
        }
    }
}
