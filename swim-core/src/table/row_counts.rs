//! Counts of the rows with certain properties, which save the node a scan of the whole table.

use crate::table::{MemberRecord, Phase};

/// How many rows, other than the local one, have each property.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowCounts {
    /// Dead members that the application still sees as suspects, because they were declared dead
    /// while the local node was isolated.
    pub withheld: usize,
    /// Suspects that are getting verification pings.
    pub verifying: usize,
    /// Live members that are not devices.
    pub servers: usize,
}

impl RowCounts {
    /// Returns what one row contributes.
    pub(super) fn of<A: Copy + PartialEq>(record: &MemberRecord<A>) -> Self {
        Self {
            withheld: record.is_death_withheld().into(),
            verifying: matches!(record.phase(), Phase::Verifying { .. }).into(),
            servers: record.is_live_server().into(),
        }
    }

    /// Replaces the contribution of one row. A row that does not exist contributes the default.
    pub(super) const fn replace(&mut self, before: Self, after: Self) {
        self.withheld =
            self.withheld.saturating_add(after.withheld).saturating_sub(before.withheld);
        self.verifying =
            self.verifying.saturating_add(after.verifying).saturating_sub(before.verifying);
        self.servers = self.servers.saturating_add(after.servers).saturating_sub(before.servers);
    }
}
