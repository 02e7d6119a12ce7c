//! Adversaries, which inject packets that no correct node would send.
//!
//! An [`Outsider`] is an attacker without the cluster key. Adversaries use a separate random number
//! generator, so that they do not change the cluster's random numbers.

mod outsider;
mod packet_forger;

use core::time::Duration;

use swim_protocol::encryption::EncryptionMode;
use swim_protocol::internals::Rng;
use swim_protocol::{Incarnation, Member, NodeId};

use super::cluster::Cluster;
use super::event_queue::ScheduledEvent;
use crate::process::traffic::NodeTraffic;
use crate::scenario::{SimAddress, address};
use crate::violation::Violation;

pub use outsider::{Outsider, OutsiderAttack, SourceAddressChoice};

use outsider::CapturedPacket;

/// Maximum number of captured packets. Beyond this limit, each new packet replaces a random old
/// one.
const MAX_CAPTURED: usize = 4_096;
/// The index of the simulated address assigned to the first outside attacker.
const FIRST_OUTSIDER_ADDRESS: u32 = 1 << 21;
/// XORed with the seed so that the adversaries' random numbers are independent of the cluster's.
const RNG_STREAM: u64 = 0x6d61_6c69_6365;

/// What an adversary knows about a member.
#[derive(Clone, Copy, Debug)]
struct KnownMember {
    /// The member's ID.
    pub id: NodeId,
    /// The member's address.
    pub address: SimAddress,
    /// The member's incarnation.
    pub incarnation: Incarnation,
    /// The probe period to put in forged packets. A new node starts at period 0.
    pub period: u16,
}

/// Converts a member table row to a [`KnownMember`], or returns `None` if the member's address is
/// unknown.
fn to_known_member(member: Member<'_, SimAddress>) -> Option<KnownMember> {
    let Member { id, incarnation, .. } = member;
    Some(KnownMember { id, address: member.address?, incarnation, period: 0 })
}

/// All adversaries, and the packets that they have captured.
#[derive(Debug)]
pub(crate) struct Adversaries {
    all: Vec<Outsider>,
    /// The number of stopped adversaries. They are the first entries of `all`.
    stopped: usize,
    captured: Vec<CapturedPacket>,
    rng: Rng,
}

impl Adversaries {
    /// Creates an empty set of adversaries.
    pub fn new(seed: u64) -> Self {
        let rng = Rng::new(seed ^ RNG_STREAM);
        Self { all: Vec::new(), stopped: 0, captured: Vec::new(), rng }
    }

    fn iter_active(&self) -> impl Iterator<Item = &Outsider> {
        self.all.iter().skip(self.stopped)
    }

    /// Returns whether any active outsider captures packets.
    fn is_capturing(&self) -> bool {
        self.iter_active().any(|outsider| outsider.attack.needs_captured_packets())
    }
}

#[doc(hidden)]
impl Cluster {
    /// Adds an outsider, which sends packets until [`stop_adversaries`](Self::stop_adversaries) is
    /// called. Returns the outsider's address. Packets sent to that address are counted in
    /// [`outsider_traffic`](Self::outsider_traffic).
    ///
    /// Unless all nodes require encryption, the oracle from now on tolerates unknown IDs,
    /// impossible incarnations and false deaths.
    pub fn add_outsider(&mut self, outsider: Outsider) -> SimAddress {
        if !self.all_require_encryption() {
            self.checks.oracle.allow_forged_updates();
        }
        let address = address(FIRST_OUTSIDER_ADDRESS + self.adversaries.all.len() as u32);
        let adversary = self.adversaries.all.len() as u32;
        self.adversaries.all.push(Outsider { address: Some(address), ..outsider });
        self.queue.push(self.now, ScheduledEvent::Attack { adversary });
        address
    }

    /// Stops all adversaries. Packets in flight still arrive.
    pub fn stop_adversaries(&mut self) {
        self.adversaries.stopped = self.adversaries.all.len();
        self.adversaries.captured.clear();
    }

    /// Returns the total traffic to and from all outsiders.
    pub fn outsider_traffic(&self) -> NodeTraffic {
        self.outsider_load
    }

    /// Sends an adversary's next packet and schedules the one after it.
    pub(crate) fn send_attack_packet(&mut self, number: u32) -> Result<(), Violation> {
        let index = number as usize;
        let Some(&outsider) = self.adversaries.all.get(index) else { return Ok(()) };
        if index < self.adversaries.stopped {
            return Ok(());
        }
        let interval = Duration::from_secs(1) / outsider.packets_per_second.max(1);
        let next = ScheduledEvent::Attack { adversary: number };
        self.queue.push(self.now.saturating_add(interval), next);
        self.send_outsider_packet(&outsider);
        Ok(())
    }

    /// Counts a packet if it is addressed to an outsider.
    pub(crate) fn count_outsider_traffic(&mut self, to: SimAddress, len: usize) {
        if self.adversaries.all.iter().any(|outsider| outsider.address == Some(to)) {
            self.outsider_load.packets_in += 1;
            self.outsider_load.bytes_in += len as u64;
        }
    }

    /// Returns whether all running nodes require encryption.
    fn all_require_encryption(&self) -> bool {
        let mut nodes = self.processes.iter().filter_map(|process| process.node.as_ref());
        nodes.all(|node| node.keys().map(|(_, mode)| mode) == Some(EncryptionMode::Require))
    }

    /// Returns the ID, address and current state of every running node. Attackers are assumed to
    /// know this information.
    fn running_members(&self) -> Vec<KnownMember> {
        let nodes = self.processes.iter().filter_map(|process| process.node.as_ref());
        nodes.filter_map(|node| to_known_member(node.local())).collect()
    }
}
