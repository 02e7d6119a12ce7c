//! Digests: how this node finds out that its member table differs from that of another node.

use crate::address::Address;
use crate::member::Status;
use crate::node::outbox::Intent;
use crate::storage::{Counter, Storage};
use crate::sync::session::{Difference, SyncPeer};
use crate::wire::{Ack, Digest, DigestResult, HashHalf};

use super::layers::Members;
use super::receive::PacketContext;
use super::{Lifecycle, Node};

/// For so many probe intervals after a member has left, or several members found its port
/// unreachable, a node with another digest is told so. Comparisons of tables start later, and
/// boards compare live members only.
const ENDS_REPEATED_INTERVALS: u32 = 10;

impl<A: Address, S: Storage> Node<A, S> {
    /// The digest of this node's table, for the message with this number. `None` on a leaf: its
    /// table differs from all others and is to stay so.
    pub(super) fn digest(&self, number: u32) -> Option<Digest> {
        if !self.config.anti_entropy || self.local.lifecycle != Lifecycle::Alive || self.is_leaf() {
            return None;
        }
        let all = self.table.digest_all();
        let fingerprint = HashHalf::of_number(number).take(all.hashes);
        Some(Digest { members: all.count as u32, fingerprint })
    }

    /// The number of live members, as reported to other nodes.
    pub(super) fn digest_members(&self) -> u32 {
        self.table.digest_all().count as u32
    }

    /// An ack says how the digest of this node's ping compares.
    pub(super) fn handle_digest_result(&mut self, ack: &Ack, context: &PacketContext<'_, A>) {
        match ack.digest_result {
            DigestResult::NotCompared => {}
            DigestResult::Equal => self.sync.sessions.note_equal(self.config.sync_delay_min),
            DigestResult::Differs { digest, cookie } => {
                self.compare(digest, ack.number, Some(context.sync_peer(cookie)));
                self.repeat_recent_ends(context);
            }
        }
    }

    /// The node at this address has another digest. It may have missed the end of a member, which
    /// is no longer gossiped.
    fn repeat_recent_ends(&mut self, context: &PacketContext<'_, A>) {
        let (now, time) = (self.now, self.config.probe_interval.times(ENDS_REPEATED_INTERVALS));
        // Boards learn of an end by gossip and by their own probes only.
        let is_repaired = self.sync.reply.is_available();
        let is_repeated = self.table.gossip_ends_again(|row| {
            let is_certain = row.status() == Status::Left || row.accusers().count() > 0;
            (is_certain || !is_repaired) && !row.is_withheld() && now.elapsed(row.since) < time
        });
        if is_repeated {
            self.post(Intent::gossip(context.from, context.packet.header.sender));
        }
    }

    /// Compares the digest of another node with that of this one, after the updates in the same
    /// packet. Starts a sync if the difference is not just gossip under way.
    ///
    /// The sync is with `peer`. `None` if the address of the other node is not proven; then the
    /// sync is with a random member.
    pub(super) fn compare(&mut self, theirs: Digest, number: u32, peer: Option<SyncPeer<A>>) {
        let Some(ours) = self.digest(number) else { return };
        if ours == theirs {
            return self.sync.sessions.note_equal(self.config.sync_delay_min);
        }
        self.stats.digests_unequal.inc();
        let difference = Difference::between(ours, theirs, HashHalf::of_number(number));
        let lasts =
            self.sync.sessions.note_difference(difference, self.config.sync_after(), self.now);
        // If one table is much smaller, its owner asks at once. The other node waits.
        let at_once = match self.sync.sessions.is_converged {
            true => is_much_smaller(ours.members, theirs.members) && self.sync.sessions.may_pull(),
            false => !is_much_smaller(theirs.members, ours.members),
        };
        if !lasts && !at_once {
            return;
        }
        if let Some(peer) = peer.or_else(|| self.random_peer()) {
            self.sync_with(peer, theirs.members);
        }
    }

    /// Whether replies to this packet reach its sender: it has a cookie that this node sent to its
    /// address. If so, that address counts as proven from now on.
    pub(super) fn accept_cookie(&mut self, cookie: u32, context: &PacketContext<'_, A>) -> bool {
        let is_valid = self.crypto.secret.is_cookie(cookie, context.from, self.now);
        if is_valid {
            // Notes the proof, if the sender is in the table with this address.
            self.check_cookie(context.packet.header.sender, cookie, self.now);
        }
        is_valid
    }
}

/// Below four fifths of the members, it costs less to fetch the other table than to find the
/// differences.
pub(super) const fn is_much_smaller(ours: u32, theirs: u32) -> bool {
    (ours as u64).saturating_mul(5) < (theirs as u64).saturating_mul(4)
}
