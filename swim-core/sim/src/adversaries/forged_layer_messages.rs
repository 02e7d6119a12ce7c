//! Forged frames for the message and state layers. See `swim-core/messages/WIRE.md` for the format.

use crate::scenario::SimAddress;
use swim_protocol::wire::{Header, PacketWriter, ReceiverBinding, Update};
use swim_protocol::{NodeId, NodeInfo};

use super::KnownMember;
use super::packet_forger::PacketForger;

/// Maximum number of frames in one packet.
const MAX_FRAMES: usize = 8;
/// The number of fake members in one packet.
const FAKE_MEMBER_COUNT: usize = 24;
/// The frame kinds of the message layer. Add [`STATE_KIND_OFFSET`] to get the corresponding frame
/// kind of the state layer.
const HAVE: u8 = 40;
const DATA: u8 = 42;
const DIGEST: u8 = 43;
const CONFIRM: u8 = 44;
const RETRY: u8 = 45;
const STATE_KIND_OFFSET: u8 = 8;
const STATE_LOG_KIND: u8 = 3;
/// The record kind that compacts a state log by discarding earlier records.
const START_RECORD: u8 = 5;
const ENTRIES_RECORD: u8 = 4;

/// A log's identifier on the wire: its owner, the owner's generation, and the log kind.
type WireLogId = (NodeId, [u8; 2], u8);

impl PacketForger<'_> {
    /// Builds a packet for `to` with false claims about members, message logs or per-node state.
    /// Half of the packets that contain layer frames spoof another member as the sender.
    pub fn forged_layer_packet(&mut self, local: KnownMember, to: KnownMember) -> Vec<u8> {
        let about = self.sample_known_members(1).first().copied().unwrap_or(to);
        let sender = if self.rng.below(2) == 0 { local } else { about };
        if self.rng.below(4) == 0 {
            let fakes = (0..FAKE_MEMBER_COUNT)
                .map(|_| self.fake_layered_member_update(local.address))
                .collect();
            return self.build_packet(local, None, fakes);
        }
        let mut packet = vec![0; self.max_len];
        let label = ReceiverBinding::new(to.id, to.generation).xor_into_label(self.label);
        let header =
            Header { label, sender: sender.id, incarnation: sender.incarnation, period: 0 };
        let Some(writer) = PacketWriter::new(&mut packet, &header) else { return Vec::new() };
        let mut writer = writer.bind_to_generation(0);
        for _ in 0..=self.rng.below(MAX_FRAMES) {
            let owner = if self.rng.below(4) == 0 { to } else { about };
            if !self.write_forged_frame(owner, &mut writer) {
                break;
            }
        }
        let len = writer.finish();
        packet.truncate(len);
        packet
    }

    /// Builds an update for a fake member that supports the message and state layers. Its address
    /// is either `local_address` or an unused one.
    fn fake_layered_member_update(
        &mut self,
        local_address: SimAddress,
    ) -> Update<'static, SimAddress> {
        let address = if self.rng.below(2) == 0 { local_address } else { self.unused_address() };
        let fake = self.fake_member(address);
        let info = NodeInfo::new(fake.incarnation, fake.generation, address);
        Update::alive(fake.id, NodeInfo { capabilities: 3, ..info })
    }

    /// Writes a frame with a false claim about a member's message log or state log. Returns `false`
    /// if the packet is full.
    fn write_forged_frame(&mut self, owner: KnownMember, writer: &mut PacketWriter<'_>) -> bool {
        let log_kind = self.rng.below(4) as u8;
        let layer = if log_kind == STATE_LOG_KIND { STATE_KIND_OFFSET } else { 0 };
        let log: WireLogId = (owner.id, owner.generation.to_le_bytes(), log_kind);
        let (first, end) = (self.random_log_position(), self.random_log_position());
        let (cookie, number) = (self.random_bytes::<4>(), self.random_bytes::<2>());
        let reply = (number, cookie);
        let part = self.rng.next_u32() >> self.rng.below(32);
        match self.rng.below(5) {
            0 | 1 => {
                let flags = self.rng.below(8) as u8;
                let now = self.member_timestamp_or_random(owner);
                let [last_write, preceding_write] = [(); 2].map(|()| {
                    (self.rng.below(2) == 0).then(|| self.member_timestamp_or_random(owner))
                });
                let is_partial = self.rng.below(2) == 0;
                let hash = self.rng.next_u64() * self.rng.below(2) as u64;
                let extent =
                    (first, end.max(first), now, last_write, is_partial, hash, preceding_write);
                writer.write_frame(HAVE + layer, &(log, flags, reply, extent))
            }
            // Do not forge message data, because it would be delivered to the application and could
            // never be retracted.
            2 if layer == 0 => writer.write_frame(CONFIRM, &(log, end, cookie)),
            2 => {
                let record = self.random_state_record();
                let flags = self.rng.below(2) as u8;
                let now = self.member_timestamp_or_random(owner);
                writer.write_frame(DATA + layer, &(log, flags, first, now, reply, &record[..]))
            }
            3 => {
                let head = (cookie, self.random_bytes::<4>(), part);
                match self.rng.below(3) as u8 {
                    list @ 0 => writer.write_frame(DIGEST + layer, &(head, list)),
                    checksum @ 1 => writer.write_frame(DIGEST + layer, &(head, checksum, 0u32)),
                    sub_buckets => writer.write_frame(
                        DIGEST + layer,
                        &(head, sub_buckets, Vec::from_iter(0..16u32)),
                    ),
                }
            }
            _ => writer.write_frame(RETRY + layer, &reply),
        }
    }

    /// Returns the current timestamp on `member`'s clock or, sometimes, a random one.
    fn member_timestamp_or_random(&mut self, member: KnownMember) -> [u8; 2] {
        let stamp =
            self.timestamps.iter().find(|(id, _)| *id == member.id).map(|(_, stamp)| *stamp);
        let any = self.random_bytes();
        stamp.filter(|_| self.rng.below(4) > 0).unwrap_or(any)
    }

    /// Returns a random log position: usually a plausible one, sometimes one far beyond the end of
    /// the log.
    fn random_log_position(&mut self) -> u64 {
        match self.rng.below(8) {
            0 => 0,
            1 => self.rng.next_u64() >> 9,
            2 => 64 << 20,
            _ => self.rng.below(1_500) as u64,
        }
    }

    /// Returns a random state record, which either sets a state entry or compacts the state log.
    fn random_state_record(&mut self) -> Vec<u8> {
        let (kind, content) = match self.rng.below(2) {
            0 => (START_RECORD, vec![self.rng.below(128) as u8]),
            _ => (
                ENTRIES_RECORD,
                [&b"\x05key-"[..], &[b'0' + self.rng.below(8) as u8], b"\x01\x01x"].concat(),
            ),
        };
        [&[kind, 0, 0, content.len() as u8][..], &content].concat()
    }

    fn random_bytes<const LEN: usize>(&mut self) -> [u8; LEN] {
        core::array::from_fn(|_| self.rng.next_u32() as u8)
    }
}
