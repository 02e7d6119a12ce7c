//! When a member may bootstrap a cluster, instead of waiting for a synchronised member.
//!
//! Only a synchronised member makes another one synchronised. Otherwise members that restart
//! together would tell each other that the cluster is empty. So the first one has to decide, by the
//! rule in this file, that there is no synchronised member to wait for.

use core::time::Duration;

use swim_protocol::{Instant, SeedCount};

/// How long a member without seeds waits to be contacted. It may be the seed of a running cluster,
/// whose members retry a lost seed every 2 s.
pub const BOOTSTRAP_DELAY: Duration = Duration::from_secs(3);
/// How long a majority of the seeds waits for the others, which may be synchronised but paused.
const MAJORITY_DELAY: Duration = Duration::from_secs(20);
/// How long a member waits for the member list if it knows no other member with state. The list
/// arrives after the response of a seed.
const MEMBER_LIST_DELAY: Duration = Duration::from_secs(1);
/// How long a member that withholds its response waits for a synchronised member: longer than a
/// running cluster needs to find a restarted seed.
const WITHHOLDING_DELAY: Duration = Duration::from_secs(5);

/// The other live members that have state, not only the seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peers {
    None,
    Unsynchronised,
    /// None has responded as synchronised, but not all have responded.
    Silent,
    MaybeSynchronised,
}

/// The timers of the rule.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    started_at: Instant,
    /// Since when a majority of the seeds has been unsynchronised.
    majority_since: Option<Instant>,
}

impl Bootstrap {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { started_at: now, majority_since: None }
    }

    pub(crate) fn is_due(
        &mut self,
        seeds: SeedCount,
        peers: Peers,
        seedless_delay: Duration,
        now: Instant,
    ) -> bool {
        let present = seeds.joined.saturating_add(seeds.includes_self.into());
        // After each change of membership the peers are unknown for a moment, so they do not
        // restart the timer. A synchronised peer would end the wait altogether.
        if seeds.joined == 0 || present <= seeds.missing {
            self.majority_since = None;
        } else {
            self.majority_since.get_or_insert(now);
        }
        let delay = match (peers, seeds.joined, seeds.missing) {
            (Peers::MaybeSynchronised, ..) => return false,
            (Peers::Silent, 0, 0) => return now.since(self.started_at) >= WITHHOLDING_DELAY,
            (Peers::Silent, _, 0) => WITHHOLDING_DELAY,
            (_, 0, 0) => return now.since(self.started_at) >= seedless_delay,
            (Peers::Unsynchronised, _, 0) => Duration::ZERO,
            (Peers::None, _, 0) => MEMBER_LIST_DELAY,
            _ => MAJORITY_DELAY,
        };
        self.majority_since.is_some_and(|since| now.since(since) >= delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which a member bootstraps whose peers are all unsynchronised.
    fn bootstraps_after(joined: usize, missing: usize, includes_self: bool) -> Option<u64> {
        let seeds = SeedCount { joined, missing, includes_self };
        let mut bootstrap = Bootstrap::new(Instant::ZERO);
        (0..1_000).find(|at| {
            bootstrap.is_due(seeds, Peers::Unsynchronised, BOOTSTRAP_DELAY, Instant::from_secs(*at))
        })
    }

    #[test]
    fn all_seeds_bootstrap_at_once_a_majority_after_20_s_and_a_minority_never() {
        assert_eq!(bootstraps_after(2, 0, true), Some(0));
        assert_eq!(bootstraps_after(2, 1, false), Some(20));
        assert_eq!(bootstraps_after(1, 1, true), Some(20));
        assert_eq!(bootstraps_after(1, 1, false), None);
        assert_eq!(bootstraps_after(0, 1, true), None);
        assert_eq!(bootstraps_after(0, 2, false), None);
    }

    #[test]
    fn a_member_without_other_seeds_waits_to_be_contacted() {
        assert_eq!(bootstraps_after(0, 0, false), Some(3));
        assert_eq!(bootstraps_after(0, 0, true), Some(3));
    }

    #[test]
    fn a_peer_that_may_be_synchronised_prevents_a_bootstrap() {
        let seeds = SeedCount { joined: 2, missing: 0, includes_self: true };
        let mut bootstrap = Bootstrap::new(Instant::ZERO);
        assert!(!bootstrap.is_due(
            seeds,
            Peers::MaybeSynchronised,
            BOOTSTRAP_DELAY,
            Instant::from_secs(1_000)
        ));
    }
}
