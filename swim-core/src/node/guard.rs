//! Plausibility: which updates are ignored, and how far a source address can be trusted.

use crate::address::Address;
use crate::allow::AddressPredicate;
use crate::config::INCARNATION_SKEW_MAX;
use crate::detector::refutation::JUMP_MAX;
use crate::member::Status;
use crate::members::Row;
use crate::merge::NodeInfo;
use crate::storage::{Counter, Storage};
use crate::wire::{KnownState, Message, Update};

use super::receive::PacketContext;
use super::{Lifecycle, Node};

/// Whether replies to a packet reach the node that sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SourceTrust {
    /// The source address may be forged: a reply may hit a third party.
    Unknown,
    /// A cleartext datagram that names a member and comes from the address of that member, about
    /// which nothing new is under way. An attacker can forge both.
    Member,
    /// An encrypted datagram of such a member.
    Verified,
}

impl SourceTrust {
    /// Maximum length of a reply: only verified addresses get more bytes than they sent.
    pub(super) fn reply_len_max<A>(self, context: &PacketContext<'_, A>) -> u16 {
        match self {
            Self::Verified => u16::MAX,
            Self::Unknown | Self::Member => context.len_max,
        }
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Restricts the addresses of members to those that `predicate` accepts. By default all are.
    ///
    /// Packets from other addresses are rejected, and nothing is sent there: records, requests,
    /// seeds and id conflicts at other addresses are ignored. Call it before the first input:
    /// members that are known already stay until they die.
    pub fn allow(&mut self, predicate: AddressPredicate<A>) {
        self.contacts.allowed = predicate;
    }

    /// How far the source address of a packet can be trusted.
    pub(super) fn source_trust(&self, context: &PacketContext<'_, A>) -> SourceTrust {
        let is_stable = |sender: &Row<'_, A>| {
            sender.is_settled()
                || self.table.find(sender.id).is_some_and(|row| self.table.is_stable(row))
        };
        match self.sender(context) {
            Some(sender) if sender.address() == Some(context.from) && is_stable(&sender) => {
                if context.is_encrypted() {
                    SourceTrust::Verified
                } else {
                    SourceTrust::Member
                }
            }
            _ => SourceTrust::Unknown,
        }
    }

    /// Whether an update about another member may be merged at all. Counts it if not. `found` is
    /// the row of the member.
    pub(super) fn is_credible(
        &mut self,
        update: &Update<'_, A>,
        found: Option<u32>,
        context: &PacketContext<'_, A>,
    ) -> bool {
        if self.is_out_of_reach(update) {
            return false;
        }
        if update.info.is_some_and(|info| !self.contacts.allowed.admits(&info.address)) {
            self.stats.ignored_forbidden.inc();
            return false;
        }
        let status = update.state.status;
        let is_own_record = update.id == context.packet.header.sender
            && matches!(status, Status::Alive | Status::Left);
        let known = found.and_then(|row| self.table.row(row));
        let (is_new, info) = (known.is_none(), known.and_then(|row| row.info()));
        if let Some(info) = info.filter(|_| !is_own_record)
            && self.is_skewed(&info, update)
        {
            self.stats.rejected_skew.inc();
            if context.is_copy() && !self.is_minimal() {
                self.ping_both_addresses(update, context);
            }
            return false;
        }
        if is_new && status.is_live() && !is_own_record && self.has_died(update) {
            self.ping_returned_peer(update, context);
            return false;
        }
        !is_new || status == Status::Suspect || self.may_enter(status.is_live(), context)
    }

    /// Whether a member has died at this incarnation, and the table has forgotten it since. A node
    /// that stood still meanwhile reports it as alive.
    fn has_died(&self, update: &Update<'_, A>) -> bool {
        let died_at = self.contacts.lost_peers.died_at(update.id);
        died_at.is_some_and(|died_at| update.state.incarnation.ahead_of(died_at) == 0)
    }

    /// Pings a member that another node reports as alive and that is dead here. If it is alive, its
    /// ack refutes that.
    fn ping_returned_peer(&mut self, update: &Update<'_, A>, context: &PacketContext<'_, A>) {
        let Some(info) = update.info else { return };
        let known_state =
            KnownState { incarnation: update.state.incarnation, status: Status::Dead };
        let len_max = self.source_trust(context).reply_len_max(context);
        if self.local.lifecycle == Lifecycle::Alive
            && self.contacts.newcomers.take_question(context.len_max)
            && self.detector.refutation.replies.take(self.now)
        {
            self.ping_lost((update.id, info.address), Some(known_state), len_max);
        }
    }

    /// Another table lists a member at an impossible incarnation, so one of the two records is
    /// wrong, and only the member itself can supersede it. It may be at either address: at each it
    /// is told the state in the other table.
    fn ping_both_addresses(&mut self, listed: &Update<'_, A>, context: &PacketContext<'_, A>) {
        if !self.contacts.newcomers.take_question(context.len_max.saturating_mul(2)) {
            return;
        }
        let Some(row) = self.table.member(listed.id) else { return };
        let there = listed.info.map(|info| info.address);
        let questions = [(row.address(), listed.state), (there, row.state())];
        let len_max = self.source_trust(context).reply_len_max(context);
        for (address, state) in questions {
            if let Some(address) = address
                && self.local.lifecycle == Lifecycle::Alive
                && self.detector.refutation.replies.take(self.now)
            {
                self.ping_lost((listed.id, address), Some(state.into()), len_max);
            }
        }
    }

    /// Whether a packet may come from another cluster: this node does not know its sender, and it
    /// names no member that this node knows, not even its receiver. The address of a dead member
    /// may belong to another cluster by now, and the clusters must not become one because of that.
    ///
    /// Two sides without a common member find each other only if one of them is a single node
    /// without a seed: it has no other way to its cluster. A leaf knows only a part of its cluster.
    pub(super) fn is_foreign(&self, context: &PacketContext<'_, A>) -> bool {
        let packet = context.packet;
        let knows =
            |id| self.table.find_record(id).is_some() || self.contacts.lost_peers.contains(id);
        if packet.bound_to.is_some()
            || knows(packet.header.sender)
            || self.is_leaf()
            || self.is_unattached()
        {
            return false;
        }
        let may_be_foreign = match packet.message {
            Some(Message::Ping(ping)) => {
                !knows(ping.target) && ping.digest.is_none_or(|digest| digest.members > 1)
            }
            // See `introduce_to_unknown`.
            None => context.update_of(packet.header.sender).is_some(),
            _ => false,
        };
        may_be_foreign && !packet.updates().any(|update| knows(update.id))
    }

    /// Whether this node is alone and has no seed.
    pub(super) fn is_unattached(&self) -> bool {
        self.is_alone() && !self.contacts.seeds.are_expected()
    }

    /// Whether one more unknown member may enter the table out of a packet. Only packets of unknown
    /// sources are limited.
    fn may_enter(&mut self, is_live: bool, context: &PacketContext<'_, A>) -> bool {
        if self.contacts.newcomers.is_foreign {
            self.stats.ignored_foreign.inc();
            return false;
        }
        let may_enter = self.contacts.newcomers.is_requested
            || context.is_encrypted()
            || self.source_trust(context) >= SourceTrust::Member
            || self.contacts.newcomers.take(is_live, self.now);
        if !may_enter {
            self.stats.ignored_newcomers.inc();
        }
        may_enter
    }

    /// Whether a received incarnation is further ahead of a member's own record than any honest
    /// history allows. Accusations repeat an incarnation that the member has reached, so they
    /// cannot push each other on. A refutation may be one jump ahead of what this node has missed.
    fn is_skewed(&self, info: &NodeInfo<'_, A>, update: &Update<'_, A>) -> bool {
        let raised_max = match update.state.status {
            Status::Alive => JUMP_MAX,
            _ => INCARNATION_SKEW_MAX,
        };
        let received = update.state.incarnation;
        received.ahead_of(info.incarnation) > raised_max || received.is_opposite(info.incarnation)
    }
}
