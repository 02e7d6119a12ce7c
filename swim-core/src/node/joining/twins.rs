//! Twins: two running processes with one ID and one address, such as boards with the same firmware
//! image, or a cloned machine.
//!
//! No query can be aimed at a twin, and its record looks like that of this process's predecessor.
//! Both processes therefore supersede each other, and only that tells them apart, because a
//! predecessor does not respond. Old records can arrive late or be replayed, so a response must
//! prove that it is one: its incarnation number *echoes* the incarnation that it supersedes, which
//! has a random generation. The first process to get several echoes gives way.
//!
//! Rule in `PROTOCOL.md`: **Twins**.

use crate::member::{Incarnation, mix};
use crate::time::{CompactDuration, Instant};

/// The bits of an incarnation number that hold the echo. The others count changes of the record.
const ECHO_MASK: u16 = 0xfff0;

/// This many echoes prove a twin. Old records have them by chance in one case of 16 million.
const ECHOES_OF_PROOF: u8 = 2;

/// A process gives way at this echo, by which time its twin has the proof too.
const ECHOES_TO_GIVE_WAY: u8 = ECHOES_OF_PROOF + 1;

/// An established member waits for this many more echoes, so that a newcomer gives way first.
const MORE_ECHOES_FOR_MEMBER: u8 = 1;

/// An exchange is forgotten after this many silence timeouts without a round. Switches and ARP
/// caches can send all packets to one of the twins for minutes.
const TIMEOUTS_TO_FORGET: u32 = 30;

/// The rounds in which other processes at this node's address have superseded it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TwinCheck {
    /// The generation of the last such process, and when this node learned of its record.
    last_round: Option<(u16, Instant)>,
    echoes: u8,
    /// Whether this process was a member already in the first round.
    was_member: bool,
    /// Whether a twin has been proven since the last report.
    is_unreported: bool,
}

/// A live record of another process that supersedes this node's own.
#[derive(Clone, Copy)]
pub(super) struct Round {
    pub rival: Incarnation,
    /// Whether the record has this node's address. A suspicion has no address.
    pub has_own_address: bool,
    pub own: Incarnation,
    pub is_member: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TwinVerdict {
    /// Take the next incarnation after this one.
    Supersede(Incarnation),
    GiveWay,
}

impl TwinCheck {
    pub(super) const NEW: Self =
        Self { last_round: None, echoes: 0, was_member: false, is_unreported: false };

    /// Counts a round, and returns how to respond. `timeout` is the node's silence timeout.
    pub(super) fn step(
        &mut self,
        Round { rival, has_own_address, own, is_member }: Round,
        timeout: CompactDuration,
        now: Instant,
    ) -> TwinVerdict {
        let is_same_rival = self.last_round.is_some_and(|(it, _)| it == rival.generation());
        if !has_own_address && !is_same_rival {
            return TwinVerdict::Supersede(rival);
        }
        let memory =
            if is_same_rival { timeout.saturating_mul(TIMEOUTS_TO_FORGET) } else { timeout };
        let is_first = self.is_quiet_for(memory, now);
        self.last_round = Some((rival.generation(), now));
        // A restart needs only one round, and keeps a short incarnation number.
        if is_first {
            (self.echoes, self.was_member) = (0, is_member);
            return TwinVerdict::Supersede(rival);
        }
        if rival.number() & ECHO_MASK == echo_of(own) {
            self.echoes = self.echoes.saturating_add(1);
            self.is_unreported |= self.echoes >= ECHOES_OF_PROOF;
        }
        let head_start = if self.was_member { MORE_ECHOES_FOR_MEMBER } else { 0 };
        if self.echoes >= ECHOES_TO_GIVE_WAY.saturating_add(head_start) {
            *self = Self::NEW;
            return TwinVerdict::GiveWay;
        }
        let epoch = rival.epoch().saturating_add(1);
        TwinVerdict::Supersede(Incarnation::new(epoch, own.generation(), echo_of(rival)))
    }

    /// Returns once that a proven twin has stopped responding, so that this process keeps the ID.
    pub(super) fn take_victory(&mut self, timeout: CompactDuration, now: Instant) -> bool {
        self.is_quiet_for(timeout, now) && core::mem::take(&mut self.is_unreported)
    }

    fn is_quiet_for(&self, span: CompactDuration, now: Instant) -> bool {
        self.last_round.is_none_or(|(_, at)| now.compact_since(at) >= span)
    }
}

/// Returns the bits of the number with which a twin supersedes `incarnation`.
const fn echo_of(incarnation: Incarnation) -> u16 {
    mix(incarnation.to_bits() >> u16::BITS) as u16 & ECHO_MASK
}
