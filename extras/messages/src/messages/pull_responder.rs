//! Responds to pull requests for the bytes of a log.

use swim_protocol::{CompactDuration, NodeId};

use crate::fetch_window;
use crate::frame::{FrameFlags, MissingRanges, Pull, PullRequestId, WantedBytes};
use crate::log_id::LogId;
use crate::members::Members;
use crate::outbox::UnencodedFrame;
use crate::storage_backends::Memory;

use super::Messages;

/// Maximum number of bytes sent in response to one `Pull`. Readers normally request less: see
/// [`MessagesConfig::window`](crate::MessagesConfig::window).
const MAX_PULL_RESPONSE_LEN: u64 = 256 << 10;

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
        if !members.check_cookie(from, pull.proof.0) {
            // The data is much larger than the request, so sending it to a spoofed address would
            // allow an amplification attack.
            return self.queue_frame(from, UnencodedFrame::Retry(pull.request_id));
        }
        if log == self.gossiped_log_id() && self.last_record_active_at.is_some() {
            self.last_record_active_at = Some(self.now);
        }
        match pull.wanted {
            WantedBytes::Initial { max_age_millis } => {
                let max_age = CompactDuration::from_millis(max_age_millis);
                self.handle_initial_pull(request, pull.request_id, max_age)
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
        let held = self.logs.get_readable(log);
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

    /// Responds to an initial pull, in which a new reader asks where to start.
    fn handle_initial_pull(
        &mut self,
        (from, id): (NodeId, LogId),
        request_id: PullRequestId,
        max_age: CompactDuration,
    ) {
        let Some(log) = self.logs.get_readable(id) else { return };
        let first = match id.kind.is_broadcast() {
            true => log.first_position_within_age(max_age, self.now),
            false => log.first_position(),
        };
        let (next, flags) = (log.next_position(), FrameFlags::default());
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
