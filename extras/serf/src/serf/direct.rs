//! Tells all members at once what matters. Gossip misses some, which would learn it only when they
//! compare their tables, up to half a minute later.

use std::time::Duration;

use swim_protocol::Instant;

use super::broadcasts::Subject;
use super::{PACKET_LEN_MAX, Serf, encode};
use crate::wire::envelope::COMPOUND_LEN;
use crate::wire::memberlist::Message;

/// Maximum number of members that are told at once. The others learn it by gossip.
const MEMBERS_MAX: usize = 128;
/// How often all are told at once without a pause. Then it happens once per gossip interval, so
/// that forged packets cause no flood.
const BURST: u32 = 20;
/// After this time, the members that this one has found when it joined have answered a ping.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// What is sent to all members at once.
#[derive(Debug)]
pub(super) struct Direct {
    /// How often all can be told now.
    left: u32,
    /// When to repeat what this member says of those that it mirrors: while it joined, the others
    /// had not answered a ping yet, and so were not told.
    mirrored_at: Option<Instant>,
}

impl Default for Direct {
    fn default() -> Self {
        Self { left: BURST, mirrored_at: None }
    }
}

impl Direct {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.mirrored_at
    }

    pub(super) fn joined(&mut self, now: Instant) {
        self.mirrored_at = Some(now.after(ANSWER_TIME));
    }
}

impl Serf {
    /// Sends a message to the proven live members, and to all by gossip.
    pub(super) fn tell_all(&mut self, subject: Subject, message: Vec<u8>) {
        self.broadcasts.push_urgent(subject, message);
        self.send_urgent();
    }

    /// Sends what had to wait, once per gossip interval.
    pub(super) fn run_direct(&mut self, now: Instant) {
        self.direct.left = self.direct.left.saturating_add(1).min(BURST);
        if self.direct.mirrored_at.take_if(|at| *at <= now).is_some() {
            let mirrored = self.members.0.values().filter(|it| it.is_local && it.name != self.name);
            for row in mirrored {
                let message = encode(&Message::Alive(row.node()));
                self.broadcasts.push_urgent(Subject::Member(row.name.clone()), message);
            }
        }
        self.send_urgent();
    }

    /// Sends as many urgent broadcasts as fit into a packet to the proven live members.
    fn send_urgent(&mut self) {
        let Some(left) = self.direct.left.checked_sub(1) else { return };
        let used = self.envelope().overhead().saturating_add(COMPOUND_LEN);
        let messages = self.broadcasts.take_urgent(PACKET_LEN_MAX.saturating_sub(used));
        if messages.is_empty() {
            return;
        }
        self.direct.left = left;
        let live = self
            .members
            .random(&mut self.random, MEMBERS_MAX, |row| row.is_live() && row.is_proven);
        for to in live.iter().map(|row| row.address).collect::<Vec<_>>() {
            self.send(to, &messages);
        }
    }
}
