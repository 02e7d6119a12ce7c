//! Acknowledgements of writes: a writer asks members that store values whether they have applied
//! its log up to a position.
//!
//! The confirmations of `swim_messages` do not say that. They mean that a member knows of the
//! bytes, and they also come from members that only pass logs on.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::{Instant, LAYER_KIND_MIN, Members, NodeId, PacketWriter, Received};

/// The bit in [`Identity::capabilities`](swim_protocol::Identity::capabilities) of members that run
/// [`Values`](crate::Values). Only these are asked to acknowledge writes.
pub const VALUES_CAPABILITY: u8 = 1 << 2;

/// The first kinds after those of the two layers of `swim_messages`.
const ACK_REQUEST: u8 = LAYER_KIND_MIN + 16;
const ACK: u8 = LAYER_KIND_MIN + 17;

/// The time until the first retry. It doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(200);
/// The first attempt asks one member, and each retry twice as many, up to this number.
const FANOUT_MAX: usize = 8;
/// Retries stop this long after the latest request. Callers give up earlier.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// Writers whose requests wait for their logs. A further one evicts another, which retries.
const WAITING_MAX: usize = 256;
/// Frames that wait to be sent. Further ones are dropped, and repeated.
const OUTBOX_MAX: usize = 512;

/// Identifies the writes of this member up to some moment: see
/// [`Values::request_ack`](crate::Values::request_ack). A later one is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub(crate) u64);

/// The body of both frames: an ack repeats its request, so it cannot amplify.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The run of the writer.
    pub generation: u16,
    /// Random for each run, so that a replayed ack of a former run does not count.
    pub token: u32,
    /// A position in the log of the writer.
    pub end: u64,
}

#[derive(Debug)]
pub(crate) struct Acks {
    /// What this member wants acknowledged.
    requested: Position,
    acknowledged: u64,
    /// The member that has acknowledged last. It has the log, so it is asked first.
    replica: Option<NodeId>,
    retry: Option<Retry>,
    /// The latest request of each other writer.
    waiting: BTreeMap<NodeId, Position>,
    outbox: VecDeque<(NodeId, u8, Position)>,
    dropped: u64,
}

#[derive(Clone, Copy, Debug)]
struct Retry {
    at: Instant,
    until: Instant,
    attempts: u32,
    /// The next attempt continues after this member.
    last_asked: NodeId,
}

impl Acks {
    pub(crate) const fn new(generation: u16, token: u32) -> Self {
        Self {
            requested: Position { generation, token, end: 0 },
            acknowledged: 0,
            replica: None,
            retry: None,
            waiting: BTreeMap::new(),
            outbox: VecDeque::new(),
            dropped: 0,
        }
    }

    /// Starts to ask for an ack of the log up to `end`. Returns the member that is asked first.
    pub(crate) fn request(
        &mut self,
        members: &dyn Members,
        own: NodeId,
        end: u64,
        now: Instant,
    ) -> Option<NodeId> {
        if end <= self.acknowledged {
            return None;
        }
        let is_repeated = self.requested.end == end && self.retry.is_some();
        self.requested.end = end;
        let replica = self.replica.filter(|id| members.peer(*id).is_some_and(|it| it.is_live));
        let first = replica.or_else(|| members.next_after(own, VALUES_CAPABILITY));
        let until = now.after(RETRY_TIME);
        // A stream of new writes must not postpone the retry of an earlier one.
        let last_asked = first.unwrap_or(own);
        let retry = Retry { at: now.after(RETRY_MIN), until, attempts: 1, last_asked };
        self.retry.get_or_insert(retry).until = until;
        if is_repeated {
            return None;
        }
        self.send(first?, ACK_REQUEST, self.requested);
        first
    }

    pub(crate) const fn acknowledged(&self) -> WriteId {
        WriteId(self.acknowledged)
    }

    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.retry.map(|retry| retry.at)
    }

    /// Asks further members if that is due, and returns them.
    pub(crate) fn retry(&mut self, members: &dyn Members, now: Instant) -> Vec<NodeId> {
        let mut asked = Vec::new();
        let Some(mut retry) = self.retry.take_if(|retry| retry.at <= now) else { return asked };
        if now >= retry.until {
            return asked;
        }
        for _ in 0..2usize.saturating_pow(retry.attempts).min(FANOUT_MAX) {
            match members.next_after(retry.last_asked, VALUES_CAPABILITY) {
                Some(next) if !asked.contains(&next) => {
                    self.send(next, ACK_REQUEST, self.requested);
                    asked.push(next);
                    retry.last_asked = next;
                }
                _ => break,
            }
        }
        let delay = RETRY_MIN.saturating_mul(2u32.saturating_pow(retry.attempts));
        retry.at = now.after(delay.min(RETRY_MAX));
        retry.attempts = retry.attempts.saturating_add(1);
        self.retry = Some(retry);
        asked
    }

    pub(crate) fn handle(&mut self, members: &dyn Members, received: &Received<'_>) {
        let from = received.sender;
        for frame in received.frames().filter(|frame| [ACK_REQUEST, ACK].contains(&frame.kind)) {
            let Ok(position) = frame.read::<Position>() else { continue };
            if frame.kind == ACK {
                self.handle_ack(from, position);
            } else if members.peer(from).is_some_and(|it| it.generation == position.generation) {
                self.handle_request(members, from, position);
            }
        }
    }

    /// The request of this writer that waits for an ack.
    pub(crate) fn waiting_for(&self, writer: NodeId) -> Option<Position> {
        self.waiting.get(&writer).copied()
    }

    /// Ends the wait of a writer's request: with an ack up to `end`, or without one.
    pub(crate) fn respond(&mut self, writer: NodeId, end: Option<u64>) {
        if let (Some(position), Some(end)) = (self.waiting.remove(&writer), end) {
            self.send(writer, ACK, Position { end, ..position });
        }
    }

    pub(crate) fn poll_transmit<T>(
        &mut self,
        mut write_to: impl FnMut(NodeId, &mut dyn FnMut(&mut PacketWriter<'_>)) -> Option<T>,
    ) -> Option<T> {
        while let Some((to, kind, position)) = self.outbox.pop_front() {
            let transmit = write_to(to, &mut |writer| _ = writer.frame(kind, &position));
            if transmit.is_some() {
                return transmit;
            }
        }
        None
    }

    fn handle_request(&mut self, members: &dyn Members, from: NodeId, position: Position) {
        if self.waiting.len() >= WAITING_MAX {
            self.waiting.retain(|writer, _| members.peer(*writer).is_some_and(|it| it.is_live));
        }
        // One is displaced, or requests that never complete would keep all others out.
        if self.waiting.len() >= WAITING_MAX && !self.waiting.contains_key(&from) {
            self.waiting.pop_first();
            self.dropped = self.dropped.saturating_add(1);
        }
        self.waiting.insert(from, position);
    }

    fn handle_ack(&mut self, from: NodeId, position: Position) {
        let Position { generation, token, .. } = self.requested;
        let is_for_this_run = position.generation == generation && position.token == token;
        if !is_for_this_run
            || position.end > self.requested.end
            || position.end <= self.acknowledged
        {
            return;
        }
        self.acknowledged = position.end;
        self.replica = Some(from);
        if self.acknowledged == self.requested.end {
            self.retry = None;
        }
    }

    fn send(&mut self, to: NodeId, kind: u8, position: Position) {
        if self.outbox.len() >= OUTBOX_MAX {
            self.dropped = self.dropped.saturating_add(1);
            return;
        }
        self.outbox.push_back((to, kind, position));
    }
}
