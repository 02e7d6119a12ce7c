//! The state machine of a process's claim to its ID. It sends nothing: [`IdClaim::step`] returns a
//! [`Verdict`], and `id_conflict.rs` carries it out.
//!
//! ```text
//!           a rival is listed             the rival responds
//! Held ----------------------> Checking ----------------------> Lost
//!   ^      nack, or no result     |                              |
//!   +-----------------------------+------------------------------+
//!                                    the holder has died or left
//! ```
//!
//! Silence decides nothing. A process loses its ID only to one that has responded. It takes the
//! ID only after a response from a third node, or when the holder reports its own leave.
//!
//! Rule in `PROTOCOL.md`: **ID check**.

use crate::member::{Incarnation, Status};
use crate::time::{CompactDuration, Instant};
use crate::wire::{Holder, KnownTargetState};

/// How often a check asks the rival in each `probe_timeout`.
const QUERIES_PER_TIMEOUT: u32 = 4;
/// The relay nacks after the time for this many queries, so that a few lost packets do not matter.
const QUERIES_BEFORE_NACK: u32 = 6;
/// With a key, a nack counts only after the time for this many queries. An ICMP error makes the
/// relay nack at once, and is the only evidence that an outsider can forge.
const QUERIES_BEFORE_RESULT: u32 = 2;
/// A check ends without a result this many times `probe_timeout` after the latest possible nack.
const TIMEOUTS_AFTER_NACK: u32 = 4;
/// If members do not know the holder, it counts as gone once it has been unconfirmed for this many
/// times the silence timeout. By then, a member that knew it would have reported a crash.
const UNKNOWN_HOLDER_FACTOR: u32 = 6;
/// The holder counts as unreachable after twice that time, so that any response could have returned
/// the ID before the application gives up.
const UNREACHABLE_HOLDER_FACTOR: u32 = 2 * UNKNOWN_HOLDER_FACTOR;

/// The process that has won this node's ID. See [`id_holder`](crate::unstable::NodeExt::id_holder).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub struct IdHolder<A> {
    /// The holder's address at the time of the conflict.
    pub address: A,
    /// When this node lost the ID.
    pub lost_at: Instant,
    /// When the holder last responded, or another member last considered it alive.
    pub confirmed_at: Instant,
    /// Whether this node has asked in vain about the holder for twelve times as long as it takes to
    /// notice [an isolation](crate::Node::is_isolated): 2 minutes on a LAN. It keeps asking, but
    /// cannot tell a crash from a partition, so the application should restart it or call
    /// [`rejoin`](crate::Node::rejoin).
    pub is_unreachable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdClaim<A> {
    /// This process has the ID, and checks no rival.
    Held {
        /// The last rival that was found to be gone. Members list that rival until they admit
        /// this process, so it is not checked again.
        superseded: Option<Incarnation>,
    },
    Checking(RivalCheck<A>),
    Lost(IdWait<A>),
}

/// A check of whether a rival is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RivalCheck<A> {
    rival: Holder<A>,
    /// Time is counted in queries, so that a pause or a sleep does not end the check.
    queries_sent: u32,
    is_nacked: bool,
    next_at: Instant,
}

/// The rounds of queries in which a process that has lost its ID waits for the holder to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdWait<A> {
    holder: IdHolder<A>,
    /// The holder's latest known incarnation.
    incarnation: Incarnation,
    /// The length of the rounds since the holder was confirmed. A stall of this node adds nothing.
    asked_for: CompactDuration,
    /// Whether a response in this round has listed the holder.
    is_informed: bool,
    /// Whether the last round was uninformed.
    is_searching: bool,
    /// Whether the holder has this process's address.
    is_twin: bool,
    next_at: Instant,
}

/// What the machine knows about its process and its settings.
#[derive(Clone, Copy)]
pub(super) struct Claimant {
    pub now: Instant,
    pub incarnation: Incarnation,
    pub is_encrypted: bool,
    pub probe_interval: CompactDuration,
    pub probe_timeout: CompactDuration,
    /// The longest wait of a relay that has backed off.
    pub latest_nack: CompactDuration,
    pub silence_timeout: CompactDuration,
}

/// An input of [`IdClaim::step`]. "The member" is the one that has listed the rival, and relays a
/// ping to it. The caller passes on only responses to the latest sequence number.
#[derive(Clone, Copy, Debug)]
pub(super) enum ClaimInput<A> {
    /// A member lists another process under this ID.
    Listed(Holder<A>),
    /// A process at this one's own address is running, and keeps the ID.
    Twin(Holder<A>),
    /// The [deadline](IdClaim::deadline) has passed.
    Timeout,
    /// The member has reached the rival.
    Ack,
    /// The member has not reached the rival.
    Nack,
    /// Another process with this ID has responded with its own state.
    RivalSays(Option<KnownTargetState>),
    /// A node with another ID has responded with what it lists under this one.
    ContactSays(Option<KnownTargetState>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict<A> {
    /// Have the member ping the rival. A new check needs a new sequence number.
    AskMember { is_new: bool },
    /// Query the rival at this address.
    AskRival(A),
    /// The check has ended without a result.
    Undecided,
    /// The rival is gone. Take a greater incarnation than this one.
    Supersede(Incarnation),
    /// The rival at this address is running. Stop taking part in the cluster.
    GiveUp(A),
    /// Query the holder and some contacts, under a new sequence number.
    AskContacts { holder: A, starts_search: bool },
    /// The holder at this address is gone. Join like a new process.
    Reclaim(A),
}

impl<A: Copy + PartialEq> IdClaim<A> {
    pub(super) const NEW: Self = Self::Held { superseded: None };

    /// Handles `input`, and returns what the process must do.
    pub(super) fn step(&mut self, input: ClaimInput<A>, own: &Claimant) -> Option<Verdict<A>> {
        use ClaimInput::{Ack, ContactSays, Listed, Nack, RivalSays, Timeout, Twin};

        let verdict = match (&mut *self, input) {
            (Self::Checking(check), Listed(rival)) if rival == check.rival => {
                Verdict::AskMember { is_new: false }
            }
            (Self::Checking(check), Listed(rival))
                if rival.incarnation < check.rival.incarnation =>
            {
                return None;
            }
            (Self::Held { .. } | Self::Checking(_), Listed(rival)) => {
                *self = Self::Checking(RivalCheck::new(rival, own.now));
                Verdict::AskMember { is_new: true }
            }
            (Self::Held { .. } | Self::Checking(_), Twin(twin)) => {
                *self = Self::Lost(IdWait { is_twin: true, ..IdWait::new(twin, own.now) });
                Verdict::GiveUp(twin.address)
            }
            (Self::Checking(check), Timeout) => check.query(own),
            (Self::Checking(check), Nack) => check.record_nack(own)?,
            (Self::Checking(check), Ack) => Verdict::GiveUp(check.rival.address),
            // Any process that holds the ID counts, because the rival may have restarted.
            (Self::Checking(check), RivalSays(Some(state))) if state.status.is_live() => {
                Verdict::GiveUp(check.rival.address)
            }
            (Self::Lost(wait), Timeout) => wait.start_round(own),
            (Self::Lost(wait), RivalSays(state)) => wait.hear_from_rival(state?, own)?,
            (Self::Lost(wait), ContactSays(state)) => wait.hear_from_contact(state, own)?,
            _ => return None,
        };
        // A verdict that ends a check or a wait also changes the state.
        match (&*self, verdict) {
            (_, Verdict::Undecided | Verdict::Reclaim(_)) => *self = Self::NEW,
            (_, Verdict::Supersede(rival)) => *self = Self::Held { superseded: Some(rival) },
            (Self::Checking(check), Verdict::GiveUp(_)) => {
                *self = Self::Lost(IdWait::new(check.rival, own.now));
            }
            _ => {}
        }
        Some(verdict)
    }

    /// Returns whether a listed `holder` must be silent before this process joins. Between two
    /// members, the order decides. Any other process gives way to a running holder.
    pub(super) fn must_check(
        &self,
        holder: Incarnation,
        own: Incarnation,
        is_member: bool,
    ) -> bool {
        holder > own || !(is_member || *self == Self::Held { superseded: Some(holder) })
    }

    /// Returns whether to respond to a rival's query. If two processes query each other, only the
    /// earlier one responds, so only the later one gives up the ID or, if both have lost it,
    /// regains it. If both regained it, they could keep losing it to each other.
    pub(super) fn responds_to(&self, rival: Incarnation, own: Incarnation) -> bool {
        matches!(self, Self::Held { .. }) || rival > own
    }

    /// Returns the incarnation of the process that is being checked, if any.
    pub(crate) const fn rival(&self) -> Option<Incarnation> {
        if let Self::Checking(check) = self { Some(check.rival.incarnation) } else { None }
    }

    /// Returns the process that has won the ID, if any.
    pub(super) const fn holder(&self) -> Option<IdHolder<A>> {
        if let Self::Lost(wait) = self { Some(wait.holder) } else { None }
    }

    /// Returns whether the ID is lost, and none of the last round's contacts knew the holder.
    pub(crate) const fn is_searching(&self) -> bool {
        matches!(self, Self::Lost(wait) if wait.is_searching)
    }

    pub(crate) const fn deadline(&self) -> Instant {
        match self {
            Self::Held { .. } => Instant::MAX,
            Self::Checking(check) => check.next_at,
            Self::Lost(wait) => wait.next_at,
        }
    }

    /// Ends the conflict without a result.
    pub(crate) const fn cancel(&mut self) {
        *self = Self::NEW;
    }
}

impl<A: Copy> RivalCheck<A> {
    const fn new(rival: Holder<A>, now: Instant) -> Self {
        Self { rival, queries_sent: 0, is_nacked: false, next_at: now }
    }

    fn query(&mut self, own: &Claimant) -> Verdict<A> {
        let margin = own.probe_timeout.saturating_mul(TIMEOUTS_AFTER_NACK);
        let elapsed = own.query_interval().saturating_mul(self.queries_sent);
        if elapsed >= own.latest_nack.saturating_add(margin) {
            return Verdict::Undecided;
        }
        self.queries_sent = self.queries_sent.saturating_add(1);
        self.next_at = own.now.saturating_add(own.query_interval());
        self.result(own).unwrap_or(Verdict::AskRival(self.rival.address))
    }

    fn record_nack(&mut self, own: &Claimant) -> Option<Verdict<A>> {
        self.is_nacked = true;
        self.result(own)
    }

    /// The rival is gone if the member has nacked, and the rival has not responded in time either.
    fn result(&self, own: &Claimant) -> Option<Verdict<A>> {
        let may_still_respond = own.is_encrypted && self.queries_sent <= QUERIES_BEFORE_RESULT;
        (self.is_nacked && !may_still_respond).then_some(Verdict::Supersede(self.rival.incarnation))
    }
}

impl<A: Copy> IdWait<A> {
    const fn new(Holder { incarnation, address }: Holder<A>, now: Instant) -> Self {
        Self {
            holder: IdHolder { address, lost_at: now, confirmed_at: now, is_unreachable: false },
            incarnation,
            asked_for: CompactDuration::ZERO,
            // The first round is not a search, so it asks the first contacts: the seeds.
            is_informed: true,
            is_searching: false,
            is_twin: false,
            next_at: now,
        }
    }

    fn start_round(&mut self, own: &Claimant) -> Verdict<A> {
        let starts_search = !self.is_informed && !self.is_searching;
        self.is_searching = !self.is_informed;
        self.is_informed = false;
        let max_wait = own.silence_timeout.saturating_mul(UNREACHABLE_HOLDER_FACTOR);
        self.holder.is_unreachable = self.asked_for >= max_wait;
        // Each packet from a twin can make a switch send the holder's packets to that twin.
        let interval = if self.is_twin { own.silence_timeout } else { own.probe_interval };
        self.asked_for = self.asked_for.saturating_add(interval);
        self.next_at = own.now.saturating_add(interval);
        Verdict::AskContacts { holder: self.holder.address, starts_search }
    }

    /// A process with this ID speaks only for itself. It may be another loser.
    fn hear_from_rival(&mut self, state: KnownTargetState, own: &Claimant) -> Option<Verdict<A>> {
        if own.has_had(state.incarnation) {
            None
        } else if state.incarnation.generation() == self.incarnation.generation() {
            // The holder may crash before members have its latest incarnation.
            self.follow(KnownTargetState { incarnation: self.incarnation, ..state }, own)
        } else if state.status == Status::Alive {
            self.follow(state, own)
        } else {
            None
        }
    }

    fn hear_from_contact(
        &mut self,
        state: Option<KnownTargetState>,
        own: &Claimant,
    ) -> Option<Verdict<A>> {
        // Any other process that is alive may have taken over the ID from the holder.
        if let Some(state) = state
            && !own.has_had(state.incarnation)
            && (state.incarnation >= self.incarnation || state.status == Status::Alive)
        {
            return self.follow(state, own);
        }
        let max_wait = own.silence_timeout.saturating_mul(UNKNOWN_HOLDER_FACTOR);
        let is_overdue = own.now.compact_since(self.holder.confirmed_at) > max_wait;
        is_overdue.then_some(Verdict::Reclaim(self.holder.address))
    }

    /// Takes `state` as that of the holder.
    fn follow(&mut self, state: KnownTargetState, own: &Claimant) -> Option<Verdict<A>> {
        if state.status == Status::Alive {
            self.holder.confirmed_at = own.now;
            self.holder.is_unreachable = false;
            self.asked_for = CompactDuration::ZERO;
        }
        self.incarnation = state.incarnation;
        self.is_informed = true;
        (!state.status.is_live()).then_some(Verdict::Reclaim(self.holder.address))
    }
}

impl Claimant {
    /// Returns how long a member waits for the rival before it nacks.
    pub(super) fn nack_after(&self) -> CompactDuration {
        self.query_interval().saturating_mul(QUERIES_BEFORE_NACK)
    }

    /// Returns whether this process has had `incarnation`. A greater one with the same generation
    /// belongs to a copy of its memory.
    pub(super) fn has_had(&self, incarnation: Incarnation) -> bool {
        incarnation.generation() == self.incarnation.generation() && incarnation <= self.incarnation
    }

    fn query_interval(&self) -> CompactDuration {
        self.probe_timeout.divided_by(QUERIES_PER_TIMEOUT)
    }
}

impl<A> IdHolder<A> {
    /// How long a predecessor is expected to keep running after its replacement has started: 30 s.
    pub const MAX_HANDOVER: core::time::Duration = core::time::Duration::from_secs(30);

    /// Returns `true` if the holder has been confirmed for [`MAX_HANDOVER`](Self::MAX_HANDOVER).
    /// This node is then probably a duplicate or has been replaced, and should exit.
    pub fn is_staying(&self) -> bool {
        self.confirmed_at.saturating_duration_since(self.lost_at) >= Self::MAX_HANDOVER
    }
}

#[cfg(test)]
mod tests;
