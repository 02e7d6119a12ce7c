//! What only states need: the hash by which members find copies with other contents.

use core::hash::Hasher;

use siphasher::sip::SipHasher24;

use super::Log;
use crate::buffer::Buffer;
use crate::word::Stage;

/// What a member has hashed of a state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Contents {
    /// The hash of all complete records. 0 if there are none.
    pub(super) hash: u64,
    /// The end of the latest record that has moved the beginning.
    pub(super) started: u64,
}

impl<B: Buffer + ?Sized> Log<B> {
    /// The hash of all complete records. 0 if the log is no state.
    pub(crate) fn hash(&self) -> u64 {
        self.contents.hash
    }

    /// Notes the records that have become complete, and adds those of a state to the hash.
    pub(super) fn complete_records(&mut self) {
        while let Some(record) = self.record_at(self.complete).filter(|it| it.end <= self.next) {
            if self.id.lane.is_kept() {
                let bytes = self.held(record.start).get(..record.len() as usize);
                self.contents.hash = chain(self.contents.hash, bytes.unwrap_or_default());
            }
            self.complete = record.end;
        }
    }

    /// Hashes what is left of a state after records were dropped.
    pub(super) fn hash_again(&mut self) {
        if self.id.lane.is_kept() {
            (self.contents.hash, self.complete) = (0, self.first);
            self.complete_records();
        }
    }

    /// The owner has written its whole state again behind `position`, up to the record that ends at
    /// `end`: drops the records before.
    ///
    /// Honest owners write everything again behind the end of the former such record. So whatever
    /// an owner writes, each record is hashed, and its entries are searched, at most twice. Other
    /// such records are ignored.
    pub(super) fn start_at(&mut self, position: u64, end: u64) {
        if position >= self.contents.started {
            self.release(position);
            self.contents.started = end;
        }
    }

    /// Forgets the log, because this member has too little room for it. Returns false if that was
    /// known.
    pub(crate) fn mark_oversized(&mut self) -> bool {
        let was_known = self.stage == Stage::Oversized;
        self.skip_to(0);
        self.stage = Stage::Oversized;
        !was_known
    }
}

/// The hash of a record and of all before it, by SipHash-2-4. A key would have to be known to all
/// members, so it only links the records.
fn chain(before: u64, record: &[u8]) -> u64 {
    let mut hasher = SipHasher24::new_with_keys(before, 0);
    hasher.write(record);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members compare these hashes.
    #[test]
    fn the_hash_of_records_never_changes() {
        let records: [&[u8]; 2] = [b"\x04\0\0\x01a", b"\x04\0\0\x01b"];
        assert_eq!(records.into_iter().fold(0, chain), PINNED);
    }

    const PINNED: u64 = 16_799_097_708_395_031_854;
}
