//! The absence of a peer, as a snapshot keeps it.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::address::Address;
use crate::member::{Incarnation, NodeId};
use crate::merge::NodeInfo;
use crate::node::Core;
use crate::node::snapshot::{SnapshotRecord, id_text};
use crate::pause_tolerance::PauseTolerance;
use crate::storage::Storage;
use crate::table::{LOCAL, Row};
use crate::time::CompactDuration;
use crate::wire::Update;

/// What a restarted node needs to list a saved peer as absent. See [`SnapshotRecord::Absent`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedAbsence {
    #[serde(with = "id_text")]
    pub id: NodeId,
    pub(super) seconds: u32,
    pub is_announced: bool,
    pub(super) settings: [u8; 3],
    pub(super) metadata: Vec<u8>,
    #[serde(default)]
    pub(super) is_truncated: bool,
}

impl SavedAbsence {
    /// Returns the absence to save for a member. A server that stops cannot know which of its peers
    /// will stop after it, so it saves its own absence for each of them. A long tolerance keeps a
    /// member's place even if the whole cluster crashes.
    pub(super) fn of<A: Address, S: Storage>(row: Row<'_, A>, core: &Core<A, S>) -> Option<Self> {
        let is_announced = row.is_asleep();
        let time_left = |row| Some(core.table.deadline(row)?.compact_since(core.now));
        let remaining = if is_announced {
            time_left(core.table.find_row_index(row.id)?)?
        } else if !row.visible_status().is_live() {
            return None;
        } else if core.table.local_record().is_stopped() {
            time_left(LOCAL)?
        } else {
            core.long_tolerance(&row)?
        };
        let info = row.node_info()?;
        Some(Self {
            id: row.id,
            seconds: Duration::from(remaining).as_secs() as u32,
            is_announced,
            settings: [info.capabilities, info.pause_tolerance.0, info.level],
            metadata: info.metadata.into(),
            is_truncated: row.lacks_metadata(),
        })
    }

    pub(super) fn into_records<A>(self) -> impl Iterator<Item = SnapshotRecord<A>> {
        let Self { id, seconds, is_announced, settings, metadata, is_truncated } = self;
        let mut rest = metadata.into_iter();
        let parts = core::iter::from_fn(move || {
            let mut bytes = [0; _];
            let len = bytes.iter_mut().zip(&mut rest).map(|(to, byte)| *to = byte).count();
            (len > 0).then_some(SnapshotRecord::Metadata { len: len as u8, bytes })
        });
        core::iter::once(SnapshotRecord::Absent { id, seconds, is_announced, settings })
            .chain(parts)
            .chain(is_truncated.then_some(SnapshotRecord::Truncated))
    }

    /// Returns a record that lists the peer as absent. Its incarnation is so low that anything that
    /// any member knows about the peer supersedes it.
    pub(crate) fn to_update<A: Copy>(&self, address: A, generation: Option<u16>) -> Update<'_, A> {
        // A process that has announced nothing may still have the lowest number of its generation.
        let generation = generation.filter(|_| self.is_announced).unwrap_or(0);
        let [capabilities, tolerance, level] = self.settings;
        let info = NodeInfo {
            incarnation: Incarnation::new(0, generation, 0),
            capabilities,
            pause_tolerance: PauseTolerance(tolerance),
            address,
            metadata: &self.metadata,
            level,
        };
        let remaining = CompactDuration::from_secs(self.seconds.max(1).into());
        let update = Update::alive(self.id, info).with_remaining_sleep(remaining);
        Update { is_referral: self.is_truncated, ..update }
    }
}
