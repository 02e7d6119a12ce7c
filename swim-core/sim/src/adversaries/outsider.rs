//! Attackers without the key.

use core::time::Duration;

use crate::cluster::Cluster;
use crate::queue::{Flight, FlightId, Scheduled};
use crate::scenario::SimAddress;
use swim_protocol::Instant;
use swim_protocol::internals::Rng;

use super::forger::Forger;
use super::{CAPTURED_MAX, Contact, Reflection, Spread};

/// Maximum length of a random packet.
const NOISE_LEN_MAX: usize = 1_400;
/// Maximum number of flipped bits in one packet.
const FLIPS_MAX: usize = 8;

/// An attacker without the key. It can send datagrams to all members with any source address. It
/// knows all ids, addresses, incarnations, and the label of the cluster. Some attacks also capture
/// packets.
#[derive(Clone, Copy, Debug)]
pub struct Outsider {
    /// The kind of attack.
    pub intrusion: Intrusion,
    /// The source address of its packets.
    pub source: Source,
    /// Packets per second, to all members together.
    pub packets_per_second: u32,
    /// Its own address. Set by [`Cluster::add_outsider`].
    pub(super) address: Option<SimAddress>,
}

/// A kind of attack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intrusion {
    /// Random bytes, some of them after a valid header.
    Noise,
    /// Well-formed random packets, with existing and invented ids.
    Forge,
    /// Captured packets, sent again to their target or another member, at the earliest `after` they
    /// were captured.
    Replay {
        /// The minimum age of the packets.
        after: Duration,
    },
    /// Captured packets that are truncated, extended, or have flipped bits.
    Mangle,
    /// Forged packets with a dozen invented members each, at unused addresses.
    Ghosts,
    /// Forged packets with members at the addresses of a third party.
    Reflection(Reflection),
    /// Packets to the first member, in which invented members at the addresses of a third party
    /// introduce themselves. With [`Source::Original`], they come from these addresses.
    Introductions {
        /// The addresses of the invented members.
        spread: Spread,
        /// Whether the packets are requests to join. If not, they are acks.
        is_join: bool,
    },
    /// Packets in the names of members, with probe periods in which no member probes the victim.
    ChoosePeriods {
        /// The index of the victim.
        victim: usize,
    },
}

impl Intrusion {
    pub(super) fn needs_copies(self) -> bool {
        matches!(self, Self::Replay { .. } | Self::Mangle)
    }
}

/// The source address of an outsider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Its own address.
    Own,
    /// The address of a random member.
    RandomMember,
    /// The source address of the captured packet, or the address of the forged sender.
    Original,
}

impl Outsider {
    /// An outsider that sends this many packets per second.
    pub const fn new(intrusion: Intrusion, source: Source, packets_per_second: u32) -> Self {
        Self { intrusion, source, packets_per_second, address: None }
    }
}

/// A captured packet.
#[derive(Clone, Debug)]
pub(super) struct Captured {
    at: Instant,
    from: SimAddress,
    to: SimAddress,
    bytes: Vec<u8>,
}

/// A packet to send.
pub(super) struct Prepared {
    /// The matching source address.
    from: SimAddress,
    to: SimAddress,
    pub bytes: Vec<u8>,
}

impl Cluster {
    /// Captures a packet if an attack needs it.
    pub(crate) fn tap(&mut self, id: FlightId) {
        let Flight { from, to, ref bytes, .. } = *self.queue.flight(id);
        if !self.adversaries.is_on_path() || self.listener(to).is_none() {
            return;
        }
        let copy = Captured { at: self.now, from, to, bytes: bytes.clone() };
        let captured = &mut self.adversaries.captured;
        if captured.len() < CAPTURED_MAX {
            captured.push(copy);
        } else {
            captured[self.adversaries.rng.below(CAPTURED_MAX)] = copy;
        }
    }

    /// Sends one packet of an outsider.
    pub(super) fn send_outsider_packet(&mut self, outsider: &Outsider) {
        let contacts = self.contacts();
        let Some(Prepared { from, to, bytes }) = self.prepare(outsider.intrusion, &contacts) else {
            return;
        };
        let rng = &mut self.adversaries.rng;
        let own = outsider.address.unwrap_or(from);
        let source = match outsider.source {
            Source::Own => own,
            Source::RandomMember => any(rng, &contacts).map_or(own, |contact| contact.address),
            Source::Original => from,
        };
        let latency = self.network.link.latency(rng);
        self.outsider_load.packets_out += 1;
        self.outsider_load.bytes_out += bytes.len() as u64;
        let flight = self.queue.add_flight(source, to, &bytes);
        self.queue.push(self.now.after(latency), Scheduled::Arrival(flight));
    }

    fn prepare(&mut self, intrusion: Intrusion, contacts: &[Contact]) -> Option<Prepared> {
        let rng = &mut self.adversaries.rng;
        let receiver = any(rng, contacts)?;
        let to = receiver.address;
        match intrusion {
            Intrusion::Noise => {
                let label = self.scenario.config.label;
                Some(Prepared { from: to, to, bytes: noise(rng, label.0) })
            }
            Intrusion::Forge => {
                let speaker = any(rng, contacts)?;
                let mut forger = Forger::new(rng, contacts, &self.scenario.config);
                Some(Prepared { from: speaker.address, to, bytes: forger.random_packet(speaker) })
            }
            Intrusion::Ghosts => {
                let speaker = any(rng, contacts)?;
                let mut forger = Forger::new(rng, contacts, &self.scenario.config);
                Some(Prepared { from: speaker.address, to, bytes: forger.ghosts(speaker) })
            }
            Intrusion::Reflection(reflection) => {
                let speaker = any(rng, contacts)?;
                let mut forger = Forger::new(rng, contacts, &self.scenario.config);
                let bytes = forger.reflection(speaker, reflection);
                Some(Prepared { from: speaker.address, to, bytes })
            }
            Intrusion::Introductions { spread, is_join } => {
                let index = rng.next_u32() as u8;
                let mut forger = Forger::new(rng, contacts, &self.scenario.config);
                let (from, bytes) = forger.introduction(spread, index, is_join);
                Some(Prepared { from, to: contacts.first()?.address, bytes })
            }
            Intrusion::ChoosePeriods { victim } => self.distraction(receiver, victim),
            Intrusion::Replay { after } => {
                let copy = pick(rng, &self.adversaries.captured)?;
                if self.now.since(copy.at) < after {
                    return None;
                }
                let to = if rng.below(2) == 0 { copy.to } else { to };
                Some(Prepared { from: copy.from, to, bytes: copy.bytes.clone() })
            }
            Intrusion::Mangle => {
                let copy = pick(rng, &self.adversaries.captured)?;
                let (from, to, mut bytes) = (copy.from, copy.to, copy.bytes.clone());
                mangle(rng, &mut bytes);
                Some(Prepared { from, to, bytes })
            }
        }
    }

    /// A packet in the name of a random member, with a period in which `to` does not probe the
    /// victim.
    pub(super) fn distraction(&mut self, to: Contact, victim: usize) -> Option<Prepared> {
        let (contacts, victim) = (self.contacts(), self.processes[victim].id);
        let second = self.now.since(Instant::ZERO).as_secs();
        let rng = &mut self.adversaries.rng;
        let speaker = any(rng, &contacts)?;
        let forger = Forger::new(rng, &contacts, &self.scenario.config);
        let bytes = forger.distraction(speaker, to.id, victim, second);
        Some(Prepared { from: speaker.address, to: to.address, bytes })
    }
}

fn any(rng: &mut Rng, contacts: &[Contact]) -> Option<Contact> {
    pick(rng, contacts).copied()
}

fn pick<'a, T>(rng: &mut Rng, from: &'a [T]) -> Option<&'a T> {
    if from.is_empty() { None } else { from.get(rng.below(from.len())) }
}

/// Random bytes. Half of them have a valid header.
fn noise(rng: &mut Rng, label: u32) -> Vec<u8> {
    let len = rng.below(NOISE_LEN_MAX + 1);
    let mut bytes: Vec<u8> = (0..len).map(|_| rng.next_u32() as u8).collect();
    if let Some((head, _)) = bytes.split_first_chunk_mut()
        && rng.below(2) == 0
    {
        let [a, b, c, d] = label.to_le_bytes();
        *head = [swim_protocol::wire::VERSION, rng.below(4) as u8, a, b, c, d];
    }
    bytes
}

/// Truncates, extends or flips bits of `bytes`.
fn mangle(rng: &mut Rng, bytes: &mut Vec<u8>) {
    let what = rng.below(4);
    if what == 0 {
        bytes.truncate(rng.below(bytes.len().max(1)));
    }
    if what == 1 {
        bytes.extend((0..=rng.below(64)).map(|_| rng.next_u32() as u8));
    }
    if what >= 2 && !bytes.is_empty() {
        for _ in 0..=rng.below(FLIPS_MAX) {
            let at = rng.below(bytes.len());
            bytes[at] ^= 1 << rng.below(8);
        }
    }
}
