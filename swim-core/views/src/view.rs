//! Views, and the changes between them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::RangeInclusive;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::NodeId;

/// The maximum number of voters.
pub const MAX_VOTERS: usize = 5;
/// The maximum number of members and candidates in a view, together.
pub const MAX_SEATS: usize = 4_096;
/// The maximum length of the name of a role, in bytes.
pub const MAX_ROLE_LEN: usize = 32;
/// The role for which every member of a view is a candidate.
pub const ALL_MEMBERS: &str = "";

/// Valid lease durations, in milliseconds.
pub(crate) const LEASE_MILLIS: RangeInclusive<u32> = 500..=3_600_000;

/// A membership on which the cluster has agreed.
///
/// Use it for routing. It can be outdated, so to *act* as a leader or an owner, a member needs a
/// [`Lease`](crate::Lease).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct View {
    /// Chosen at random by each bootstrap, so that views of two bootstraps never mix, even if their
    /// numbers meet. Zero without a view.
    pub(crate) lineage: u32,
    /// Zero without a view.
    pub(crate) number: u64,
    pub(crate) lease_millis: u32,
    pub(crate) voters: Vec<Voter>,
    /// Oldest first.
    pub(crate) seats: Vec<Seat>,
}

/// A process as a member of a view, or as a candidate for a role.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Seat {
    pub id: NodeId,
    /// Random for each process. The 16 bits of a member's generation are too few for a guarantee.
    pub run: u32,
    /// Numbers the candidacies of a process. Zero for the seat as a member.
    pub ticket: u32,
    /// [`ALL_MEMBERS`] for the seat as a member.
    pub role: String,
    /// Only in the seat as a member, and only if it can vote.
    pub disk: Option<DiskId>,
}

/// A random number that a member saves with its votes. If it loses them, it draws a new one and so
/// becomes another voter, which cannot contradict the lost votes.
pub(crate) type DiskId = u32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Voter {
    pub id: NodeId,
    pub disk: DiskId,
}

/// The difference between a view and the next one. It fits into one datagram.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Change {
    /// Removing a member also removes its candidacies.
    pub removed: Vec<Removal>,
    /// Positions of members whose disk has failed or recovered.
    pub updated: Vec<(u16, Option<DiskId>)>,
    pub added: Vec<Seat>,
    pub voters: Vec<Voter>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Removal {
    pub position: u16,
    /// The process has stopped using the leases of this seat, so successors need not wait.
    pub is_released: bool,
}

impl View {
    /// The number of this view, which is one more than that of its predecessor. A bootstrap starts
    /// at the microseconds since 1970.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The members, oldest first. A member that restarts moves to the end.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.candidates(ALL_MEMBERS)
    }

    /// The voters. Leases and further views need a majority of them. A voter that has failed can
    /// remain one, although it is no longer a member, until there is a replacement.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().map(|voter| voter.id)
    }

    /// Whether a member is willing to vote and has a working disk.
    pub fn can_vote(&self, id: NodeId) -> bool {
        self.seats.iter().any(|seat| seat.id == id && seat.disk.is_some())
    }

    /// The roles that have candidates, sorted, without [`ALL_MEMBERS`].
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        let candidates = self.seats.iter().filter(|seat| !seat.is_member());
        candidates.map(|seat| seat.role.as_str()).collect::<BTreeSet<_>>().into_iter()
    }

    /// The candidates for a role, in the order in which they would lead.
    pub fn candidates(&self, role: &str) -> impl Iterator<Item = NodeId> {
        self.seats.iter().filter(move |seat| seat.role == role).map(|seat| seat.id)
    }

    /// The leader of a role, which is its oldest candidate.
    pub fn leader(&self, role: &str) -> Option<NodeId> {
        self.leading_seat(role).map(|seat| seat.id)
    }

    /// The owner of a key among the candidates for a role, by rendezvous hashing. When a candidate
    /// is added or removed, only its own keys move.
    pub fn owner(&self, role: &str, key: &[u8]) -> Option<NodeId> {
        self.owning_seat(role, key).map(|seat| seat.id)
    }

    /// The duration of leases, which the member that bootstrapped has chosen for all.
    pub fn lease_duration(&self) -> Duration {
        Duration::from_millis(self.lease_millis.into())
    }

    pub(crate) const fn none(lease_millis: u32) -> Self {
        Self { lineage: 0, number: 0, lease_millis, voters: Vec::new(), seats: Vec::new() }
    }

    pub(crate) fn leading_seat(&self, role: &str) -> Option<&Seat> {
        self.seats.iter().find(|seat| seat.role == role)
    }

    pub(crate) fn owning_seat(&self, role: &str, key: &[u8]) -> Option<&Seat> {
        let hash = fnv1a(key);
        let candidates = self.seats.iter().filter(|seat| seat.role == role);
        candidates.max_by_key(|seat| (score(seat.id, hash), Reverse(seat.ticket)))
    }

    pub(crate) fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    pub(crate) fn has_voter(&self, id: NodeId) -> bool {
        self.voters().any(|voter| voter == id)
    }

    /// Checks what the layer relies on in a view from the network or the disk.
    pub(crate) fn is_valid(&self) -> bool {
        let voters: BTreeSet<_> = self.voters().collect();
        self.lineage != 0
            && self.number != 0
            && LEASE_MILLIS.contains(&self.lease_millis)
            && (1..=MAX_VOTERS).contains(&voters.len())
            && voters.len() == self.voters.len()
            && self.seats.len() <= MAX_SEATS
            && self.seats.iter().all(Seat::is_valid)
    }

    /// For each seat, `None` if it survives the change, and otherwise whether it was released.
    pub(crate) fn removals(&self, change: &Change) -> Vec<Option<bool>> {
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

    /// The next view, or `None` if the change would make an invalid one.
    pub(crate) fn apply(&self, change: &Change) -> Option<Self> {
        let mut seats = self.seats.clone();
        for &(position, disk) in &change.updated {
            seats.get_mut(usize::from(position))?.disk = disk;
        }
        let mut removals = self.removals(change).into_iter();
        seats.retain(|_| removals.next().flatten().is_none());
        seats.extend_from_slice(&change.added);
        let number = self.number.checked_add(1)?;
        Some(Self { number, seats, voters: change.voters.clone(), ..*self }).filter(Self::is_valid)
    }
}

impl Seat {
    pub(crate) fn is_member(&self) -> bool {
        self.ticket == 0
    }

    pub(crate) fn voter(&self) -> Option<Voter> {
        self.disk.map(|disk| Voter { id: self.id, disk })
    }

    /// An upper bound of its length on the wire: 10 bytes for the id, 5 for the run, 1 for the length
    /// of the role, and 7 or 6 for the ticket and the disk.
    pub(crate) fn max_encoded_len(&self) -> usize {
        if self.is_member() { 23 } else { 22 + self.role.len() }
    }

    pub(crate) fn is_valid(&self) -> bool {
        if self.is_member() {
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

/// The rendezvous score of a member for a hashed key, as in `swim_tokio::MemberWatch::owner`. It is
/// part of the protocol: members that disagreed on it would hold the same key.
pub(crate) fn score(id: NodeId, hash: u64) -> u64 {
    mix(hash ^ mix(id.number()))
}

pub(crate) fn fnv1a(key: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    key.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// The finalizer of SplitMix64.
pub(crate) fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
