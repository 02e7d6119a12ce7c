//! Witnesses: members that have acked recently, and are therefore good relays for indirect probes.
//!
//! The member table may be full of members that have crashed, so randomly chosen relays might all
//! stay silent. A target is suspected only if some relay responds (witness rule), so a dozen silent
//! members could disable the failure detector. To prevent this, some relays are drawn from the
//! witnesses.

use crate::member::NodeId;
use crate::time::{Duration, Instant};

/// Maximum number of witnesses kept.
const MAX_WITNESSES: usize = 8;

/// Number of consecutive probes without any response after which the application is notified.
const MAX_SILENT_PROBES: u8 = 4;

/// Minimum interval between two events reporting that all probes are failing.
const EVENT_INTERVAL: Duration = Duration::from_secs(300);

/// The members that most recently responded to a probe or request from the local node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReachabilityWitnesses {
    ids: [Option<NodeId>; MAX_WITNESSES],
    next: u8,
    /// Number of consecutive probes to which neither the target nor any relay responded.
    silent_probes: u8,
    /// Whether an `AllProbesFailing` event is waiting to be polled.
    pub has_pending_event: bool,
    quiet_until: Instant,
}

impl ReachabilityWitnesses {
    /// Records that the member `id` has responded with a valid sequence number. A new witness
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
    pub(crate) fn record_probe_without_response(&mut self, now: Instant) {
        self.silent_probes = self.silent_probes.saturating_add(1);
        if self.silent_probes >= MAX_SILENT_PROBES {
            self.report_all_probes_failing(now);
        }
    }

    /// Queues an `AllProbesFailing` event, unless there was one recently.
    pub(crate) fn report_all_probes_failing(&mut self, now: Instant) {
        if now >= self.quiet_until {
            (self.has_pending_event, self.quiet_until) = (true, now.saturating_add(EVENT_INTERVAL));
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = NodeId> {
        self.ids.iter().copied().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_members_are_kept_once_each() {
        let mut witnesses = ReachabilityWitnesses::default();
        for number in [1, 2, 2, 1, 3] {
            witnesses.record_response(NodeId::new(number));
        }
        assert!(witnesses.iter().eq([1, 2, 3].map(NodeId::new)));
        for number in 4..=10 {
            witnesses.record_response(NodeId::new(number));
        }
        assert!(witnesses.iter().eq([9, 10, 3, 4, 5, 6, 7, 8].map(NodeId::new)));
    }

    #[test]
    fn silence_of_all_members_is_reported_once_in_five_minutes() {
        let mut witnesses = ReachabilityWitnesses::default();
        let mut silences = |count: usize, secs: u64| {
            (0..count)
                .for_each(|_| witnesses.record_probe_without_response(Instant::from_secs(secs)));
            let reported = core::mem::take(&mut witnesses.has_pending_event);
            witnesses.record_response(NodeId::new(1));
            (reported, witnesses.has_pending_event)
        };
        assert_eq!(silences(3, 10), (false, false), "packets get lost");
        assert_eq!(silences(4, 20), (true, false));
        assert_eq!(silences(9, 319), (false, false));
        assert_eq!(silences(4, 320), (true, false));
    }
}
