//! Attackers that do not have the cluster key.

use core::time::Duration;

use crate::engine::cluster::Cluster;
use crate::engine::event_queue::{InFlightPacket, ScheduledEvent};
use crate::network::packet_id::PacketId;
use crate::scenario::SimAddress;
use swim_protocol::Instant;
use swim_protocol::internals::Rng;

use super::packet_forger::PacketForger;
use super::{KnownMember, MAX_CAPTURED};

/// Maximum length of a random packet.
const MAX_NOISE_LEN: usize = 1_400;
/// Maximum number of flipped bits in one packet.
const MAX_FLIPS: usize = 8;

/// An attacker that does not have the cluster key. It can send datagrams to any member from any
/// source address, and it knows the cluster label and every member's ID, address and incarnation.
/// Some attacks also capture packets.
#[derive(Clone, Copy, Debug)]
pub struct Outsider {
    /// The kind of attack.
    pub attack: OutsiderAttack,
    /// Which source address the attacker's packets have.
    pub source: SourceAddressChoice,
    /// The total number of packets per second, across all members.
    pub packets_per_second: u32,
    /// The attacker's real address, which is assigned by [`Cluster::add_outsider`].
    pub(super) address: Option<SimAddress>,
}

/// The kind of attack that an [`Outsider`] carries out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutsiderAttack {
    /// Sends random bytes, sometimes after a valid header.
    Noise,
    /// Sends well-formed random packets with both real and fake IDs.
    Forge,
    /// Replays captured packets that are at least `after` old, to their original destination or to
    /// another member.
    Replay {
        /// The minimum age of a replayed packet.
        after: Duration,
    },
    /// Resends captured packets after truncating them, extending them or flipping bits.
    Mangle,
}

impl OutsiderAttack {
    pub(super) fn needs_captured_packets(self) -> bool {
        matches!(self, Self::Replay { .. } | Self::Mangle)
    }
}

/// The source address that an outsider puts on its packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceAddressChoice {
    /// The outsider's real address.
    Own,
    /// The address of a random member.
    RandomMember,
    /// The source address of the captured packet, or the address of the forged sender.
    Original,
}

impl Outsider {
    /// Creates an outsider that sends `packets_per_second` packets per second.
    pub const fn new(
        attack: OutsiderAttack,
        source: SourceAddressChoice,
        packets_per_second: u32,
    ) -> Self {
        Self { attack, source, packets_per_second, address: None }
    }
}

/// A captured packet.
#[derive(Clone, Debug)]
pub(super) struct CapturedPacket {
    at: Instant,
    from: SimAddress,
    to: SimAddress,
    bytes: Vec<u8>,
}

/// An attack packet that is ready to send.
struct AttackPacket {
    /// The address of the sender that the packet claims to come from.
    from: SimAddress,
    to: SimAddress,
    bytes: Vec<u8>,
}

impl Cluster {
    /// Captures a copy of a packet in flight, if an active attack needs captured packets.
    pub(crate) fn capture_packet(&mut self, id: PacketId) {
        let InFlightPacket { from, to, ref bytes, .. } = *self.queue.packet(id);
        if !self.adversaries.is_capturing() || self.node_listening_on(to).is_none() {
            return;
        }
        let copy = CapturedPacket { at: self.now, from, to, bytes: bytes.clone() };
        let captured = &mut self.adversaries.captured;
        if captured.len() < MAX_CAPTURED {
            captured.push(copy);
        } else {
            captured[self.adversaries.rng.below(MAX_CAPTURED)] = copy;
        }
    }

    /// Sends one attack packet from an outsider.
    pub(super) fn send_outsider_packet(&mut self, outsider: &Outsider) {
        let contacts = self.running_members();
        let Some(AttackPacket { from, to, bytes }) =
            self.build_attack_packet(outsider.attack, &contacts)
        else {
            return;
        };
        let rng = &mut self.adversaries.rng;
        let real_address = outsider.address.unwrap_or(from);
        let source = match outsider.source {
            SourceAddressChoice::Own => real_address,
            SourceAddressChoice::RandomMember => {
                pick_random_member(rng, &contacts).map_or(real_address, |contact| contact.address)
            }
            SourceAddressChoice::Original => from,
        };
        let latency = self.network.link.sample_latency(rng);
        self.outsider_load.packets_out += 1;
        self.outsider_load.bytes_out += bytes.len() as u64;
        let flight = self.queue.add_packet(source, to, &bytes);
        self.queue.push(self.now.saturating_add(latency), ScheduledEvent::Arrival(flight));
    }

    fn build_attack_packet(
        &mut self,
        attack: OutsiderAttack,
        contacts: &[KnownMember],
    ) -> Option<AttackPacket> {
        let rng = &mut self.adversaries.rng;
        let receiver = pick_random_member(rng, contacts)?;
        let to = receiver.address;
        match attack {
            OutsiderAttack::Noise => {
                let label = self.scenario.config.label;
                Some(AttackPacket { from: to, to, bytes: random_garbage(rng, label.0) })
            }
            OutsiderAttack::Forge => {
                let sender = pick_random_member(rng, contacts)?;
                let mut forger = PacketForger::new(rng, contacts, &self.scenario.config);
                Some(AttackPacket { from: sender.address, to, bytes: forger.random_packet(sender) })
            }
            OutsiderAttack::Replay { after } => {
                let copy = pick_random(rng, &self.adversaries.captured)?;
                if self.now.saturating_duration_since(copy.at) < after {
                    return None;
                }
                let to = if rng.below(2) == 0 { copy.to } else { to };
                Some(AttackPacket { from: copy.from, to, bytes: copy.bytes.clone() })
            }
            OutsiderAttack::Mangle => {
                let copy = pick_random(rng, &self.adversaries.captured)?;
                let (from, to, mut bytes) = (copy.from, copy.to, copy.bytes.clone());
                corrupt_packet(rng, &mut bytes);
                Some(AttackPacket { from, to, bytes })
            }
        }
    }
}

fn pick_random_member(rng: &mut Rng, contacts: &[KnownMember]) -> Option<KnownMember> {
    pick_random(rng, contacts).copied()
}

fn pick_random<'a, T>(rng: &mut Rng, from: &'a [T]) -> Option<&'a T> {
    if from.is_empty() { None } else { from.get(rng.below(from.len())) }
}

/// Generates a random packet, which starts with a valid header half of the time.
fn random_garbage(rng: &mut Rng, label: u32) -> Vec<u8> {
    let len = rng.below(MAX_NOISE_LEN + 1);
    let mut bytes: Vec<u8> = (0..len).map(|_| rng.next_u32() as u8).collect();
    if let Some((head, _)) = bytes.split_first_chunk_mut()
        && rng.below(2) == 0
    {
        let [a, b, c, d] = label.to_le_bytes();
        *head = [swim_protocol::wire::VERSION, rng.below(4) as u8, a, b, c, d];
    }
    bytes
}

/// Truncates `bytes`, extends it, or flips some of its bits.
fn corrupt_packet(rng: &mut Rng, bytes: &mut Vec<u8>) {
    let mutation = rng.below(4);
    if mutation == 0 {
        bytes.truncate(rng.below(bytes.len().max(1)));
    }
    if mutation == 1 {
        bytes.extend((0..=rng.below(64)).map(|_| rng.next_u32() as u8));
    }
    if mutation >= 2 && !bytes.is_empty() {
        for _ in 0..=rng.below(MAX_FLIPS) {
            let at = rng.below(bytes.len());
            bytes[at] ^= 1 << rng.below(8);
        }
    }
}
