//! Counts of the rows with certain properties, which save the node a scan of the whole table.

use crate::table::{MemberRecord, Phase};

/// How many rows, other than the local one, have each property.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowCounts {
    /// Dead members that the application still sees as suspects, because they were declared dead
    /// while the local node was isolated.
    pub withheld: usize,
    /// Suspects that are getting last-chance pings.
    pub last_chances: usize,
    /// Live members that are not devices.
    pub servers: usize,
}

impl RowCounts {
    /// Returns what one row contributes.
    pub(super) fn of<A: Copy + PartialEq>(record: &MemberRecord<A>) -> Self {
        Self {
            withheld: record.is_death_withheld().into(),
            last_chances: matches!(record.phase(), Phase::LastChance { .. }).into(),
            servers: record.is_live_server().into(),
        }
    }

    /// Replaces the contribution of one row. A row that does not exist contributes the default.
    pub(super) const fn replace(&mut self, before: Self, after: Self) {
        self.withheld =
            self.withheld.saturating_add(after.withheld).saturating_sub(before.withheld);
        self.last_chances = self
            .last_chances
            .saturating_add(after.last_chances)
            .saturating_sub(before.last_chances);
        self.servers = self.servers.saturating_add(after.servers).saturating_sub(before.servers);
    }
}
