//! Sends urgent updates directly to all members, in addition to gossiping them. Gossip alone can
//! miss some members, which would then only learn of an update at their next push/pull, up to 30
//! seconds later.

use std::time::Duration;

use swim_protocol::Instant;

use super::broadcast_queue::BroadcastSubject;
use super::{MAX_PACKET_LEN, Serf, encode_memberlist_message};
use crate::wire::envelope::COMPOUND_OVERHEAD;
use crate::wire::memberlist::Message;

/// The maximum number of members that receive an urgent broadcast directly. The remaining members
/// receive it through gossip.
const MAX_FANOUT: usize = 128;
/// The maximum number of rounds of urgent broadcasts that can be sent back to back. After a burst,
/// only one round is sent per gossip interval, so that forged packets cannot cause a flood.
const MAX_BURST: u32 = 20;
/// How long to wait after joining before announcing mirrored members again. The delay gives the
/// newly discovered members time to ack a verification ping, after which they receive urgent
/// broadcasts.
const REANNOUNCE_DELAY: Duration = Duration::from_secs(1);

/// The rate limit for urgent broadcasts, and the timer for announcing mirrored members again.
#[derive(Debug)]
pub(super) struct UrgentBroadcastState {
    /// The number of urgent broadcast rounds that can be sent right now.
    tokens: u32,
    /// When to announce the mirrored members again. The first announcement missed the members that
    /// were still unverified during the join.
    reannounce_at: Option<Instant>,
}

impl Default for UrgentBroadcastState {
    fn default() -> Self {
        Self { tokens: MAX_BURST, reannounce_at: None }
    }
}

impl UrgentBroadcastState {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.reannounce_at
    }

    pub(super) fn schedule_mirror_reannounce(&mut self, now: Instant) {
        self.reannounce_at = Some(now.saturating_add(REANNOUNCE_DELAY));
    }
}

impl Serf {
    /// Sends a message directly to the verified live members, and also queues it for gossip.
    pub(super) fn broadcast_urgent(&mut self, subject: BroadcastSubject, message: Vec<u8>) {
        self.broadcasts.push_urgent(subject, message);
        self.send_urgent_broadcasts();
    }

    /// Refills the token bucket, and sends the urgent broadcasts that the rate limit has delayed.
    /// Called once per gossip interval.
    pub(super) fn send_delayed_urgent_broadcasts(&mut self, now: Instant) {
        self.urgent.tokens = self.urgent.tokens.saturating_add(1).min(MAX_BURST);
        if self.urgent.reannounce_at.take_if(|at| *at <= now).is_some() {
            let mirrored = self.members.0.values().filter(|it| it.is_local && it.name != self.name);
            for row in mirrored {
                let message = encode_memberlist_message(&Message::Alive(row.to_wire_node()));
                self.broadcasts.push_urgent(BroadcastSubject::Member(row.name.clone()), message);
            }
        }
        self.send_urgent_broadcasts();
    }

    /// Sends one packet of urgent broadcasts to each verified live member, if the rate limit
    /// allows.
    fn send_urgent_broadcasts(&mut self) {
        let Some(tokens) = self.urgent.tokens.checked_sub(1) else { return };
        let used = self.envelope().overhead().saturating_add(COMPOUND_OVERHEAD);
        let messages = self.broadcasts.take_urgent(MAX_PACKET_LEN.saturating_sub(used));
        if messages.is_empty() {
            return;
        }
        self.urgent.tokens = tokens;
        let live = self
            .members
            .choose_random(&mut self.random, MAX_FANOUT, |row| row.is_live() && row.is_verified);
        for to in live.iter().map(|row| row.address).collect::<Vec<_>>() {
            self.send(to, &messages);
        }
    }
}
