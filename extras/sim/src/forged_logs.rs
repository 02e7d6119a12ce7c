//! Forged frames for the message and state layers. See `extras/messages/WIRE.md` for the format.

use swim_protocol::wire::{Header, PacketWriter, ReceiverBinding, Update};
use swim_protocol::{NodeId, NodeInfo};
use swim_sim::{InsiderAttack, KnownMember, PacketForger, SimAddress};

/// Attacks the message and state layers. Announces fake members that use these layers, and forges
/// claims about the logs of all members: their lengths, positions, start offsets and ages, and the
/// replicated state that they contain.
pub const FORGE_LOGS: InsiderAttack = InsiderAttack::Custom(forged_layer_packet);

/// Maximum number of frames in one packet.
const MAX_FRAMES: usize = 8;
/// The number of fake members in one packet.
const FAKE_MEMBER_COUNT: usize = 24;
/// The resolution of log timestamps, in microseconds.
const TIMESTAMP_UNIT_MICROS: u64 = 10_000;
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

/// Builds a packet for `to` with false claims about members, message logs or per-node state.
/// Half of the packets that contain layer frames spoof another member as the sender.
fn forged_layer_packet(
    forger: &mut PacketForger<'_>,
    local: KnownMember,
    to: KnownMember,
) -> Vec<u8> {
    let about = forger.sample_known_members(1).first().copied().unwrap_or(to);
    let sender = if forger.rng.below(2) == 0 { local } else { about };
    if forger.rng.below(4) == 0 {
        let fakes = (0..FAKE_MEMBER_COUNT)
            .map(|_| fake_layered_member_update(forger, local.address))
            .collect();
        return forger.build_packet(local, None, fakes);
    }
    let mut packet = vec![0; forger.max_len];
    let label =
        ReceiverBinding::new(to.id, to.incarnation.generation()).xor_into_label(forger.label);
    let header = Header { label, sender: sender.id, incarnation: sender.incarnation, period: 0 };
    let Some(writer) = PacketWriter::new(&mut packet, &header) else { return Vec::new() };
    let mut writer = writer.bind_to_generation(0);
    for _ in 0..=forger.rng.below(MAX_FRAMES) {
        let owner = if forger.rng.below(4) == 0 { to } else { about };
        if !write_forged_frame(forger, owner, &mut writer) {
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
    forger: &mut PacketForger<'_>,
    local_address: SimAddress,
) -> Update<'static, SimAddress> {
    let address = if forger.rng.below(2) == 0 { local_address } else { forger.unused_address() };
    let fake = forger.fake_member(address);
    let info = NodeInfo::new(fake.incarnation, address);
    Update::alive(fake.id, NodeInfo { capabilities: 3, ..info })
}

/// Writes a frame with a false claim about a member's message log or state log. Returns `false`
/// if the packet is full.
fn write_forged_frame(
    forger: &mut PacketForger<'_>,
    owner: KnownMember,
    writer: &mut PacketWriter<'_>,
) -> bool {
    let log_kind = forger.rng.below(4) as u8;
    let layer = if log_kind == STATE_LOG_KIND { STATE_KIND_OFFSET } else { 0 };
    let log: WireLogId = (owner.id, owner.incarnation.generation().to_le_bytes(), log_kind);
    let (first, end) = (random_log_position(forger), random_log_position(forger));
    let (cookie, number) = (random_bytes::<4>(forger), random_bytes::<2>(forger));
    let reply = (number, cookie);
    let part = forger.rng.next_u32() >> forger.rng.below(32);
    match forger.rng.below(5) {
        0 | 1 => {
            let flags = forger.rng.below(8) as u8;
            let now = member_timestamp_or_random(forger, owner);
            let [last_write, preceding_write] = [(); 2].map(|()| {
                (forger.rng.below(2) == 0).then(|| member_timestamp_or_random(forger, owner))
            });
            let is_partial = forger.rng.below(2) == 0;
            let hash = forger.rng.next_u64() * forger.rng.below(2) as u64;
            let extent =
                (first, end.max(first), now, last_write, is_partial, hash, preceding_write);
            writer.write_frame(HAVE + layer, &(log, flags, reply, extent))
        }
        // Do not forge message data, because it would be delivered to the application and could
        // never be retracted.
        2 if layer == 0 => writer.write_frame(CONFIRM, &(log, end, cookie)),
        2 => {
            let record = random_state_record(forger);
            let flags = forger.rng.below(2) as u8;
            let now = member_timestamp_or_random(forger, owner);
            writer.write_frame(DATA + layer, &(log, flags, first, now, reply, &record[..]))
        }
        3 => {
            let head = (cookie, random_bytes::<4>(forger), part);
            match forger.rng.below(3) as u8 {
                list @ 0 => writer.write_frame(DIGEST + layer, &(head, list)),
                checksum @ 1 => writer.write_frame(DIGEST + layer, &(head, checksum, 0u32)),
                sub_buckets => writer
                    .write_frame(DIGEST + layer, &(head, sub_buckets, Vec::from_iter(0..16u32))),
            }
        }
        _ => writer.write_frame(RETRY + layer, &reply),
    }
}

/// Returns the current timestamp on `member`'s clock or, sometimes, a random one.
fn member_timestamp_or_random(forger: &mut PacketForger<'_>, member: KnownMember) -> [u8; 2] {
    let clock = forger.local_times.iter().find(|(id, _)| *id == member.id);
    let stamp =
        clock.map(|(_, at)| ((at.as_micros() / TIMESTAMP_UNIT_MICROS) as u16).to_le_bytes());
    let any = random_bytes(forger);
    stamp.filter(|_| forger.rng.below(4) > 0).unwrap_or(any)
}

/// Returns a random log position: usually a plausible one, sometimes one far beyond the end of
/// the log.
fn random_log_position(forger: &mut PacketForger<'_>) -> u64 {
    match forger.rng.below(8) {
        0 => 0,
        1 => forger.rng.next_u64() >> 9,
        2 => 64 << 20,
        _ => forger.rng.below(1_500) as u64,
    }
}

/// Returns a random state record, which either sets a state entry or compacts the state log.
fn random_state_record(forger: &mut PacketForger<'_>) -> Vec<u8> {
    let (kind, content) = match forger.rng.below(2) {
        0 => (START_RECORD, vec![forger.rng.below(128) as u8]),
        _ => (
            ENTRIES_RECORD,
            [&b"\x05key-"[..], &[b'0' + forger.rng.below(8) as u8], b"\x01\x01x"].concat(),
        ),
    };
    [&[kind, 0, 0, content.len() as u8][..], &content].concat()
}

fn random_bytes<const LEN: usize>(forger: &mut PacketForger<'_>) -> [u8; LEN] {
    core::array::from_fn(|_| forger.rng.next_u32() as u8)
}
