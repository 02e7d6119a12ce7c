//! Serf's join and leave intents. A member broadcasts a leave intent before it leaves, so that
//! other members do not report a failure.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::broadcast_queue::BroadcastSubject;
use super::event::{Event, MemberChange};
use super::member_table::Status;
use super::{Serf, encode_serf_message};
use crate::lamport_clock::LamportClock;
use crate::wire::serf::{Intent, Message};

/// The maximum number of buffered intents for unknown members. When the buffer is full, the intent
/// with the lowest Lamport time is dropped.
const MAX_BUFFERED_INTENTS: usize = 1_024;

/// The Lamport clock for intents, and a buffer of intents for members that are not known yet.
#[derive(Debug, Default)]
pub(super) struct JoinLeaveIntents {
    pub clock: LamportClock,
    /// The Lamport time of each unknown member's latest intent, and whether it is a leave intent.
    buffered: BTreeMap<Arc<str>, (u64, bool)>,
}

impl JoinLeaveIntents {
    /// Removes and returns the buffered intent for a member, as its Lamport time and whether it is
    /// a leave intent.
    pub(super) fn take_buffered_intent(&mut self, name: &str) -> Option<(u64, bool)> {
        self.buffered.remove(name)
    }

    /// Buffers an intent for an unknown member. Returns whether it is newer than any intent already
    /// buffered for that member.
    fn buffer_intent(&mut self, intent: Intent<'_>) -> bool {
        let is_new = self.buffered.get(intent.node).is_none_or(|(time, _)| *time < intent.time);
        if is_new {
            if self.buffered.len() >= MAX_BUFFERED_INTENTS {
                let oldest = self.buffered.iter().min_by_key(|(_, (time, _))| *time);
                if let Some(name) = oldest.map(|(name, _)| Arc::clone(name)) {
                    self.buffered.remove(&name);
                }
            }
            self.buffered.insert(intent.node.into(), (intent.time, intent.is_leave));
        }
        is_new
    }
}

impl Serf {
    /// Applies a join or leave intent. Returns whether the intent is new and should be gossiped.
    pub(super) fn apply_intent(&mut self, intent: Intent<'_>) -> bool {
        if !self.intents.clock.witness(intent.time) {
            return false;
        }
        let Some(row) = self.members.get_mut(intent.node) else {
            return self.intents.buffer_intent(intent);
        };
        if intent.time <= row.intent_time {
            return false;
        }
        if row.is_local {
            // Refute a `serf force-leave` for a local member that is still alive.
            if intent.is_leave && self.leave.is_none() {
                self.broadcast_intent(intent.node, false);
            }
            return false;
        }
        let had_failed = row.status() == Status::Failed;
        row.intent_time = intent.time;
        // A join intent does not change the status of a member that has already died or left.
        row.is_leaving = intent.is_leave || !row.is_live() && row.is_leaving;
        if had_failed && intent.is_leave {
            self.events.push_back(Event::Member(MemberChange::Leave, row.to_member()));
        }
        if intent.prune && !row.is_live() {
            self.reap_member(intent.node);
        }
        true
    }

    /// Broadcasts a join or leave intent for a local member (this member or a mirrored one).
    pub(super) fn broadcast_intent(&mut self, name: &str, is_leave: bool) {
        let time = self.intents.clock.0;
        self.intents.clock.witness(time);
        let Some(row) = self.members.get_mut(name) else { return };
        (row.intent_time, row.is_leaving) = (time, is_leave);
        let intent = Intent { time, node: name, is_leave, prune: false };
        let message = encode_serf_message(&Message::Intent(intent));
        self.broadcast_urgent(BroadcastSubject::Intent(name.into()), message);
    }
}
