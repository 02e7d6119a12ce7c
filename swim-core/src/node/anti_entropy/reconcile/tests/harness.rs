//! Two tables that exchange reconciliation packets.

use core::cmp::Ordering;
use core::net::{Ipv4Addr, SocketAddrV4};
use std::collections::BTreeSet;

use crate::address::Address;
use crate::config::Label;
use crate::member::{Accuser, Incarnation, NodeId, Status, mix};
use crate::merge::{Accusers, MemberState, NodeInfo, StateMergeAction};
use crate::node::anti_entropy::reconcile::{MAX_ROWS_VISITED, ReplyBuilder};
use crate::node::anti_entropy::sync_schedule::{MAX_ATTEMPTS, MAX_STEPS};
use crate::rng::Rng;
use crate::storage::Storage;
use crate::table::{MemberTable, Row};
use crate::time::Instant;
use crate::wire::{Header, Message, Packet, PacketWriter, Sync, SyncReply, Update};

pub type Ip = SocketAddrV4;

const NOW: Instant = Instant::from_secs(1);

/// A cookie of the maximum encoded length.
const COOKIE: u32 = 0x1234_5678;

/// The initial state of one member in one table.
#[derive(Clone, Debug)]
pub struct Record {
    pub id: NodeId,
    pub incarnation: u32,
    pub generation: u16,
    pub status: Status,
    pub metadata: Vec<u8>,
    /// Whether the member's `NodeInfo` is known, rather than only a tombstone.
    pub introduced: bool,
}

impl Record {
    pub fn new(id: NodeId) -> Self {
        let generation = mix(id.number()) as u16;
        let status = Status::Alive;
        let metadata = Vec::new();
        Self { id, incarnation: 0, generation, status, metadata, introduced: true }
    }

    fn full_incarnation(&self) -> Incarnation {
        Incarnation::new(self.incarnation, self.generation, 0)
    }

    pub fn info(&self) -> NodeInfo<'_, Ip> {
        NodeInfo {
            metadata: &self.metadata,
            ..NodeInfo::new(self.full_incarnation(), address_of(self.id))
        }
    }
}

fn address_of(id: NodeId) -> Ip {
    SocketAddrV4::new(Ipv4Addr::from(mix(id.number()) as u32), 7_946)
}

/// `count` distinct random 56-bit IDs.
pub fn random_ids(count: usize, rng: &mut Rng) -> Vec<NodeId> {
    let mut ids = BTreeSet::new();
    while ids.len() < count {
        ids.insert(NodeId::from_random(rng.next_u64()));
    }
    let mut ids: Vec<_> = ids.into_iter().collect();
    shuffle(&mut ids, rng);
    ids
}

pub fn shuffle<T>(items: &mut [T], rng: &mut Rng) {
    for index in (1..items.len()).rev() {
        items.swap(index, rng.below(index + 1));
    }
}

/// The ID with this sort key: the inverse of `mix`.
pub fn id_of_sort_key(key: u64) -> NodeId {
    let mut z = key;
    z ^= (z >> 31) ^ (z >> 62);
    z = z.wrapping_mul(0x3196_42b2_d24d_8ec3);
    z ^= (z >> 27) ^ (z >> 54);
    z = z.wrapping_mul(0x96de_1b17_3f11_9089);
    z ^= (z >> 30) ^ (z >> 60);
    NodeId::new(z.wrapping_sub(0x9e37_79b9_7f4a_7c15))
}

#[test]
fn id_of_sort_key_is_the_inverse_of_sort_key() {
    for key in [0, 1, 77, u64::MAX, 0x8000_0000_0000_0000] {
        assert_eq!(id_of_sort_key(key).sort_key(), key);
    }
}

/// One of the two tables.
pub struct Side<S: Storage> {
    pub table: MemberTable<Ip, S>,
    reply: ReplyBuilder<S>,
    /// Maximum length of its datagrams, in both directions.
    pub max_len: usize,
    /// The largest number of rows visited for one packet.
    pub max_rows_visited: usize,
}

impl<S: Storage> ReplyBuilder<S> {
    pub fn rows_visited(&self) -> usize {
        MAX_ROWS_VISITED - self.scan_budget
    }
}

impl<S: Storage> Side<S> {
    pub fn new(storage: S, local: &Record, max_len: usize) -> Self {
        let reply = ReplyBuilder::new(&storage);
        let table = MemberTable::new(storage, local.id, &local.info(), NOW);
        Self { table, reply, max_len, max_rows_visited: 0 }
    }

    /// Adds `record` to the table.
    pub fn know(&mut self, record: &Record) {
        if record.id == self.table.local_row().id {
            return;
        }
        if record.introduced {
            self.apply(&Update::alive(record.id, record.info()));
        }
        if record.status != Status::Alive {
            let state = MemberState::new(record.full_incarnation(), record.status);
            self.apply(&Update::from_state(record.id, state));
        }
        while self.table.poll_member_event().is_some() {}
    }

    fn apply(&mut self, update: &Update<'_, Ip>) {
        self.table.apply_update(self.table.find_row_index(update.id), update, NOW);
    }

    /// Declares all suspects dead, as if none refuted.
    pub fn declare_suspects_dead(&mut self) {
        let suspect = |row: &Row<'_, Ip>| row.status() == Status::Suspect;
        let suspects = self.table.iter().filter(suspect).map(|row| (row.id, row.state()));
        for (id, state) in suspects.collect::<Vec<_>>() {
            self.apply(&Update::from_state(id, MemberState { status: Status::Dead, ..state }));
        }
    }

    pub fn header(&self) -> Header {
        let local = self.table.local_row();
        let sender = local.id;
        let incarnation = local.incarnation;
        Header { label: Label::default(), sender, incarnation, period: 0 }
    }

    fn write(&mut self, message: Message<Ip>, seq: u32, max_len: usize) -> Vec<u8> {
        let mut buffer = vec![0; max_len];
        let mut writer = PacketWriter::new(&mut buffer, &self.header()).expect("capacity");
        assert!(writer.write_message(&message));
        self.reply.write(seq, &self.table, &mut writer).expect("a reply of this reconciliation");
        self.max_rows_visited = self.max_rows_visited.max(self.reply.rows_visited());
        let len = writer.finish();
        buffer.truncate(len);
        buffer
    }

    /// Processes a packet as a node does: first its updates, then its entries.
    fn receive(&mut self, seq: u32, packet: &Packet<'_, Ip>) {
        for update in packet.updates() {
            self.take(update, packet.header.sender);
        }
        self.reply.handle_packet(seq, &self.table, packet);
        self.max_rows_visited = self.max_rows_visited.max(self.reply.rows_visited());
        while self.table.poll_member_event().is_some() {}
    }

    fn take(&mut self, mut update: Update<'_, Ip>, sender: NodeId) {
        let local = self.table.local_row();
        if update.id == local.id {
            if local.compute_merge(&update).state != StateMergeAction::Keep {
                let next = update.state.incarnation.next();
                self.table.set_local_incarnation(next, Status::Alive, NOW);
            }
            return;
        }
        let received = update.state.status;
        if !received.is_live() {
            let Some(row) = self.table.find_row(update.id) else { return };
            if received == Status::Dead && row.status().is_live() {
                let accusers = Accusers::single(Accuser::from(sender));
                update.state = MemberState { status: Status::Suspect, accusers, ..update.state };
            }
        }
        self.apply(&update);
    }

    /// Returns `true` if this row fits in a datagram.
    fn can_send(&self, id: NodeId, message: Message<Ip>, max_len: usize) -> bool {
        let row = self.table.find_row(id).expect("its row");
        let Some(update) = row.as_alive_update() else { return false };
        let mut buffer = vec![0; max_len];
        let mut writer = PacketWriter::new(&mut buffer, &self.header()).expect("capacity");
        writer.write_message(&message) && writer.write_update(&update)
    }
}

/// The packets sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub bytes: usize,
    pub packets: usize,
    pub sessions: usize,
}

/// How a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// The last reply was empty.
    Finished,
    /// After the maximum number of steps.
    Stopped,
    /// No response after the maximum number of attempts.
    Lost,
}

/// Two tables. `near` starts the sessions.
pub struct Pair<S: Storage, T: Storage> {
    pub near: Side<S>,
    pub far: Side<T>,
    pub traffic: Traffic,
}

impl<S: Storage, T: Storage> Pair<S, T> {
    pub fn new(near: Side<S>, far: Side<T>) -> Self {
        Self { near, far, traffic: Traffic::default() }
    }

    pub fn is_equal(&self) -> bool {
        self.near.table.live_members_digest() == self.far.table.live_members_digest()
    }

    /// Runs one session. Lost packets are retransmitted as often as a real node would retransmit
    /// them.
    pub fn session(&mut self, seq: u32, mut lost: impl FnMut() -> bool) -> SessionEnd {
        self.traffic.sessions += 1;
        self.near.reply.start_reconciliation(seq);
        let mut step = 0;
        let mut tries = 0;
        while tries < MAX_ATTEMPTS {
            tries += 1;
            if !self.step(seq, step, &mut lost) {
                continue;
            }
            if self.near.reply.is_empty() {
                return SessionEnd::Finished;
            }
            if step + 1 >= MAX_STEPS {
                return SessionEnd::Stopped;
            }
            step += 2;
            tries = 0;
        }
        SessionEnd::Lost
    }

    /// Sends a request and its response. Returns `true` if both arrived.
    fn step(&mut self, seq: u32, step: u8, lost: &mut impl FnMut() -> bool) -> bool {
        let request = self.near.write(self.sync(seq, step), seq, self.near.max_len);
        if !self.is_delivered(&request, self.near.max_len, lost) {
            return false;
        }
        self.far.receive(seq, &Packet::parse(&request).expect("a packet"));
        let max_len = self.max_response_len();
        let response = self.far.write(self.reply(seq, step + 1), seq, max_len);
        if !self.is_delivered(&response, max_len, lost) {
            return false;
        }
        self.near.receive(seq, &Packet::parse(&response).expect("a packet"));
        true
    }

    fn is_delivered(
        &mut self,
        bytes: &[u8],
        max_len: usize,
        lost: &mut impl FnMut() -> bool,
    ) -> bool {
        assert!(bytes.len() <= max_len);
        self.traffic.packets += 1;
        self.traffic.bytes += bytes.len();
        !lost()
    }

    fn max_response_len(&self) -> usize {
        self.near.max_len.min(self.far.max_len)
    }

    fn sync(&self, seq: u32, step: u8) -> Message<Ip> {
        let max_len = self.near.max_len as u16;
        Message::Sync(Sync { seq, cookie: COOKIE, step, max_len })
    }

    fn reply(&self, seq: u32, step: u8) -> Message<Ip> {
        let members = self.far.table.live_members_digest().count as u32;
        let max_len = self.far.max_len as u16;
        Message::SyncReply(SyncReply { seq, step, members, max_len })
    }

    /// Returns the members whose state differs and can be repaired by packets between the two
    /// tables. A difference cannot be repaired if:
    ///
    /// - the newer row is incomplete, or longer than any datagram: another member has to send it;
    /// - one side knows of a death that the other treats as a suspicion: the member itself or the
    ///   timeout decides.
    pub fn unresolved(&self) -> Vec<NodeId> {
        let ids = self.near.table.iter().map(|row| row.id);
        let ids: BTreeSet<_> = ids.chain(self.far.table.iter().map(|row| row.id)).collect();
        ids.into_iter().filter(|&id| self.is_unresolved(id)).collect()
    }

    fn is_unresolved(&self, id: NodeId) -> bool {
        let near = self.near.table.find_row(id);
        let far = self.far.table.find_row(id);
        let near_live = near.filter(|row| row.is_live());
        let far_live = far.filter(|row| row.is_live());
        let near_sends = || self.near.can_send(id, self.sync(0, 0), self.near.max_len);
        let far_sends = || self.far.can_send(id, self.reply(0, 0), self.max_response_len());
        match (near_live, far_live) {
            (None, None) => false,
            (Some(near), Some(far)) if near.hash() == far.hash() => false,
            (Some(near), Some(far)) => {
                match near.node_info_unchecked().cmp_precedence(&far.node_info_unchecked()) {
                    Ordering::Greater => near_sends(),
                    _ => far_sends(),
                }
            }
            (Some(near), None) => near_sends() && far.is_none_or(|far| !is_disputed(near, far)),
            (None, Some(far)) => far_sends() && near.is_none_or(|near| !is_disputed(far, near)),
        }
    }

    /// The total length of the updates that must be transferred, without headers.
    pub fn ideal_bytes(&self) -> usize {
        let unresolved = self.unresolved();
        let len = |update: Option<Update<'_, Ip>>| update.map_or(0, |update| encoded_len(&update));
        let lens = unresolved.into_iter().map(|id| {
            let near = self.near.table.find_row(id);
            let far = self.far.table.find_row(id);
            len(near.and_then(|row| row.gossip_update()))
                .max(len(far.and_then(|row| row.gossip_update())))
        });
        lens.sum()
    }
}

/// Returns `true` if `live` is the suspicion caused by the reported death.
fn is_disputed(live: Row<'_, Ip>, dead: Row<'_, Ip>) -> bool {
    let ended = dead.status() == Status::Dead && live.status() == Status::Suspect;
    ended && live.node_info_unchecked().incarnation <= dead.state().incarnation
}

pub fn encoded_len<A: Address>(update: &Update<'_, A>) -> usize {
    let mut buffer = [0; 2_000];
    let header = Header {
        label: Label::default(),
        sender: NodeId::new(0),
        incarnation: Incarnation::new(0, 0, 0),
        period: 0,
    };
    let mut writer = PacketWriter::new(&mut buffer, &header).expect("capacity");
    let before = writer.remaining();
    assert!(writer.write_update(update));
    before - writer.remaining()
}
