//! **Relay selection**: which members are asked to ping a target that has not acked.
//!
//! A target is suspected at once only if some relay responds. After a mass failure, random relays
//! might all be dead, which would slow the detector down. So the node remembers members that have
//! responded recently, and includes one in each stage after the first. If not even they respond, it
//! warns the application that all probes are failing.

use crate::address::Address;
use crate::config::MAX_INDIRECT_PROBES;
use crate::event::{Event, Warning};
use crate::member::{NodeId, Status};
use crate::node::FailureDetector;
use crate::node::detection::prober::{Probe, is_first_stage_seq};
use crate::rate_limit::ThrottledEvent;
use crate::rng::Rng;
use crate::storage::{Limits, Storage};
use crate::table::{Candidates, MemberTable, Row, RowId};
use crate::time::{CompactDuration, Instant};
use crate::wire::PingRequest;

/// Maximum number of responders kept.
const MAX_RESPONDERS: usize = 8;

/// Number of consecutive probes without any response after which the application is notified.
const MAX_SILENT_PROBES: u8 = 4;

/// Minimum interval between two events reporting that all probes are failing.
const EVENT_INTERVAL: CompactDuration = CompactDuration::from_secs(300);

/// The member table rows of the relays selected for one stage of a probe.
pub(super) type SelectedRelays = heapless::Vec<RowId, MAX_INDIRECT_PROBES>;

/// The members that most recently responded to a probe or request from the local node.
#[derive(Default)]
pub(crate) struct RecentResponders {
    ids: [Option<NodeId>; MAX_RESPONDERS],
    next: u8,
    /// Number of consecutive probes to which neither the target nor any relay responded.
    silent_probes: u8,
    /// The `Warning::AllProbesFailing` that waits to be polled.
    all_failing: ThrottledEvent<()>,
}

impl<A: Address, L: Limits> FailureDetector<A, L> {
    /// Selects up to `wanted` relays that the probe has not used yet.
    ///
    /// Relays outside the subnets of both the local node and the target are preferred, so that a
    /// single broken switch cannot make all of them fail and accuse the target. After the first
    /// stage, one relay is a member that has acked recently, because the other relays could
    /// all be dead.
    ///
    /// If the target's port is unreachable, members that can confirm this by receiving ICMP errors
    /// take priority over all others, because their reports end the probe.
    pub(super) fn select_relays<S: Storage>(
        &self,
        request: &PingRequest<A>,
        wanted: usize,
        table: &MemberTable<A, S>,
        rng: &mut Rng,
    ) -> SelectedRelays {
        let endpoint_subnets = [table.local_address().subnet(), request.address.subnet()];
        let mut relays = SelectedRelays::new();
        if wanted > 0
            && !is_first_stage_seq(request.seq)
            && let Some(responder) = self.select_recently_acked_relay(request, table)
        {
            let _ = relays.push(responder);
        }
        let prefers_icmp =
            self.prober.find_by_seq(request.seq).is_some_and(Probe::is_port_unreachable);
        for (require_icmp, require_other_subnet) in
            [(true, true), (true, false), (false, true), (false, false)]
        {
            if require_icmp && !prefers_icmp {
                continue;
            }
            let is_candidate = |row: &Row<'_, A>| {
                let is_in_other_subnet = row
                    .address()
                    .is_some_and(|address| !endpoint_subnets.contains(&address.subnet()));
                row.status() == Status::Alive
                    && (row.supports_icmp() || !require_icmp)
                    && (is_in_other_subnet || !require_other_subnet)
                    && self.is_eligible_relay(request, row.id)
                    && relays.iter().all(|&selected| {
                        table.record(selected).is_none_or(|selected| selected.id != row.id)
                    })
            };
            let missing = wanted.saturating_sub(relays.len());
            for &row in &table.pick_random::<MAX_INDIRECT_PROBES>(
                missing,
                Candidates::Live,
                rng,
                is_candidate,
            ) {
                // The push cannot fail, because at most `missing` rows are picked.
                let _ = relays.push(row);
            }
        }
        relays
    }

    /// Returns the row of a live member that has acked recently and that the probe has not used as
    /// a relay yet.
    fn select_recently_acked_relay<S: Storage>(
        &self,
        request: &PingRequest<A>,
        table: &MemberTable<A, S>,
    ) -> Option<RowId> {
        for id in self.responders.iter() {
            if self.is_eligible_relay(request, id)
                && let Some(row) = table.find_row_index(id)
                && let Some(responder) = table.record(row)
                && responder.status() == Status::Alive
                && !responder.is_asleep()
            {
                return Some(row);
            }
        }
        None
    }

    fn is_eligible_relay(&self, request: &PingRequest<A>, id: NodeId) -> bool {
        let probe = self.prober.find_by_seq(request.seq);
        id != request.target && !probe.is_some_and(|probe| probe.has_used_relay(id.into()))
    }
}

impl RecentResponders {
    /// Records that the member `id` has responded with a valid sequence number. A new responder
    /// replaces the oldest entry.
    pub(crate) fn record_response(&mut self, id: NodeId) {
        self.silent_probes = 0;
        if self.ids.contains(&Some(id)) {
            return;
        }
        if self.ids.get(usize::from(self.next)).is_none() {
            self.next = 0;
        }
        if let Some(slot) = self.ids.get_mut(usize::from(self.next)) {
            *slot = Some(id);
        }
        self.next = self.next.saturating_add(1);
    }

    /// Records a probe that ended without a response from the target or any relay.
    pub(super) fn record_probe_without_response(&mut self, now: Instant) {
        self.silent_probes = self.silent_probes.saturating_add(1);
        if self.silent_probes >= MAX_SILENT_PROBES {
            self.report_all_probes_failing(now);
        }
    }

    /// Queues an `AllProbesFailing` event, unless there was one recently.
    pub(super) fn report_all_probes_failing(&mut self, now: Instant) {
        self.all_failing.record_every(EVENT_INTERVAL, (), now);
    }

    pub(crate) const fn has_event(&self) -> bool {
        self.all_failing.is_pending()
    }

    pub(crate) fn pop_event<A>(&mut self) -> Option<Event<A>> {
        self.all_failing.take().map(|()| Event::Warning(Warning::AllProbesFailing))
    }

    fn iter(&self) -> impl Iterator<Item = NodeId> {
        self.ids.iter().copied().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_members_are_kept_once_each() {
        let mut responders = RecentResponders::default();
        for number in [1, 2, 2, 1, 3] {
            responders.record_response(NodeId::new(number));
        }
        assert!(responders.iter().eq([1, 2, 3].map(NodeId::new)));
        for number in 4..=10 {
            responders.record_response(NodeId::new(number));
        }
        assert!(responders.iter().eq([9, 10, 3, 4, 5, 6, 7, 8].map(NodeId::new)));
    }

    #[test]
    fn silence_of_all_members_is_reported_once_in_five_minutes() {
        let mut responders = RecentResponders::default();
        let mut silences = |count: usize, secs: u64| {
            (0..count)
                .for_each(|_| responders.record_probe_without_response(Instant::from_secs(secs)));
            let reported = responders.pop_event::<u16>().is_some();
            responders.record_response(NodeId::new(1));
            (reported, responders.has_event())
        };
        assert_eq!(silences(3, 10), (false, false), "packets get lost");
        assert_eq!(silences(4, 20), (true, false));
        assert_eq!(silences(9, 319), (false, false));
        assert_eq!(silences(4, 320), (true, false));
    }
}
