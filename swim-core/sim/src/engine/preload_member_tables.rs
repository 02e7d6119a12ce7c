//! Preloads the member tables, so that a simulated cluster starts out converged.

use swim_protocol::wire::{Header, PacketWriter, Update};
use swim_protocol::{Layered, Member, Node, NodeInfo, PauseTolerance};

use super::cluster::{Cluster, view};
use crate::scenario::SimAddress;
use crate::storage::SimStorage;
use crate::violation::Violation;

/// Bytes reserved for the final frame in each packet of a member table transfer, so that the
/// packets that the simulator builds to fill member tables are as long as real ones.
const MAX_PAGE_FRAME_LEN: usize = 24;

#[doc(hidden)]
impl Cluster {
    /// Fills the member tables of all running nodes as if they had synchronized long ago, without
    /// sending packets or queuing gossip. Tables that are too small for the cluster each get a
    /// different subset of the members. The resulting events are counted but not stored in
    /// [`events`](Self::events). Wait a few probe intervals before measuring traffic, because a
    /// node only learns that the cluster has converged when it first compares table digests with a
    /// peer.
    pub fn fill_tables(&mut self) {
        let members: Vec<_> = self.live_nodes().collect();
        self.fill_tables_of(&members);
    }

    /// Like [`fill_tables`](Self::fill_tables), but for a group whose members know only each other.
    pub fn fill_tables_of(&mut self, members: &[usize]) {
        let Some(&writer) = members.first() else { return };
        let pages = self.encode_member_pages(writer, members);
        for (first_page, &node) in members.iter().enumerate() {
            let outcome = self.preload_table(node, &pages, first_page);
            self.record_first_violation(node, outcome);
        }
    }

    /// Encodes the records of all `members` into packets that appear to come from `writer`. No
    /// packet holds more records than the smallest table can store.
    fn encode_member_pages(&self, writer: usize, members: &[usize]) -> Vec<Vec<u8>> {
        let mut pages = Vec::new();
        let Some(node) = self.node(writer) else { return pages };
        let updates = members.iter().filter_map(|&member| alive_update(self.node(member)?.local()));
        let mut updates = updates.peekable();
        // Each table needs one row for the local node.
        let max_records =
            members.iter().map(|&member| self.processes[member].max_rows.saturating_sub(1)).min();
        let max_records = max_records.unwrap_or(0).max(1);
        while updates.peek().is_some() {
            let mut page = self.buffer.clone();
            let Some(mut writer) = PacketWriter::new(&mut page, &packet_header(node)) else {
                break;
            };
            if writer.reserve(MAX_PAGE_FRAME_LEN).is_err() {
                break;
            }
            let mut rows = 0;
            while rows < max_records
                && updates.next_if(|update| writer.write_update(update)).is_some()
            {
                rows += 1;
            }
            if rows == 0 {
                // Skip a record that is too long to fit in a page.
                updates.next();
            }
            let len = writer.finish();
            page.truncate(len);
            pages.push(page);
        }
        pages
    }

    /// Fills the member table of node `index` from `pages`, which are packets of encoded member
    /// records. Loading starts with the packet at index `first_page` and wraps around.
    fn preload_table(
        &mut self,
        index: usize,
        pages: &[Vec<u8>],
        first_page: usize,
    ) -> Result<(), Violation> {
        let process = &mut self.processes[index];
        let now = process.clock.to_local_time(self.now);
        let Some(Layered { node, .. }) = &mut process.node else { return Ok(()) };
        for page in pages.iter().cycle().skip(first_page % pages.len()).take(pages.len()) {
            node.preload_members(page, now);
            self.recorder.counts.inputs += 1;
        }
        let events = self.recorder.events.len();
        self.drain_output(index)?;
        self.recorder.events.truncate(events);
        self.checks.check_member_table(&view!(self), index)?;
        self.check_and_schedule_deadline(index)
    }
}

fn packet_header(node: &Node<SimAddress, SimStorage>) -> Header {
    let (sender, incarnation) = (node.id(), node.incarnation());
    Header { label: node.config().label, sender, incarnation, period: 0 }
}

fn alive_update(member: Member<'_, SimAddress>) -> Option<Update<'_, SimAddress>> {
    let Member { incarnation, capabilities, metadata, level, .. } = member;
    let info = NodeInfo::new(incarnation, member.address?);
    let capabilities = capabilities.bits();
    let pause_tolerance = PauseTolerance::at_least(member.pause_tolerance?.into());
    Some(Update::alive(
        member.id,
        NodeInfo { capabilities, pause_tolerance, metadata, level, ..info },
    ))
}
