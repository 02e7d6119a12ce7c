//! Publishing of state entries on embedded targets that have no allocator.

use swim_messages::{Memory, Messages, SendError};
use swim_protocol::Instant;

use crate::record_codec::{EntryUpdate, encode_record};

/// The space that the state log needs for bookkeeping (two headers and a log position), in bytes.
const LOG_OVERHEAD: usize = 32;

/// Publishes the local node's state entries without allocating. Every update republishes all
/// entries.
#[derive(Debug, Default)]
pub struct StatePublisher {
    end: u64,
}

impl StatePublisher {
    /// Replaces the local node's state with `entries`.
    ///
    /// `buffer` must be large enough for all the entries. The local log in `messages` needs
    /// capacity for both the old and the new state, plus 32 bytes.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::TooLong`] if the state does not fit in `buffer` or in the log. The
    /// published state is then unchanged.
    pub fn replace<'e, M: Memory>(
        &mut self,
        messages: &mut Messages<M>,
        entries: impl IntoIterator<Item = EntryUpdate<'e>>,
        buffer: &mut [u8],
        now: Instant,
    ) -> Result<(), SendError> {
        let max_len = buffer.len();
        let record = encode_record(entries, buffer);
        let record =
            record.ok_or(SendError::TooLong { len: max_len.saturating_add(1), max_len })?;
        let (len, max_len) =
            (record.len().saturating_add(LOG_OVERHEAD), messages.state_capacity_left());
        if len > max_len {
            return Err(SendError::TooLong { len, max_len });
        }
        let end = messages.publish(record, now)?;
        self.end = match self.end {
            0 => end,
            start => messages.compact_state(start, now)?,
        };
        Ok(())
    }
}
