//! Which members of a watch own a key. The rules are those of the core's `ownership`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use swim_protocol::NodeId;
use swim_protocol::ownership::{self, Candidate, KeyHash, Weight};
use swim_protocol::unstable::{IdHash, owners_to_vec};

use crate::member::MemberInfo;

/// The tags from which a watch reads the zones and weights of its members.
#[derive(Clone, Default)]
pub(crate) struct PlacementTags {
    pub zone: Option<Arc<str>>,
    pub weight: Option<Arc<str>>,
}

impl PlacementTags {
    /// Logs the members whose weights count as 1 because they cannot be read.
    #[cfg(feature = "tracing")]
    pub(crate) fn log_invalid_weights<'m>(&self, members: impl Iterator<Item = &'m MemberInfo>) {
        let Some(key) = &self.weight else { return };
        for member in members {
            if let Some(value) = member.tag(key).filter(|value| Weight::parse(value).is_none()) {
                tracing::warn!(
                    "the tag {key}={value} of {member} is not a weight such as 2 or 1.5, so it \
                     counts as 1"
                );
            }
        }
    }

    fn candidate(&self, member: &MemberInfo) -> Candidate {
        let tags = member.tags();
        let read = |key: &Option<Arc<str>>| tags?.get(key.as_deref()?);
        Candidate::new(member.id)
            .with_zone(read(&self.zone))
            .with_weight(read(&self.weight).and_then(Weight::parse))
    }
}

/// A watch's list, prepared for placing keys. The order does not affect the owners, so a change
/// moves at most one other member.
pub(crate) struct Placement {
    tags: PlacementTags,
    /// The position of each member in the lists below.
    positions: BTreeMap<NodeId, usize>,
    hashes: Vec<(IdHash, NodeId)>,
    /// `None` if the watch has neither zones nor weights. Reading the tags takes much longer than
    /// placing a key, so that is done only once.
    candidates: Option<Vec<Candidate>>,
}

impl Placement {
    pub(crate) fn new<'m>(
        members: impl Iterator<Item = &'m MemberInfo>,
        tags: PlacementTags,
    ) -> Self {
        let candidates = (tags.zone.is_some() || tags.weight.is_some()).then(Vec::new);
        let mut placement =
            Self { tags, positions: BTreeMap::new(), hashes: Vec::new(), candidates };
        members.for_each(|member| placement.insert(member));
        placement
    }

    /// Adds a member that is not in the list.
    pub(crate) fn insert(&mut self, member: &MemberInfo) {
        self.positions.insert(member.id, self.hashes.len());
        self.hashes.push((IdHash::new(member.id), member.id));
        if let Some(candidates) = &mut self.candidates {
            candidates.push(self.tags.candidate(member));
        }
    }

    /// Rereads the zone and weight of a member that is in the list.
    pub(crate) fn update(&mut self, member: &MemberInfo) {
        if let Some(candidates) = &mut self.candidates
            && let Some(&position) = self.positions.get(&member.id)
        {
            candidates[position] = self.tags.candidate(member);
        }
    }

    pub(crate) fn remove(&mut self, id: NodeId) {
        let Some(position) = self.positions.remove(&id) else { return };
        self.hashes.swap_remove(position);
        if let Some(candidates) = &mut self.candidates {
            candidates.swap_remove(position);
        }
        if let Some(&(_, moved)) = self.hashes.get(position) {
            self.positions.insert(moved, position);
        }
    }

    pub(crate) fn owner(&self, key: &[u8]) -> Option<NodeId> {
        if let Some(candidates) = &self.candidates {
            return ownership::owners::<1>(key, candidates.iter().copied()).next();
        }
        self.scores(key).max_by_key(|&(score, _)| score).map(|(_, id)| id)
    }

    pub(crate) fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        if let Some(candidates) = &self.candidates {
            return owners_to_vec(key, candidates, count);
        }
        // This gives the same result as equal candidates would, but is faster.
        let mut ranked: Vec<_> = self.scores(key).collect();
        if count < ranked.len() {
            ranked.select_nth_unstable_by_key(count, |&(score, _)| Reverse(score));
            ranked.truncate(count);
        }
        ranked.sort_unstable_by_key(|&(score, _)| Reverse(score));
        ranked.iter().map(|&(_, id)| id).collect()
    }

    fn scores(&self, key: &[u8]) -> impl Iterator<Item = (u64, NodeId)> {
        let key = KeyHash::new(key);
        self.hashes.iter().map(move |&(hash, id)| (hash.score(key), id))
    }
}
