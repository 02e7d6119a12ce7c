//! Merges the reports of all agents into figures for the cluster.
//!
//! Agents agree on the member, generation and incarnation of a suspicion or death, so these
//! identify it without comparing times. Sums are floating point, so that they cannot overflow.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swim_tokio::{DisplayName, NodeId};

use super::Parameters;
use super::collect::{Coverage, Moment, Report};
use crate::agent::stats::{Outcome, Traffic};

/// The most deaths, and the most members with false positives, that are listed. The totals include
/// the others. This also bounds the cardinality of the `member` label of the metrics.
pub const MAX_LISTED: usize = 32;
/// Rates are averaged over at least this time, because a new agent has an uptime of almost zero.
const MIN_PERIOD_MS: u64 = 1_000;
const HOUR_MS: f64 = 3_600_000.0;

/// The result of `swim stats`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterStats {
    pub agents: Coverage,
    pub traffic: TrafficStats,
    /// The period of `deaths` and `false_positives`: the window, or the longest uptime of an agent.
    pub period_ms: u64,
    pub deaths: DeathStats,
    pub false_positives: FalsePositiveStats,
}

/// What the agents that responded have sent. Bytes are UDP payload, without IP and UDP headers.
#[derive(Debug, Serialize, Deserialize)]
pub struct TrafficStats {
    /// The traffic window, or the longest uptime of an agent.
    pub period_ms: u64,
    /// Probes, gossip, joins and anti-entropy.
    pub membership: Rate,
    /// Messages, queries, state and values.
    pub layers: Rate,
    /// The agent that sent the most membership bytes.
    pub busiest_agent: String,
    pub busiest_agent_membership: Rate,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rate {
    pub packets_per_second: f64,
    pub bytes_per_second: f64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DeathStats {
    /// All deaths in the period, including false ones.
    pub count: usize,
    /// The real death with the longest dissemination time.
    pub slowest: Option<Death>,
    /// At most [`MAX_LISTED`], newest first.
    pub recent: Vec<Death>,
}

/// How the news of one death spread.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Death {
    pub member: String,
    /// Whether the same process has refuted it.
    pub is_false: bool,
    /// The time since the first agent knew.
    pub age_ms: u64,
    /// The time from the first agent knowing to the last.
    pub dissemination_ms: u64,
    /// The largest possible error of `dissemination_ms`.
    pub uncertainty_ms: u64,
    /// The time until half of the observers knew.
    pub median_ms: u64,
    pub first_agent: String,
    pub last_agent: String,
    /// The agents that reported the death.
    pub observers: usize,
    /// The observers, and the other agents that responded and were running at the time.
    pub possible_observers: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FalsePositiveStats {
    pub suspicions: usize,
    pub deaths: usize,
    pub suspicions_per_hour: f64,
    pub deaths_per_hour: f64,
    /// The number of members that they were about.
    pub member_count: usize,
    /// At most [`MAX_LISTED`]: those with the most false deaths, and then suspicions.
    pub members: Vec<AccusedMember>,
}

/// The false positives about one member.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccusedMember {
    pub member: String,
    pub suspicions: usize,
    pub deaths: usize,
    /// The agents that saw any of them.
    pub observers: usize,
    /// The name of the observer if there is only one. The fault is then probably at that agent.
    pub sole_observer: Option<String>,
}

/// The member, generation and incarnation that an incident is about.
type IncidentKey = (NodeId, u16, u32);

/// When each agent, by the index of its report, learned of something.
type Sightings = BTreeMap<usize, Moment>;

/// One incident as all agents saw it.
#[derive(Default)]
struct MergedIncident<'a> {
    member: &'a str,
    suspect: Sightings,
    dead: Sightings,
    is_refuted: bool,
}

impl ClusterStats {
    pub fn new(reports: &[Report], agents: Coverage, parameters: Parameters) -> Self {
        let uptime_ms = reports.iter().map(|report| report.response.uptime_ms).max().unwrap_or(0);
        let known_ms = uptime_ms.max(MIN_PERIOD_MS);
        let period_ms = parameters.window_ms.min(known_ms);
        let mut incidents = merge(reports);
        for incident in incidents.values_mut() {
            clear_if_older(&mut incident.suspect, parameters.window_ms);
            clear_if_older(&mut incident.dead, parameters.window_ms);
        }
        Self {
            agents,
            traffic: TrafficStats::new(reports, parameters.traffic_window_ms.min(known_ms)),
            period_ms,
            deaths: DeathStats::new(&incidents, reports),
            false_positives: FalsePositiveStats::new(&incidents, reports, period_ms),
        }
    }
}

fn merge(reports: &[Report]) -> BTreeMap<IncidentKey, MergedIncident<'_>> {
    let mut incidents = BTreeMap::<_, MergedIncident<'_>>::new();
    let mut inherited = Vec::new();
    for (agent, report) in reports.iter().enumerate() {
        for incident in &report.response.incidents {
            let id = DisplayName::id_of(&incident.member);
            let key = (id, incident.generation, incident.incarnation);
            let merged = incidents.entry(key).or_default();
            merged.member = &incident.member;
            merged.suspect.extend(incident.suspect_age_ms.map(|ms| (agent, report.moment_of(ms))));
            merged.dead.extend(incident.dead_age_ms.map(|ms| (agent, report.moment_of(ms))));
            merged.is_refuted |= incident.outcome == Outcome::Refuted;
            if let Outcome::Restarted(successor) = incident.outcome
                && successor != incident.generation
            {
                inherited.push((id, successor, incident.incarnation));
            }
        }
    }
    // Gossip about a failure names no generation. An agent that hears of the new process first
    // applies the gossip to that process and sees it refuted, but the failure was real.
    for key in inherited {
        if incidents.get(&key).is_some_and(|incident| incident.is_refuted) {
            incidents.remove(&key);
        }
    }
    merge_real_deaths(&mut incidents);
    incidents
}

/// A process dies only once, but agents that missed an update report it at an older incarnation.
fn merge_real_deaths(incidents: &mut BTreeMap<IncidentKey, MergedIncident<'_>>) {
    let mut deaths = BTreeMap::<_, &mut Sightings>::new();
    for (&(id, generation, _), incident) in incidents {
        if incident.is_refuted || incident.dead.is_empty() {
            continue;
        }
        match deaths.get_mut(&(id, generation)) {
            Some(sightings) => sightings.append(&mut incident.dead),
            None => _ = deaths.insert((id, generation), &mut incident.dead),
        }
    }
}

/// An event belongs to the window only if its first sighting does.
fn clear_if_older(sightings: &mut Sightings, window_ms: u64) {
    if sightings.values().any(|moment| -moment.midpoint() > window_ms as f64) {
        sightings.clear();
    }
}

impl TrafficStats {
    /// All counts are divided by the same period. An agent's own uptime as the divisor would turn
    /// the join of a new agent into a high rate.
    fn new(reports: &[Report], period_ms: u64) -> Self {
        let mut membership = Rate::default();
        let mut layers = Rate::default();
        for report in reports {
            let Traffic { membership_packets, membership_bytes, layer_packets, layer_bytes } =
                report.response.traffic;
            membership.add(membership_packets, membership_bytes, period_ms);
            layers.add(layer_packets, layer_bytes, period_ms);
        }
        let busiest = reports.iter().max_by_key(|it| it.response.traffic.membership_bytes);
        let busiest_agent = busiest.map(|report| report.name.clone()).unwrap_or_default();
        let sent = busiest.map(|report| report.response.traffic).unwrap_or_default();
        let mut busiest_agent_membership = Rate::default();
        busiest_agent_membership.add(sent.membership_packets, sent.membership_bytes, period_ms);
        Self { period_ms, membership, layers, busiest_agent, busiest_agent_membership }
    }
}

impl Rate {
    fn add(&mut self, packets: u64, bytes: u64, period_ms: u64) {
        let seconds = period_ms as f64 / 1e3;
        self.packets_per_second += packets as f64 / seconds;
        self.bytes_per_second += bytes as f64 / seconds;
    }
}

impl DeathStats {
    fn new(incidents: &BTreeMap<IncidentKey, MergedIncident<'_>>, reports: &[Report]) -> Self {
        let deaths = incidents.iter().filter_map(|(key, it)| Death::new(key.0, it, reports));
        let mut recent: Vec<_> = deaths.collect();
        let count = recent.len();
        // A false death stops spreading when it is refuted, so its time says little.
        let real = recent.iter().filter(|death| !death.is_false);
        let slowest = real.max_by_key(|death| death.dissemination_ms).cloned();
        recent.sort_by_key(|death| death.age_ms);
        recent.truncate(MAX_LISTED);
        Self { count, slowest, recent }
    }
}

impl Death {
    /// `None` if no agent reported a death.
    fn new(id: NodeId, incident: &MergedIncident<'_>, reports: &[Report]) -> Option<Self> {
        let mut order: Vec<_> = incident.dead.iter().map(|(&by, at)| (by, at.midpoint())).collect();
        order.sort_by(|a, b| a.1.total_cmp(&b.1));
        let &(first_agent, first) = order.first()?;
        let &(last_agent, last) = order.last()?;
        let (_, median) = order[(order.len() - 1) / 2];

        let mut possible_observers = 0;
        for (agent, report) in reports.iter().enumerate() {
            let was_running = report.moment_of(report.response.uptime_ms).midpoint() < first;
            if incident.dead.contains_key(&agent) || (was_running && report.id != id) {
                possible_observers += 1;
            }
        }
        Some(Self {
            member: incident.member.to_owned(),
            is_false: incident.is_refuted,
            age_ms: (-first).round() as u64,
            dissemination_ms: (last - first).round() as u64,
            uncertainty_ms: uncertainty(&incident.dead, last - first).ceil() as u64,
            median_ms: (median - first).round() as u64,
            first_agent: reports[first_agent].name.clone(),
            last_agent: reports[last_agent].name.clone(),
            observers: order.len(),
            possible_observers,
        })
    }
}

/// How far the true time from the first sighting to the last can be from `estimate`. Any sighting
/// with wide bounds may have been the first or the last, so all of them count.
fn uncertainty(sightings: &Sightings, estimate: f64) -> f64 {
    if sightings.len() < 2 {
        return 0.0;
    }
    let mut first = Moment { earliest: f64::INFINITY, latest: f64::INFINITY };
    let mut last = Moment { earliest: f64::NEG_INFINITY, latest: f64::NEG_INFINITY };
    for moment in sightings.values() {
        first.earliest = first.earliest.min(moment.earliest);
        first.latest = first.latest.min(moment.latest);
        last.earliest = last.earliest.max(moment.earliest);
        last.latest = last.latest.max(moment.latest);
    }
    let longest = last.latest - first.earliest;
    let shortest = (last.earliest - first.latest).max(0.0);
    (longest - estimate).max(estimate - shortest)
}

impl FalsePositiveStats {
    fn new(
        incidents: &BTreeMap<IncidentKey, MergedIncident<'_>>,
        reports: &[Report],
        period_ms: u64,
    ) -> Self {
        let mut by_member = BTreeMap::<_, Vec<_>>::new();
        for (&(id, ..), incident) in incidents {
            let is_in_window = !incident.suspect.is_empty() || !incident.dead.is_empty();
            if incident.is_refuted && is_in_window {
                by_member.entry(id).or_default().push(incident);
            }
        }
        let mut members: Vec<_> =
            by_member.values().map(|refuted| AccusedMember::new(refuted, reports)).collect();
        let suspicions = members.iter().map(|member| member.suspicions).sum();
        let deaths = members.iter().map(|member| member.deaths).sum();
        let member_count = members.len();
        members.sort_by_key(|it| (Reverse(it.deaths), Reverse(it.suspicions), it.member.clone()));
        members.truncate(MAX_LISTED);
        let hours = period_ms as f64 / HOUR_MS;
        Self {
            suspicions,
            deaths,
            suspicions_per_hour: suspicions as f64 / hours,
            deaths_per_hour: deaths as f64 / hours,
            member_count,
            members,
        }
    }
}

impl AccusedMember {
    fn new(refuted: &[&MergedIncident<'_>], reports: &[Report]) -> Self {
        let sightings = refuted.iter().flat_map(|it| it.suspect.keys().chain(it.dead.keys()));
        let observers: BTreeSet<usize> = sightings.copied().collect();
        let sole_observer = observers.first().filter(|_| observers.len() == 1);
        Self {
            member: refuted.first().map(|it| it.member.to_owned()).unwrap_or_default(),
            suspicions: refuted.iter().filter(|it| !it.suspect.is_empty()).count(),
            deaths: refuted.iter().filter(|it| !it.dead.is_empty()).count(),
            observers: observers.len(),
            sole_observer: sole_observer.map(|&agent| reports[agent].name.clone()),
        }
    }
}
