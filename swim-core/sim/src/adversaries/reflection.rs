//! Forged records with the addresses of a third party, to have the cluster send packets there.

use core::net::Ipv4Addr;
use core::time::Duration;

use swim_protocol::wire::{Ack, DigestResult, Join, Message, Update};
use swim_protocol::{Incarnation, MemberState, NodeInfo, Status};

use crate::scenario::SimAddress;

use super::Contact;
use super::forger::Forger;

/// The first three bytes of all addresses of the third party.
const NETWORK: [u8; 3] = [203, 0, 113];
const PORT: u16 = 9_000;
/// Messages and state.
const ALL_LAYERS: u8 = 3;
const SLEEP: Duration = Duration::from_secs(20);

/// The packets of an attack on a third party. See [`Cluster::reflected_bytes`].
///
/// [`Cluster::reflected_bytes`]: crate::Cluster::reflected_bytes
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reflection {
    /// Members in one packet, as far as they fit.
    pub members: u8,
    /// Their addresses.
    pub spread: Spread,
    /// What the packet says of them.
    pub claim: Claim,
}

/// The addresses that one packet names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// One port of one host.
    OneAddress,
    /// Different ports of one host.
    Ports,
    /// Different hosts of one network.
    Hosts,
}

/// What a packet says of the members at the addresses of the third party.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// Invented members are alive.
    Alive,
    /// Invented members sleep.
    Asleep,
    /// Invented members are suspect.
    Suspect,
    /// Invented members have died there.
    Dead,
    /// Real members have moved there.
    Moved,
}

/// Whether an address belongs to the third party.
pub(super) fn is_third_party(address: SimAddress) -> bool {
    address.ip().octets().starts_with(&NETWORK)
}

impl Forger<'_> {
    /// A packet in the name of `sender` with records at the addresses of the third party.
    pub fn reflection(&mut self, sender: Contact, reflection: Reflection) -> Vec<u8> {
        let real = self.some_contacts(reflection.members.into());
        let mut updates = Vec::new();
        for index in 0..reflection.members {
            let address = third_party(reflection.spread, index);
            let Contact { id, generation, .. } = self.ghost(address);
            let incarnation = Incarnation::new(1);
            let info = NodeInfo::new(incarnation, generation, address);
            let alive = Update::alive(id, NodeInfo { capabilities: ALL_LAYERS, ..info });
            match reflection.claim {
                Claim::Alive => updates.push(alive),
                Claim::Asleep => updates.push(alive.asleep(SLEEP)),
                Claim::Suspect => {
                    let state = MemberState::new(incarnation, Status::Suspect);
                    updates.extend([alive, Update::state(id, state)]);
                }
                // The record only adds the address to the tombstone.
                Claim::Dead => {
                    let state = MemberState::new(incarnation, Status::Dead);
                    updates.extend([Update::state(id, state), alive]);
                }
                Claim::Moved => {
                    let Some(member) = real.get(usize::from(index)) else { break };
                    let info = NodeInfo::new(member.incarnation.next(), member.generation, address);
                    updates.push(Update::alive(member.id, info));
                }
            }
        }
        self.packet(sender, None, updates)
    }

    /// A packet with the own record of an invented member at the third party, and the address of
    /// that member. `index` selects the address.
    pub fn introduction(
        &mut self,
        spread: Spread,
        index: u8,
        is_join: bool,
    ) -> (SimAddress, Vec<u8>) {
        let sender = self.ghost(third_party(spread, index));
        let info = NodeInfo::new(sender.incarnation, sender.generation, sender.address);
        let alive = Update::alive(sender.id, NodeInfo { capabilities: ALL_LAYERS, ..info });
        let number = index.into();
        let ack = Ack { number, unknown_node: false, digest_result: DigestResult::NotCompared };
        let message = if is_join { Message::Join(Join { number }) } else { Message::Ack(ack) };
        (sender.address, self.packet(sender, Some(message), vec![alive]))
    }
}

fn third_party(spread: Spread, index: u8) -> SimAddress {
    let (host, port) = match spread {
        Spread::OneAddress => (0, PORT),
        Spread::Ports => (0, PORT + u16::from(index)),
        Spread::Hosts => (index, PORT),
    };
    let [first, second, third] = NETWORK;
    SimAddress::new(Ipv4Addr::new(first, second, third, host), port)
}
