//! Formats a packet as text, with the names that `WIRE.md` uses for frames and fields.

use core::fmt::{self, Display, Formatter};

use crate::address::Address;
use crate::member::Status;
use crate::tags::Tags;
use crate::wire::{
    DigestComparison, Frame, Header, Introduction, KnownTargetState, MIN_LAYER_KIND, Message,
    ReceiverBindingScope, SyncRangeEntry, Update, kind,
};

use super::Packet;

impl<A: Address> Display for Packet<'_, A> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Header { label, sender, incarnation, period } = self.header;
        write!(f, "from={sender} incarnation={incarnation} period={period} label={:08x}", label.0)?;
        match self.body.and_then(|body| body.bound_to) {
            Some(ReceiverBindingScope::Member) => f.write_str(" (bound to a member)")?,
            Some(ReceiverBindingScope::Generation) => f.write_str(" (bound to a process)")?,
            None => {}
        }
        if let Some(key_id) = self.key_id {
            write!(f, " key={key_id}")?;
        }
        if self.body.is_none() {
            return f.write_str("\n  (encrypted)");
        }
        for frame in self.frames() {
            f.write_str("\n  ")?;
            write_frame::<A>(f, frame)?;
        }
        Ok(())
    }
}

fn write_frame<A: Address>(f: &mut Formatter<'_>, frame: Frame<'_>) -> fmt::Result {
    if let Ok(Some(message)) = Message::<A>::read(frame) {
        return write_message(f, message);
    }
    if let Ok(Some(update)) = Update::<A>::read(frame) {
        return write_update(f, update);
    }
    if let Ok(Some(entry)) = SyncRangeEntry::read(frame) {
        return write_sync_entry(f, entry);
    }
    match frame.kind {
        kind::PADDING => write!(f, "Padding len={}", frame.body.len()),
        kind::KEY_HINT => f.write_str("KeyHint"),
        kind @ MIN_LAYER_KIND.. => write!(f, "Layer kind={kind} body={}", Hex(frame.body)),
        kind => write!(f, "Unknown kind={kind} body={}", Hex(frame.body)),
    }
}

fn write_message<A: Address>(f: &mut Formatter<'_>, message: Message<A>) -> fmt::Result {
    match message {
        Message::Ping(it) => {
            write!(f, "Ping seq={:08x} target={}", it.seq, it.target)?;
            write_known_state(f, it.known_state)?;
            let Some(digest) = it.digest else { return Ok(()) };
            write!(f, " members={} fingerprint={:08x}", digest.members, digest.fingerprint)
        }
        Message::Ack(it) => {
            write!(f, "Ack seq={:08x}", it.seq)?;
            if it.introduction == Introduction::UnknownSender {
                f.write_str(" (asks for the receiver's record)")?;
            }
            match it.digest_result {
                DigestComparison::NotCompared => Ok(()),
                DigestComparison::Equal => f.write_str(" digest=equal"),
                DigestComparison::Differs { digest, .. } => {
                    write!(f, " digest=differs members={}", digest.members)
                }
            }
        }
        Message::PingRequest(it) => {
            write!(f, "PingRequest seq={:08x} target={}", it.seq, it.target)?;
            write!(f, " address={:?} nack_after_ms={}", it.address, it.nack_after_ms)?;
            write_known_state(f, it.known_state)
        }
        Message::Nack(it) => write!(f, "Nack seq={:08x} reason={:?}", it.seq, it.reason),
        Message::MonitorPing(it) => {
            write!(f, "MonitorPing seq={:08x} target={}", it.seq, it.target)
        }
        Message::Join(it) => write!(f, "Join seq={:08x} nonce={:08x}", it.seq, it.nonce),
        Message::Welcome(it) => {
            write!(f, "Welcome seq={:08x} members={} table={:?}", it.seq, it.members, it.table)
        }
        Message::JoinReject(it) => {
            write!(f, "JoinReject seq={:08x} reason={:?}", it.seq, it.reason)
        }
        Message::JoinRequired(_) => f.write_str("JoinRequired"),
        Message::Challenge(it) => {
            write!(f, "Challenge seq={:08x} nonce={:08x}", it.join.seq, it.join.nonce)?;
            let Some(holder) = it.holder else { return Ok(()) };
            write!(f, " holder={:?} incarnation={}", holder.address, holder.incarnation)
        }
        Message::ChallengeResponse(it) => write!(f, "ChallengeResponse seq={:08x}", it.seq),
        Message::ObservedAddress(it) => {
            write!(f, "ObservedAddress seq={:08x} address={:?}", it.join.seq, it.address)
        }
        Message::IdQuery(it) => write!(f, "IdQuery seq={:08x}", it.seq),
        Message::IdStatus(it) => {
            write!(f, "IdStatus seq={:08x}", it.seq)?;
            write_known_state(f, it.state)
        }
        // The braces copy a field out of a packed struct.
        Message::Pull(it) => {
            write!(f, "Pull seq={:08x} from={:016x} last={:016x}", it.seq, { it.from }, { it.last })
        }
        Message::Page(it) => write!(f, "Page seq={:08x} next={:016x}", it.seq, { it.next }),
        Message::Sync(it) => write!(f, "Sync seq={:08x} step={}", it.seq, it.step),
        Message::SyncReply(it) => {
            write!(f, "SyncReply seq={:08x} step={} members={}", it.seq, it.step, it.members)
        }
        Message::Cookie(it) => write!(f, "Cookie seq={:08x} cookie={:08x}", it.seq, it.cookie),
        Message::Busy(it) => write!(f, "Busy seq={:08x}", it.seq),
    }
}

fn write_known_state(f: &mut Formatter<'_>, state: Option<KnownTargetState>) -> fmt::Result {
    let Some(KnownTargetState { incarnation, status }) = state else { return Ok(()) };
    write!(f, " status={status} incarnation={incarnation}")
}

fn write_update<A: Address>(f: &mut Formatter<'_>, update: Update<'_, A>) -> fmt::Result {
    let Update { id, state, info, asleep } = update;
    let name = match state.status {
        Status::Alive if asleep.is_zero() => "Alive",
        Status::Alive => "Asleep",
        Status::Suspect if state.accusers.has_host_response() => "Paused",
        Status::Suspect => "Suspect",
        Status::Dead => "Dead",
        Status::Left => "Left",
    };
    write!(f, "{name} id={id} incarnation={}", state.incarnation)?;
    if state.accusers.count() > 0 {
        write!(f, " accusers={}", state.accusers.count())?;
    }
    if !asleep.is_zero() {
        write!(f, " remaining={:?}", core::time::Duration::from(asleep))?;
    }
    let Some(info) = info else { return Ok(()) };
    write!(f, " address={:?} capabilities={:02x}", info.address, info.capabilities)?;
    // Names and tags are foreign text, so `Debug` escapes their control characters.
    match Tags::decode(info.metadata) {
        Some(tags) => {
            write!(f, " name={:?}", tags.name())?;
            tags.iter().try_for_each(|(key, value)| write!(f, " {key:?}={value:?}"))
        }
        None if info.metadata.is_empty() => Ok(()),
        None => write!(f, " metadata={}", Hex(info.metadata)),
    }
}

fn write_sync_entry(f: &mut Formatter<'_>, entry: SyncRangeEntry<'_>) -> fmt::Result {
    let (name, range, values) = match entry {
        SyncRangeEntry::Fingerprints(range, values) => ("Fingerprints", range, values),
        SyncRangeEntry::Hashes(range, values) => ("Hashes", range, values),
        SyncRangeEntry::Wanted(range, values) => ("Wanted", range, values),
        SyncRangeEntry::Differing(parts) => {
            let range = parts.parent_range().number();
            return write!(f, "Differing range={range} parts={:b}", parts.bitmap());
        }
    };
    write!(f, "{name} range={}", range.number())?;
    values.iter().try_for_each(|value| write!(f, " {value:08x}"))
}

struct Hex<'a>(&'a [u8]);

impl Display for Hex<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
