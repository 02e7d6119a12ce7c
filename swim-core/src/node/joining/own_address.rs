//! Changes the advertised address, on an offer from the driver or on the reports of members.
//! `advertised_address` chooses the address, and `address_check` weighs the reports.
//!
//! Rule in `PROTOCOL.md`: **Advertised address**.

use crate::address::{Address, Reach, as_advertised};
use crate::error::InvalidAddress;
use crate::member::NodeId;
use crate::node::Core;
use crate::node::joining::address_check::{AddressCheck, SourcePort, Verdict};
use crate::node::joining::advertised_address::{AddressPolicy, AddressSource, ObservedBy};
use crate::node::joining::{JoinFinding, Joining};
use crate::storage::Storage;
use crate::wire::ObservedAddress;

impl<A: Address, S: Storage> Joining<A, S> {
    pub(in crate::node) fn offer_address(
        &mut self,
        core: &mut Core<A, S>,
        address: A,
        source: AddressSource,
    ) -> Result<JoinFinding, InvalidAddress> {
        let policy = self.address_policy.after_offer(address, source);
        if source == AddressSource::Explicit {
            self.advertise(core, policy)
        } else {
            self.follow_address_policy(core, policy)
        }
    }

    pub(in crate::node) const fn address_source(&self) -> AddressSource {
        self.address_policy.source()
    }

    /// Stores an automatic choice, which may change the advertised address.
    fn follow_address_policy(
        &mut self,
        core: &mut Core<A, S>,
        policy: AddressPolicy<A>,
    ) -> Result<JoinFinding, InvalidAddress> {
        if policy.advertised() == self.address_policy.advertised() {
            self.address_policy = policy;
            return Ok(JoinFinding::None);
        }
        // Members with the same filter would ignore this node.
        if !core.is_allowed_at(&policy.advertised(), &policy.advertised()) {
            return Err(InvalidAddress);
        }
        self.advertise(core, policy)
    }

    fn advertise(
        &mut self,
        core: &mut Core<A, S>,
        policy: AddressPolicy<A>,
    ) -> Result<JoinFinding, InvalidAddress> {
        let address = as_advertised(policy.advertised()).ok_or(InvalidAddress)?;
        // A new incarnation refutes suspicions, so repeated calls would keep a node that cannot
        // receive in every healthy list.
        if address == core.address() {
            self.address_policy = policy;
            return Ok(JoinFinding::None);
        }
        let size = core.record_size(address, core.crypto.packets.overhead_len());
        size.check_datagram(core.table.local_row().as_member().metadata.len())
            .map_err(|_| InvalidAddress)?;
        self.address_policy = policy;
        core.table.set_local_address(address);
        self.address_check = AddressCheck::new();
        Ok(JoinFinding::Moved)
    }

    /// Handles the report that accompanies a challenge. If only reports arrive, the advertised
    /// address is unreachable.
    pub(super) fn handle_observed_address(
        &mut self,
        core: &mut Core<A, S>,
        report: ObservedAddress<A>,
        by: NodeId,
    ) -> JoinFinding {
        let ObservedAddress { join, address: observed } = report;
        if !self.address_check.is_recent(join.nonce) || !core.is_alive() {
            return JoinFinding::None;
        }
        self.seeds.record_progress(join.seq, core.next_join_at());
        // No challenge from another host can arrive on loopback, so one report is enough.
        if self.address_policy.is_provisional()
            && let Some(finding) = self.try_observed_address(core, observed, ObservedBy::OnePeer)
        {
            return finding;
        }
        let advertised = core.address();
        if observed == advertised {
            return JoinFinding::None;
        }
        let port = if self.seeds.uses_new_port(join.seq) {
            SourcePort::Temporary { has_peer: !core.lacks_peer() }
        } else {
            SourcePort::Usual
        };
        match self.address_check.record_report(join.nonce, port, observed, by) {
            None => {}
            Some(Verdict::Firewalled) => self.address_check.warn(advertised, observed),
            Some(Verdict::Unreachable(observed_by)) => {
                if let Some(finding) = self.try_observed_address(core, observed, observed_by) {
                    return finding;
                }
                self.address_check.warn(advertised, observed);
                // Start over, because the local address may work by now.
                return self
                    .try_address(core, self.address_policy.without_translation())
                    .unwrap_or(JoinFinding::None);
            }
        }
        JoinFinding::None
    }

    /// Returns `None` unless a peer's observation has led to another advertised address.
    fn try_observed_address(
        &mut self,
        core: &mut Core<A, S>,
        observed: A,
        by: ObservedBy,
    ) -> Option<JoinFinding> {
        self.try_address(core, self.address_policy.after_observation(observed, by)?)
    }

    /// Advertises the address of `policy`. Returns `None` if that address is not valid.
    fn try_address(
        &mut self,
        core: &mut Core<A, S>,
        policy: AddressPolicy<A>,
    ) -> Option<JoinFinding> {
        // A new address resets the check.
        let previous = self.address_check;
        let result = self.follow_address_policy(core, policy);
        self.address_check.keep_warning_of(previous);
        result.ok()
    }

    /// Asks a member on the network for this node's address, if it still advertises loopback.
    pub(in crate::node) fn ask_for_address(&mut self, core: &mut Core<A, S>, member: NodeId) {
        if self.address_policy.is_provisional()
            && let Some(to) = core.table.find_row(member).and_then(|row| row.address())
            && to.reach() == Reach::Network
        {
            let seq = core.random_seq();
            let join = self.build_join(core, to, seq);
            core.enqueue(join);
        }
    }
}
