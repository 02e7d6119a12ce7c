//! Faulty members, which have the key.

use crate::cluster::Cluster;
use crate::queue::{Flight, FlightId};
use crate::scenario::SimAddress;
use swim_protocol::wire::{
    Ack, DigestResult, KnownState, Message, Nack, Packet, Page, Ping, PingRequest, Pull, Sync,
    SyncReply, Update,
};
use swim_protocol::{Instant, MemberState, NodeId};

use super::forger::{Forger, alive};
use super::{Contact, contact};

/// Maximum number of updates in one packet. A datagram has room for fewer.
const UPDATES_MAX: usize = 128;

/// One unit of a time in logs, in microseconds.
const STAMP_UNIT: u64 = 10_000;

/// A faulty member, which has the key. Its node continues normally: it knows the members, answers
/// probes and refutes suspicions.
#[derive(Clone, Copy, Debug)]
pub struct Insider {
    /// The fault.
    pub fault: Fault,
    /// How many forged packets it sends per second, each to a random member.
    pub packets_per_second: u32,
}

/// A fault of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Sends alive updates about all members with wrong incarnations.
    FutureDate(Ahead),
    /// Sends suspicions and deaths of all members with wrong incarnations, and with invented
    /// accusers.
    Accuse(Ahead),
    /// Uses the id of another member at its own address.
    Impersonate {
        /// The index of the other member.
        victim: usize,
    },
    /// Sends wrong addresses of all members: its own one, or unused ones.
    Misplace,
    /// Answers pings for all targets, and acks every ping request without a ping.
    AckAll,
    /// Answers every ping request with "port unreachable".
    NackAll,
    /// Sends digests that never match, and tables with invented members.
    Ghosts,
    /// Sends packets in the names of others, with probe periods in which no member probes the
    /// victim.
    ChoosePeriods {
        /// The index of the victim.
        victim: usize,
    },
    /// Invents members with messages and states, and lies about the logs of all members: lengths,
    /// positions, beginnings, ages, and the contents of states.
    Lie,
}

/// How far the incarnations of a faulty member are ahead of the known ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ahead {
    /// By this many incarnations.
    By(u32),
    /// By the skew limit, counted from the last refutation.
    Guard,
    /// The largest incarnation of the format.
    Max,
    /// Random: any of the others, or the known incarnation.
    Mixed,
}

impl Cluster {
    /// Sends one forged packet of `node`, if it is running.
    pub(super) fn send_insider_packet(&mut self, node: usize, insider: Insider) {
        let others = self.contacts_of(node);
        let Some(local) = self.contact(node).filter(|_| !others.is_empty()) else { return };
        let victim = match insider.fault {
            Fault::Impersonate { victim } => self.contact(victim),
            _ => None,
        };
        let stamp = |at: Instant| ((at.as_micros() / STAMP_UNIT) as u16).to_le_bytes();
        let processes = self.processes.iter().filter(|_| insider.fault == Fault::Lie);
        let stamps = processes.map(|it| (it.id, stamp(it.clock.local(self.now)))).collect();
        let config = self.scenario.config;
        let to = others[self.adversaries.rng.below(others.len())];
        let mut forger = Forger::new(&mut self.adversaries.rng, &others, &config);
        forger.stamps = stamps;
        let packet = match insider.fault {
            Fault::ChoosePeriods { victim } => self.distraction(to, victim).map(|it| it.bytes),
            fault => insider_packet(&mut forger, fault, (local, to, victim)),
        };
        let Some(packet) = packet else { return };
        self.send_forged(node, to.address, packet);
    }

    /// Lets a faulty member handle a packet. Returns whether its node must not get the packet.
    pub(crate) fn intercept(&mut self, node: usize, id: FlightId) -> bool {
        let Some(Insider { fault, .. }) = self.adversaries.insider(node) else { return false };
        let Some(local) = self.contact(node) else { return false };
        let Flight { from, ref bytes, .. } = *self.queue.flight(id);
        let decrypted = self.key_holder.decrypted(bytes, self.now);
        let message = Packet::<SimAddress>::parse(decrypted).ok().and_then(|packet| packet.message);
        let Some(message) = message else { return false };
        let victim = match fault {
            Fault::Impersonate { victim } => Some(self.id(victim)),
            _ => None,
        };
        let config = self.scenario.config;
        let forger = &mut Forger::new(&mut self.adversaries.rng, &[], &config);
        let equal = |number| {
            Some(Message::Ack(Ack {
                number,
                unknown_node: false,
                digest_result: DigestResult::Equal,
            }))
        };
        let (sender, answer) = match (fault, message) {
            (Fault::AckAll, Message::Ping(ping)) if ping.target != local.id => {
                (Contact { id: ping.target, ..local }, equal(ping.number))
            }
            (Fault::AckAll, Message::PingRequest(PingRequest { number, .. })) => {
                (local, equal(number))
            }
            (Fault::NackAll, Message::PingRequest(PingRequest { number, .. })) => {
                (local, Some(Message::Nack(Nack { number, port_unreachable: true })))
            }
            (Fault::Impersonate { .. }, Message::Ping(ping)) if Some(ping.target) == victim => {
                let (generation, period) = (u16::MAX, u16::MAX);
                (Contact { id: ping.target, generation, period, ..local }, equal(ping.number))
            }
            (Fault::Ghosts, Message::Pull(Pull { number, .. })) => {
                (local, Some(Message::Page(Page { number, next: 0 })))
            }
            (Fault::Ghosts, Message::Sync(Sync { number, step, len_max, .. })) => {
                let (step, members) = (step.wrapping_add(1), 1 << 10);
                (local, Some(Message::SyncReply(SyncReply { number, step, members, len_max })))
            }
            _ => return false,
        };
        let updates = match fault {
            Fault::Ghosts => ghosts(forger, local.address),
            Fault::Impersonate { .. } => vec![alive(sender)],
            _ => Vec::new(),
        };
        let packet = forger.packet(sender, answer, updates);
        self.send_forged(node, from, packet);
        true
    }

    fn send_forged(&mut self, node: usize, to: SimAddress, plain: Vec<u8>) {
        let bytes = self.key_holder.encrypted(plain, self.now);
        let flight = self.queue.add_flight(self.processes[node].address, to, &bytes);
        self.dispatch(node, flight);
    }

    fn contact(&self, node: usize) -> Option<Contact> {
        contact(self.node(node)?.local())
    }
}

/// A packet that the faulty member `local` sends to another member.
fn insider_packet(
    forger: &mut Forger<'_>,
    fault: Fault,
    (local, to, victim): (Contact, Contact, Option<Contact>),
) -> Option<Vec<u8>> {
    let about = forger.some_contacts(UPDATES_MAX);
    let (ping, updates) = match fault {
        Fault::FutureDate(ahead) => {
            let promote = |member| alive(forger.moved_ahead(member, ahead));
            (None, about.into_iter().chain([local]).map(promote).collect())
        }
        Fault::Accuse(ahead) => {
            let mut accuse = |member| {
                let Contact { id, incarnation, .. } = forger.moved_ahead(member, ahead);
                forger.accusation(id, incarnation)
            };
            let (told, updates) = (accuse(to), about.into_iter().map(&mut accuse).collect());
            (accusing_ping(forger, &told), updates)
        }
        Fault::Misplace => {
            let updates = about.into_iter().map(|member| misplaced(forger, member, local.address));
            (None, updates.collect())
        }
        Fault::Ghosts => (Some(other_table(forger, to.id)), ghosts(forger, local.address)),
        Fault::Impersonate { .. } => return Some(impersonation(forger, local, victim?, to)),
        Fault::Lie => return Some(forger.lie(local, to)),
        Fault::AckAll | Fault::NackAll | Fault::ChoosePeriods { .. } => return None,
    };
    Some(forger.packet(local, ping, updates))
}

/// In half of the calls, a ping that carries the suspicion to its target.
fn accusing_ping(
    forger: &mut Forger<'_>,
    told: &Update<'_, SimAddress>,
) -> Option<Message<SimAddress>> {
    let MemberState { incarnation, status, .. } = told.state;
    let (number, known_state) = (forger.rng.next_u32(), Some(KnownState { incarnation, status }));
    let ping = Ping { number, target: told.id, known_state, digest: None };
    (forger.rng.below(2) == 0).then_some(Message::Ping(ping))
}

/// A packet with the id of `victim` and the address of `local`.
fn impersonation(forger: &mut Forger<'_>, local: Contact, victim: Contact, to: Contact) -> Vec<u8> {
    let incarnation = forger.random_incarnation(victim.incarnation);
    let generation = if forger.rng.below(2) == 0 { local.generation } else { u16::MAX };
    let (id, address, period) = (victim.id, local.address, u16::MAX);
    let claimed = Contact { id, address, incarnation, generation, period };
    let (number, digest) = (forger.rng.next_u32(), None);
    let ping = Ping { number, target: to.id, known_state: None, digest };
    forger.packet(claimed, Some(Message::Ping(ping)), vec![alive(claimed)])
}

/// An update with a wrong address of `member`.
fn misplaced(
    forger: &mut Forger<'_>,
    member: Contact,
    own: SimAddress,
) -> Update<'static, SimAddress> {
    let address = if forger.rng.below(2) == 0 { own } else { forger.unused_address() };
    alive(Contact { address, incarnation: member.incarnation.next(), ..member })
}

/// A ping with a digest that does not match.
fn other_table(forger: &mut Forger<'_>, target: NodeId) -> Message<SimAddress> {
    let (number, digest) = (forger.rng.next_u32(), Some(forger.digest()));
    Message::Ping(Ping { number, target, known_state: None, digest })
}

/// As many invented members as a packet has room for.
fn ghosts(forger: &mut Forger<'_>, own: SimAddress) -> Vec<Update<'static, SimAddress>> {
    let ghost = |_| {
        let address = if forger.rng.below(2) == 0 { own } else { forger.unused_address() };
        alive(forger.ghost(address))
    };
    (0..UPDATES_MAX).map(ghost).collect()
}
