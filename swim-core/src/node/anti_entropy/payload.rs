//! Writes the rows in the packets of a sync. They are read only when the driver polls the packet.

use crate::address::Address;
use crate::member::Status;
use crate::node::Core;
use crate::node::anti_entropy::{AntiEntropy, Syncer};
use crate::node::packets::outbox::{Body, OutgoingPacket};
use crate::storage::{Counter, Storage};
use crate::wire::{Message, PacketWriter, Page, Pull, Sync};

/// The maximum number of dead or departed members to skip while writing one page of the member
/// table. The next page resumes from there.
const MAX_SKIPPED_TOMBSTONES_PER_PAGE: usize = 1_024;

/// The length in bytes of the frame that ends a page: length, kind, sequence number and next key.
const PAGE_FRAME_LEN: usize = 14;

/// The maximum number of departed members in the first packet of a reconciliation and in its
/// response.
const MAX_DEPARTED_MEMBERS_PER_SYNC: usize = 32;

impl<A: Address, S: Storage> AntiEntropy<A, S> {
    /// Returns whether a later sync has replaced the contents of this queued packet, which happens
    /// if a driver reads several packets before it polls.
    pub(crate) fn is_replaced(&self, outgoing: &OutgoingPacket<A>) -> bool {
        match outgoing.body {
            Body::Message(Message::Sync(sync)) => self.reply.is_replaced(sync.seq),
            Body::Message(Message::SyncReply(reply)) => self.reply.is_replaced(reply.seq),
            _ => false,
        }
    }
}

impl<A: Address, S: Storage> Syncer<'_, A, S> {
    pub(crate) fn write_sync(&mut self, sync: Sync, writer: &mut PacketWriter<'_>) -> Option<()> {
        let rows = self.write_step(sync.seq, sync.step, writer)?;
        self.state.sessions.record_transferred_rows(0, rows);
        Some(())
    }

    /// Writes the sort key ranges and member records for one packet of a table reconciliation. A
    /// node that does not support reconciliation writes a sample of members instead. Returns the
    /// number of differing rows written.
    pub(crate) fn write_step(
        &mut self,
        seq: u32,
        step: u8,
        writer: &mut PacketWriter<'_>,
    ) -> Option<usize> {
        if !self.state.reply.supports_reconciliation() {
            self.core.write_member_sample(writer);
            return Some(0);
        }
        let rows = self.state.reply.write(seq, &self.core.table, writer)?;
        self.core.stats.updates_sent.inc_by(rows);
        // Include departed members only in the first step that each side sends.
        if step <= 1 {
            self.core.write_left_members(writer);
        }
        Some(rows)
    }
}

impl<A: Address, S: Storage> Core<A, S> {
    /// Writes some of the members that have left. The hashes that a reconciliation compares exclude
    /// these members, so the peer may still consider them dead.
    fn write_left_members(&mut self, writer: &mut PacketWriter<'_>) {
        let first = self.rng.next_u32() as usize;
        let left = self.table.tombstone_batch_at(first).filter(|row| row.status() == Status::Left);
        let left = left.take(MAX_DEPARTED_MEMBERS_PER_SYNC);
        let written = left.take_while(|row| row.write_updates(writer)).count();
        self.stats.updates_sent.inc_by(written);
    }

    /// Writes a page of the table: as many of the requested live rows as fit, followed by a message
    /// with the sort key of the next row.
    pub(crate) fn write_page(&mut self, pull: Pull, writer: &mut PacketWriter<'_>) -> Option<()> {
        let Pull { seq, from, last, .. } = pull;
        writer.reserve(PAGE_FRAME_LEN).ok()?;
        self.update_sleep_reference_time();
        let mut written = 0_usize;
        let mut skipped = 0_usize;
        let mut next = 0;
        for row in self.table.iter_from_sort_key(from).take_while(|row| row.id.sort_key() <= last) {
            let was_empty = writer.frames().is_empty();
            let is_too_long = row.is_live() && !row.write_updates(writer);
            // Skip a row that does not even fit an empty page. Otherwise the next page would start
            // with it again.
            if (is_too_long && !was_empty) || skipped >= MAX_SKIPPED_TOMBSTONES_PER_PAGE {
                next = row.id.sort_key();
                break;
            }
            written = written.saturating_add((row.is_live() && !is_too_long).into());
            skipped = skipped.saturating_add((!row.is_live()).into());
        }
        writer.release_reserved();
        self.stats.updates_sent.inc_by(written);
        writer.write_message(&Message::<A>::Page(Page { seq, next })).then_some(())
    }
}
