//! Warns about a member that advertises an address which only some of its peers reach.
//!
//! Admission checks an address only from the seed. Relays then hide the mistake from the probes of
//! all other members, but not from their applications.
//!
//! Rule in `PROTOCOL.md`: **Wrong address**.

use alloc::vec::Vec;

use crate::address::{Address, as_listed};
use crate::event::{Event, Warning};
use crate::member::NodeId;
use crate::node::Inbound;
use crate::wire::Message;

/// How many probes in a row must have needed a relay. Packet loss explains fewer.
const MIN_RELAYED_PROBES: u8 = 3;

/// How many members are tracked. A further one replaces the oldest.
const MAX_MEMBERS: usize = 64;

/// The members that have lately acked only through relays.
pub(crate) struct RelayedMembers<A> {
    members: Vec<RelayedMember<A>>,
    warning: Option<Warning<A>>,
}

struct RelayedMember<A> {
    id: NodeId,
    advertised: A,
    /// The source of its latest packet, if that is another address.
    observed: Option<A>,
    probes: u8,
    is_reported: bool,
}

impl<A: Address> RelayedMembers<A> {
    pub(crate) const fn new() -> Self {
        Self { members: Vec::new(), warning: None }
    }

    /// Records that a relay has forwarded the ack of a probe.
    pub(super) fn record_relayed_ack(&mut self, id: NodeId, advertised: A) {
        self.members.retain(|member| member.id != id || member.advertised == advertised);
        let Some(member) = self.members.iter_mut().find(|member| member.id == id) else {
            if self.members.len() == MAX_MEMBERS {
                self.members.remove(0);
            }
            let new =
                RelayedMember { id, advertised, observed: None, probes: 1, is_reported: false };
            return self.members.push(new);
        };
        member.probes = member.probes.saturating_add(1);
        if let Some(observed) = member.observed
            && member.probes >= MIN_RELAYED_PROBES
            && !member.is_reported
            && self.warning.is_none()
        {
            member.is_reported = true;
            self.warning = Some(Warning::WrongAddress { id, advertised, observed });
        }
    }

    pub(crate) fn record_packet(&mut self, inbound: &Inbound<'_, A>) {
        let index = self.members.iter().position(|member| member.id == inbound.sender());
        let Some(index) = index else { return };
        // Pings go to the advertised address, so an ack shows that it works.
        if let Some(Message::Ack(_)) = inbound.packet.message {
            self.members.remove(index);
        } else if let Some(member) = self.members.get_mut(index) {
            member.observed = Some(as_listed(inbound.from)).filter(|&it| it != member.advertised);
        }
    }

    pub(crate) const fn has_event(&self) -> bool {
        self.warning.is_some()
    }

    pub(crate) fn pop_event(&mut self) -> Option<Event<A>> {
        self.warning.take().map(Event::Warning)
    }
}
