//! Sends broadcasts, and appends messages to local logs.

use core::ops::Range;

use swim_protocol::Instant;

use crate::event::SendError;
use crate::lamport::LamportTime;
use crate::list::List;
use crate::log_buffer::Buffer;
use crate::log_id::{LogId, LogKind};
use crate::log_record::{MAX_HEADER_LEN, PayloadKind, RecordHeader};
use crate::storage_backends::Memory;

use super::Messages;

/// The header of a message below 16 KiB has at most this many bytes for ten years. Reserving them
/// keeps the maximum length of such a message constant.
const RESERVED_HEADER_LEN: usize = 8;
/// The same for a broadcast, while its Lamport counter is below 2^28.
const RESERVED_BROADCAST_HEADER_LEN: usize = RESERVED_HEADER_LEN + 4;

impl<M: Memory> Messages<M> {
    /// Broadcasts a message to all members, and returns its Lamport time.
    ///
    /// Every member that is running now delivers the message once, after this node's earlier
    /// broadcasts, or reports [`Event::Missed`](crate::Event::Missed). See
    /// [the delivery guarantee](crate#delivery-guarantee) for the conditions.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::TooLong`] if the message is larger than the send buffer, and
    /// [`SendError::Full`] if too many messages were sent in a short time.
    pub fn broadcast(&mut self, message: &[u8], now: Instant) -> Result<LamportTime, SendError> {
        self.broadcast_as(PayloadKind::Message, message, now)
    }

    /// Broadcasts a message with the given payload type to all members.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`broadcast`](Self::broadcast).
    pub fn broadcast_as(
        &mut self,
        kind: PayloadKind,
        message: &[u8],
        now: Instant,
    ) -> Result<LamportTime, SendError> {
        self.append_to_local_log(LogKind::Broadcast, (kind, message), now)?;
        let counter = self.lamport.next();
        self.lamport.witness(counter);
        Ok(LamportTime { counter, sender: self.id, generation: self.generation })
    }

    /// Appends a message to a local log, and returns the range of positions that the message
    /// occupies.
    pub(super) fn append_to_local_log(
        &mut self,
        kind: LogKind,
        message: (PayloadKind, &[u8]),
        now: Instant,
    ) -> Result<Range<u64>, SendError> {
        self.now = now;
        self.check_message_len(kind, message.1.len())?;
        let id = self.local_log_id(kind);
        let counter = self.next_counter(kind);
        // Never reuse a position in a direct log, because the recipient would ignore the new
        // message as a duplicate.
        let start = if kind.is_direct() { self.direct_end } else { 0 };
        let sends = self.unconfirmed.as_slice();
        let is_evictable =
            |id: LogId| id.kind.is_direct() && !sends.iter().any(|send| send.is_in_log(id));
        let log = self
            .logs
            .get_or_create_local_log(id, start, is_evictable)
            .ok_or(SendError::TooManyOpen)?;
        let before = log.next_position();
        // A direct message is not evicted until its recipient has it.
        let min_retention = kind.is_broadcast().then_some(self.config.min_retention);
        if !log.append(message, counter, now, min_retention) {
            return Err(match kind.is_direct() {
                true => SendError::TooManyOpen,
                false => SendError::Full,
            });
        }
        let end = log.next_position();
        if kind.is_direct() {
            self.direct_end = self.direct_end.max(end);
        } else {
            self.last_record.on_written(before, end, now);
        }
        self.on_log_grown(id, before, None);
        Ok(before..end)
    }

    /// Returns an error if a message of `len` bytes can never be sent in a log of this kind.
    pub(super) fn check_message_len(&self, kind: LogKind, len: usize) -> Result<(), SendError> {
        let memory = &self.logs.memory;
        let timestamp = self.logs.local_clock().reading(self.now).now;
        let header =
            RecordHeader::new(PayloadKind::Message, timestamp, len, self.next_counter(kind));
        let reserved =
            if kind.is_broadcast() { RESERVED_BROADCAST_HEADER_LEN } else { RESERVED_HEADER_LEN };
        let header_len = header.write(&mut [0; MAX_HEADER_LEN]).len().max(reserved);
        let mut max_len = memory.new_local_buffer().max_len().saturating_sub(header_len);
        if kind.is_direct() {
            // A message that exceeds even the largest fair share would be retried in vain.
            max_len = max_len.min(memory.max_remote_log_bytes().saturating_sub(1));
        }
        if len > max_len { Err(SendError::TooLong { len, max_len }) } else { Ok(()) }
    }

    /// Returns the Lamport counter for the next record, if a log of this kind has counters.
    fn next_counter(&self, kind: LogKind) -> Option<u64> {
        kind.is_broadcast().then_some(self.lamport.next())
    }

    /// Returns the local log that all members read.
    pub(super) fn gossiped_log_id(&self) -> LogId {
        self.local_log_id(if self.is_state_layer() { LogKind::State } else { LogKind::Broadcast })
    }

    pub(super) fn local_log_id(&self, kind: LogKind) -> LogId {
        LogId { owner: self.id, generation: self.generation, instance: self.instance, kind }
    }
}
