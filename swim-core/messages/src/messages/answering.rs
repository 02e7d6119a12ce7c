//! Answers to requests for bytes of a log.

use swim_protocol::{Members, NodeId};

use crate::flow;
use crate::frame::{Flags, Pull};
use crate::log::COMPARED_LEN;
use crate::log_id::{Lane, LogId};
use crate::memory::Memory;
use crate::outbox::Content;
use crate::stamp::Stamp;

use super::Messages;

/// Maximum bytes in the answer to one Pull. Members request less: see
/// [`Settings::window`](crate::Settings::window).
const PULL_ANSWER_MAX: u64 = 256 << 10;

/// Searches a second for the beginning of a log, among so many records each. A search among more
/// counts as several ones.
pub(super) const SEARCHES_PER_SECOND: u16 = 8_192;
const SEARCHED_AT_ONCE: usize = 256;

impl<M: Memory> Messages<M> {
    /// The sender requests bytes. Without the right cookie, it may be at another address.
    pub(super) fn handle_pull(
        &mut self,
        members: &mut dyn Members,
        request: (NodeId, LogId),
        pull: &Pull,
    ) {
        let (from, log) = request;
        if !members.check_cookie(from, pull.proof.0, self.now) {
            // Data is much longer than the request, and would flood a forged address.
            return self.send(from, Content::Retry(pull.number));
        }
        if log == self.own_log(Lane::All) && self.broadcast_active_at.is_some() {
            self.broadcast_active_at = Some(self.now);
        }
        if pull.gaps.is_empty() {
            self.send_beginning(request, pull);
        } else {
            self.send_missing(request, pull);
        }
    }

    fn send_missing(&mut self, (from, log): (NodeId, LogId), pull: &Pull) {
        let (number, held) = (pull.number, self.logs.get(log));
        let Some((first, next)) = held.map(|log| (log.first(), log.next())) else { return };
        let (mut position, mut budget, mut is_refused) = (pull.from, PULL_ANSWER_MAX, false);
        for &(held, missing) in &pull.gaps {
            let start = position.saturating_add(held.into());
            position = start.saturating_add(missing.into());
            let until = position.min(next).min(start.saturating_add(budget));
            is_refused |= start < first || next < position;
            // The reader may have the first bytes, and only compare them.
            let is_compared = log.owner == self.id || first <= start.saturating_add(COMPARED_LEN);
            let start = if is_compared { start.max(first) } else { start };
            if first <= start && start < until {
                budget = budget.saturating_sub(until.saturating_sub(start));
                self.send(from, Content::Data { log, from: start, until, number });
            }
        }
        // Some requested bytes are not here. The Have lets the reader ask elsewhere at once.
        if is_refused {
            self.send(from, Content::have(log, number));
        }
    }

    /// The sender has nothing of a log, and requests what was written since a time.
    fn send_beginning(&mut self, (from, id): (NodeId, LogId), pull: &Pull) {
        if !self.searches.take(self.now) {
            return;
        }
        let Some(log) = self.logs.get(id) else { return };
        let (now, next, number) = (Stamp::new(self.now), log.next(), pull.number);
        let mut passed = 0;
        let (first, is_exact) = match id.lane.expires() {
            true => log.position_of(pull.since.age(log.extent(now).now), now, &mut passed),
            false => (log.first(), true),
        };
        // The length of a search is known only afterwards. A long one is charged now.
        for _ in 0..passed / SEARCHED_AT_ONCE {
            if !self.searches.take(self.now) {
                break;
            }
        }
        if !is_exact && id.owner != self.id {
            // Another member, or the owner, may have what this one has dropped or never had.
            return self.send(from, Content::have(id, number));
        }
        let flags = Flags::BEGIN.with(Flags::LOST, !is_exact);
        self.send(from, Content::Have { log: id, first, flags, number });
        // The first bytes follow without another request, which saves a round trip.
        let window = self.settings.window.min(flow::FIRST);
        let until = next.min(first.saturating_add(window.into()));
        if first < until {
            self.send(from, Content::Data { log: id, from: first, until, number });
        }
    }
}
