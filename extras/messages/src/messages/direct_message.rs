//! Direct messages: sends a message to one member and tracks it until it is confirmed or times out.

use core::ops::Range;
use core::time::Duration;
use swim_protocol::{Instant, NodeId};

use crate::event::{Event, Receipt, SendError};
use crate::frame::FrameFlags;
use crate::layer_kind::CAPABILITY;
use crate::list::List;
use crate::log_id::{LogId, LogKind};
use crate::log_record::PayloadKind;
use crate::members::Members;
use crate::outbox::UnencodedFrame;
use crate::storage_backends::Memory;

use super::Messages;

/// How long a response waits for a recipient that is not live. A query can overtake the news that
/// its sender has restarted, or has returned from a partition.
const RESPONSE_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A direct message that its recipient has not confirmed yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnconfirmedMessage {
    pub receipt: Receipt,
    /// The position of the message in the log.
    start: u64,
    end: u64,
    /// Whether any part of the message has been written to a packet.
    is_transmitted: bool,
    /// The message does not time out before this time.
    waits_until: Instant,
}

impl UnconfirmedMessage {
    /// Returns `true` if the message belongs to the given local log.
    pub(super) fn is_in_log(&self, log: LogId) -> bool {
        log.kind == LogKind::Direct(self.receipt.to)
    }
}

impl<M: Memory> Messages<M> {
    /// Sends a direct message to the member `to`. The outcome is reported by an event that carries
    /// the returned receipt: [`Event::Delivered`], or [`Event::TimedOut`] once `timeout` has
    /// elapsed.
    ///
    /// While this node is isolated, a message to a [withheld](swim_protocol::Member::withheld)
    /// member waits for the isolation to end. A [response](PayloadKind::Response) may go to any
    /// member. It waits up to 2 s for that member to become live or, unless the table
    /// [is complete](Members::is_complete), until the member [polls](Self::poll_member) for it.
    ///
    /// An unresponsive recipient cannot exhaust the memory for messages: it gets at most half of
    /// what the other recipients leave free.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::TooLong`] if the message can never fit in the send buffer or in the
    /// memory for messages, and [`SendError::TooManyOpen`] if too many messages are unconfirmed.
    /// Returns [`SendError::NoSuchMember`] if `to` is not another live member, and
    /// [`SendError::NotSupported`] if it does not support messaging.
    pub fn send_to(
        &mut self,
        members: &dyn Members,
        to: NodeId,
        message: (PayloadKind, &[u8]),
        timeout: Duration,
        now: Instant,
    ) -> Result<Receipt, SendError> {
        let is_response = message.0 == PayloadKind::Response;
        match members.peer(to).filter(|peer| peer.is_live || peer.is_withheld) {
            _ if to == self.id => return Err(SendError::NoSuchMember),
            Some(peer) if !peer.capabilities.contains(CAPABILITY) => {
                return Err(SendError::NotSupported);
            }
            Some(_) => {}
            None if is_response => {}
            None => return Err(SendError::NoSuchMember),
        }
        let log = self.local_log_id(LogKind::Direct(to));
        let len = message.1.len();
        // Check the length first, because callers retry after `TooManyOpen`.
        self.check_message_len(log.kind, len)?;
        if !self.is_within_fair_share(log, len) {
            return Err(SendError::TooManyOpen);
        }
        let Range { start, end } = self.append_to_local_log(log.kind, message, now)?;
        self.direct_sent_count = self.direct_sent_count.wrapping_add(1);
        let receipt =
            Receipt { to, seq: self.direct_sent_count, deadline: now.saturating_add(timeout) };
        let grace_period = if is_response { RESPONSE_GRACE_PERIOD } else { Duration::ZERO };
        let _ = self.unconfirmed.push(UnconfirmedMessage {
            receipt,
            start,
            end,
            is_transmitted: false,
            waits_until: now.saturating_add(grace_period.min(timeout)),
        });
        Ok(receipt)
    }

    /// Asks a member for its response to a query. `Queries` calls this for each missing response.
    ///
    /// A member with a partial view may not know this node's address. Queries do not carry one,
    /// because a forged query would direct the whole cluster at a third party.
    pub fn poll_member(&mut self, member: NodeId) {
        self.queue_frame(member, UnencodedFrame::Poll);
    }

    /// Announces the unconfirmed messages for an unlisted member. A listed one gets them anyway.
    pub(super) fn handle_poll(&mut self, members: &dyn Members, from: NodeId) {
        let log = self.local_log_id(LogKind::Direct(from));
        if members.peer(from).is_none()
            && let Some(since) = self.announcement_mut(log).map(|it| it.confirmed)
        {
            let flags = FrameFlags::CONFIRM;
            self.queue_frame(from, UnencodedFrame::Announcement { log, since, flags });
        }
    }

    /// Returns `true` if the recipient of `log` can be sent another message of `len` bytes without
    /// exceeding its fair share of the unconfirmed messages, by count or by size.
    fn is_within_fair_share(&self, log: LogId, len: usize) -> bool {
        let is_fair = |used: usize, all: usize, max: usize| {
            let free = max.saturating_sub(all);
            free > 0 && (used == 0 || used < free)
        };
        let waiting = self.unconfirmed.as_slice().iter().filter(|send| send.is_in_log(log));
        let bytes = self.logs.buffered_len(log).saturating_add(len);
        is_fair(waiting.count(), self.unconfirmed.len(), self.unconfirmed.max_len())
            && is_fair(
                bytes,
                self.logs.total_local_bytes(),
                self.logs.memory.max_remote_log_bytes(),
            )
    }

    /// Returns `true` if the message has been neither [delivered](Event::Delivered) nor [timed
    /// out](Event::TimedOut) yet.
    pub fn is_unconfirmed(&self, receipt: Receipt) -> bool {
        self.unconfirmed.as_slice().iter().any(|send| send.receipt == receipt)
    }

    /// Cancels a direct message, so that it never arrives and produces no event. Returns `false` if
    /// part of this message, or of a later message to the same recipient, has already been
    /// transmitted.
    pub fn cancel(&mut self, receipt: Receipt) -> bool {
        let sends = self.unconfirmed.as_slice();
        let removed = sends.iter().find(|send| send.receipt == receipt);
        let Some(&UnconfirmedMessage { start, end, .. }) = removed else { return false };
        let (log, len) =
            (self.local_log_id(LogKind::Direct(receipt.to)), end.saturating_sub(start));
        if sends
            .iter()
            .any(|send| send.is_in_log(log) && send.start >= start && send.is_transmitted)
        {
            return false;
        }
        self.unconfirmed.remove_first_matching(|send| send.receipt == receipt);
        let sends = self.unconfirmed.as_mut_slice().iter_mut();
        for later in sends.filter(|send| send.is_in_log(log) && send.start > start) {
            later.start = later.start.saturating_sub(len);
            later.end = later.end.saturating_sub(len);
        }
        if let Some(local) = self.logs.get_local_mut(log) {
            local.remove_range(start..end);
        }
        let end = self.logs.end_position(log);
        if let Some(announcement) = self.announcement_mut(log) {
            announcement.lower_announced_end(end);
        }
        true
    }

    /// Returns `true` if a direct message that starts before `position` is still entirely unsent.
    pub(super) fn has_untransmitted_before(&self, log: LogId, position: u64) -> bool {
        let mut sends = self.unconfirmed.as_slice().iter();
        sends.any(|send| send.is_in_log(log) && send.start < position && !send.is_transmitted)
    }

    /// Records that the bytes of a direct log up to `end` have been written to a packet.
    pub(super) fn mark_transmitted(&mut self, log: LogId, end: u64) {
        let sends = self.unconfirmed.as_mut_slice().iter_mut();
        let sends = sends.filter(|send| send.is_in_log(log) && send.start < end);
        sends.for_each(|send| send.is_transmitted = true);
    }

    /// Reports the direct messages up to position `next` as delivered, and discards them.
    pub(super) fn report_direct_messages_delivered(&mut self, log: LogId, next: u64) {
        let is_confirmed = |send: &UnconfirmedMessage| send.is_in_log(log) && send.end <= next;
        while let Some(position) = self.unconfirmed.as_slice().iter().position(is_confirmed)
            && let Some(send) = self.unconfirmed.remove(position)
        {
            self.queue_event(Event::Delivered(send.receipt));
        }
        self.logs.discard_up_to(log, next);
    }

    /// Reports and discards the direct messages that were not confirmed in time.
    pub(super) fn expire_direct_messages(&mut self, members: &dyn Members) {
        let now = self.now;
        let is_expired = |send: &&UnconfirmedMessage| {
            send.waits_until <= now && send.receipt.is_expired(members, now)
        };
        while let Some(&expired) = self.unconfirmed.as_slice().iter().find(is_expired) {
            self.queue_event(Event::TimedOut(expired.receipt));
            if !self.cancel(expired.receipt) {
                self.unconfirmed.remove_first_matching(|send| send.receipt == expired.receipt);
                let log = self.local_log_id(LogKind::Direct(expired.receipt.to));
                let others = self.unconfirmed.as_slice().iter().filter(|send| send.is_in_log(log));
                let first = others.map(|send| send.start).min();
                self.logs.discard_up_to(log, first.unwrap_or(expired.end));
            }
        }
    }
}
