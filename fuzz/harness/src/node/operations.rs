//! What can happen to the node under test. The fuzzer and the property test generate lists of these
//! operations.

use core::time::Duration;

use arbitrary::{Arbitrary, Result, Unstructured};
use serde::{Deserialize, Serialize};
use swim_protocol::limits::MAX_SLEEP;
use swim_protocol::{Incarnation, MemberState, Status};

use super::honest_peer::HonestPeer;
use super::packets::{Body, Claim, Datagram, Oddity, Record, Version, many_members, status};
use super::peers::Behavior;
use super::setup::{Addr, FIRST_PEER, LOCAL, Mode};

/// Something that happens to the node under test. An `age` selects one of the packets that the node
/// has sent, where 0 is the latest.
#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Operation {
    /// Time passes. The node's timers fire on time, and the played peers respond.
    Wait {
        #[arbitrary(with = wait_millis)]
        millis: u64,
    },
    /// Time passes until the node's next deadline.
    WaitForTimer,
    /// Time passes while the node's process does not run.
    Stall {
        #[arbitrary(with = stall_millis)]
        millis: u64,
    },
    SetPeer {
        peer: Addr,
        behavior: Behavior,
    },
    SetAllPeers {
        behavior: Behavior,
    },
    Gossip {
        record: Record,
        sender: Addr,
    },
    /// A peer asks the node to ping a member for it.
    AskToRelay {
        requester: Addr,
        target: Addr,
    },
    /// A packet arrives. If it is a response, it has the sequence number of a recent request.
    Receive(Datagram),
    /// The receiver of a recent request that fits the packet responds with that packet.
    Respond {
        packet: Datagram,
        #[arbitrary(with = up_to::<3>)]
        age: u8,
    },
    /// Operations follow each other that exceed one of the node's limits, or reach a rare state.
    Series {
        kind: Series,
        member: Addr,
        #[arbitrary(with = up_to::<160>)]
        count: u8,
    },
    /// An attacker that has no key and sees no traffic sends a packet from its victim's address.
    Spoof(Datagram),
    /// Many members appear at once. The node hears of them by gossip.
    AddMembers {
        to: Receiver,
        members: Members,
    },
    /// The honest peer's next packets arrive. If it has none, its timers fire.
    HearHonestPeer {
        #[arbitrary(with = up_to::<7>)]
        more_packets: u8,
        #[arbitrary(with = rarely)]
        fault: Option<Fault>,
    },
    /// One of the node's own packets comes back.
    Reflect {
        #[arbitrary(with = up_to::<15>)]
        age: u8,
    },
    /// The last packet arrives again, with damage.
    Corrupt {
        from: Addr,
        damage: Damage,
    },
    Garbage {
        from: Addr,
        #[arbitrary(with = list::<_, 63>)]
        bytes: Vec<u8>,
    },
    PortUnreachable {
        address: Addr,
    },
    QuotedPortUnreachable(QuotedPacket),
    Call(Command),
    Seeds(SeedCommand),
    Keys(KeyCommand),
    /// Only the target `misuse` generates these.
    #[arbitrary(skip)]
    Misuse(Misuse),
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Series {
    RelayRequests,
    /// Ping-reqs that keep their slots while the timestamps pass into the next second.
    SlowRelayRequests,
    Pings,
    SeedAddresses,
    /// A member refutes in pings and Joins, at first from an address that is not its own.
    RefutingRequests,
    SeedNames,
    Accusations,
    /// A process at the node's own address keeps superseding it.
    TwinRounds,
    SyncSteps,
    /// A member sleeps, may become overdue, and is removed.
    Absence,
    /// A member with a long tolerance crashes, and is removed or reported dead.
    LongSuspicion,
    /// A replacement asks for the node's ID, before and after the node departs.
    Handover,
    /// The node is cut off until it reports its peers as dead, and then one of them responds.
    Outage,
}

impl Series {
    /// Where nothing is repeated, `count` selects the times and the ending.
    pub fn operations(self, member: Addr, count: u8) -> Vec<Operation> {
        let sender = HonestPeer::ADDRESS;
        let gossip = |record| Operation::Gossip { record, sender };
        let next = |claim| gossip(Record::new(member, Version::Next, claim));
        let page = |record| Operation::Receive(Datagram::page(sender, record));
        let query = |holder| Operation::Receive(Datagram::id_query(holder));
        let removal = Record::new(member, Version::Listed, Claim::Removed { by: sender });
        let ending = match count % 4 {
            0 => gossip(removal),
            1 => page(removal),
            _ => Operation::Call(Command::Remove { member }),
        };
        let behavior = Behavior::HostCrashed;
        match self {
            Self::Absence => vec![
                next(Claim::Asleep { tenth_secs: count }),
                Operation::Stall { millis: u64::from(count % 3) * 5_000 },
                query(member),
                ending,
            ],
            Self::LongSuspicion => vec![
                next(Claim::Tolerant { seconds: count, capabilities: 0, asleep_tenth_secs: None }),
                Operation::SetPeer { peer: member, behavior },
                gossip(Record::accusation(member)),
                Operation::Stall { millis: [10_000, 29_999, 30_000][usize::from(count % 3)] },
                query(member),
                ending,
            ],
            Self::Handover => vec![
                query(LOCAL),
                Operation::Call(match count % 8 {
                    0 => Command::Leave,
                    _ => Command::Sleep { half_secs: count },
                }),
                query(LOCAL),
                gossip(Record::new(LOCAL, Version::NextEpoch, Claim::Dead)),
            ],
            Self::Outage => vec![
                next(Claim::ALIVE),
                Operation::SetAllPeers { behavior },
                Operation::Wait { millis: 15_000 },
                Operation::Stall { millis: u64::from(count) * 10_000 },
                Operation::SetPeer {
                    peer: Addr(FIRST_PEER + u16::from(count % 2)),
                    behavior: Behavior::Responsive { rtt_millis: 2 },
                },
                Operation::Wait { millis: 15_000 },
                page(Record::new(member, Version::Previous, Claim::Asleep { tenth_secs: count })),
            ],
            _ => self.repetitions(member, count),
        }
    }

    /// Returns `count` repetitions, but only a few more than a server's limit.
    fn repetitions(self, member: Addr, count: u8) -> Vec<Operation> {
        let accusation = Operation::Gossip { record: Record::accusation(LOCAL), sender: member };
        let mut operations = Vec::new();
        for index in 0..count {
            match self {
                Self::RelayRequests if index < 24 => {
                    let requester = Addr(FIRST_PEER + u16::from(index / 7));
                    operations.push(Operation::AskToRelay { requester, target: member });
                }
                Self::SlowRelayRequests if index < 24 => {
                    let requester = Addr(member.0 + u16::from(index % (1 + count % 4)));
                    operations.push(Operation::Receive(Datagram::slow_ping_request(requester)));
                    operations.push(Operation::Wait { millis: 50 });
                }
                Self::RefutingRequests if index < count % 6 => {
                    let body = if index % 2 == 0 { Body::PING } else { Body::Join };
                    let oddity = (index == 0).then_some(Oddity::From(Addr(member.0 + 1)));
                    operations.push(Operation::Receive(Datagram::refutation(member, body, oddity)));
                    let (record, sender) = (Record::accusation(member), HonestPeer::ADDRESS);
                    operations.push(Operation::Gossip { record, sender });
                }
                Self::Pings if index < 132 => {
                    operations.push(Operation::Call(Command::Ping { member, is_retry: false }));
                    operations.push(Operation::Wait { millis: 1 });
                }
                Self::SeedAddresses if index < 10 => {
                    let seed = Addr(member.0 + u16::from(index));
                    operations.push(Operation::Seeds(SeedCommand::Join { seed }));
                }
                Self::SeedNames if index < 66 => {
                    let name = (member.0 as u8).wrapping_add(index);
                    operations.push(Operation::Seeds(SeedCommand::JoinName { name }));
                    // A full list replaces only names that have been tried.
                    if index < 2 {
                        let addresses = vec![Addr(name.into())];
                        let lookup = SeedCommand::Resolve { name, has_failed: false, addresses };
                        operations.push(Operation::Seeds(lookup));
                        operations.push(Operation::Wait { millis: 2_000 });
                    }
                }
                Self::Accusations if index < 22 => operations.push(accusation.clone()),
                Self::TwinRounds if index < count % 7 => {
                    operations
                        .push(Operation::Gossip { record: Record::of_twin(), sender: member });
                }
                // A node syncs after it has refuted.
                Self::SyncSteps if index == 0 => {
                    operations.push(accusation.clone());
                    operations.push(Operation::Wait { millis: 0 });
                }
                Self::SyncSteps if index < 36 => {
                    let packet = Datagram::endless_sync_reply(member, 2 * index - 1);
                    operations.push(Operation::Respond { packet, age: 0 });
                }
                _ => break,
            }
        }
        operations
    }
}

/// One of the node's packets, as an ICMP error quotes it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct QuotedPacket {
    pub age: u8,
    pub cut: Option<Cut>,
}

/// Where a quote ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Cut {
    AtStart,
    InHeader,
    /// One byte before the end of a ping's sequence number.
    InSeq,
    BeforeTarget,
}

impl Arbitrary<'_> for QuotedPacket {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> Result<Self> {
        let byte = u8::arbitrary(bytes)?;
        let cuts = [Cut::AtStart, Cut::InHeader, Cut::InSeq, Cut::BeforeTarget];
        Ok(Self { age: byte % 16, cut: cuts.get(usize::from(byte / 32)).copied() })
    }
}

/// Members with consecutive IDs and the same state.
#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) struct Members {
    first: Addr,
    #[arbitrary(with = count)]
    pub count: u8,
    is_refuted: bool,
    #[arbitrary(with = status)]
    status: Status,
}

impl Members {
    /// Returns a packet from the honest peer that lists the members.
    pub fn packet(self) -> Vec<u8> {
        let state = MemberState::new(Incarnation::new(0, 0, self.is_refuted.into()), self.status);
        let addresses = self.first.0..self.first.0 + u16::from(self.count);
        many_members(HonestPeer::ADDRESS.id(), addresses, state)
    }
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Receiver {
    Node,
    HonestPeer,
    Both,
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Fault {
    Lost,
    Duplicated,
    Damaged(Damage),
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Damage {
    Flip { index: u16, bits: u8 },
    Truncate { len: u16 },
}

impl Damage {
    pub fn apply(self, packet: &mut Vec<u8>) {
        let packet_len = packet.len();
        match self {
            Self::Flip { .. } | Self::Truncate { .. } if packet_len == 0 => {}
            Self::Flip { index, bits } => packet[usize::from(index) % packet_len] ^= bits,
            Self::Truncate { len } => packet.truncate(usize::from(len) % packet_len),
        }
    }
}

/// A call by the application. The node may reject it.
#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Command {
    Leave,
    Rejoin,
    Remove {
        member: Addr,
    },
    ProbeNow {
        member: Addr,
    },
    SetMetadata {
        #[arbitrary(with = count)]
        len: u8,
    },
    SetAddress {
        address: Addr,
    },
    Sleep {
        half_secs: u8,
    },
    Wake,
    /// A layer pings a member. A retry belongs to the round of the previous ping.
    Ping {
        member: Addr,
        is_retry: bool,
    },
    StartMonitor {
        member: Addr,
        #[arbitrary(with = up_to::<12>)]
        interval_exponent: u8,
    },
    SleepUntil {
        half_secs: u8,
    },
    /// From now on, a layer takes this long to flush before each departure.
    SetLayer {
        #[arbitrary(with = count)]
        tenth_secs: u8,
        loses_data: bool,
    },
}

/// A call that tells the node where to look for its cluster. Only a series has many names.
#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum SeedCommand {
    Join {
        seed: Addr,
    },
    CancelJoin {
        seed: Addr,
    },
    JoinName {
        #[arbitrary(with = up_to::<3>)]
        name: u8,
    },
    CancelJoinName {
        #[arbitrary(with = up_to::<3>)]
        name: u8,
    },
    /// A lookup ends, which may be late or unrequested.
    Resolve {
        #[arbitrary(with = up_to::<3>)]
        name: u8,
        has_failed: bool,
        #[arbitrary(with = list::<_, 21>)]
        addresses: Vec<Addr>,
    },
    ExpectSeeds(bool),
    StartAlone,
    AddLostPeer {
        member: Addr,
        address: Addr,
    },
    /// Restores peers from a snapshot, of which the first `departed` had left.
    Restore {
        count: u8,
        departed: u8,
    },
    StartAloneAfter {
        seconds: u8,
    },
    /// Restores peers from a snapshot that has an absence for each of them.
    RestoreAbsences {
        #[arbitrary(with = list::<_, 4>)]
        peers: Vec<SavedPeer>,
    },
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) struct SavedPeer {
    pub address: Addr,
    #[arbitrary(with = up_to::<1>)]
    pub generation: u8,
    pub seconds: u8,
    pub is_announced: bool,
    pub settings: [u8; 3],
    #[arbitrary(with = count)]
    pub metadata_len: u8,
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum KeyCommand {
    SetMode(Mode),
    Add { key: u8 },
    Use { key: u8 },
    Remove { key: u8 },
    SetSalt { salt: u8 },
}

/// What a correct driver never does, floods, and a link that is down.
#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Misuse {
    /// More copies of a packet arrive than any queue or rate limit admits.
    Flood {
        packet: Datagram,
        is_polled: bool,
    },
    /// Members are put into the node's table without any check, and perhaps into the honest peer's.
    Preload {
        members: Members,
        is_shared: bool,
    },
    TurnClockBack {
        millis: u16,
    },
    /// Fires the timers, and polls with a buffer that may be too small.
    PollWithBuffer {
        len: u8,
    },
    FireTimersWithoutPolling,
    Forget {
        member: Addr,
    },
    /// No packet arrives and none is polled, while the timers keep firing.
    Unplug {
        seconds: u8,
    },
}

/// Generates a value one time in eight.
pub(super) fn rarely<'b, T: Arbitrary<'b>>(bytes: &mut Unstructured<'b>) -> Result<Option<T>> {
    if bytes.int_in_range(0..=7_u8)? == 7 { T::arbitrary(bytes).map(Some) } else { Ok(None) }
}

pub(super) fn up_to<const MAX: u8>(bytes: &mut Unstructured<'_>) -> Result<u8> {
    bytes.int_in_range(0..=MAX)
}

/// Generates a list of up to `MAX` items.
pub(super) fn list<'b, T: Arbitrary<'b>, const MAX: u8>(
    bytes: &mut Unstructured<'b>,
) -> Result<Vec<T>> {
    (0..up_to::<MAX>(bytes)?).map(|_| T::arbitrary(bytes)).collect()
}

/// Returns the length of a sleep. The last values give the longest sleep, and one that is too long.
pub(super) fn sleep_duration(units: u8, unit_millis: u64) -> Duration {
    match units {
        252.. => 2 * MAX_SLEEP,
        250.. => MAX_SLEEP,
        _ => Duration::from_millis(u64::from(units) * unit_millis),
    }
}

/// Generates a number that is usually small.
fn count(bytes: &mut Unstructured<'_>) -> Result<u8> {
    if up_to::<3>(bytes)? == 3 { bytes.arbitrary() } else { up_to::<24>(bytes) }
}

fn wait_millis(bytes: &mut Unstructured<'_>) -> Result<u64> {
    Ok(u64::from(u8::arbitrary(bytes)?) * bytes.choose(&[1, 4, 4, 10, 10, 20, 40, 200])?)
}

fn stall_millis(bytes: &mut Unstructured<'_>) -> Result<u64> {
    let units = [1, 2, 4, 10, 20, 100, 10_000, 30_000_000];
    Ok(u64::from(u8::arbitrary(bytes)?) * bytes.choose(&units)?)
}
