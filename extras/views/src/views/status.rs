//! Probes, which show whether voters and leaders respond, and the names of members that are down.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use swim_protocol::{Instant, NodeId};

use super::Views;
use super::recent_reports::RecentReports;
use crate::frame::FrameBody;
use crate::limits::MAX_CANDIDACIES;
use crate::member_lookup::MemberLookup;

/// Longer names are not remembered, which bounds the saved state.
const MAX_NAME_LEN: usize = 128;

#[derive(Clone, Debug, Default)]
pub(super) struct StatusCache {
    /// The number of the view whose members and voters the maps describe.
    view_number: u64,
    pub names: BTreeMap<NodeId, String>,
    /// The latest [`FrameBody::Leading`] from each member.
    leading: RecentReports<Vec<u32>>,
}

impl Views {
    /// Asks all voters and the leaders of all roles to respond now. Read the results with
    /// [`last_grant`](Self::last_grant) and [`leader_holds_lease`](Self::leader_holds_lease).
    pub fn probe(&mut self, now: Instant) {
        self.force_renewal(now);
        let leaders: BTreeSet<_> = self.view.leader_seats().values().map(|seat| seat.id).collect();
        for id in leaders {
            self.send(id, FrameBody::Probe);
        }
    }

    /// Returns whether the leader of `role` said that it holds its lease, or `None` if it has not
    /// responded to a [probe](Self::probe) since `since`. Use the result for display only.
    pub fn leader_holds_lease(&self, role: &str, since: Instant) -> Option<bool> {
        let leader = self.view.leader_seat(role)?;
        let (tickets, at) = self.status.leading.get(leader.id)?;
        (*at >= since).then(|| tickets.contains(&leader.ticket))
    }

    /// Returns the name of a member or voter of the view, even if the node has forgotten it. A
    /// voter also remembers names across restarts.
    pub fn name_of(&self, id: NodeId) -> Option<&str> {
        self.status.names.get(&id).map(String::as_str)
    }

    /// Returns whether a member has responded to a probe in one of the last two ticks.
    pub(super) fn is_responding(&self, id: NodeId) -> bool {
        let oldest = self.now.saturating_sub(2 * self.tick_interval());
        id == self.id || self.status.leading.get(id).is_some_and(|(_, at)| *at >= oldest)
    }

    pub(super) fn handle_leading(&mut self, from: NodeId, tickets: Vec<u32>) {
        if tickets.len() > MAX_CANDIDACIES {
            self.stats.frames_rejected += 1;
            return;
        }
        if self.status.leading.insert(from, tickets, self.now) {
            self.stats.frames_dropped += 1;
        }
    }

    pub(super) fn refresh_status_cache(&mut self, table: &dyn MemberLookup) {
        if self.status.view_number == self.view.number {
            return;
        }
        let with_name = |id| {
            let name = table.name_of(id).or(self.name_of(id))?;
            (name.len() <= MAX_NAME_LEN).then(|| (id, name.into()))
        };
        let names = self.view.members().chain(self.view.voters()).filter_map(with_name).collect();
        self.status =
            StatusCache { view_number: self.view.number, names, leading: RecentReports::default() };
    }
}
