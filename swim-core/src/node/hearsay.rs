//! Hearsay: an address that a cleartext packet gives to a member, and that has not answered.
//!
//! Any machine can send such a record, and the address may be that of a third machine. That holds
//! for the sender's own record too, because the source address can be forged. A member in the table
//! gets probes, gossip and the packets of layers from the whole cluster. So the node pings the
//! address, and merges the record in the answer (decision 10).

use crate::address::{ADDRESS_LEN_MAX, Address};
use crate::member::{Incarnation, NodeId, Status};
use crate::merge::NodeInfo;
use crate::node::outbox::{Intent, PacketOptions};
use crate::storage::{Counter, List, Storage};
use crate::wire::{KnownState, Message, Ping, Update};

use super::guard::SourceTrust;
use super::receive::PacketContext;
use super::{Lifecycle, Node};

/// Maximum length of an ack with the record of its sender, without address and metadata.
const ANSWER_LEN: usize = 55;

/// Once in so many probe intervals, a new member is admitted without a ping.
const TRUST_INTERVALS: u32 = 10;

/// Room in the outbox that the pings leave for the replies to the packet itself.
const REPLIES_MAX: usize = 3;

/// Whether an update may be merged, as far as the address of its member is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Refused,
    Accepted,
    /// Accepted, but the member may be invented. Its row is marked as hearsay.
    OnTrust,
}

impl Admission {
    pub(super) const fn accepted_if(is_accepted: bool) -> Self {
        if is_accepted { Self::Accepted } else { Self::Refused }
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Decides about the record of another member than the sender, or about the sender's own record
    /// in a packet from the address in it. Pings the address in a record that it refuses. `found`
    /// is the row of the member.
    pub(super) fn admit_hearsay(
        &mut self,
        update: &Update<'_, A>,
        found: Option<u32>,
        context: &PacketContext<'_, A>,
    ) -> Admission {
        if !self.may_be_forged(context) {
            return Admission::Accepted;
        }
        let known = found.and_then(|row| self.table.row(row));
        let is_live = known.is_some_and(|row| row.is_live());
        // A dead member that has never answered may be invented. Its address counts as new, or
        // each forged record would revive it.
        let is_established = is_live || known.is_some_and(|row| row.is_proven());
        let Some(info) = update.info else {
            // A suspicion at a later incarnation revives a dead member too. A real one refutes it.
            let may_revive = update.state.status.is_live()
                && !is_established
                && known.is_some_and(|row| row.has_info());
            return Admission::accepted_if(!may_revive);
        };
        let is_outdated = known.is_some_and(|row| !row.merge(update).info_replaced);
        let keeps_address = known.is_some_and(|row| row.address() == Some(info.address));
        if is_outdated || (is_established && keeps_address) {
            return Admission::Accepted;
        }
        // A live member is never moved on trust: at a wrong address it would seem dead.
        if !is_live && self.take_trust(update.id, info.address, context) {
            return Admission::OnTrust;
        }
        // The reply to the packet goes to its source, and may be as long as the packet already. So
        // the source gets a ping only for the sender's own record, and the reply counts as a ping.
        if update.id != context.packet.header.sender {
            if info.address != context.from {
                self.ping_hearsay(update.id, &info, info.address);
            }
        } else if self.contacts.newcomers.take_ping_bytes(context.len_max) {
            self.ping_hearsay(update.id, &info, context.from);
        }
        Admission::Refused
    }

    /// Whether a machine that receives no packets of the cluster can have sent this one.
    fn may_be_forged(&self, context: &PacketContext<'_, A>) -> bool {
        #[cfg(feature = "internals")]
        if self.contacts.newcomers.trusts_hearsay {
            return false;
        }
        // The peer of a sync has shown its own address. Its rows include members that sleep, or
        // that this node reaches through relays only.
        !context.is_encrypted() && !self.contacts.newcomers.is_requested
    }

    /// Whether a new or dead member is admitted without a ping. This may use up the quota for that.
    fn take_trust(&mut self, id: NodeId, address: A, context: &PacketContext<'_, A>) -> bool {
        // A leaf knows few members, so it would ping for most of the gossip that it gets.
        if self.is_leaf() || self.is_catching_up() {
            return true;
        }
        let is_own = id == context.packet.header.sender;
        if !is_own && self.source_trust(context) < SourceTrust::Member {
            return false;
        }
        // A seed without members rejects a node that it has not added: see `handle_join`.
        if is_own && self.is_alone() {
            return true;
        }
        // A lost member has returned to its address. After a cut, all members would ping it. If it
        // dies again without an answer, the mark keeps it out of the list of lost members.
        if self.contacts.lost_peers.was_at(id, address) {
            return true;
        }
        // The news of a single join is not delayed, and spreads also if the member has crashed.
        let interval = self.config.probe_interval.times(TRUST_INTERVALS);
        self.contacts.newcomers.take_trust(interval, self.now)
    }

    /// Whether a packet answers the ping to an `address` that this node knew from hearsay.
    pub(super) fn confirms_hearsay(&self, address: A, context: &PacketContext<'_, A>) -> bool {
        let Some(Message::Ack(ack)) = context.packet.message else { return false };
        !context.is_encrypted() && self.crypto.secret.is_cookie(ack.number, address, self.now)
    }

    /// Whether this node has just joined, woken up, reached a lost member, or received many rows in
    /// a sync. Most gossip is new to it then, and pings would double the traffic of a cluster that
    /// starts.
    fn is_catching_up(&self) -> bool {
        // Without anti-entropy, or without other members, a node never counts as converged.
        self.config.anti_entropy && !self.is_alone() && !self.sync.sessions.is_converged
    }

    /// Asks a member for its record. The node keeps no state and does not repeat the ping: gossip
    /// repeats the record of a real member, the member introduces itself to nodes that do not know
    /// it, and anti-entropy brings it at last.
    fn ping_hearsay(&mut self, target: NodeId, info: &NodeInfo<'_, A>, to: A) {
        let has_room = self.outbox.has_room_for(REPLIES_MAX.saturating_add(1));
        if !has_room || self.local.lifecycle != Lifecycle::Alive {
            return self.stats.hearsay_ignored.inc();
        }
        let len = answer_len(info).saturating_add(self.crypto.packets.overhead_len());
        let len_max = u16::try_from(len).unwrap_or(u16::MAX);
        // With short ids and addresses, a ping is more than four times as long as a record.
        if !self.contacts.newcomers.take_ping_bytes(len_max) {
            return self.stats.hearsay_ignored.inc();
        }
        self.stats.hearsay_pings.inc();
        // A member adds its record to the ack if the ping has an outdated incarnation.
        let incarnation = Incarnation::new(info.incarnation.number().wrapping_sub(1));
        let known_state = Some(KnownState { incarnation, status: Status::Alive });
        let number = self.crypto.secret.cookie(info.address, self.now);
        let ping = Ping { number, target, known_state, digest: None };
        let intent = Intent::new(to, Some(Message::Ping(ping)));
        self.post(Intent { options: PacketOptions::Padded, len_max, ..intent });
    }
}

/// Length of a ping to which this record can be the answer: no answer is longer than its ping.
fn answer_len<A: Address>(info: &NodeInfo<'_, A>) -> usize {
    let mut buffer = [0; ADDRESS_LEN_MAX];
    let address = postcard::to_slice(&info.address, &mut buffer);
    let address_len = address.map_or(ADDRESS_LEN_MAX, |address| address.len());
    ANSWER_LEN.saturating_add(address_len).saturating_add(info.metadata.len())
}
