//! Changes the advertised address, on an offer from the driver or on the reports of members.
//! `advertised_address` chooses the address, and `address_check` weighs the reports.
//!
//! Rule in `PROTOCOL.md`: **Advertised address**.

use crate::address::{Address, Reach, as_advertised};
use crate::error::InvalidAddress;
use crate::member::NodeId;
use crate::node::joining::address_check::{AddressCheck, SourcePort, Verdict};
use crate::node::joining::advertised_address::{AddressPolicy, AddressSource, ObservedBy};
use crate::node::joining::{JoinFinding, Joiner, Joining};
use crate::storage::Storage;
use crate::wire::ObservedAddress;

impl<A: Address, S: Storage> Joining<A, S> {
    pub(crate) const fn address_source(&self) -> AddressSource {
        self.address_policy.source()
    }
}

impl<A: Address, S: Storage> Joiner<'_, A, S> {
    pub(crate) fn offer_address(
        &mut self,
        address: A,
        source: AddressSource,
    ) -> Result<JoinFinding, InvalidAddress> {
        let policy = self.state.address_policy.after_offer(address, source);
        if source == AddressSource::Explicit {
            self.advertise(policy)
        } else {
            self.follow_policy(policy)
        }
    }

    /// Stores an automatic choice, which may change the advertised address.
    fn follow_policy(&mut self, policy: AddressPolicy<A>) -> Result<JoinFinding, InvalidAddress> {
        if policy.advertised() == self.state.address_policy.advertised() {
            self.state.address_policy = policy;
            return Ok(JoinFinding::None);
        }
        // Members with the same filter would ignore this node.
        if !self.core.is_allowed_at(&policy.advertised(), &policy.advertised()) {
            return Err(InvalidAddress);
        }
        self.advertise(policy)
    }

    fn advertise(&mut self, policy: AddressPolicy<A>) -> Result<JoinFinding, InvalidAddress> {
        let address = as_advertised(policy.advertised()).ok_or(InvalidAddress)?;
        // A new incarnation refutes suspicions, so repeated calls would keep a node that cannot
        // receive in every healthy list.
        if address == self.core.address() {
            self.state.address_policy = policy;
            return Ok(JoinFinding::None);
        }
        let size = self.core.record_size(address, self.core.crypto.packets.overhead_len());
        let metadata = self.core.table.local_row().as_member().metadata;
        size.check_datagram(metadata.len()).map_err(|_| InvalidAddress)?;
        self.state.address_policy = policy;
        self.core.table.set_local_address(address);
        self.state.address_check = AddressCheck::new();
        Ok(JoinFinding::Moved)
    }

    /// Handles the report that accompanies a challenge. If only reports arrive, the advertised
    /// address is unreachable.
    pub(super) fn handle_report(&mut self, report: ObservedAddress<A>, by: NodeId) -> JoinFinding {
        let ObservedAddress { join, address: observed } = report;
        if !self.state.address_check.is_recent(join.nonce) || !self.core.is_alive() {
            return JoinFinding::None;
        }
        self.state.seeds.record_progress(join.seq, self.core.next_join_at());
        // No challenge from another host can arrive on loopback, so one report is enough.
        if self.state.address_policy.is_provisional()
            && let Some(finding) = self.try_observed_address(observed, ObservedBy::OnePeer)
        {
            return finding;
        }
        let advertised = self.core.address();
        if observed == advertised {
            return JoinFinding::None;
        }
        let port = if self.state.seeds.uses_new_port(join.seq) {
            SourcePort::Temporary { has_peer: !self.core.lacks_peer() }
        } else {
            SourcePort::Usual
        };
        match self.state.address_check.record_report(join.nonce, port, observed, by) {
            None => {}
            Some(Verdict::Firewalled) => self.state.address_check.warn(advertised, observed),
            Some(Verdict::Unreachable(observed_by)) => {
                if let Some(finding) = self.try_observed_address(observed, observed_by) {
                    return finding;
                }
                self.state.address_check.warn(advertised, observed);
                // Start over, because the local address may work by now.
                let local = self.state.address_policy.without_translation();
                return self.try_address(local).unwrap_or(JoinFinding::None);
            }
        }
        JoinFinding::None
    }

    /// Returns `None` unless a peer's observation has led to another advertised address.
    fn try_observed_address(&mut self, observed: A, by: ObservedBy) -> Option<JoinFinding> {
        self.try_address(self.state.address_policy.after_observation(observed, by)?)
    }

    /// Advertises the address of `policy`. Returns `None` if that address is not valid.
    fn try_address(&mut self, policy: AddressPolicy<A>) -> Option<JoinFinding> {
        // A new address resets the check.
        let previous = self.state.address_check;
        let result = self.follow_policy(policy);
        self.state.address_check.keep_warning_of(previous);
        result.ok()
    }

    /// Asks a member on the network for this node's address, if it still advertises loopback.
    pub(crate) fn ask_for_address(&mut self, member: NodeId) {
        if self.state.address_policy.is_provisional()
            && let Some(to) = self.core.table.find_row(member).and_then(|row| row.address())
            && to.reach() == Reach::Network
        {
            let seq = self.core.random_seq();
            let join = self.build_join(to, seq);
            self.core.enqueue(join);
        }
    }
}
