//! Pings outside failure detection, for a [`Monitor`](crate::Monitor), and the acks to them.

use thiserror::Error;

use crate::address::Address;
use crate::crypto::secret::Purpose;
use crate::member::{NodeId, Status};
use crate::members::LOCAL;
use crate::storage::{Board, Counter, List, Storage};
use crate::time::Instant;
use crate::wire::{Message, Ping};

use super::outbox::{Intent, PacketOptions};
use super::{Lifecycle, Node};

/// A ping is queued only if the outbox has room for this many packets. While a link is down, pings
/// would otherwise fill it.
const HEADROOM: usize = Board::OUTBOX_LEN_MAX / 2;

/// An upper bound for the bytes of an encrypted ack with its sender's record, without metadata.
const ACK_WITH_RECORD_LEN: usize = 160;

/// Identifies an ack by its sender and its number: see [`Node::ping`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub struct AckId {
    pub(super) sender: NodeId,
    pub(super) number: u32,
}

/// A ping was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub enum PingError {
    /// The target is unknown, dead or asleep, has left, or is this node.
    #[error("no other live and awake member has this id")]
    NoSuchMember,
    /// This node sleeps, has left, or has lost its id.
    #[error("this node sleeps or has left the cluster")]
    Inactive,
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Pings a member directly. Unlike with [`check`](Self::check), a missing ack has no
    /// consequence. [`Monitor`](crate::Monitor) is built on this.
    ///
    /// Returns what [`Received::ack`](crate::Received::ack) will be for the response. That depends
    /// on `id` and `round`, so pass the time of the first ping as `round` to retransmit it, and
    /// `now` for a new ping. If the outbox is nearly full, the ping is dropped and counted in
    /// [`Stats::outbox_full`](crate::Stats::outbox_full).
    ///
    /// # Errors
    ///
    /// The target or this node is not a live and awake member.
    pub fn ping(&mut self, id: NodeId, round: Instant, now: Instant) -> Result<AckId, PingError> {
        self.advance(now);
        if self.local.lifecycle != Lifecycle::Alive || self.local.sleep.is_asleep() {
            return Err(PingError::Inactive);
        }
        let member = self.member(id).ok_or(PingError::NoSuchMember)?;
        if id == self.id() || !member.status.is_live() || member.withheld || member.asleep {
            return Err(PingError::NoSuchMember);
        }
        let address = member.address.ok_or(PingError::NoSuchMember)?;
        let nonce = self.crypto.secret.hash(Purpose::Ping, round.as_micros(), &[0]) as u16;
        let number = self.ping_number(id, nonce);
        let ping = Ping { number, target: id, known_state: None, digest: None };
        let mut intent = Intent::new(address, Some(Message::Ping(ping)));
        intent.options = PacketOptions::Bare;
        if member.status == Status::Suspect {
            // A cleartext ack is no longer than its ping, and the refutation must fit.
            let len = ACK_WITH_RECORD_LEN.saturating_add(member.metadata.len());
            intent.len_max = u16::try_from(len).unwrap_or(u16::MAX);
            intent.options = PacketOptions::Padded;
        }
        if self.outbox.has_room_for(HEADROOM) {
            self.post(intent);
        } else {
            self.stats.outbox_full.inc();
        }
        Ok(AckId { sender: id, number })
    }

    /// Removes the gossip from an ack if it answers a monitor's ping. Each update is sent only a
    /// few times, and frequent acks would spend all of these transmissions on one member.
    ///
    /// A refutation still goes along, without counting as a transmission.
    pub(super) fn omit_gossip_for_monitor(&self, ping: &Ping, ack: &mut Intent<A>) {
        if self.is_minimal() || ping.known_state.is_some() || ping.digest.is_some() {
            return;
        }
        ack.options = PacketOptions::Bare;
        if self.table.is_gossiped(LOCAL) {
            ack.about = Some(self.id());
        }
    }

    /// Whether an ack answers a [`ping`](Self::ping). Wrong for one in 65 536 other numbers.
    pub(super) fn is_ack_for_monitor(&self, sender: NodeId, number: u32) -> bool {
        !self.is_minimal() && number == self.ping_number(sender, number as u16)
    }

    /// A secret nonce and a keyed hash of it. An attacker can predict neither half, and the node
    /// recognizes the acks without storing anything.
    fn ping_number(&self, target: NodeId, nonce: u16) -> u32 {
        let tag = self.crypto.secret.hash(Purpose::Ping, target.number(), &nonce.to_le_bytes());
        (tag as u32) << 16 | u32::from(nonce)
    }
}
