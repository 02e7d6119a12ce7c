//! [`Core`], the state that all parts of a node share.
//!
//! A component gets the core as an argument, and keeps everything else in private fields. The core
//! calls no component. Its methods for packets are in `packets`.

use crate::address::{Address, AddressPredicate};
use crate::config::ValidatedConfig;
use crate::crypto::CryptoState;
use crate::crypto::secret::HashDomain;
use crate::member::{Incarnation, NodeId, RecordVersion, Status};
use crate::node::{Lifecycle, OutgoingPacket};
use crate::pause_tolerance::MAX_TIME_TO_RESPOND;
use crate::rng::Rng;
use crate::stats::Stats;
use crate::storage::{EmbeddedLimits, Limits, List, MAX_OUTBOX_LEN, Storage};
use crate::table::{MemberRecord, MemberTable, Row};
use crate::time::{CompactDuration, Instant};
use crate::wire::{Digest, HashHalf};

/// A node has lost contact after this multiple of `pause_tolerance` without a response, but not
/// before [`LOST_CONTACT_PROBE_INTERVALS`]. A tolerated outage of its own link must not suffice.
const LOST_CONTACT_TOLERANCES: u32 = 2;

/// Time for several probes to fail, so that packet loss does not look like an isolation.
const LOST_CONTACT_PROBE_INTERVALS: u32 = 10;

/// The table, the time, the configuration, the outbox and the counters.
// Keeps the fields in this order. Microcontrollers reach a low offset with shorter instructions, so
// the most used fields come first and the largest last.
#[repr(C)]
pub(crate) struct Core<A: Address, S: Storage> {
    /// The time of the latest input.
    pub now: Instant,
    /// Only `lifecycle.rs` changes this.
    pub lifecycle: Lifecycle,
    /// Only `detection/isolation.rs` changes this.
    pub is_isolated: bool,
    /// For how many more probe intervals the view counts as partial. Sleep does not count. Only
    /// `partial_view.rs` changes this.
    pub partial_view_intervals: u8,
    pub config: ValidatedConfig,
    pub rng: Rng,
    /// The filter that the application has set instead of the default one.
    pub address_filter: Option<AddressPredicate<A>>,
    pub crypto: CryptoState<A>,
    pub stats: Stats<<S::Limits as Limits>::Counter>,
    /// When the first packet was queued since the driver last drained the outbox, or
    /// [`Instant::MAX`] if none was.
    pub undrained_since: Instant,
    #[cfg(feature = "alloc")]
    pub decisions: Option<alloc::boxed::Box<super::decisions::DecisionQueue<A>>>,
    pub table: MemberTable<A, S>,
    /// Packets to send, oldest first.
    pub outbox: <S::Limits as Limits>::List<
        OutgoingPacket<A>,
        { EmbeddedLimits::MAX_OUTBOX_LEN },
        MAX_OUTBOX_LEN,
    >,
}

impl<A: Address, S: Storage> Core<A, S> {
    pub(super) fn id(&self) -> NodeId {
        self.table.local_record().id
    }

    pub(super) fn address(&self) -> A {
        self.table.local_address()
    }

    /// Returns whether `seed` is the advertised address, or a wildcard with its port.
    pub(super) fn is_own_address(&self, seed: A) -> bool {
        let own = self.address();
        seed == own || (seed.wildcard_to_loopback().is_some() && seed.with_host_of(own) == own)
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        self.table.local_record().incarnation
    }

    /// Returns the time at which `delay` will have passed.
    pub(super) fn after(&self, delay: CompactDuration) -> Instant {
        self.now.saturating_add(delay)
    }

    /// Returns whether `count` more packets can be queued, or the outbox is empty.
    pub(super) fn can_send(&self, count: usize) -> bool {
        self.outbox.is_empty_or_can_fit(count)
    }

    pub(super) const fn has_partial_view(&self) -> bool {
        self.partial_view_intervals > 0
    }

    /// Returns the number of members that the application sees as live.
    pub(super) fn live_count(&self) -> usize {
        self.table.live_count().saturating_add(self.withheld_count())
    }

    /// Returns the record of a probe's target, or `None` if the member has since restarted, moved
    /// or raised its incarnation.
    pub(super) fn unchanged_record(&self, target: RecordVersion) -> Option<&MemberRecord<A>> {
        self.table.find_record(target.id).filter(|row| row.record_version() == Some(target))
    }

    pub(super) fn is_alive(&self) -> bool {
        self.lifecycle == Lifecycle::Alive
    }

    /// Returns whether this process defends its ID. A server that sleeps is about to exit.
    pub(super) fn claims_id(&self) -> bool {
        self.is_alive() && !(self.is_server() && self.table.local_record().is_absent())
    }

    /// Returns whether the rules for servers apply. Firmware without `alloc` does not link them.
    pub(super) fn is_server(&self) -> bool {
        cfg!(feature = "alloc") && !self.table.local_record().is_device()
    }

    /// Returns the tolerance toward a member if it is so long that it keeps the member's place.
    pub(super) fn long_tolerance(&self, member: &MemberRecord<A>) -> Option<CompactDuration> {
        let tolerance = self.config.tolerance_toward(member.pause_tolerance);
        (tolerance > MAX_TIME_TO_RESPOND).then_some(tolerance)
    }

    /// Returns whether a member has had its time to respond to a suspicion, so that only a long
    /// tolerance keeps its place.
    pub(super) fn is_down(&self, member: &MemberRecord<A>) -> bool {
        self.long_tolerance(member).is_some()
            && member.status() == Status::Suspect
            && self.now.compact_since(member.since) >= MAX_TIME_TO_RESPOND
    }

    pub(super) fn is_alone(&self) -> bool {
        self.table.live_count() == 1
    }

    /// Returns when to contact a seed whose state changes now.
    pub(super) fn next_join_at(&self) -> Instant {
        self.after(self.config.min_join_retry)
    }

    /// Returns whether this node lists no other member, or none responds.
    pub(super) fn lacks_peer(&self) -> bool {
        self.is_alone() || self.is_isolated
    }

    pub(super) fn has_awake_peer(&self) -> bool {
        self.table.count_matching_live_peers(1, &is_awake_peer) > 0
    }

    pub(super) fn is_table_full(&self) -> bool {
        self.live_count() >= self.table.max_members()
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.has_partial_view() && !self.is_table_full()
    }

    /// Returns the number of members whose death is [withheld](crate::Member::withheld).
    pub(super) fn withheld_count(&self) -> usize {
        self.table.withheld_death_count()
    }

    /// Returns the number of live members, as reported to other nodes.
    pub(super) fn reported_live_count(&self) -> u32 {
        self.table.live_members_digest().count as u32
    }

    /// Returns the digest of the local table for the message with sequence number `seq`. Returns
    /// `None` if anti-entropy is disabled, if this node is not alive, or if it has a partial view,
    /// which is expected to differ from all others.
    pub(super) fn digest(&self, seq: u32) -> Option<Digest> {
        if !self.config.anti_entropy || !self.is_alive() || self.has_partial_view() {
            return None;
        }
        let all = self.table.live_members_digest();
        let fingerprint = HashHalf::for_seq(seq).select_bits(all.hash_sum);
        Some(Digest { members: all.count as u32, fingerprint })
    }

    /// Generates a random sequence number for a request, which the response must echo. An attacker
    /// who has seen some of these numbers cannot predict others.
    pub(super) fn random_seq(&mut self) -> u32 {
        let random = self.rng.next_u32();
        self.crypto.secret.keyed_hash(HashDomain::RequestSeq, random.into(), &[]) as u32
    }

    /// Returns the sequence number shared by all pings to `target` during a suspicion, a sweep
    /// or an unscheduled probe that began at `since`. The number is derived from both arguments, so
    /// it does not need to be stored.
    pub(super) fn derive_ping_seq(&self, target: NodeId, since: Instant) -> u32 {
        let since = since.as_micros().to_le_bytes();
        self.crypto.secret.keyed_hash(HashDomain::PingSeries, target.number(), &since) as u32
    }

    /// Returns how long to wait for a response before it is no longer useful.
    pub(super) fn response_timeout(&self) -> CompactDuration {
        self.config.probe_interval
    }

    /// Returns how long this node can be out of contact before its table is in doubt.
    pub(super) fn silence_timeout(&self) -> CompactDuration {
        self.silence_timeout_for(self.config.pause_tolerance)
    }

    /// Returns after how long without a response this node looks for an isolation. A server does
    /// not wait longer than its preset would, so that it steps down before its keys move.
    pub(super) fn contact_timeout(&self) -> CompactDuration {
        if self.is_server() { self.short_silence_timeout() } else { self.silence_timeout() }
    }

    /// Like [`silence_timeout`](Self::silence_timeout), but a long tolerance does not extend it.
    pub(super) fn short_silence_timeout(&self) -> CompactDuration {
        self.silence_timeout_for(
            self.config.pause_tolerance.min(self.config.preset_pause_tolerance),
        )
    }

    fn silence_timeout_for(&self, tolerance: CompactDuration) -> CompactDuration {
        let by_tolerance = tolerance.saturating_mul(LOST_CONTACT_TOLERANCES);
        by_tolerance.max(self.config.probe_interval.saturating_mul(LOST_CONTACT_PROBE_INTERVALS))
    }

    /// Returns how long after its sleep a member with this node's settings is probed again. The
    /// sleeper announces one margin, and each observer adds another, which it does not pass on.
    pub(super) fn sleep_margins(&self) -> CompactDuration {
        self.config.sleep_margin.saturating_mul(2)
    }

    /// Returns how long the tombstone of a dead or departed member is kept.
    pub(super) fn tombstone_timeout(&self) -> CompactDuration {
        self.config.tombstone_timeout.max(self.crypto.packets.min_tombstone_timeout())
    }
}

/// Returns whether a member can be expected to ack, and to gossip what it hears.
pub(super) fn is_awake_peer<A: Address>(row: &Row<'_, A>) -> bool {
    row.is_live() && row.is_awake_with_address()
}
