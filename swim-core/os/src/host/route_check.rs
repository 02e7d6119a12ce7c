//! When a member on the wildcard address checks whether its routes have changed.
//!
//! A check opens three sockets, which costs as many system calls as the rest of an idle second.
//! Acks arrive at the source address of the current route, so they show most changes for free.

use std::net::IpAddr;
use std::time::Duration;

use swim_protocol::Instant;

/// The time between checks while packets arrive at another address, or none arrive.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The time between checks while all packets arrive at the expected address. They do so after a
/// change too if the new source address gets no responses.
const MAX_INTERVAL: Duration = Duration::from_secs(15);

/// The time at which to call [`common_source_ip`](super::common_source_ip) again. Arriving packets
/// move it between 1 and 15 s after the last check.
#[derive(Debug)]
pub struct RouteCheckTimer {
    due: Instant,
    earliest: Instant,
    latest: Instant,
}

impl RouteCheckTimer {
    /// Creates a timer that no packet postpones.
    pub const fn due_at(due: Instant) -> Self {
        Self { due, earliest: due, latest: due }
    }

    /// Creates the timer for the check that follows one at `now`.
    pub fn after_check(now: Instant) -> Self {
        let earliest = now.saturating_add(MIN_INTERVAL);
        Self { due: earliest, earliest, latest: now.saturating_add(MAX_INTERVAL) }
    }

    /// Returns the time of the next check.
    pub const fn due(&self) -> Instant {
        self.due
    }

    /// Records that the node has accepted a packet for `to`, while `routed` is the source address
    /// of the last known route.
    pub fn record_arrival(
        &mut self,
        to: IpAddr,
        routed: IpAddr,
        probe_interval: Duration,
        now: Instant,
    ) {
        if to == routed {
            // Wait until the next ack is overdue, so that an idle member does not wake up for this.
            let silence = probe_interval.max(MIN_INTERVAL).saturating_mul(3) / 2;
            self.due = now.saturating_add(silence).min(self.latest);
        } else if !to.is_loopback() && to.is_ipv4() == routed.is_ipv4() {
            *self = Self::due_at(self.earliest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds in which checks run during 40 s, if `destinations` gives the packets
    /// that arrive in the middle of each second.
    fn checks(probe_secs: u64, destinations: impl Fn(u64) -> &'static [&'static str]) -> Vec<u64> {
        let (routed, interval) = ("10.0.0.1".parse().unwrap(), Duration::from_secs(probe_secs));
        let mut timer = RouteCheckTimer::due_at(Instant::ZERO);
        let mut checks = Vec::new();
        for tenth in 0..400 {
            let now = Instant::ZERO.saturating_add(Duration::from_millis(100 * tenth));
            if tenth % 10 == 5 {
                for to in destinations(tenth / 10) {
                    timer.record_arrival(to.parse().unwrap(), routed, interval, now);
                }
            }
            if timer.due() <= now {
                checks.push(tenth / 10);
                timer = RouteCheckTimer::after_check(now);
            }
        }
        checks
    }

    #[test]
    fn packets_at_the_routed_address_postpone_the_check() {
        assert_eq!(checks(1, |_| &["10.0.0.1"]), [0, 15, 30]);
        assert_eq!(checks(1, |_| &["10.0.0.1", "127.0.0.1", "fd00::1"]), [0, 15, 30]);
        let slow = checks(3, |second| if second % 3 == 0 { &["10.0.0.1"] } else { &[] });
        assert_eq!(slow, [0, 15, 30]);
    }

    #[test]
    fn a_packet_at_another_address_brings_the_check_forward() {
        let both = &["10.0.0.2", "10.0.0.1"];
        let once = checks(1, |second| if second == 7 { both } else { &["10.0.0.1"] });
        assert_eq!(once[..2], [0, 7]);
        assert_eq!(checks(1, |_| both), Vec::from_iter(0..40));
    }

    #[test]
    fn a_member_that_receives_nothing_checks_every_second() {
        let lost = checks(1, |second| if second < 35 { &["10.0.0.1"] } else { &["127.0.0.1"] });
        assert_eq!(lost, [0, 15, 30, 36, 37, 38, 39]);
    }
}
