//! Brings the Lamport clock up to date on members that did not get the latest broadcasts.
//!
//! Two members exchange their clocks in a Time request and its response. A joining member *fetches*
//! the time from random peers until one of them has it. A member also *forwards* its time to a new
//! ring successor, which forwards it in turn if it was behind, so the greater time spreads when a
//! partition heals. An idle, stable cluster sends no Time frames.

use swim_protocol::unstable::CompactDuration;
use swim_protocol::{Instant, NodeId};

use crate::frame::Time;
use crate::members::Members;
use crate::outbox::UnencodedFrame;
use crate::stats::Counter;
use crate::storage_backends::Memory;

use super::Messages;

/// After this many responses from peers that are fetching the time too, the whole cluster is taken
/// to be starting. These exchanges have spread the greatest saved time as push-pull gossip.
const MAX_UNCERTAIN_RESPONSES: u8 = 8;
/// The retry interval doubles only after this many attempts, because the first ones often go to
/// peers that do not know a joining member yet.
const ATTEMPTS_PER_DOUBLING: u8 = 4;
const MAX_RETRY_INTERVAL: CompactDuration = CompactDuration::from_secs(30);

/// The progress of fetching and forwarding. The default is that of a member without peers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimeExchange {
    is_fetched: bool,
    uncertain_responses: u8,
    /// The counter that the ring successor has yet to confirm.
    forwarding: Option<u64>,
    /// The counter in the last Time frame from the current ring successor.
    successor_counter: u64,
    attempts: u8,
    /// No request is sent while this timer runs.
    retry_at: Option<Instant>,
}

impl TimeExchange {
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.retry_at
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.retry_at.take_if(|at| *at <= now);
    }

    fn is_idle(&self) -> bool {
        self.is_fetched && self.forwarding.is_none()
    }

    fn reset_backoff(&mut self) {
        self.attempts = 0;
        self.retry_at = None;
    }
}

impl<M: Memory> Messages<M> {
    /// Returns the greatest [Lamport counter](crate::LamportTime::counter) that this node knows.
    pub fn lamport_clock(&self) -> u64 {
        self.lamport.get()
    }

    /// Advances the clock to a [value](Self::lamport_clock) that an earlier process has saved. Call
    /// this before the node joins. A value of 2^52 or more is ignored as corrupt.
    pub fn restore_lamport_clock(&mut self, saved: u64) {
        self.lamport.restore(saved);
    }

    /// Returns `true` if this node has fetched the cluster's Lamport time, or has the member list
    /// and no peer to ask. Until then, its broadcasts may be [ordered](crate#ordering) before
    /// earlier ones.
    pub fn has_lamport_time(&self, members: &dyn Members) -> bool {
        self.time_exchange.is_fetched
            || (members.is_synchronized() && self.ring_successor(members).is_none())
    }

    /// Queues a Time request if one is due.
    pub(super) fn request_time(&mut self, members: &dyn Members) {
        let exchange = self.time_exchange;
        if self.is_state_layer() || exchange.is_idle() || exchange.retry_at.is_some() {
            return;
        }
        let Some(successor) = self.ring_successor(members) else { return };
        let peer = if exchange.is_fetched {
            successor
        } else {
            self.random_member(members).unwrap_or(successor)
        };
        self.queue_frame(peer, UnencodedFrame::Time { is_request: true });
        let factor = 2u32.saturating_pow((exchange.attempts / ATTEMPTS_PER_DOUBLING).into());
        let interval = self.retry_timeout(members, peer).saturating_mul(factor);
        let retry_at = self.now.saturating_add(interval.min(MAX_RETRY_INTERVAL));
        self.time_exchange.retry_at = Some(retry_at);
        self.time_exchange.attempts = exchange.attempts.saturating_add(1);
    }

    pub(super) fn time_frame(&self, is_request: bool) -> Time {
        Time { counter: self.lamport.get(), is_request, is_fetched: self.time_exchange.is_fetched }
    }

    pub(super) fn handle_time(&mut self, members: &dyn Members, from: NodeId, time: Time) {
        if time.is_request {
            self.queue_frame(from, UnencodedFrame::Time { is_request: false });
        }
        let was_behind = self.lamport.get() < time.counter;
        let has_caught_up = self.witness(time.counter);
        if has_caught_up && !self.time_exchange.is_fetched {
            self.advance_time_fetch(members, from, time);
        }
        if was_behind {
            self.forward_time();
        }
        if self.ring_successor(members) == Some(from) {
            self.time_exchange.successor_counter = time.counter;
            self.time_exchange.forwarding.take_if(|counter| *counter <= time.counter);
        }
        if self.time_exchange.is_idle() {
            self.time_exchange.reset_backoff();
        }
    }

    /// Advances the clock to `counter`. Returns `false` if that is implausibly far ahead.
    pub(super) fn witness(&mut self, counter: u64) -> bool {
        let is_reached = self.lamport.witness(counter);
        self.stats.lamport_jumps_limited.inc_if(!is_reached);
        is_reached
    }

    fn advance_time_fetch(&mut self, members: &dyn Members, from: NodeId, time: Time) {
        let exchange = &mut self.time_exchange;
        if time.is_fetched {
            exchange.is_fetched = true;
            return;
        }
        // The members that have the time may be in the part of the list that is still missing.
        if time.is_request || !members.is_synchronized() {
            return;
        }
        exchange.attempts = 0;
        exchange.uncertain_responses = exchange.uncertain_responses.saturating_add(1);
        let is_only_peer = members.next_after(from, crate::CAPABILITY) == Some(from);
        exchange.is_fetched =
            is_only_peer || exchange.uncertain_responses >= MAX_UNCERTAIN_RESPONSES;
    }

    /// Starts an exchange with the ring successor, after which both have the greater time.
    pub(super) fn forward_time(&mut self) {
        self.time_exchange.forwarding = Some(self.lamport.get());
    }

    /// A successor that does not deliver a broadcast asks for the time only once, and may have
    /// asked a member that had not delivered it yet.
    pub(super) fn forward_time_if_advanced(&mut self, members: &dyn Members) {
        // In a partial view, the successor can change although the cluster does not.
        if self.lamport.get() > self.time_exchange.successor_counter && members.is_complete() {
            self.forward_time();
        }
    }

    pub(super) fn forward_time_to_new_successor(&mut self, members: &dyn Members) {
        self.time_exchange.reset_backoff();
        self.time_exchange.successor_counter = 0;
        self.forward_time_if_advanced(members);
    }
}
