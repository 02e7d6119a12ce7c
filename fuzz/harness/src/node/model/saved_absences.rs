//! The rule **Saved absences**: which absences a snapshot has, and when they are listed again.

use std::collections::BTreeMap;

use swim_protocol::{Incarnation, NodeId, Status};

use super::gossip::Spread;
use super::members::{Info, Member, Record, State};
use super::timers::SECOND;
use super::{Input, Micros, Model, NodeView, rank};
use crate::node::setup::{Addr, LOCAL, is_address_allowed};
use crate::snapshot::Absence;

/// A peer in a snapshot, with its absence.
#[derive(Clone)]
pub struct AbsentPeer {
    pub address: Addr,
    pub generation: u16,
    pub absence: Absence,
}

#[derive(Default)]
pub struct SavedAbsences {
    /// The restored absences that are not listed yet.
    pub waiting: BTreeMap<NodeId, AbsentPeer>,
    /// The peers that were restored with them.
    restored: Vec<NodeId>,
    /// Whether the current step has listed any.
    pub are_just_listed: bool,
    /// Whether the initial sync waits for a seed that has claimed a complete table.
    pub has_complete_source: bool,
    /// Whether a peer has claimed a complete table, or the cluster has not fit in the node's. The
    /// node decides which of these findings count, except that of a completed initial sync.
    pub may_have_found_cluster: bool,
    has_found_cluster: bool,
}

impl AbsentPeer {
    /// Anything that a member knows about the peer supersedes this incarnation.
    fn incarnation(&self) -> Incarnation {
        Incarnation::new(0, if self.absence.is_announced { self.generation } else { 0 }, 0)
    }

    fn record(&self) -> Record {
        let [capabilities, pause_tolerance, level] = self.absence.settings;
        let info = Info {
            incarnation: rank(self.incarnation()),
            level,
            capabilities,
            pause_tolerance,
            address: self.address,
            metadata: self.absence.metadata.clone(),
        };
        Record {
            incarnation: self.incarnation(),
            info: Some(info),
            sleep: Micros::from(self.absence.seconds.max(1)) * SECOND,
            is_referral: self.absence.is_truncated,
            ..Record::default()
        }
    }
}

impl Model {
    pub(super) fn restore_absences(&mut self, peers: &[AbsentPeer]) {
        for peer in peers {
            if self.is_missing(peer.address.id()) {
                self.saved_absences.waiting.insert(peer.address.id(), peer.clone());
                self.saved_absences.restored.push(peer.address.id());
            }
        }
    }

    /// Returns whether the table leaves it open that a peer is running.
    fn is_missing(&self, id: NodeId) -> bool {
        let is_missing = |it: &Member| it.state.status() == Status::Dead || it.is_absence_saved();
        id != LOCAL.id() && self.members.get(&id).is_none_or(is_missing)
    }

    /// Runs at the end of each input. Only accepted packets and timers list the absences.
    pub(super) fn list_saved_absences(&mut self, input: Input<'_>, node: &NodeView<'_>) {
        let is_starting_alone = self.is_starting_alone();
        self.saved_absences.may_have_found_cluster |= self.has_partial_view();
        let saved = &mut self.saved_absences;
        saved.are_just_listed = false;
        if !self.seeds.is_synchronized {
            return;
        }
        // A timer also ends a sync whose source has never sent its table.
        let may_have_given_up = is_starting_alone || matches!(input, Input::Timeout { .. });
        saved.has_found_cluster |=
            core::mem::take(&mut saved.has_complete_source) && !may_have_given_up;
        let is_due = match input {
            Input::Timeout { .. } => !self.is_asleep(),
            Input::Packet { .. } => true,
            _ => false,
        };
        if !is_due || self.saved_absences.waiting.is_empty() {
            return;
        }
        let mut peers = core::mem::take(&mut self.saved_absences.waiting);
        peers
            .retain(|id, peer| !self.members.contains_key(id) && is_address_allowed(&peer.address));
        if self.saved_absences.has_found_cluster {
            return self.note("Saved absences: a running cluster knows better");
        }
        // The node decides whether a server that is back was the same process when they first met.
        let restored = core::mem::take(&mut self.saved_absences.restored);
        let may_have_kept_running = restored
            .iter()
            .filter_map(|id| self.members.get(id))
            .any(|it| it.state.status().is_live() && !it.is_absence_saved());
        let is_listed = node.members.iter().any(|it| peers.contains_key(&it.row.id));
        if (self.saved_absences.may_have_found_cluster || may_have_kept_running) && !is_listed {
            return;
        }
        if matches!(input, Input::Timeout { .. }) && !peers.is_empty() && !self.is_table_full() {
            self.claim_timed_round();
        }
        for (id, peer) in peers {
            if self.is_table_full() {
                break;
            }
            self.note("Saved absences");
            self.saved_absences.are_just_listed = true;
            self.merge(id, peer.record(), Spread::Gossiped);
        }
    }

    pub(super) fn check_saved_absences(&mut self, node: &NodeView<'_>) {
        let mut expected = BTreeMap::new();
        for (id, peer) in &self.saved_absences.waiting {
            if self.members.get(id).is_none_or(|member| member.info.is_none()) {
                expected.insert(*id, peer.absence.clone());
            }
        }
        for (id, member) in &self.members {
            let Some(absence) = self.absence_to_save(member) else { continue };
            self.rules.insert(if absence.is_announced {
                "Saved absences: a sleeper is saved"
            } else {
                "Saved absences: a peer that is awake is saved"
            });
            expected.insert(*id, absence);
        }
        assert_eq!(node.absences, expected, "Saved absences: those in the snapshot");
    }

    fn absence_to_save(&self, member: &Member) -> Option<Absence> {
        let is_announced = member.state == State::Asleep;
        let end = if is_announced {
            member.timer?
        } else if self.is_stopped() && member.state.visible().is_live() {
            self.announced_wake_up()? + super::micros(self.config.sleep_margin)
        } else if member.state.visible().is_live() && self.has_long_tolerance(member) {
            self.now + self.timers.greater_tolerance(member)
        } else {
            return None;
        };
        let info = member.info.as_ref()?;
        Some(Absence {
            seconds: ((end - self.now).max(0) / SECOND) as u32,
            is_announced,
            settings: [info.capabilities, info.pause_tolerance, info.level],
            metadata: info.metadata.clone(),
            is_truncated: member.lacks_metadata(),
        })
    }
}
