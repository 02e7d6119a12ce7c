//! The [`View`] type, and the changes that lead from one view to the next.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::RangeInclusive;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::NodeId;
use swim_protocol::ownership::KeyHash;

/// The maximum number of voters.
pub const MAX_VOTERS: usize = 5;
/// The maximum number of seats in a view. Each member and each candidacy takes one seat.
pub const MAX_SEATS: usize = 4_096;
/// The maximum length of the name of a role, in bytes.
pub const MAX_ROLE_LEN: usize = 32;
/// The built-in role for which every member of the view is automatically a candidate.
pub const ALL_MEMBERS: &str = "";

/// Valid lease durations, in milliseconds.
pub(crate) const LEASE_MILLIS: RangeInclusive<u32> = 500..=60_000;

/// A numbered member list that the cluster has agreed on.
///
/// Use a view for routing. A view can be outdated, so a member needs a [`Lease`](crate::Lease)
/// before it *acts* as a leader or as the owner of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct View {
    /// A random ID chosen by each bootstrap, so that views from different bootstraps are never
    /// confused even if their numbers coincide. Zero if there is no view.
    pub(crate) lineage: u32,
    /// The view number, or zero if there is no view.
    pub(crate) number: u64,
    pub(crate) lease_millis: u32,
    /// After a forced bootstrap, the duration of the former view's leases while they may be valid.
    pub(crate) former_lease_millis: Option<u32>,
    pub(crate) voters: Vec<Voter>,
    /// One entry (seat) for each member and for each candidacy for a role, oldest first.
    pub(crate) seats: Vec<Seat>,
}

/// An entry in a view, which lists a process either as a member or as a candidate for a role.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Seat {
    pub id: NodeId,
    /// A random ID of the process. A member's 16-bit generation is too short to guarantee safety.
    pub run: u32,
    /// The sequence number that the process gave this candidacy, or zero if the entry lists a
    /// member rather than a candidate.
    pub ticket: u32,
    /// The candidate's role, or [`ALL_MEMBERS`] for a member seat.
    pub role: String,
    /// The member's disk ID. `None` if this entry lists a candidate, or a member that cannot vote.
    pub disk: Option<DiskId>,
}

/// A random ID that a member saves to disk with its votes. A member that loses its votes picks a
/// new ID and counts as a different voter, so it cannot contradict the votes that it has forgotten.
pub(crate) type DiskId = u32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Voter {
    pub id: NodeId,
    pub disk: DiskId,
    /// Whether the voter has left gracefully, and is kept only because it may be restarting.
    pub has_left: bool,
}

/// The difference between a view and the next one. A change always fits in one datagram.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ViewChange {
    /// The member and candidate entries (seats) to remove from the view. Removing a member also
    /// removes its candidacies.
    pub removed: Vec<SeatRemoval>,
    /// The members whose disk has failed or recovered, each as its index in the view's `seats` and
    /// its new disk ID.
    pub updated: Vec<(u16, Option<DiskId>)>,
    pub added: Vec<Seat>,
    pub voters: Vec<Voter>,
    /// Whether all leases from before the latest bootstrap have expired.
    pub are_former_leases_over: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct SeatRemoval {
    pub position: u16,
    /// Whether the removed member or candidate has released its leases, so that the next holders do
    /// not have to wait for them to expire.
    pub is_released: bool,
}

impl View {
    /// Returns the view number, which is one greater than that of the previous view. After a
    /// bootstrap, numbering starts at the Unix time in microseconds.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the members, oldest first. A member that restarts moves to the end.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.candidates(ALL_MEMBERS)
    }

    /// Returns the voters. Granting leases and choosing new views both require a majority of the
    /// voters. A failed voter can stay in this list until it is replaced, even though it is no
    /// longer a member.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().map(|voter| voter.id)
    }

    /// Returns whether a member is willing to vote and has a healthy disk.
    pub fn can_vote(&self, id: NodeId) -> bool {
        self.seats.iter().any(|seat| seat.id == id && seat.disk.is_some())
    }

    /// Returns the roles that have candidates, in sorted order, excluding [`ALL_MEMBERS`].
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.leader_seats().into_keys()
    }

    /// Returns the candidates for a role, in the order in which they would become leader.
    pub fn candidates(&self, role: &str) -> impl Iterator<Item = NodeId> {
        self.seats.iter().filter(move |seat| seat.role == role).map(|seat| seat.id)
    }

    /// Returns the leader of a role, which is its oldest candidate.
    pub fn leader(&self, role: &str) -> Option<NodeId> {
        self.leader_seat(role).map(|seat| seat.id)
    }

    /// Returns the candidate for `role` that owns `key`, chosen by rendezvous hashing. When a
    /// candidate is added or removed, only that candidate's keys change owner.
    pub fn owner(&self, role: &str, key: &[u8]) -> Option<NodeId> {
        self.key_owner_seat(role, key).map(|seat| seat.id)
    }

    /// Returns the lease duration, which the bootstrapping member chose for the whole cluster.
    pub fn lease_duration(&self) -> Duration {
        Duration::from_millis(self.lease_millis.into())
    }

    pub(crate) const fn empty(lease_millis: u32) -> Self {
        Self {
            lineage: 0,
            number: 0,
            lease_millis,
            former_lease_millis: None,
            voters: Vec::new(),
            seats: Vec::new(),
        }
    }

    pub(crate) fn leader_seat(&self, role: &str) -> Option<&Seat> {
        self.seats.iter().find(|seat| seat.role == role)
    }

    pub(crate) fn key_owner_seat(&self, role: &str, key: &[u8]) -> Option<&Seat> {
        let key = KeyHash::new(key);
        let candidates = self.seats.iter().filter(|seat| seat.role == role);
        candidates.max_by_key(|seat| (key.score(seat.id), Reverse(seat.ticket)))
    }

    pub(crate) fn quorum_size(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    pub(crate) fn has_voter(&self, id: NodeId) -> bool {
        self.voters().any(|voter| voter == id)
    }

    /// Returns whether the voter is listed with the same ID and disk.
    pub(crate) fn lists_voter(&self, voter: &Voter) -> bool {
        self.voters.iter().any(|it| (it.id, it.disk) == (voter.id, voter.disk))
    }

    pub(crate) fn has_same_voters(&self, voters: &[Voter]) -> bool {
        self.voters.len() == voters.len() && voters.iter().all(|it| self.lists_voter(it))
    }

    pub(crate) fn is_changed_by(&self, change: &ViewChange) -> bool {
        let ViewChange { removed, updated, added, voters, .. } = change;
        !(removed.is_empty()
            && updated.is_empty()
            && added.is_empty()
            && self.has_same_voters(voters))
    }

    /// Returns the longest duration of any lease that may still be valid.
    pub(crate) fn longest_lease_millis(&self) -> u32 {
        self.lease_millis.max(self.former_lease_millis.unwrap_or(0))
    }

    /// Returns the leader of each role, excluding [`ALL_MEMBERS`].
    pub(crate) fn leader_seats(&self) -> BTreeMap<&str, &Seat> {
        let mut leaders = BTreeMap::new();
        for seat in self.seats.iter().filter(|seat| !seat.is_member_seat()) {
            leaders.entry(seat.role.as_str()).or_insert(seat);
        }
        leaders
    }

    /// Checks the invariants that the layer relies on, for a view read from the network or from
    /// disk.
    pub(crate) fn is_valid(&self) -> bool {
        let voters: BTreeSet<_> = self.voters().collect();
        self.lineage != 0
            && self.number != 0
            && LEASE_MILLIS.contains(&self.lease_millis)
            && self.former_lease_millis.is_none_or(|it| LEASE_MILLIS.contains(&it))
            && (1..=MAX_VOTERS).contains(&voters.len())
            && voters.len() == self.voters.len()
            && self.seats.len() <= MAX_SEATS
            && self.seats.iter().all(Seat::is_valid)
    }

    /// Returns one element per seat: `None` if the seat survives `change`, or `Some(is_released)`
    /// if it is removed.
    pub(crate) fn seat_removal_flags(&self, change: &ViewChange) -> Vec<Option<bool>> {
        let mut removed = BTreeMap::new();
        for removal in &change.removed {
            if let Some(seat) = self.seats.get(usize::from(removal.position)) {
                removed.insert((seat.id, seat.ticket), removal.is_released);
            }
        }
        let removal = |seat: &Seat| {
            removed.get(&(seat.id, seat.ticket)).or(removed.get(&(seat.id, 0))).copied()
        };
        self.seats.iter().map(removal).collect()
    }

    /// Returns the view that results from `change`, or `None` if that view would be invalid.
    pub(crate) fn apply(&self, change: &ViewChange) -> Option<Self> {
        let mut seats = self.seats.clone();
        for &(position, disk) in &change.updated {
            seats.get_mut(usize::from(position))?.disk = disk;
        }
        let mut removals = self.seat_removal_flags(change).into_iter();
        seats.retain(|_| removals.next().flatten().is_none());
        seats.extend_from_slice(&change.added);
        let number = self.number.checked_add(1)?;
        let former_lease_millis =
            if change.are_former_leases_over { None } else { self.former_lease_millis };
        let voters = change.voters.clone();
        Some(Self { number, former_lease_millis, seats, voters, ..*self }).filter(Self::is_valid)
    }
}

impl Seat {
    pub(crate) fn is_member_seat(&self) -> bool {
        self.ticket == 0
    }

    pub(crate) fn as_voter(&self) -> Option<Voter> {
        self.disk.map(|disk| Voter { id: self.id, disk, has_left: false })
    }

    /// Returns an upper bound on the seat's encoded length: 10 bytes for the member ID, 5 for the
    /// random process ID, 1 for the length of the role, and 7 or 6 for the ticket and the disk ID.
    pub(crate) fn max_encoded_len(&self) -> usize {
        if self.is_member_seat() { 23 } else { 22 + self.role.len() }
    }

    pub(crate) fn is_valid(&self) -> bool {
        if self.is_member_seat() {
            self.role == ALL_MEMBERS
        } else {
            is_valid_role(&self.role) && self.disk.is_none()
        }
    }
}

pub(crate) fn is_valid_role(role: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    (1..=MAX_ROLE_LEN).contains(&role.len()) && role.bytes().all(is_allowed)
}
