//! Validation of advertised addresses, similar to path validation in QUIC (RFC 9000, section 8.2).
//!
//! Each node advertises its own address. Before storing and gossiping an advertised address, the
//! local node pings it and waits for an ack that echoes the ping's sequence number. If a live
//! member with the same ID is known at a different address, that member (the holder of the ID) is
//! pinged first, because a live member keeps its ID.

use core::mem::replace;

use crate::amplification::{Allowance, Payer};
use crate::event::Event;
use crate::member::{Incarnation, NodeId};
use crate::storage::{EmbeddedLimits, Limits, List, MAX_VALIDATIONS};
use crate::time::{Duration, Instant};

/// Number of unacked pings after which an address is considered unreachable.
pub(crate) const MAX_PINGS: u8 = 4;
/// Number of unacked pings after which a live member is considered unreachable, if a third node
/// reports that another node has taken over its ID. Fewer than [`MAX_PINGS`] are needed because the
/// third node has already found the member unresponsive.
const PINGS_BEFORE_REPLACEMENT: u8 = 3;
/// Number of pings that are still sent to an address after an ICMP port unreachable error, the
/// first one immediately. The error alone is not conclusive, because it may refer to a packet that
/// arrived before the current process started listening.
const PINGS_AFTER_UNREACHABLE: u8 = 2;

/// How long a validation result is cached. Later advertisements are validated again.
const RESULT_TTL: Duration = Duration::from_secs(2);

/// Minimum interval between two identical events about the same member.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);

/// By how many bytes a ping grows after an ack without a record, because the record may have grown.
const PING_GROWTH: u16 = 24;

/// An address that a node advertises, with details of the packet that carried the advertisement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AddressAdvertisement<A> {
    /// The ID of the node whose address is advertised.
    pub id: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// Identifies one run of the node's process. A validation result does not carry over to another
    /// run.
    pub generation: u16,
    /// The advertised address.
    pub advertised: A,
    /// The source address of the packet, or the advertised address if the record was gossiped.
    pub observed: A,
    /// The sequence number of the join request, if the packet was a join request.
    pub join: Option<u32>,
    /// How long a ping must be, in bytes, for its ack to have space for the node's record.
    pub ping_len: u16,
    /// The limit on each ping to the advertised address, until that address has acked.
    pub ping_allowance: Allowance,
    /// The limit on the packet that reports the result, which a packet from `observed` without any
    /// other reply has paid for.
    pub reply_allowance: Allowance,
    /// Whether the advertisement came from the node itself rather than through gossip.
    pub is_first_hand: bool,
}

/// The result of validating an advertised address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValidationResult {
    /// The node responds at the advertised address.
    Valid,
    /// Another live node already uses the ID.
    IdInUse,
    /// The node does not respond at the advertised address.
    Unreachable,
}

/// The validation status of an advertisement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValidationStatus {
    /// No validation was needed.
    NotRequired,
    /// The validation is still in progress.
    Pending,
    Complete(ValidationResult),
}

/// An action that a validation requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValidationAction<A> {
    /// Ping `target` with sequence number `seq`.
    Ping { advertisement: AddressAdvertisement<A>, target: A, seq: u32, payer: Payer },
    /// No ack has arrived from the advertised address.
    Failed(AddressAdvertisement<A>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValidationStage {
    /// Pinging the address of the member that currently holds the ID.
    PingingHolder,
    /// Pinging the advertised address.
    PingingAdvertised,
    /// The advertised address has acked, but without the node's record. Pinging it again.
    FetchingRecord,
    Complete(ValidationResult),
}

#[derive(Debug)]
pub(crate) struct AddressValidation<A> {
    advertisement: AddressAdvertisement<A>,
    /// The address being pinged.
    target: A,
    /// The sequence number of the pings.
    seq: u32,
    stage: ValidationStage,
    /// Pings sent to the target.
    pings: u8,
    /// When the next ping is due or, once the validation is complete, when it completed.
    at: Instant,
    /// The last result reported to the application, and the time of that result.
    reported: Option<(ValidationResult, Instant)>,
}

/// Address validations in progress and their recent results, with one entry per node ID.
pub(crate) struct AddressValidations<A, L: Limits> {
    entries: L::List<AddressValidation<A>, { EmbeddedLimits::MAX_VALIDATIONS }, MAX_VALIDATIONS>,
    /// The local address that a peer has reported as unreachable, and the source address that the
    /// peer observed.
    local_unreachable: Option<(A, A)>,
    is_local_reported: bool,
}

impl<A: Copy + PartialEq, L: Limits> AddressValidations<A, L> {
    pub(crate) fn new(limits: &L) -> Self {
        Self { entries: limits.new_short_list(), local_unreachable: None, is_local_reported: true }
    }

    /// Starts validating an advertisement, unless a validation for the same process is already in
    /// progress. `holder` is the address of a live member that currently holds the ID, if it
    /// differs from the advertised address. Returns `false` if the list is full, in which case the
    /// node will advertise its address again later.
    pub(crate) fn start(
        &mut self,
        advertisement: AddressAdvertisement<A>,
        holder: Option<A>,
        seq: u32,
        now: Instant,
    ) -> bool {
        let id = advertisement.id;
        let index = self.entries.as_slice().iter().position(|entry| entry.advertisement.id == id);
        let known = index.and_then(|index| self.entries.as_mut_slice().get_mut(index));
        if let Some(known) = known.filter(|known| !known.is_complete()) {
            if known.advertisement.generation == advertisement.generation {
                known.update_advertisement(advertisement);
                return true;
            }
            // Pings already sent to the holder count for any process that claims its ID. Otherwise
            // two processes that advertise the ID alternately would restart the validation forever.
            if known.stage == ValidationStage::PingingHolder && holder == Some(known.target) {
                known.advertisement = advertisement;
                return true;
            }
        }
        let index =
            index.or_else(|| self.entries.is_full().then(|| self.oldest_completed_index())?);
        let before = index.and_then(|index| self.entries.remove(index));
        let reported = before.filter(|before| before.advertisement.id == id);
        let validation = AddressValidation {
            advertisement,
            target: holder.unwrap_or(advertisement.advertised),
            seq,
            stage: if holder.is_some() {
                ValidationStage::PingingHolder
            } else {
                ValidationStage::PingingAdvertised
            },
            pings: 0,
            at: now,
            reported: reported.and_then(|before| before.reported),
        };
        self.entries.push(validation).is_ok()
    }

    /// Returns the cached result for the given node, generation and advertised address, unless the
    /// result has expired.
    pub(crate) fn cached_result(
        &self,
        (id, generation): (NodeId, u16),
        advertised: A,
        now: Instant,
    ) -> Option<ValidationResult> {
        let is_match = |entry: &AddressValidation<A>| {
            let AddressAdvertisement {
                id: entry_id,
                generation: entry_generation,
                advertised: at,
                ..
            } = entry.advertisement;
            (entry_id, entry_generation, at) == (id, generation, advertised)
        };
        let entry =
            self.find(is_match).filter(|entry| now.duration_since(entry.at) < RESULT_TTL)?;
        // The ID is free if its previous process did not respond and another member has already
        // reached the new process.
        let is_free = entry.is_pinging_advertised() && !entry.advertisement.is_first_hand;
        if is_free { Some(ValidationResult::Valid) } else { entry.result() }
    }

    /// Records that the node `id` has repeated its advertisement from the source address
    /// `observed`. A node that retries from a new port must get the same result.
    pub(crate) fn set_source(&mut self, id: NodeId, observed: A) {
        for AddressValidation { advertisement, .. } in self.entries.as_mut_slice() {
            if advertisement.id == id && advertisement.observed != observed {
                advertisement.observed = observed;
                advertisement.reply_allowance = Allowance::NONE;
            }
        }
    }

    /// Discards a failed validation of the node `id` at the source address `observed`, if there is
    /// one.
    pub(crate) fn forget_failure_from(&mut self, id: NodeId, observed: A) {
        if let ValidationStatus::Complete(result) = self.status(id, observed)
            && result != ValidationResult::Valid
        {
            self.forget(id, observed);
        }
    }

    /// Returns the status of the latest advertisement by the node `id` that came from the source
    /// address `observed`.
    pub(crate) fn status(&self, id: NodeId, observed: A) -> ValidationStatus {
        match self.find(|entry| entry.is_from(id, observed)).map(AddressValidation::result) {
            None => ValidationStatus::NotRequired,
            Some(None) => ValidationStatus::Pending,
            Some(Some(result)) => ValidationStatus::Complete(result),
        }
    }

    /// Returns whether validation is pending or has failed for the address that the node `id` last
    /// advertised from the source address `observed`.
    pub(crate) fn is_pending_or_failed(&self, id: NodeId, observed: A) -> bool {
        !matches!(
            self.status(id, observed),
            ValidationStatus::NotRequired | ValidationStatus::Complete(ValidationResult::Valid)
        )
    }

    /// Returns the address advertised by the node `id`, if that address is still being validated.
    pub(crate) fn pending_address(&self, id: NodeId) -> Option<A> {
        let pending = self.find(|entry| entry.advertisement.id == id && !entry.is_complete())?;
        Some(pending.advertisement.advertised)
    }

    /// Removes the advertisement of a node that was admitted without validation.
    pub(crate) fn forget(&mut self, id: NodeId, observed: A) {
        self.entries.remove_first_matching(|entry| entry.is_from(id, observed));
    }

    /// Keeps the reply to a packet from the source address `observed` for later, when the node `id`
    /// is told the result of its validation.
    pub(crate) fn defer_reply(&mut self, id: NodeId, observed: A, allowance: Allowance) {
        if let Some(AddressValidation { advertisement, .. }) = self.find_by_source_mut(id, observed)
        {
            advertisement.reply_allowance = advertisement.reply_allowance.max(allowance);
        }
    }

    /// Returns why address validation failed for the node `id` at the source address `observed`,
    /// and takes the allowance for telling that node. Returns `None` if the validation has not
    /// failed, or if no reply has been [deferred](Self::defer_reply).
    pub(crate) fn take_failure_reply(
        &mut self,
        id: NodeId,
        observed: A,
    ) -> Option<(ValidationResult, Allowance)> {
        let entry = self.find_by_source_mut(id, observed)?;
        let failure = entry.failure()?;
        let allowance = replace(&mut entry.advertisement.reply_allowance, Allowance::NONE);
        (allowance > Allowance::NONE).then_some((failure, allowance))
    }

    /// Handles an ack from the node `id` to the ping with sequence number `seq`. `claimed_address`
    /// is the address in the node's own record, if the record fit in the ack. Returns the
    /// advertisement, along with its result if the validation is complete.
    pub(crate) fn handle_ack(
        &mut self,
        seq: u32,
        id: NodeId,
        claimed_address: Option<A>,
        now: Instant,
    ) -> Option<(AddressAdvertisement<A>, Option<ValidationResult>)> {
        let awaits = |entry: &&mut AddressValidation<A>| {
            entry.seq == seq && entry.advertisement.id == id && !entry.is_complete()
        };
        let entry = self.entries.as_mut_slice().iter_mut().find(awaits)?;
        match entry.stage {
            // The holder itself has moved to the advertised address.
            ValidationStage::PingingHolder
                if claimed_address == Some(entry.advertisement.advertised) =>
            {
                entry.start_pinging_advertised(now);
            }
            ValidationStage::PingingHolder => entry.complete(ValidationResult::IdInUse, now),
            // The node acked, but its record did not fit in the ack. The ack has verified the
            // address, so the next ping may be longer than the advertisement packet and leave space
            // for the record.
            _ if claimed_address.is_none() => {
                let ping_len = &mut entry.advertisement.ping_len;
                *ping_len = ping_len.saturating_add(PING_GROWTH);
                // A distant node also acks the retransmitted pings, which must not use up the new
                // ones.
                if entry.stage == ValidationStage::PingingAdvertised {
                    entry.stage = ValidationStage::FetchingRecord;
                    entry.pings = 0;
                    entry.at = now;
                }
            }
            _ => entry.complete(ValidationResult::Valid, now),
        }
        Some((entry.advertisement, entry.result()))
    }

    /// Returns the advertisement that the pings with sequence number `seq` have validated
    /// successfully. Its join request and its reply allowance are included only on the first call.
    pub(crate) fn take_validated_advertisement(
        &mut self,
        seq: u32,
    ) -> Option<AddressAdvertisement<A>> {
        let is_valid = |entry: &&mut AddressValidation<A>| {
            entry.seq == seq && entry.result() == Some(ValidationResult::Valid)
        };
        let entry = self.entries.as_mut_slice().iter_mut().find(is_valid)?;
        let advertisement = entry.advertisement;
        entry.advertisement.join = None;
        entry.advertisement.reply_allowance = Allowance::NONE;
        Some(advertisement)
    }

    /// Extends the cached result for the node `id` until `end`, so that the node is not pinged
    /// again before then.
    pub(crate) fn extend_cached_result(&mut self, id: NodeId, end: Instant) {
        let mut entries = self.entries.as_mut_slice().iter_mut();
        if let Some(entry) =
            entries.find(|entry| entry.advertisement.id == id && entry.is_complete())
        {
            entry.at = end;
        }
    }

    /// Returns whether a ping with sequence number `seq` is waiting for an ack.
    pub(crate) fn is_awaiting_ack(&self, seq: u32) -> bool {
        let entries = self.entries.as_slice();
        entries.iter().any(|entry| entry.seq == seq && !entry.is_complete())
    }

    /// Handles an ICMP port unreachable error for `address`.
    pub(crate) fn handle_port_unreachable(&mut self, address: A, now: Instant) {
        for entry in self.entries.as_mut_slice() {
            let min_pings = entry.max_pings().saturating_sub(PINGS_AFTER_UNREACHABLE);
            if entry.target == address && !entry.is_complete() && entry.pings > 0 {
                (entry.pings, entry.at) = (entry.pings.max(min_pings), now);
            }
        }
    }

    /// Returns an action that is due at `now`, if any. Pings to the same address are spaced
    /// `interval` apart, and the last one also waits for the RTT. That is `rtt_to` for the holder
    /// of an ID, and `max_rtt` for an advertised address, whose RTT is unknown.
    pub(crate) fn poll_action(
        &mut self,
        interval: Duration,
        rtt_to: impl FnOnce(NodeId) -> Duration,
        max_rtt: Duration,
        now: Instant,
    ) -> Option<ValidationAction<A>> {
        let due = |entry: &&mut AddressValidation<A>| !entry.is_complete() && entry.at <= now;
        let entry = self.entries.as_mut_slice().iter_mut().find(due)?;
        let max_pings = entry.max_pings();
        if entry.pings >= max_pings && entry.is_pinging_advertised() {
            let is_first_hand = entry.advertisement.is_first_hand;
            let result =
                if is_first_hand { ValidationResult::Unreachable } else { ValidationResult::Valid };
            entry.complete(result, now);
            return Some(ValidationAction::Failed(entry.advertisement));
        }
        if entry.pings >= max_pings {
            entry.start_pinging_advertised(now);
        }
        entry.pings = entry.pings.saturating_add(1);
        let delay = if entry.pings < entry.max_pings() {
            interval
        } else if entry.stage == ValidationStage::PingingHolder {
            interval.max(rtt_to(entry.advertisement.id))
        } else {
            max_rtt
        };
        entry.at = now.saturating_add(delay);
        let AddressValidation { advertisement, target, seq, .. } = *entry;
        // The holder of the ID is a member, and an address that has acked is verified.
        let payer = match entry.stage {
            ValidationStage::PingingAdvertised => Payer::Datagram(advertisement.ping_allowance),
            _ => Payer::Local,
        };
        Some(ValidationAction::Ping { advertisement, target, seq, payer })
    }

    /// Returns when the next action is due, or [`Instant::MAX`] if no validation is in progress.
    pub(crate) fn deadline(&self) -> Instant {
        let pending = self.entries.as_slice().iter().filter(|entry| !entry.is_complete());
        pending.map(|entry| entry.at).fold(Instant::MAX, Instant::min)
    }

    /// Returns the next event about an unreachable advertised address or an ID that is already in
    /// use.
    pub(crate) fn pop_event(&mut self) -> Option<Event<A>> {
        if !replace(&mut self.is_local_reported, true) {
            let (advertised, observed) = self.local_unreachable?;
            return Some(Event::AddressUnreachable { advertised, observed });
        }
        let entry = self.entries.as_mut_slice().iter_mut().find(|entry| entry.has_event())?;
        let result = entry.result()?;
        entry.reported = Some((result, entry.at));
        let AddressAdvertisement { id, advertised, observed, .. } = entry.advertisement;
        Some(match result {
            ValidationResult::IdInUse => Event::MemberConflict { id, other_address: observed },
            _ => Event::MemberUnreachable { id, advertised, observed },
        })
    }

    /// Records that a peer could not reach the local node at `advertised`, and saw its packets
    /// arrive from `observed`.
    pub(crate) fn record_local_unreachable(&mut self, advertised: A, observed: A) {
        let local_unreachable = Some((advertised, observed));
        self.is_local_reported &= self.local_unreachable == local_unreachable;
        self.local_unreachable = local_unreachable;
    }

    /// Discards reports that the local address is unreachable. Called when the local address
    /// changes.
    pub(crate) fn clear_local_unreachable(&mut self) {
        (self.local_unreachable, self.is_local_reported) = (None, true);
    }

    pub(crate) fn has_event(&self) -> bool {
        !self.is_local_reported || self.entries.as_slice().iter().any(AddressValidation::has_event)
    }

    fn find(
        &self,
        predicate: impl Fn(&AddressValidation<A>) -> bool,
    ) -> Option<&AddressValidation<A>> {
        self.entries.as_slice().iter().find(|entry| predicate(entry))
    }

    fn find_by_source_mut(&mut self, id: NodeId, observed: A) -> Option<&mut AddressValidation<A>> {
        self.entries.as_mut_slice().iter_mut().find(|entry| entry.is_from(id, observed))
    }

    fn oldest_completed_index(&self) -> Option<usize> {
        let entries = self.entries.as_slice().iter().enumerate();
        let completed = entries.filter(|(_, entry)| entry.is_complete());
        // `min_by` needs less flash than `min_by_key`.
        completed.min_by(|(_, a), (_, b)| a.at.cmp(&b.at)).map(|(index, _)| index)
    }
}

impl<A: Copy + PartialEq> AddressValidation<A> {
    /// Returns whether the node `id` sent the advertisement from the source address `observed`.
    fn is_from(&self, id: NodeId, observed: A) -> bool {
        self.advertisement.id == id && self.advertisement.observed == observed
    }

    /// Updates the validation when the node repeats its advertisement, so that the response matches
    /// its latest join request.
    fn update_advertisement(&mut self, mut repeated: AddressAdvertisement<A>) {
        let known = &mut self.advertisement;
        if repeated.advertised != known.advertised {
            return;
        }
        repeated.join = repeated.join.or(known.join);
        if self.stage == ValidationStage::FetchingRecord {
            repeated.ping_len = repeated.ping_len.max(known.ping_len);
        }
        if repeated.observed == known.observed {
            repeated.reply_allowance = repeated.reply_allowance.max(known.reply_allowance);
        }
        *known = repeated;
    }

    /// Returns the number of unacked pings after which the target is considered unreachable.
    fn max_pings(&self) -> u8 {
        match self.stage == ValidationStage::PingingHolder && !self.advertisement.is_first_hand {
            true => PINGS_BEFORE_REPLACEMENT,
            false => MAX_PINGS,
        }
    }

    fn is_pinging_advertised(&self) -> bool {
        matches!(self.stage, ValidationStage::PingingAdvertised | ValidationStage::FetchingRecord)
    }

    fn start_pinging_advertised(&mut self, now: Instant) {
        self.stage = ValidationStage::PingingAdvertised;
        self.target = self.advertisement.advertised;
        // A late ack from the holder says nothing about this address.
        self.seq = self.seq.wrapping_add(1);
        (self.pings, self.at) = (0, now);
    }

    fn complete(&mut self, result: ValidationResult, now: Instant) {
        (self.stage, self.at) = (ValidationStage::Complete(result), now);
    }

    fn result(&self) -> Option<ValidationResult> {
        match self.stage {
            ValidationStage::Complete(result) => Some(result),
            _ => None,
        }
    }

    fn failure(&self) -> Option<ValidationResult> {
        self.result().filter(|&result| result != ValidationResult::Valid)
    }

    fn is_complete(&self) -> bool {
        self.result().is_some()
    }

    /// Returns whether the result needs to be reported to the application. Only failures are
    /// reported, and the same failure is reported at most once per [`REPORT_INTERVAL`].
    fn has_event(&self) -> bool {
        self.failure().is_some_and(|failure| {
            let is_new =
                |(last, at)| last != failure || self.at.duration_since(at) >= REPORT_INTERVAL;
            self.reported.is_none_or(is_new)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{MAX_VALIDATIONS, ServerLimits};

    const INTERVAL: Duration = Duration::from_millis(100);

    fn advertisement(id: u64) -> AddressAdvertisement<u16> {
        let (incarnation, join) = (Incarnation::new(0), Some(77));
        AddressAdvertisement {
            id: NodeId::new(id),
            incarnation,
            generation: 1,
            advertised: 60,
            observed: 50,
            join,
            ping_len: 62,
            ping_allowance: Allowance::new(40),
            reply_allowance: Allowance::NONE,
            is_first_hand: true,
        }
    }

    fn at(millis: u64) -> Instant {
        Instant::from_millis(millis)
    }

    /// Returns the targets of all pings until `end`, and the time at which the validation failed.
    fn pings(
        validations: &mut AddressValidations<u16, ServerLimits>,
        end: Instant,
    ) -> (Vec<u16>, Option<Instant>) {
        let mut targets = Vec::new();
        while validations.deadline() <= end {
            let due = validations.deadline();
            match validations.poll_action(INTERVAL, |_| INTERVAL, INTERVAL, due) {
                Some(ValidationAction::Ping { target, seq, .. }) => {
                    assert!(validations.is_awaiting_ack(seq));
                    targets.push(target);
                }
                Some(ValidationAction::Failed(_)) => return (targets, Some(due)),
                step => panic!("{step:?}"),
            }
        }
        (targets, None)
    }

    #[test]
    fn a_silent_address_fails_after_four_pings_and_is_reported_once() {
        let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
        assert!(validations.start(advertisement(1), None, 5, at(0)));
        assert_eq!(pings(&mut validations, at(9_000)), (vec![60; 4], Some(at(400))));
        let unreachable = Some(ValidationResult::Unreachable);
        assert_eq!(validations.cached_result((NodeId::new(1), 1), 60, at(500)), unreachable);
        let AddressAdvertisement { id, advertised, observed, .. } = advertisement(1);
        let event = Event::MemberUnreachable { id, advertised, observed };
        assert_eq!(validations.pop_event(), Some(event));
        assert!(validations.start(advertisement(1), None, 5, at(3_000)));
        assert_eq!(pings(&mut validations, at(9_000)).1, Some(at(3_400)));
        assert_eq!((validations.pop_event(), validations.has_event()), (None, false));
    }

    #[test]
    fn the_known_address_of_an_id_is_pinged_first() {
        for (claimed_address, status) in [
            (Some(40), ValidationStatus::Complete(ValidationResult::IdInUse)),
            (None, ValidationStatus::Complete(ValidationResult::IdInUse)),
            (Some(60), ValidationStatus::Pending),
        ] {
            let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
            assert!(validations.start(advertisement(1), Some(40), 5, at(0)));
            assert_eq!(pings(&mut validations, at(0)).0, [40]);
            assert_eq!(validations.handle_ack(4, NodeId::new(1), claimed_address, at(1)), None);
            assert!(validations.handle_ack(5, NodeId::new(1), claimed_address, at(1)).is_some());
            assert_eq!(validations.status(NodeId::new(1), 50), status, "{claimed_address:?}");
        }
    }

    #[test]
    fn an_id_whose_known_address_is_silent_goes_to_the_node_that_acks() {
        for is_unreachable in [false, true] {
            let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
            assert!(validations.start(advertisement(1), Some(40), 5, at(0)));
            assert_eq!(pings(&mut validations, at(0)).0, [40]);
            let end = if is_unreachable { 1 } else { 400 };
            let mut targets = Vec::new();
            while !targets.contains(&60) {
                if is_unreachable {
                    validations.handle_port_unreachable(40, at(1));
                }
                targets.extend(pings(&mut validations, at(end)).0);
            }
            let before = if is_unreachable { 2 } else { 3 };
            assert_eq!(targets, [vec![40; before], vec![60]].concat());
            let late_ack = validations.handle_ack(5, NodeId::new(1), Some(40), at(450));
            assert_eq!(late_ack, None, "the holder cannot vouch for another address");
            assert!(validations.handle_ack(6, NodeId::new(1), Some(60), at(500)).is_some());
            let valid = Some(ValidationResult::Valid);
            assert_eq!(validations.cached_result((NodeId::new(1), 1), 60, at(500)), valid);
            assert_eq!(validations.take_validated_advertisement(6), Some(advertisement(1)));
            assert_eq!(
                validations.take_validated_advertisement(6).and_then(|valid| valid.join),
                None
            );
        }
    }

    /// The ICMP error may refer to a packet that was sent before the node started listening.
    #[test]
    fn a_node_that_acks_after_its_port_was_unreachable_is_valid() {
        for reports in 1..=2 {
            let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
            assert!(validations.start(advertisement(1), None, 5, at(0)));
            validations.handle_port_unreachable(60, at(0));
            for _ in 0..reports {
                assert_eq!(pings(&mut validations, at(0)), (vec![60], None));
                validations.handle_port_unreachable(60, at(0));
            }
            assert!(validations.handle_ack(5, NodeId::new(1), Some(60), at(1)).is_some());
            let valid = ValidationStatus::Complete(ValidationResult::Valid);
            assert_eq!(validations.status(NodeId::new(1), 50), valid, "{reports}");
        }
    }

    #[test]
    fn the_next_process_is_validated_again() {
        let next = AddressAdvertisement { generation: 2, ..advertisement(1) };
        for pings_before in [1, 4] {
            let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
            assert!(validations.start(advertisement(1), None, 5, at(0)));
            let end = at(100 * pings_before);
            pings(&mut validations, end);
            assert_eq!(validations.cached_result((next.id, next.generation), 60, end), None);
            assert!(validations.start(next, None, 5, end));
            assert_eq!(pings(&mut validations, at(9_000)).0, [60; 4], "{pings_before}");
        }
    }

    #[test]
    fn a_full_list_drops_results_but_no_running_validation() {
        let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
        let all = 1..=MAX_VALIDATIONS as u64;
        assert!(all.clone().all(|id| validations.start(advertisement(id), None, 5, at(id))));
        assert!(!validations.start(advertisement(99), None, 5, at(99)));
        while pings(&mut validations, at(9_000)).1.is_some() {}
        assert!(validations.start(advertisement(99), None, 5, at(9_000)));
    }

    #[test]
    fn an_unreachable_address_of_this_node_is_reported_once() {
        let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
        let event = |observed| Some(Event::AddressUnreachable { advertised: 60, observed });
        for (observed, event) in [(50, event(50)), (50, None), (51, event(51))] {
            validations.record_local_unreachable(60, observed);
            assert_eq!(validations.pop_event(), event);
        }
        validations.record_local_unreachable(60, 50);
        validations.clear_local_unreachable();
        assert_eq!((validations.pop_event(), validations.has_event()), (None, false));
        validations.record_local_unreachable(60, 51);
        assert_eq!(validations.pop_event(), event(51), "the address has returned");
    }

    #[test]
    fn only_the_failure_of_the_given_node_and_source_is_forgotten() {
        let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
        let [failed, pending, unknown] = [1, 2, 3].map(NodeId::new);
        assert!(validations.start(advertisement(1), None, 5, at(0)));
        assert!(pings(&mut validations, at(9_000)).1.is_some());
        assert!(validations.start(advertisement(2), None, 6, at(500)));
        for (id, source) in [(unknown, 50), (failed, 51), (pending, 50)] {
            validations.forget_failure_from(id, source);
            let unreachable = ValidationStatus::Complete(ValidationResult::Unreachable);
            assert_eq!(validations.status(failed, 50), unreachable);
            assert_eq!(validations.status(pending, 50), ValidationStatus::Pending);
        }
        validations.forget_failure_from(failed, 50);
        assert_eq!(validations.status(failed, 50), ValidationStatus::NotRequired);
    }

    #[test]
    fn the_advertisement_pays_for_the_pings_until_its_address_has_acked() {
        let mut validations = AddressValidations::<u16, _>::new(&ServerLimits);
        assert!(validations.start(advertisement(1), None, 5, at(0)));
        for expected in [Payer::Datagram(Allowance::new(40)), Payer::Local] {
            let action = validations.poll_action(INTERVAL, |_| INTERVAL, INTERVAL, at(0));
            assert!(
                matches!(action, Some(ValidationAction::Ping { payer, .. }) if payer == expected)
            );
            validations.handle_ack(5, NodeId::new(1), None, at(0));
        }
    }
}
