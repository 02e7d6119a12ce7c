//! Tracks whether this node has received the member list of the cluster that it joined.

use crate::address::Address;
use crate::storage::Storage;

use super::Node;

/// The progress of the first table sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InitialSync {
    /// No peer has said how large the cluster is.
    NotStarted,
    /// A peer has reported a cluster of `members` live members.
    Pending {
        members: u32,
    },
    Complete,
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Returns whether this node has received the complete member list. A seed's response names
    /// only a few members, so wait for this before you query all members or assign keys to them.
    ///
    /// The result is `false` from the first [`join`](Self::join) until the table has been synced,
    /// which takes a few round trips after [`Event::Joined`](crate::Event::Joined). If this node or
    /// its seed has a [partial view](Self::is_leaf), the seed's response is enough. A node without
    /// seeds or saved peers has nothing to wait for.
    ///
    /// Check the result after each datagram. It becomes `false` again only if a seed turns out to
    /// know members that this node does not, and says nothing about
    /// [isolation](Self::is_isolated).
    pub fn is_synchronized(&self) -> bool {
        match self.local.initial_sync {
            InitialSync::NotStarted => !self.contacts.seeds.are_expected(),
            InitialSync::Pending { .. } => false,
            InitialSync::Complete => true,
        }
    }

    /// Records that a new member joins through this node. It is not among the members that this
    /// node still expects, and must not be counted in place of one.
    pub(super) fn expect_one_more_member(&mut self) {
        if let InitialSync::Pending { members } = &mut self.local.initial_sync {
            *members = members.saturating_add(1);
        }
    }

    /// Returns the cluster size to report in a welcome, or 0 if this node has a partial view. A
    /// seed that is still syncing passes on what it was told, so that its joiners wait too.
    pub(super) fn cluster_size_for_welcome(&self, is_joiner_listed: bool) -> u32 {
        if self.is_leaf() {
            return 0;
        }
        let listed = self.reported_live_count().saturating_add((!is_joiner_listed).into());
        listed.max(self.expected_members())
    }

    /// Starts waiting for the table of a seed whose welcome has reported `members`.
    pub(super) fn expect_seed_table(&mut self, members: u32, is_seed_new: bool) {
        let is_partial =
            members == 0 || members as usize > self.table.storage.max_members() || self.is_leaf();
        let lacks_members = is_seed_new || members > self.reported_live_count();
        self.local.initial_sync = match self.local.initial_sync {
            // The table of another seed is on its way.
            InitialSync::Pending { .. } if members == 0 => return,
            InitialSync::Complete if !lacks_members => return,
            _ if is_partial => InitialSync::Complete,
            _ => InitialSync::Pending { members: members.max(self.expected_members()) },
        };
    }

    /// Starts waiting for a table of `members` on a node that returns to its cluster without a
    /// join, through saved peers or as a restarted seed.
    pub(super) fn expect_peer_table(&mut self, members: u32) {
        if self.local.initial_sync == InitialSync::NotStarted
            && members > self.reported_live_count()
        {
            self.local.initial_sync = InitialSync::Pending { members };
        }
    }

    /// Records that the local table has every member that one peer lists.
    pub(super) fn record_table_synced(&mut self) {
        // The peer may be new itself, so compare with the size that a seed has reported. If no seed
        // responds, or members have left since, wait until several syncs have found nothing more.
        let seeds = &self.contacts.seeds;
        let awaits_welcome =
            seeds.is_awaiting_response() && seeds.admitting_member_ids().all(|it| it.is_none());
        let has_expected = !awaits_welcome && self.reported_live_count() >= self.expected_members();
        let is_syncing = self.sync.sessions.is_running() || seeds.has_deferred_sync();
        if !is_syncing && (has_expected || self.sync.sessions.is_converged) {
            self.local.initial_sync = InitialSync::Complete;
        }
    }

    const fn expected_members(&self) -> u32 {
        match self.local.initial_sync {
            InitialSync::Pending { members } => members,
            InitialSync::NotStarted | InitialSync::Complete => 0,
        }
    }
}
