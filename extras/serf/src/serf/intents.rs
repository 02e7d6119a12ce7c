//! Members say that they leave before they do. Without that, others report a failure.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::broadcasts::Subject;
use super::event::{Event, MemberChange};
use super::members::Status;
use super::{Serf, encode_serf};
use crate::clock::Clock;
use crate::wire::serf::{Intent, Message};

/// Maximum number of intents of members that are not known yet. Beyond it, the one with the lowest
/// time is forgotten.
const RECENT_MAX: usize = 1_024;

/// Serf's clock of intents, and the intents of members that are not known yet.
#[derive(Debug, Default)]
pub(super) struct Intents {
    pub clock: Clock,
    /// Time, and whether the member leaves.
    recent: BTreeMap<Arc<str>, (u64, bool)>,
}

impl Intents {
    /// The intent of a member that was not known when it arrived.
    pub(super) fn take(&mut self, name: &str) -> Option<(u64, bool)> {
        self.recent.remove(name)
    }

    /// Returns whether the intent is newer than the last one of the member.
    fn keep(&mut self, intent: Intent<'_>) -> bool {
        let is_new = self.recent.get(intent.node).is_none_or(|(time, _)| *time < intent.time);
        if is_new {
            if self.recent.len() >= RECENT_MAX {
                let oldest = self.recent.iter().min_by_key(|(_, (time, _))| *time);
                if let Some(name) = oldest.map(|(name, _)| Arc::clone(name)) {
                    self.recent.remove(&name);
                }
            }
            self.recent.insert(intent.node.into(), (intent.time, intent.is_leave));
        }
        is_new
    }
}

impl Serf {
    /// Returns whether the intent is new.
    pub(super) fn apply_intent(&mut self, intent: Intent<'_>) -> bool {
        if !self.intents.clock.witness(intent.time) {
            return false;
        }
        let Some(row) = self.members.get_mut(intent.node) else {
            return self.intents.keep(intent);
        };
        if intent.time <= row.intent_time {
            return false;
        }
        if row.is_local {
            // `serf force-leave`, while this member is alive.
            if intent.is_leave && self.leave.is_none() {
                self.send_intent(intent.node, false);
            }
            return false;
        }
        let had_failed = row.status() == Status::Failed;
        row.intent_time = intent.time;
        // What is dead does not come back by an intent.
        row.is_leaving = intent.is_leave || !row.is_live() && row.is_leaving;
        if had_failed && intent.is_leave {
            self.events.push_back(Event::Member(MemberChange::Leave, row.member()));
        }
        if intent.prune && !row.is_live() {
            self.forget(intent.node);
        }
        true
    }

    /// Tells all whether a member for which this process answers leaves.
    pub(super) fn send_intent(&mut self, name: &str, is_leave: bool) {
        let time = self.intents.clock.0;
        self.intents.clock.witness(time);
        let Some(row) = self.members.get_mut(name) else { return };
        (row.intent_time, row.is_leaving) = (time, is_leave);
        let intent = Intent { time, node: name, is_leave, prune: false };
        let message = encode_serf(&Message::Intent(intent));
        self.tell_all(Subject::Intent(name.into()), message);
    }
}
