//! Hashing and compaction of state logs. The hash lets members detect copies whose contents have
//! diverged.

use core::hash::Hasher;

use siphasher::sip::SipHasher24;

use super::Log;
use crate::advertisement_comparison::LogReadMode;
use crate::log_buffer::Buffer;

/// The running hash of a state log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StateHash {
    /// The hash of all complete records, or 0 if there are none.
    pub(super) hash: u64,
    /// The end position of the most recent compaction record
    /// ([`PayloadKind::Start`](crate::PayloadKind::Start)).
    pub(super) compacted_at: u64,
}

impl<B: Buffer + ?Sized> Log<B> {
    /// Returns the hash of all complete records of a state log, or 0 for a message log.
    pub(crate) fn hash(&self) -> u64 {
        self.state_hash.hash
    }

    /// Advances the log's `complete_position` past all records that have now been fully received.
    /// For a state log, also adds them to the hash.
    pub(super) fn advance_past_complete_records(&mut self) {
        while let Some(record) =
            self.record_at(self.complete_position).filter(|it| it.end <= self.next_position)
        {
            if self.id.kind.is_state() {
                let bytes = self.bytes_from(record.start).get(..record.len() as usize);
                self.state_hash.hash = chain_hash(self.state_hash.hash, bytes.unwrap_or_default());
            }
            self.complete_position = record.end;
        }
    }

    /// Recomputes the hash of a state log after records were discarded.
    pub(super) fn rehash(&mut self) {
        if self.id.kind.is_state() {
            (self.state_hash.hash, self.complete_position) = (0, self.first_position);
            self.advance_past_complete_records();
        }
    }

    /// Applies a compaction record that ends at `end`. The owner has rewritten its full state after
    /// `position`, so all earlier records are discarded.
    ///
    /// An honest owner always rewrites its state after the previous compaction record, and
    /// compaction records that break this rule are ignored. This bounds the work that a malicious
    /// log owner can cause: a reader hashes and searches each record at most twice.
    pub(super) fn apply_compaction(&mut self, position: u64, end: u64) {
        if position >= self.state_hash.compacted_at {
            self.discard_up_to(position);
            self.state_hash.compacted_at = end;
        }
    }

    /// Discards a state log that does not fit in local memory, and marks it as oversized. Returns
    /// `false` if the log was marked already.
    pub(crate) fn discard_as_oversized(&mut self) -> bool {
        let was_known = self.stage == LogReadMode::Oversized;
        self.skip_to(0);
        self.stage = LogReadMode::Oversized;
        !was_known
    }
}

/// Extends the hash chain `before` with one record, using SipHash-2-4. The hash does not
/// authenticate records, because that would require a secret key shared by all members.
fn chain_hash(before: u64, record: &[u8]) -> u64 {
    let mut hasher = SipHasher24::new_with_keys(before, 0);
    hasher.write(record);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members compare these hashes, so they are part of the wire protocol.
    #[test]
    fn the_hash_of_records_never_changes() {
        let records: [&[u8]; 2] = [b"\x04\0\0\x01a", b"\x04\0\0\x01b"];
        assert_eq!(records.into_iter().fold(0, chain_hash), PINNED);
    }

    const PINNED: u64 = 16_799_097_708_395_031_854;
}
