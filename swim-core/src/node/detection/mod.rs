//! Failure detection: direct and indirect probes, timeouts and local health.
//!
//! The detector implements SWIM and Lifeguard, and adds rules of its own. `PROTOCOL.md` names and
//! specifies each of them.
//!
//! Computes probe and suspicion timeouts from the configuration, measured RTTs and local health.

pub(crate) mod icmp;
pub(crate) mod isolation;
pub(crate) mod local_faults;
pub(crate) mod probe;
pub(crate) mod prober;
pub(crate) mod relay;
pub(crate) mod rtt;
pub(crate) mod suspicion;
pub(crate) mod sweep;

use crate::address::Address;
use crate::config::ValidatedConfig;
use crate::config::validated::SuspicionTimeouts;
use crate::member::{Accuser, NodeId};
use crate::merge::MAX_ACCUSERS;
use crate::storage::{Limits, Storage};
use crate::table::{MemberRecord, MemberTable, Row};
use crate::time::{CompactDuration, Instant};

use local_faults::{FlapDetector, LocalHealth, StallTracker};
use probe::{ReachabilityWitnesses, SelectedRelays};
use prober::{ProbeFailure, Prober, STAGES};
use relay::RelayedProbes;
use rtt::{AckTimeout, RttEstimator};

/// The state of the failure detector. `A` is the address type.
pub(crate) struct FailureDetector<A, L: Limits> {
    pub prober: Prober<L>,
    pub relays: RelayedProbes<A, L>,
    /// The local health multiplier (Lifeguard).
    pub health: LocalHealth,
    pub flaps: FlapDetector,
    pub stall: StallTracker,
    /// Members that have acked recently.
    pub witnesses: ReachabilityWitnesses,
    /// The member that most recently acked a probe, and so has the latest RTT sample.
    pub last_acked: Option<NodeId>,
    /// When a live member last responded to a request, which is evidence that the local node is not
    /// isolated. Stalls and sleeps since then are added to this time.
    pub last_contact_at: Instant,
    pub rtt_estimator: RttEstimator<L>,
}

impl<A: Copy + PartialEq, L: Limits> FailureDetector<A, L> {
    /// Creates a detector that sends its first probe at `first_probe_at`.
    pub(crate) fn new(limits: &L, first_probe_at: Instant, now: Instant) -> Self {
        Self {
            prober: Prober::new(first_probe_at, limits),
            relays: RelayedProbes::new(limits),
            health: LocalHealth::default(),
            flaps: FlapDetector::default(),
            stall: StallTracker::new(now),
            witnesses: ReachabilityWitnesses::default(),
            last_acked: None,
            last_contact_at: now,
            rtt_estimator: RttEstimator::new(limits),
        }
    }

    /// Excludes a stall or a sleep from the time without contact. The silence before it still
    /// counts, or a node that pauses often would never notice its isolation.
    pub(crate) fn skip_pause(&mut self, pause: CompactDuration) {
        self.last_contact_at = self.last_contact_at.saturating_add(pause);
    }

    /// Cancels all probes after the local node has slept or stalled. Returns how many probes were
    /// still active.
    pub(crate) fn cancel_all_probes(&mut self) -> usize {
        self.relays.clear();
        self.prober.clear()
    }
}

/// Number of accusers after the first that reduce a suspicion timeout to its minimum (Lifeguard's
/// K).
const CONFIRMATIONS: usize = MAX_ACCUSERS - 1;
/// The silence credit is at most `pause_tolerance` divided by this value.
const SILENCE_CREDIT_DIVISOR: u32 = 2;
/// A probe of an unstable member waits for this multiple of `pause_tolerance`.
const UNSTABLE_WAIT_MULTIPLIER: u32 = 2;

impl<A: Address, L: Limits> FailureDetector<A, L> {
    /// Records the time that a probe's target took to ack.
    pub(crate) fn record_rtt<S: Storage<Limits = L>>(
        &mut self,
        target: NodeId,
        sample: CompactDuration,
        table: &mut MemberTable<A, S>,
    ) {
        let Some(row_index) = table.find_row_index(target) else { return };
        let Some(row) = table.record(row_index) else { return };
        let Some(address) = row.address() else { return };
        let path_rtt = self.rtt_estimator.path_rtt(row);
        self.rtt_estimator.record_sample(address.subnet(), path_rtt, sample);
        table.record_rtt(row_index, sample);
    }

    /// Returns how long to wait for an ack from `member`, based on measured RTTs.
    pub(crate) fn ack_timeout(
        &self,
        member: &MemberRecord<A>,
        config: &ValidatedConfig,
    ) -> AckTimeout {
        self.ack_timeout_for_rtt(self.rtt_estimator.path_rtt(member), config)
    }

    /// Like [`ack_timeout`](Self::ack_timeout), for a member that may not be in the table.
    pub(crate) fn ack_timeout_for_id<S: Storage<Limits = L>>(
        &self,
        id: NodeId,
        table: &MemberTable<A, S>,
        config: &ValidatedConfig,
    ) -> AckTimeout {
        let path_rtt = table.find_record(id).and_then(|it| self.rtt_estimator.path_rtt(it));
        self.ack_timeout_for_rtt(path_rtt, config)
    }

    /// Returns how long to wait for an ack over a path with the given RTT. Pass `None` if the path
    /// is unknown, or if the timeout is not for a particular member.
    fn ack_timeout_for_rtt(
        &self,
        path_rtt: Option<CompactDuration>,
        config: &ValidatedConfig,
    ) -> AckTimeout {
        let time = self.rtt_estimator.ack_timeout(path_rtt, config.ack_timeout_range());
        AckTimeout { timeout: self.health.scale_timeout(time.timeout), ..time }
    }

    /// Returns how long to wait for an ack from a member that may be much farther away than those
    /// measured so far.
    pub(crate) fn any_member_ack_timeout(&self, config: &ValidatedConfig) -> CompactDuration {
        let typical = self.rtt_estimator.ack_timeout(None, config.ack_timeout_range());
        typical.timeout.max(config.probe_timeout)
    }

    /// Returns how long to wait for the ack that would contradict another member's suspicion.
    /// There is only one ping, so an estimate from the suspect's subnet is not good enough.
    pub(crate) fn confirmation_timeout(
        &self,
        suspect: &MemberRecord<A>,
        config: &ValidatedConfig,
    ) -> CompactDuration {
        let timeout = self.ack_timeout(suspect, config).timeout;
        if suspect.rtt.is_some() { timeout } else { timeout.max(config.probe_timeout) }
    }

    /// Returns how long one round of indirect probes (ping-reqs) waits for its relays to respond.
    /// Each relay applies its own timeout to the target, and the relay's RTT to the target is
    /// assumed to be at most the RTT via the local node.
    pub(crate) fn stage_timeout<S: Storage<Limits = L>>(
        &self,
        target: &MemberRecord<A>,
        relays: &SelectedRelays,
        table: &MemberTable<A, S>,
        config: &ValidatedConfig,
    ) -> CompactDuration {
        let timeout = |path_rtt| self.ack_timeout_for_rtt(path_rtt, config).timeout;
        let to_target = self.rtt_estimator.path_rtt(target);
        let waits = relays.iter().filter_map(|&relay| table.record(relay)).map(|relay| {
            let to_relay = self.rtt_estimator.path_rtt(relay);
            let between = to_relay.zip(to_target).map(|(one, other)| one.saturating_add(other));
            timeout(to_relay).saturating_add(timeout(between))
        });
        waits.max().unwrap_or_else(|| timeout(to_target))
    }

    /// Returns the minimum delay in milliseconds before a relay sends a nack (Lifeguard, section
    /// IV-A). Poor local health extends the delay.
    pub(crate) fn nack_after_ms(&self, config: &ValidatedConfig) -> u32 {
        let timeout = self.health.scale_timeout(config.scaled.min_ack_timeout);
        u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX)
    }

    /// Returns the bounds of a member's suspicion timeout.
    pub(crate) fn suspicion_timeouts(
        &self,
        suspect: &MemberRecord<A>,
        config: &ValidatedConfig,
    ) -> SuspicionTimeouts {
        suspicion_timeouts(self.ack_timeout(suspect, config), config)
    }

    /// Returns the silence credit, which shortens a suspicion because its target was already silent
    /// during the probe. Only the time beyond what a failed probe of a nearby member normally takes
    /// is deducted. That duration is one ack timeout per stage, or two if nacks were lost.
    pub(crate) fn suspicion_timeout_reduction(
        &self,
        failure: &ProbeFailure,
        config: &ValidatedConfig,
    ) -> CompactDuration {
        let per_stage = if failure.nacks < failure.relays_requested { 2 } else { 1 };
        let timeouts = u32::from(STAGES).saturating_mul(per_stage);
        let usual = config.scaled.min_ack_timeout.saturating_mul(timeouts);
        failure
            .silence
            .saturating_sub(usual)
            .min(config.pause_tolerance.div_by(SILENCE_CREDIT_DIVISOR))
    }

    /// Returns when to start the final verification pings to a suspect.
    pub(crate) fn suspect_verification_start<S: Storage<Limits = L>>(
        &self,
        suspect: Row<'_, A>,
        table: &MemberTable<A, S>,
        config: &ValidatedConfig,
    ) -> Instant {
        let end = suspect.since.saturating_add(self.suspicion_timeout(suspect, table, config));
        end.saturating_sub(self.suspicion_timeouts(&suspect, config).verification_duration(config))
    }

    /// Returns the suspicion timeout, which shrinks as more accusers confirm the suspicion
    /// (Lifeguard, section IV-B), unless the suspect is merely paused.
    fn suspicion_timeout<S: Storage<Limits = L>>(
        &self,
        suspect: Row<'_, A>,
        table: &MemberTable<A, S>,
        config: &ValidatedConfig,
    ) -> CompactDuration {
        let members = table.live_count();
        // Once the suspect has acked, only the local node counts as an accuser.
        let extended = suspect.evidence().has_suspect_acked;
        let has_paused = suspect.accusers().has_host_response();
        // Only accusers after the first count as confirmations.
        let others = suspect.accusers().count().saturating_sub(1);
        // If the cluster is too small to provide all confirmations, count the missing ones as
        // received.
        let impossible = CONFIRMATIONS.saturating_sub(members.saturating_sub(2));
        let confirmations = if extended { 0 } else { others.saturating_add(impossible) };
        let minimum = self.suspicion_timeouts(&suspect, config);
        let timeout = match has_paused {
            true => minimum.timeout(confirmations).max(minimum.paused_process_timeout(config)),
            false => minimum.timeout(confirmations),
        };
        // Non-accusers wait longer, so that an accuser declares the death if any accuser is still
        // alive.
        match is_accuser(table.local_record().id, suspect) {
            true => timeout,
            false => timeout.saturating_add(config.non_accuser_timeout_extension(members)),
        }
    }
}

fn suspicion_timeouts(time: AckTimeout, config: &ValidatedConfig) -> SuspicionTimeouts {
    let tolerance = config.pause_tolerance.saturating_add(time.path_rtt);
    SuspicionTimeouts::new(tolerance, time.timeout, time.min_timeout)
}

/// Returns whether the node `id` suspects the member first-hand, either because its own probe
/// failed or because it sent a nack as a relay. A local flag is checked as well, because a
/// suspicion stores only four accusers.
fn is_accuser<A: Address>(id: NodeId, suspect: Row<'_, A>) -> bool {
    let accusers = suspect.accusers();
    suspect.evidence().is_accused_locally || accusers.as_slice().contains(&Accuser::from(id))
}

/// Returns how long a probe waits for an unstable member whose host has responded before it sends
/// ping-reqs. Returns zero for a stable member.
pub(crate) fn extra_wait_if_unstable<A: Address>(
    member: &MemberRecord<A>,
    config: &ValidatedConfig,
) -> CompactDuration {
    config.pause_tolerance.saturating_mul(if member.is_unstable() {
        UNSTABLE_WAIT_MULTIPLIER
    } else {
        0
    })
}
