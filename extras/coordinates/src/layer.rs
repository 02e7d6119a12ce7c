//! The exchange of coordinates, which `WIRE.md` specifies.
//!
//! A sample takes three calls. `handle_timeout` chooses a peer, `poll_transmit` writes the request
//! and notes the time, and `handle_packet` matches the response by its nonce and passes the RTT to
//! the [`Estimator`]. Nothing is retransmitted, because the next sample is as good as a lost one.
//! The layer keeps no state per member, so it needs no membership events.

use fastrand::Rng;
use heapless::{Deque, Vec};
use serde::{Deserialize, Serialize};
use swim_protocol::error::SendError;
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Storage;
use swim_protocol::unstable::ContextExt;
use swim_protocol::{AcceptedPacket, Address, Capabilities, Instant, NodeId, Transmit};

use crate::coordinate::{Coordinate, Estimator, MAX_RTT};

/// The bit that this layer sets in [`Member::capabilities`](swim_protocol::Member::capabilities).
/// Members without it are never sampled.
pub const CAPABILITY: Capabilities = Capabilities::from_bits(1 << 2);

const REQUEST: u8 = 56;
const RESPONSE: u8 = 57;

/// The nonce of a request that is not timed.
const LOOKUP_NONCE: u32 = 0;
/// Several samples are in flight if RTTs exceed the probe interval.
const MAX_PENDING_SAMPLES: usize = 16;
const MAX_QUEUED_RESPONSES: usize = 16;

/// The layer that maintains a member's [`Coordinate`]. See the [example](crate).
#[derive(Debug)]
pub struct Vivaldi {
    estimator: Estimator,
    /// `None` while the node is asleep or not a member.
    next_sample_at: Option<Instant>,
    /// The peer that was chosen last. Peers are sampled round-robin.
    target: Option<NodeId>,
    is_request_due: bool,
    /// The requests that await a response, oldest first.
    pending: Vec<PendingSample, MAX_PENDING_SAMPLES>,
    /// The sender and the nonce of each request that has yet to be answered.
    queued_responses: Deque<(NodeId, u32), MAX_QUEUED_RESPONSES>,
    latest_response: Option<(NodeId, Option<Coordinate>)>,
    stats: Stats,
}

/// Counters since the layer was created. See the [limits](crate#limits).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Samples that were applied to the coordinate.
    pub samples: u64,
    /// Samples that were abandoned, took too long, or were delayed by a stall of this process.
    pub samples_lost: u64,
    /// Frames that were malformed, or whose coordinate was not finite or out of range.
    pub frames_rejected: u64,
    /// Requests that were ignored because the queue was full.
    pub requests_dropped: u64,
}

#[derive(Debug)]
struct PendingSample {
    peer: NodeId,
    nonce: u32,
    sent_at: Instant,
}

/// The body of both frames. Their equal length keeps a spoofed request from being amplified.
#[derive(Serialize, Deserialize)]
struct Body {
    nonce: u32,
    coordinate: Coordinate,
}

impl Vivaldi {
    /// Creates a layer without a coordinate.
    pub fn new() -> Self {
        Self {
            estimator: Estimator::new(),
            next_sample_at: Some(Instant::ZERO),
            target: None,
            is_request_due: false,
            pending: Vec::new(),
            queued_responses: Deque::new(),
            latest_response: None,
            stats: Stats::default(),
        }
    }

    /// Returns this member's coordinate, or `None` before its first sample.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.estimator.coordinate().if_measured()
    }

    /// Writes a datagram that asks `member` for its coordinate. The result arrives through
    /// [`poll_response`](Self::poll_response), unless a packet is lost.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Context::write_packet`].
    pub fn write_lookup<A: Address, S: Storage>(
        &self,
        cx: &mut Context<'_, A, S>,
        member: NodeId,
        buffer: &mut [u8],
    ) -> Result<Transmit<A>, SendError> {
        self.write(cx, member, REQUEST, LOOKUP_NONCE, buffer)
    }

    /// Takes the latest response to a sample or a lookup: its sender, and the sender's coordinate
    /// if it has one yet. To see every response, call this after each datagram.
    pub const fn poll_response(&mut self) -> Option<(NodeId, Option<Coordinate>)> {
        self.latest_response.take()
    }

    /// Returns the counters.
    pub const fn stats(&self) -> Stats {
        self.stats
    }
}

impl Default for Vivaldi {
    fn default() -> Self {
        Self::new()
    }
}

impl<A: Address, S: Storage> Layer<A, S> for Vivaldi {
    fn capabilities(&self) -> Capabilities {
        CAPABILITY
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.next_sample_at
    }

    fn handle_timeout(&mut self, cx: &mut Context<'_, A, S>) {
        if self.next_sample_at.is_some_and(|due| cx.now() < due) {
            return;
        }
        if !cx.is_active() || cx.local().asleep {
            // The node's own timers lead here again once it wakes or rejoins.
            self.next_sample_at = None;
            return;
        }
        self.next_sample_at = Some(cx.now() + cx.config().probe_interval);
        let previous = self.target.unwrap_or_else(|| NodeId::new(rng(cx).u64(..)));
        self.target = cx.next_after(previous, CAPABILITY);
        let member = self.target.and_then(|id| cx.member(id));
        self.is_request_due = member.is_some_and(|member| !member.asleep);
    }

    fn poll_transmit(
        &mut self,
        cx: &mut Context<'_, A, S>,
        buffer: &mut [u8],
    ) -> Option<Transmit<A>> {
        // Responses go first, because their peers are timing them.
        while let Some((peer, nonce)) = self.queued_responses.pop_front() {
            if let Ok(transmit) = self.write(cx, peer, RESPONSE, nonce, buffer) {
                return Some(transmit);
            }
        }
        if !core::mem::take(&mut self.is_request_due) {
            return None;
        }
        self.start_sample(cx, self.target?, buffer).ok()
    }

    /// Samples are not worth delaying a leave or a sleep.
    fn flush(&mut self, _: &mut Context<'_, A, S>, _: Instant) -> Option<Instant> {
        None
    }

    fn handle_packet(&mut self, cx: &mut Context<'_, A, S>, received: &AcceptedPacket<'_>) {
        let frame = received.frames().find(|frame| matches!(frame.kind, REQUEST | RESPONSE));
        let Some(frame) = frame else { return };
        let Ok(body) = frame.read::<Body>() else {
            self.stats.frames_rejected += 1;
            return;
        };
        if frame.kind == RESPONSE {
            self.latest_response = Some((received.sender, body.coordinate.if_measured()));
            self.finish_sample(cx, received.sender, &body);
        } else if self.queued_responses.push_back((received.sender, body.nonce)).is_err() {
            self.stats.requests_dropped += 1;
        }
    }
}

impl Vivaldi {
    fn start_sample<A: Address, S: Storage>(
        &mut self,
        cx: &mut Context<'_, A, S>,
        peer: NodeId,
        buffer: &mut [u8],
    ) -> Result<Transmit<A>, SendError> {
        let nonce = rng(cx).u32(LOOKUP_NONCE + 1..);
        let transmit = self.write(cx, peer, REQUEST, nonce, buffer)?;
        if self.pending.is_full() {
            self.pending.remove(0);
            self.stats.samples_lost += 1;
        }
        self.pending.extend([PendingSample { peer, nonce, sent_at: cx.now() }]);
        Ok(transmit)
    }

    /// Applies a response, unless it is a duplicate or belongs to no sample.
    fn finish_sample<A: Address, S: Storage>(
        &mut self,
        cx: &Context<'_, A, S>,
        peer: NodeId,
        response: &Body,
    ) {
        let found =
            self.pending.iter().position(|it| it.peer == peer && it.nonce == response.nonce);
        let Some(index) = found else { return };
        let sample = self.pending.remove(index);
        let rtt = cx.now().saturating_duration_since(sample.sent_at);
        if rtt > MAX_RTT || !cx.stall_queueing_delay(cx.now()).is_zero() {
            self.stats.samples_lost += 1;
            return;
        }
        self.estimator.update(&response.coordinate, rtt, &mut rng(cx));
        self.stats.samples += 1;
    }

    fn write<A: Address, S: Storage>(
        &self,
        cx: &mut Context<'_, A, S>,
        to: NodeId,
        kind: u8,
        nonce: u32,
        buffer: &mut [u8],
    ) -> Result<Transmit<A>, SendError> {
        let body = Body { nonce, coordinate: self.estimator.coordinate() };
        cx.write_packet(to, buffer, |packet| packet.write_frame(kind, &body))
    }
}

/// Derives random numbers from the node's secret and the time, so that a run can be replayed.
fn rng<A: Address, S: Storage>(cx: &Context<'_, A, S>) -> Rng {
    Rng::with_seed(cx.secret() ^ cx.now().as_micros())
}
