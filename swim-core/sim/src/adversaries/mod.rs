//! Adversaries: sources of packets that no correct [`Node`] sends.
//!
//! An [`Outsider`] has no key. An [`Insider`] is a faulty member. They have their own random
//! numbers, so that those of the cluster do not change.

mod forger;
mod insider;
mod lies;
mod missing;
mod outsider;
mod reflection;

use core::time::Duration;

use swim_protocol::internals::Rng;
use swim_protocol::{EncryptionMode, Incarnation, Member, Node, NodeId};

use super::cluster::Cluster;
use super::oracle::Violation;
use super::process::Process;
use super::queue::Scheduled;
use super::report::Load;
use super::scenario::{SimAddress, address};

pub use insider::{Ahead, Fault, Insider};
pub use missing::MissingMembers;
pub use outsider::{Intrusion, Outsider, Source};
pub use reflection::{Claim, Reflection, Spread};

use outsider::Captured;

/// Maximum number of captured packets. Further ones replace random ones.
const CAPTURED_MAX: usize = 4_096;
/// The number of the first address of an outsider.
const OUTSIDERS: u32 = 1 << 21;
/// Separates the random numbers of adversaries from those of the cluster.
const SEED_MARK: u64 = 0x6d61_6c69_6365;

/// What an adversary knows of one member.
#[derive(Clone, Copy, Debug)]
struct Contact {
    id: NodeId,
    address: SimAddress,
    incarnation: Incarnation,
    generation: u16,
    /// The period for forged packets. 0 is that of a new node.
    period: u16,
}

/// `None` if its address is unknown.
fn contact(member: Member<'_, SimAddress>) -> Option<Contact> {
    let Member { id, incarnation, generation, .. } = member;
    Some(Contact { id, address: member.address?, incarnation, generation, period: 0 })
}

/// One adversary.
#[derive(Clone, Copy, Debug)]
enum Adversary {
    Outsider(Outsider),
    /// The index of the member, and its fault.
    Insider(usize, Insider),
}

impl Adversary {
    fn outsider(&self) -> Option<&Outsider> {
        match self {
            Self::Outsider(outsider) => Some(outsider),
            Self::Insider(..) => None,
        }
    }

    fn interval(&self) -> Duration {
        let (Self::Outsider(Outsider { packets_per_second, .. })
        | Self::Insider(_, Insider { packets_per_second, .. })) = *self;
        Duration::from_secs(1) / packets_per_second.max(1)
    }
}

/// All adversaries, and the packets that they have captured.
#[derive(Debug)]
pub(super) struct Adversaries {
    all: Vec<Adversary>,
    /// How many of them have been stopped, from the first one on.
    stopped: usize,
    captured: Vec<Captured>,
    reflected_bytes: u64,
    rng: Rng,
}

impl Adversaries {
    /// Without adversaries.
    pub fn new(seed: u64) -> Self {
        let rng = Rng::new(seed ^ SEED_MARK);
        Self { all: Vec::new(), stopped: 0, captured: Vec::new(), reflected_bytes: 0, rng }
    }

    fn active(&self) -> impl Iterator<Item = &Adversary> {
        self.all.iter().skip(self.stopped)
    }

    /// The fault of a member, if it has one.
    fn insider(&self, node: usize) -> Option<Insider> {
        self.active().find_map(|adversary| match *adversary {
            Adversary::Insider(member, insider) if member == node => Some(insider),
            Adversary::Insider(..) | Adversary::Outsider(_) => None,
        })
    }

    /// Whether any outsider captures packets.
    fn is_on_path(&self) -> bool {
        let mut outsiders = self.active().filter_map(Adversary::outsider);
        outsiders.any(|outsider| outsider.intrusion.needs_copies())
    }
}

impl Cluster {
    /// Adds an outsider, which sends packets until [`stop_adversaries`](Self::stop_adversaries).
    /// Returns its own address. Packets to this address are [counted](Self::outsider_load).
    ///
    /// Unless all nodes require encryption, the oracle then accepts unknown ids, impossible
    /// incarnations and false deaths.
    pub fn add_outsider(&mut self, outsider: Outsider) -> SimAddress {
        if !self.requires_encryption() {
            self.oracle.allow_false_claims();
        }
        let address = address(OUTSIDERS + self.adversaries.all.len() as u32);
        self.add_adversary(Adversary::Outsider(Outsider { address: Some(address), ..outsider }));
        address
    }

    /// Makes a member faulty, until [`stop_adversaries`](Self::stop_adversaries). Its node
    /// continues normally. The oracle then accepts false updates about other members, and false
    /// deaths.
    pub fn add_insider(&mut self, node: usize, insider: Insider) {
        self.oracle.allow_false_claims();
        self.add_adversary(Adversary::Insider(node, insider));
    }

    /// Stops all adversaries. Packets in flight still arrive, and faulty members are correct again.
    pub fn stop_adversaries(&mut self) {
        self.adversaries.stopped = self.adversaries.all.len();
        self.adversaries.captured.clear();
    }

    /// The total traffic from and to all outsiders.
    pub fn outsider_load(&self) -> Load {
        self.outsider_load
    }

    /// The bytes that members have sent to the third party of a [`Reflection`].
    pub fn reflected_bytes(&self) -> u64 {
        self.adversaries.reflected_bytes
    }

    /// Sends the next packet of an adversary.
    pub(super) fn attack(&mut self, number: u32) -> Result<(), Violation> {
        let index = number as usize;
        let Some(&adversary) = self.adversaries.all.get(index) else { return Ok(()) };
        if index < self.adversaries.stopped {
            return Ok(());
        }
        self.queue
            .push(self.now.after(adversary.interval()), Scheduled::Attack { adversary: number });
        match adversary {
            Adversary::Outsider(outsider) => self.send_outsider_packet(&outsider),
            Adversary::Insider(node, insider) => self.send_insider_packet(node, insider),
        }
        Ok(())
    }

    /// Counts a packet to the address of an outsider, or of a third party.
    pub(super) fn note_outsider_load(&mut self, to: SimAddress, len: usize) {
        if reflection::is_third_party(to) {
            self.adversaries.reflected_bytes += len as u64;
        }
        let mut outsiders = self.adversaries.all.iter().filter_map(Adversary::outsider);
        if outsiders.any(|outsider| outsider.address == Some(to)) {
            self.outsider_load.packets_in += 1;
            self.outsider_load.bytes_in += len as u64;
        }
    }

    fn add_adversary(&mut self, adversary: Adversary) {
        let number = self.adversaries.all.len() as u32;
        self.adversaries.all.push(adversary);
        self.queue.push(self.now, Scheduled::Attack { adversary: number });
    }

    /// Whether all running nodes require encryption.
    fn requires_encryption(&self) -> bool {
        let mut nodes = self.processes.iter().filter_map(|process| process.node.as_ref());
        nodes.all(|node| node.encryption_mode() == Some(EncryptionMode::Require))
    }

    /// All running nodes with their current state. Nothing of this is secret.
    fn contacts(&self) -> Vec<Contact> {
        let contact = |process: &Process| {
            let node = process.node.as_ref()?;
            let (id, address, generation) = (process.id, process.address, node.local().generation);
            Some(Contact { id, address, incarnation: node.incarnation(), generation, period: 0 })
        };
        self.processes.iter().filter_map(contact).collect()
    }

    /// The live members in the table of a node, without itself.
    fn contacts_of(&self, node: usize) -> Vec<Contact> {
        let own = self.id(node);
        let members = self.node(node).into_iter().flat_map(Node::members);
        let others = members.filter(|member| member.id != own && member.status.is_live());
        others.filter_map(contact).collect()
    }
}
