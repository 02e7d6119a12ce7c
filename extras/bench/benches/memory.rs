//! Measures the memory cost of a member: heap bytes per row of an idle member table, and the size
//! of a node that uses no heap. Fails if membership churn causes allocations after the table has
//! reached its peak size.
//!
//! ```text
//! cargo bench --bench memory
//! ```
//!
//! The nodes use IPv4 addresses and 56-bit IDs. The columns are:
//!
//! - `settled`: no updates are queued and no member is suspect.
//! - `filling`: the peak while the members were joining, assuming that every reallocation copies.
//! - `storm`: the peak while there is an update to gossip about every member at once.
//! - `idle`: after the table has settled again.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;

use swim_bench::ALLOCATOR;
use swim_protocol::Status;
use swim_protocol::storage::{Fixed, Growable};
use swim_protocol::wire::{Ack, DigestComparison, Header, Message, Packet, PacketWriter, Update};
use swim_protocol::{
    Config, Identity, Incarnation, Instant, Label, MemberState, Node, NodeId, NodeInfo,
};

const SIZES: [u32; 5] = [100, 1_000, 5_000, 10_000, 100_000];
const METADATA_LENS: [usize; 3] = [0, 12, 100];
const DATAGRAM_LEN: usize = 1_400;
/// The number of members that are updated at the same time, except in the `storm` measurement.
const BATCH_SIZE: u32 = 50;

fn main() {
    println!(
        "{:>9} {:>9} | {:>10} {:>10} {:>10} {:>10} bytes/row",
        "members", "metadata", "settled", "filling", "storm", "idle"
    );
    for members in SIZES {
        for metadata_len in METADATA_LENS {
            print_heap_per_member(members, metadata_len);
        }
    }
    println!();
    print_type_size::<Node<u16, Fixed<32, 0>>>("Node<u16, Fixed<32, 0>>");
    print_type_size::<Node<u16, Fixed<32, 16>>>("Node<u16, Fixed<32, 16>>");
    print_type_size::<Node<u16, Fixed<64, 0>>>("Node<u16, Fixed<64, 0>>");
    print_type_size::<Node<SocketAddrV4, Fixed<32, 0>>>("Node<SocketAddrV4, Fixed<32, 0>>");
    print_type_size::<Node<SocketAddrV4, Growable>>("Node<SocketAddrV4, Growable>");
    println!();
    report_churn_allocations();
}

fn print_heap_per_member(members: u32, metadata_len: usize) {
    let before = ALLOCATOR.live_bytes();
    let per_row = |bytes: u64| (bytes - before) as f64 / f64::from(members);
    ALLOCATOR.reset_peak();
    let mut bench = BenchNode::with_settled_members(members, metadata_len);
    let (settled, filling) = (per_row(ALLOCATOR.live_bytes()), per_row(ALLOCATOR.peak_bytes()));
    ALLOCATOR.reset_peak();
    bench.receive_alive(1..members, 1);
    let storm = per_row(ALLOCATOR.peak_bytes());
    bench.drain_pending_gossip();
    let idle = per_row(ALLOCATOR.live_bytes());
    println!(
        "{members:>9} {metadata_len:>9} | {settled:>10.1} {filling:>10.1} {storm:>10.1} \
         {idle:>10.1}"
    );
}

fn print_type_size<T>(name: &str) {
    println!("{:>6} B on the stack  {name}", size_of::<T>());
}

/// Counts the allocations in rounds where every member updates its metadata, and then in rounds
/// where every member leaves, expires and is replaced. Members change in batches.
fn report_churn_allocations() {
    const MEMBERS: u32 = 1_000;
    let mut bench = BenchNode::with_settled_members(MEMBERS, 0);
    let fresh = [1, 2, 3].map(|number| {
        bench.count_allocations(|bench| {
            split_into_batches(1..MEMBERS).for_each(|batch| {
                bench.receive_alive(batch, number);
                bench.drain_pending_gossip();
            });
        })
    });
    let replaced = [0, 1, 2].map(|round| {
        bench.count_allocations(|bench| {
            split_into_batches(1..MEMBERS).for_each(|batch| {
                let shifted = |round| batch.start + round * MEMBERS..batch.end + round * MEMBERS;
                bench.receive_left(shifted(round));
                bench.drain_pending_gossip();
                bench.now = bench.now.saturating_add(bench.node.config().tombstone_timeout);
                bench.drain_pending_gossip();
                bench.receive_alive(shifted(round + 1), 3);
                bench.drain_pending_gossip();
            });
        })
    });
    assert_eq!(bench.node.members().count() as u32, MEMBERS);
    println!("allocations while every member has an update {fresh:?}, is replaced {replaced:?}");
    assert_eq!((fresh[2], replaced[2]), (0, 0), "previously allocated capacity was not reused");
}

fn split_into_batches(members: Range<u32>) -> impl Iterator<Item = Range<u32>> {
    let end = members.end;
    members.step_by(BATCH_SIZE as usize).map(move |first| first..(first + BATCH_SIZE).min(end))
}

/// A node under test, with a virtual clock, that is fed synthetic gossip.
struct BenchNode {
    node: Node<SocketAddrV4, Growable>,
    now: Instant,
    metadata: Vec<u8>,
    buffer: [u8; DATAGRAM_LEN],
}

impl BenchNode {
    /// Creates a node that knows `members` members and has no updates left to gossip.
    fn with_settled_members(members: u32, metadata_len: usize) -> Self {
        let identity = Identity::new(id(0), address(0));
        let node = Node::new(identity, Config::lan(), Growable::default(), 1, Instant::ZERO)
            .expect("the configuration is valid");
        let metadata = vec![7; metadata_len];
        let mut bench = Self { node, now: Instant::ZERO, metadata, buffer: [0; DATAGRAM_LEN] };
        split_into_batches(1..members).for_each(|batch| {
            bench.receive_alive(batch, 0);
            bench.drain_pending_gossip();
        });
        assert_eq!((bench.node.live_count() as u32, bench.node.stats().suspected), (members, 0));
        bench
    }

    fn receive_alive(&mut self, members: Range<u32>, number: u16) {
        let incarnation = incarnation(number);
        let metadata = std::mem::take(&mut self.metadata);
        self.receive_updates(members, |member| {
            let (address, metadata) = (address(member), &metadata[..]);
            Update::alive(id(member), NodeInfo { metadata, ..NodeInfo::new(incarnation, address) })
        });
        self.metadata = metadata;
    }

    fn receive_left(&mut self, members: Range<u32>) {
        self.receive_updates(members, |member| {
            Update::from_state(id(member), MemberState::new(incarnation(3), Status::Left))
        });
    }

    fn receive_updates<'u>(
        &mut self,
        mut members: Range<u32>,
        update: impl Fn(u32) -> Update<'u, SocketAddrV4>,
    ) {
        let header = header(id(u32::MAX), incarnation(0));
        while !members.is_empty() {
            let mut writer = PacketWriter::new(&mut self.buffer, &header).expect("the header fits");
            while members.start < members.end && writer.write_update(&update(members.start)) {
                members.start += 1;
            }
            let len = writer.finish();
            let result = self.node.handle_datagram(address(1), &mut self.buffer[..len], self.now);
            result.expect("the packet is valid");
            while self.node.poll_event().is_some() {}
        }
    }

    /// Advances the clock until the node has no more updates to gossip.
    fn drain_pending_gossip(&mut self) {
        let mut sent = 1;
        while sent > 0 {
            self.now = self.now.saturating_add(self.node.config().gossip_interval);
            self.node.handle_timeout(self.now);
            let before = self.node.stats().updates_sent;
            while let Some(transmit) = self.node.poll_transmit(self.now, &mut self.buffer) {
                self.ack_if_ping(transmit.to, transmit.len);
            }
            while self.node.poll_event().is_some() {}
            sent = self.node.stats().updates_sent - before;
        }
    }

    /// Acks the packet in the buffer if it is a ping to a live member. Without acks, the node would
    /// consider itself isolated, and report all members as dead after a minute.
    fn ack_if_ping(&mut self, to: SocketAddrV4, len: usize) {
        let packet = Packet::<SocketAddrV4>::parse(&self.buffer[..len]).expect("a valid packet");
        let Some(Message::Ping(ping)) = packet.message else { return };
        let Some(target) = self.node.member(ping.target) else { return };
        if !target.status.is_live() {
            return;
        }
        let header = header(target.id, target.incarnation);
        let ack = Ack { digest_result: DigestComparison::Equal, ..Ack::new(ping.seq) };
        let mut writer = PacketWriter::new(&mut self.buffer, &header).expect("the header fits");
        assert!(writer.write_message(&Message::<SocketAddrV4>::Ack(ack)));
        let len = writer.finish();
        let result = self.node.handle_datagram(to, &mut self.buffer[..len], self.now);
        result.expect("the ack is valid");
    }

    fn count_allocations(&mut self, work: impl FnOnce(&mut Self)) -> u64 {
        let before = ALLOCATOR.allocations();
        work(self);
        ALLOCATOR.allocations() - before
    }
}

/// Returns an incarnation whose epoch is a Unix time, like that of a server.
fn incarnation(number: u16) -> Incarnation {
    Incarnation::new(1_800_000_000, 1, number)
}

fn header(sender: NodeId, incarnation: Incarnation) -> Header {
    Header { label: Label::default(), sender, incarnation, period: 0 }
}

/// Returns a 56-bit ID, like one that is derived from a name.
fn id(member: u32) -> NodeId {
    NodeId::from_random(u64::from(member).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn address(member: u32) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from_bits(0x0a00_0000 | member), 7_946)
}
