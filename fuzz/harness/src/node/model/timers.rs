//! The formulas in the section "Timers".

use swim_protocol::{Address, Config};

use super::members::Member;
use super::{Micros, micros};
use crate::node::setup::Limits;

pub const MILLISECOND: Micros = 1_000;
pub const SECOND: Micros = 1_000_000;
pub const DAY: Micros = 86_400 * SECOND;
pub const MAX_ANNOUNCED_SLEEP: Micros = 28 * 3_600 * SECOND;
/// How long the link of a device may take to come up after a sleep.
pub const RECONNECT_TIME: Micros = 15 * SECOND;
/// The unit of a sleep on the wire. One unit is what remains for a member that is overdue.
pub const SLEEP_UNIT: Micros = 100 * MILLISECOND;
/// The part of a pause tolerance beyond this time delays only the death.
pub const MAX_TIME_TO_RESPOND: Micros = 30 * SECOND;

/// The configured times, and the measurements that the timeouts depend on.
pub struct Timers {
    pub probe_interval: Micros,
    pub probe_timeout: Micros,
    pub pause_tolerance: Micros,
    pub least_ack_timeout: Micros,
    pub stall: Micros,
    pub lost_contact: Micros,
    /// The same, as far as it times an isolation. A server counts at most its preset's tolerance.
    pub isolating_silence: Micros,
    pub health: Micros,
    /// B, the congestion backoff, for the members that it applies to.
    pub backoff: Micros,
    /// The backoff spares members whose pause tolerance has a lower code.
    pub least_late_tolerance: u8,
    paused_process_timeout: Micros,
    gossip_tick: Micros,
    least_jitter: Micros,
    least_gap: Micros,
    /// In the order of their latest samples.
    subnet_rtts: Vec<(u64, Micros)>,
    max_subnets: usize,
    /// By how much each of the last acks was later than its path explains, oldest first.
    delays: [Micros; 16],
    local_delay: Micros,
}

impl Timers {
    pub fn new(config: &Config, limits: Limits) -> Self {
        let probe_interval = micros(config.probe_interval);
        let probe_timeout = micros(config.probe_timeout);
        let pause_tolerance = micros(config.pause_tolerance);
        let least_ack_timeout = micros(config.tuning_values().min_probe_timeout);
        let least_ack_timeout = shrink(least_ack_timeout, config).min(probe_timeout);
        let gossip_interval = micros(config.gossip_interval);
        let silence = |tolerance: Micros| (2 * tolerance).max(10 * probe_interval);
        let preset_tolerance = micros(config.tuning_values().preset_pause_tolerance);
        let max_tolerance = if limits.is_server() { preset_tolerance } else { pause_tolerance };
        Self {
            probe_interval,
            probe_timeout,
            pause_tolerance,
            least_ack_timeout,
            stall: shrink(250 * MILLISECOND, config).max(least_ack_timeout),
            lost_contact: silence(pause_tolerance),
            isolating_silence: silence(pause_tolerance.min(max_tolerance)),
            health: 0,
            backoff: 0,
            least_late_tolerance: 0,
            paused_process_timeout: micros(config.paused_process_timeout),
            gossip_tick: if gossip_interval == 0 { probe_interval } else { gossip_interval },
            least_jitter: shrink(100 * MILLISECOND, config),
            least_gap: shrink(20 * MILLISECOND, config),
            subnet_rtts: Vec::new(),
            max_subnets: limits.subnets,
            delays: [0; 16],
            local_delay: 0,
        }
    }

    pub fn worsen_health(&mut self) {
        self.health = (self.health + 1).min(8);
    }

    /// **Adaptive ack timeout**
    pub fn record_rtt(&mut self, member: &mut Member, sample: Micros) {
        if let Some(rtt) = self.rtt(member) {
            self.delays.rotate_left(1);
            self.delays[15] = (sample - rtt).max(0);
            self.local_delay = median(self.delays.to_vec());
        }
        let subnet = member.address().subnet();
        let estimate = smooth(self.subnet_rtt(subnet), sample);
        self.subnet_rtts.retain(|(known, _)| *known != subnet);
        if self.subnet_rtts.len() == self.max_subnets {
            self.subnet_rtts.remove(0);
        }
        self.subnet_rtts.push((subnet, estimate));
        member.rtt = Some(smooth(member.rtt, sample));
    }

    pub fn rtt(&self, member: &Member) -> Option<Micros> {
        let subnet = member.info.as_ref()?.address.subnet();
        member.rtt.or_else(|| self.subnet_rtt(subnet))
    }

    fn subnet_rtt(&self, subnet: u64) -> Option<Micros> {
        self.subnet_rtts.iter().find(|(known, _)| *known == subnet).map(|(_, rtt)| *rtt)
    }

    /// Returns B for a target whose pause tolerance has this code.
    pub fn backoff_for(&self, tolerance: u8) -> Micros {
        if tolerance < self.least_late_tolerance { 0 } else { self.backoff }
    }

    /// Returns P for a member.
    pub fn greater_tolerance(&self, member: &Member) -> Micros {
        self.pause_tolerance.max(tolerated_time(member.tolerance()))
    }

    /// Returns A for a path with the given RTT, in a probe of a member with this tolerance.
    pub fn ack_timeout(&self, rtt: Option<Micros>, tolerance: u8) -> Micros {
        let healthy = self.healthy_ack_timeout(rtt, self.local_delay);
        healthy * (1 + self.health / 2) + self.backoff_for(tolerance)
    }

    /// Returns what A would be without local delay and B, and with health 0.
    pub fn best_ack_timeout(&self, member: &Member) -> Micros {
        let rtt = self.rtt(member);
        rtt.map_or(self.least_ack_timeout, |_| self.healthy_ack_timeout(rtt, 0))
    }

    fn healthy_ack_timeout(&self, rtt: Option<Micros>, local_delay: Micros) -> Micros {
        let jitter = (2 * self.delays.into_iter().fold(0, Micros::max)).min(100 * MILLISECOND);
        let timeout = match rtt {
            Some(rtt) => rtt + rtt / 8 + jitter.max(self.least_jitter).max(3 * local_delay),
            None if self.subnet_rtts.is_empty() => return self.probe_timeout,
            None => {
                let typical = median(self.subnet_rtts.iter().map(|(_, rtt)| *rtt).collect());
                jitter.max(3 * (typical + local_delay))
            }
        };
        timeout.clamp(self.least_ack_timeout, self.longest_ack_timeout())
    }

    pub fn longest_ack_timeout(&self) -> Micros {
        (3 * SECOND).max(self.probe_timeout * 5 / 2)
    }

    pub fn member_ack_timeout(&self, member: &Member) -> Micros {
        self.ack_timeout(self.rtt(member), member.tolerance())
    }

    pub fn cautious_ack_timeout(&self, member: &Member) -> Micros {
        let least = if member.rtt.is_some() { 0 } else { self.probe_timeout };
        self.member_ack_timeout(member).max(least)
    }

    pub fn stage_timeout(&self, relay: &Member, target: &Member) -> Micros {
        let between = self.rtt(relay).zip(self.rtt(target)).map(|(one, other)| one + other);
        let timeout = |rtt| self.ack_timeout(rtt, target.tolerance());
        timeout(self.rtt(relay)) + timeout(between)
    }

    pub fn sweep_round(&self) -> Micros {
        self.healthy_ack_timeout(None, self.local_delay).max(self.probe_timeout)
    }

    /// Returns M.
    fn minimum_suspicion(&self, member: &Member) -> Micros {
        self.greater_tolerance(member) + self.suspicion_margin(member)
    }

    fn suspicion_margin(&self, member: &Member) -> Micros {
        let extension = self.member_ack_timeout(member) - self.best_ack_timeout(member);
        self.rtt(member).unwrap_or(0) + 3 * extension
    }

    /// Returns T, in a cluster of `live` members.
    fn suspicion_timeout(&self, member: &Member, live: usize) -> Micros {
        let accusers = if member.evidence.has_acked {
            1
        } else if member.evidence.is_port_closed {
            4
        } else {
            member.accusers.len().max(1) + 5_usize.saturating_sub(live)
        };
        let thousandths = [4_000, 2_500, 1_625, 1_000][accusers.min(4) - 1];
        let margin = 3 * self.backoff_for(member.tolerance());
        let mut timeout = (self.minimum_suspicion(member) - margin) * thousandths / 1_000 + margin;
        if member.evidence.is_port_closed || member.is_marked_closed() {
            timeout += 2 * self.best_ack_timeout(member);
        }
        if member.has_host_response {
            timeout = timeout.max(self.paused_process_timeout);
        }
        if !member.is_accused_locally() {
            timeout += self.gossip_tick * Micros::from(live.ilog2() + 1);
            if member.is_marked_closed() {
                timeout += self.last_chance(member);
            }
        }
        timeout
    }

    /// Returns `count` × g.
    pub fn gaps(&self, count: Micros, member: &Member) -> Micros {
        let ack_timeout = self.member_ack_timeout(member);
        let gaps = count * (self.minimum_suspicion(member) - 2 * ack_timeout) / 20;
        gaps.min(count * ack_timeout).max(count * self.least_gap)
    }

    /// Returns when the last-chance pings start, unless a death is reported.
    pub fn last_chance_start(&self, member: &Member, live: usize) -> Micros {
        member.since + self.suspicion_timeout(member, live) - self.last_chance(member)
    }

    /// Returns how long the last-chance pings take.
    fn last_chance(&self, member: &Member) -> Micros {
        self.gaps(9, member) + self.member_ack_timeout(member)
    }

    pub fn earliest_death(&self, member: &Member) -> Micros {
        let tolerated = match (member.has_host_response, member.evidence.is_death_reported) {
            (true, _) => self.greater_tolerance(member).max(self.paused_process_timeout),
            (false, true) => 0,
            (false, false) => self.greater_tolerance(member),
        };
        member.since + tolerated
    }

    pub fn minimum_age(&self, member: &Member) -> Micros {
        let tolerance = tolerated_time(member.tolerance()).min(MAX_TIME_TO_RESPOND);
        let minimum = tolerance + self.suspicion_margin(member);
        if member.has_host_response {
            minimum.max(self.paused_process_timeout) / 3 * 2
        } else {
            minimum / 3
        }
    }

    pub fn silence_credit(&self, target: &Member, stages: Micros, is_nack_missing: bool) -> Micros {
        let usual = self.least_ack_timeout * if is_nack_missing { 6 } else { 3 };
        (stages - usual).clamp(0, self.greater_tolerance(target) / 2)
    }
}

/// Decodes the `pause_tolerance` of an Alive.
pub fn tolerated_time(code: u8) -> Micros {
    let quarters = 4 + Micros::from(code % 36);
    (quarters * MILLISECOND / 4 * Micros::pow(10, (code / 36).into())).min(3_600 * SECOND)
}

/// Returns the time that a record announces for a sleep with this much `left`.
pub fn sleep_on_wire(left: Micros) -> Micros {
    (left.max(1) + SLEEP_UNIT - 1) / SLEEP_UNIT * SLEEP_UNIT
}

/// Shrinks a constant if both `probe_interval` and `pause_tolerance` are below their preset.
fn shrink(time: Micros, config: &Config) -> Micros {
    let preset = config.tuning_values();
    let by_interval = time * micros(config.probe_interval) / micros(preset.preset_probe_interval);
    let by_pause = time * micros(config.pause_tolerance) / micros(preset.preset_pause_tolerance);
    by_interval.max(by_pause).clamp(MILLISECOND, time)
}

pub fn smooth(estimate: Option<Micros>, sample: Micros) -> Micros {
    estimate.map_or(sample, |estimate| sample.min((estimate + sample) / 2))
}

fn median(mut times: Vec<Micros>) -> Micros {
    times.sort_unstable();
    times[times.len() / 2]
}
