//! Merges the reports of all agents into cluster-wide statistics.
//!
//! An incident is one suspicion or death. All agents agree on its member and incarnation, so these
//! values identify the incident without comparing times. Sums use floating point so that they
//! cannot overflow.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swim_tokio::{DisplayName, Incarnation, NodeId};

use super::StatsQueryParams;
use super::collect::{AgentStatsReport, EventTimeBounds, MemberCoverage};
use crate::daemon::stats::{IncidentOutcome, TrafficCounters};

/// The maximum length of the list of recent deaths, and of the list of falsely accused members.
/// Items that do not fit still count toward the totals. This also bounds the cardinality of the
/// metrics' `member` label.
pub const MAX_LISTED: usize = 32;
/// The minimum period over which rates are averaged, because a new agent's uptime is almost zero.
const MIN_PERIOD_MS: u64 = 1_000;
const HOUR_MS: f64 = 3_600_000.0;

/// The result of `swim stats`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterStats {
    pub agents: MemberCoverage,
    pub traffic: TrafficStats,
    /// The period that `deaths` and `false_positives` cover: the requested window, or the longest
    /// agent uptime if that is shorter.
    pub period_ms: u64,
    pub deaths: DeathStats,
    pub false_positives: FalsePositiveStats,
}

/// The traffic sent by the agents that responded. Byte counts are UDP payload, without IP and UDP
/// headers.
#[derive(Debug, Serialize, Deserialize)]
pub struct TrafficStats {
    /// The averaging period: the traffic window, or the longest agent uptime if that is shorter.
    pub period_ms: u64,
    /// The traffic for probes, gossip, joins and anti-entropy.
    pub membership: TrafficRate,
    /// The traffic for messages, queries and per-node state.
    pub layers: TrafficRate,
    /// The agent that sent the most membership bytes.
    pub busiest_agent: String,
    pub busiest_agent_membership: TrafficRate,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TrafficRate {
    pub packets_per_second: f64,
    pub bytes_per_second: f64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DeathStats {
    /// The number of deaths in the period, including false positives.
    pub count: usize,
    /// The death that took the longest to spread through the cluster, excluding false positives.
    pub slowest: Option<DeathDissemination>,
    /// The most recent deaths, newest first, limited to [`MAX_LISTED`].
    pub recent: Vec<DeathDissemination>,
}

/// How the news of one death spread.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeathDissemination {
    pub member: String,
    /// Whether the death was a false positive, which the same process later refuted.
    pub is_false: bool,
    /// The time since the first agent learned of the death.
    pub age_ms: u64,
    /// The time between the first and the last agent learning of the death.
    pub dissemination_ms: u64,
    /// The largest possible error of `dissemination_ms`.
    pub uncertainty_ms: u64,
    /// The time from the first agent learning of the death until half of the reporting agents had
    /// learned of it.
    pub median_ms: u64,
    pub first_agent: String,
    pub last_agent: String,
    /// The number of agents that reported the death.
    pub observers: usize,
    /// The number of agents that could have reported the death: those that did, plus the other
    /// responding agents that were running at the time.
    pub possible_observers: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FalsePositiveStats {
    pub suspicions: usize,
    pub deaths: usize,
    pub suspicions_per_hour: f64,
    pub deaths_per_hour: f64,
    /// The number of members that were falsely suspected or declared dead.
    pub member_count: usize,
    /// The most affected members, ordered by false deaths and then by false suspicions, and limited
    /// to [`MAX_LISTED`].
    pub members: Vec<MemberFalsePositives>,
}

/// The false suspicions and deaths of one member.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFalsePositives {
    pub member: String,
    pub suspicions: usize,
    pub deaths: usize,
    /// The number of agents that saw any of these false positives.
    pub observers: usize,
    /// The name of the agent that saw the false positives, if only one did. In that case, the
    /// observing agent is probably at fault.
    pub sole_observer: Option<String>,
}

/// Identifies a suspicion or death by the member's ID and incarnation.
type IncidentKey = (NodeId, Incarnation);

/// The time at which each agent learned of a suspicion or death, keyed by the agent's position in
/// the list of reports.
type ObservationTimes = BTreeMap<usize, EventTimeBounds>;

/// One suspicion or death of a member, merged from the reports of all agents.
#[derive(Default)]
struct MergedIncident<'a> {
    member: &'a str,
    suspect: ObservationTimes,
    dead: ObservationTimes,
    is_refuted: bool,
}

impl ClusterStats {
    pub fn new(
        reports: &[AgentStatsReport],
        agents: MemberCoverage,
        parameters: StatsQueryParams,
    ) -> Self {
        let uptime_ms = reports.iter().map(|report| report.response.uptime_ms).max().unwrap_or(0);
        let known_ms = uptime_ms.max(MIN_PERIOD_MS);
        let period_ms = parameters.window_ms.min(known_ms);
        let mut incidents = merge_incidents(reports);
        for incident in incidents.values_mut() {
            clear_if_first_seen_before_window(&mut incident.suspect, parameters.window_ms);
            clear_if_first_seen_before_window(&mut incident.dead, parameters.window_ms);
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

fn merge_incidents(reports: &[AgentStatsReport]) -> BTreeMap<IncidentKey, MergedIncident<'_>> {
    let mut incidents = BTreeMap::<_, MergedIncident<'_>>::new();
    for (agent, report) in reports.iter().enumerate() {
        for incident in &report.response.incidents {
            let id = DisplayName::parse_id(&incident.member);
            let key =
                (id, Incarnation::new(incident.epoch, incident.generation, incident.incarnation));
            let merged = incidents.entry(key).or_default();
            merged.member = &incident.member;
            merged
                .suspect
                .extend(incident.suspect_age_ms.map(|ms| (agent, report.age_to_local_time(ms))));
            merged
                .dead
                .extend(incident.dead_age_ms.map(|ms| (agent, report.age_to_local_time(ms))));
            merged.is_refuted |= incident.outcome == IncidentOutcome::Refuted;
        }
    }
    merge_duplicate_deaths(&mut incidents);
    incidents
}

/// Merges duplicate reports of the same process's death, excluding false positives. A process dies
/// only once, but agents that missed an update report the death at an older incarnation.
fn merge_duplicate_deaths(incidents: &mut BTreeMap<IncidentKey, MergedIncident<'_>>) {
    let mut deaths = BTreeMap::<_, &mut ObservationTimes>::new();
    for (&(id, incarnation), incident) in incidents {
        let generation = incarnation.generation();
        if incident.is_refuted || incident.dead.is_empty() {
            continue;
        }
        match deaths.get_mut(&(id, generation)) {
            Some(sightings) => sightings.append(&mut incident.dead),
            None => _ = deaths.insert((id, generation), &mut incident.dead),
        }
    }
}

/// Clears `sightings` if any agent learned of the incident before the reporting window began. An
/// incident counts only if it was first seen within the window.
fn clear_if_first_seen_before_window(sightings: &mut ObservationTimes, window_ms: u64) {
    if sightings.values().any(|bounds| -bounds.midpoint() > window_ms as f64) {
        sightings.clear();
    }
}

impl TrafficStats {
    /// Computes rates by dividing all agents' counts by the same period. If each count were divided
    /// by that agent's uptime, the join traffic of a new agent would appear as a high rate.
    fn new(reports: &[AgentStatsReport], period_ms: u64) -> Self {
        let mut membership = TrafficRate::default();
        let mut layers = TrafficRate::default();
        for report in reports {
            let TrafficCounters {
                membership_packets,
                membership_bytes,
                layer_packets,
                layer_bytes,
            } = report.response.traffic;
            membership.add(membership_packets, membership_bytes, period_ms);
            layers.add(layer_packets, layer_bytes, period_ms);
        }
        let busiest = reports.iter().max_by_key(|it| it.response.traffic.membership_bytes);
        let busiest_agent = busiest.map(|report| report.name.clone()).unwrap_or_default();
        let sent = busiest.map(|report| report.response.traffic).unwrap_or_default();
        let mut busiest_agent_membership = TrafficRate::default();
        busiest_agent_membership.add(sent.membership_packets, sent.membership_bytes, period_ms);
        Self { period_ms, membership, layers, busiest_agent, busiest_agent_membership }
    }
}

impl TrafficRate {
    fn add(&mut self, packets: u64, bytes: u64, period_ms: u64) {
        let seconds = period_ms as f64 / 1e3;
        self.packets_per_second += packets as f64 / seconds;
        self.bytes_per_second += bytes as f64 / seconds;
    }
}

impl DeathStats {
    fn new(
        incidents: &BTreeMap<IncidentKey, MergedIncident<'_>>,
        reports: &[AgentStatsReport],
    ) -> Self {
        let deaths =
            incidents.iter().filter_map(|(key, it)| DeathDissemination::new(key.0, it, reports));
        let mut recent: Vec<_> = deaths.collect();
        let count = recent.len();
        // A false death stops spreading once it is refuted, so its dissemination time is not
        // meaningful.
        let real = recent.iter().filter(|death| !death.is_false);
        let slowest = real.max_by_key(|death| death.dissemination_ms).cloned();
        recent.sort_by_key(|death| death.age_ms);
        recent.truncate(MAX_LISTED);
        Self { count, slowest, recent }
    }
}

impl DeathDissemination {
    /// Summarizes how a death spread. Returns `None` if no agent reported a death for `incident`.
    fn new(
        id: NodeId,
        incident: &MergedIncident<'_>,
        reports: &[AgentStatsReport],
    ) -> Option<Self> {
        let mut order: Vec<_> = incident.dead.iter().map(|(&by, at)| (by, at.midpoint())).collect();
        order.sort_by(|a, b| a.1.total_cmp(&b.1));
        let &(first_agent, first) = order.first()?;
        let &(last_agent, last) = order.last()?;
        let (_, median) = order[(order.len() - 1) / 2];

        let mut possible_observers = 0;
        for (agent, report) in reports.iter().enumerate() {
            let was_running =
                report.age_to_local_time(report.response.uptime_ms).midpoint() < first;
            if incident.dead.contains_key(&agent) || (was_running && report.id != id) {
                possible_observers += 1;
            }
        }
        Some(Self {
            member: incident.member.to_owned(),
            is_false: incident.is_refuted,
            age_ms: (-first).round() as u64,
            dissemination_ms: (last - first).round() as u64,
            uncertainty_ms: dissemination_uncertainty(&incident.dead, last - first).ceil() as u64,
            median_ms: (median - first).round() as u64,
            first_agent: reports[first_agent].name.clone(),
            last_agent: reports[last_agent].name.clone(),
            observers: order.len(),
            possible_observers,
        })
    }
}

/// Returns the largest possible error of `estimate`, the time between the first and the last agent
/// learning of a death. All agents are considered, because any agent with an imprecise timestamp
/// may really have been the first or the last.
fn dissemination_uncertainty(sightings: &ObservationTimes, estimate: f64) -> f64 {
    if sightings.len() < 2 {
        return 0.0;
    }
    let mut first = EventTimeBounds { earliest: f64::INFINITY, latest: f64::INFINITY };
    let mut last = EventTimeBounds { earliest: f64::NEG_INFINITY, latest: f64::NEG_INFINITY };
    for bounds in sightings.values() {
        first.earliest = first.earliest.min(bounds.earliest);
        first.latest = first.latest.min(bounds.latest);
        last.earliest = last.earliest.max(bounds.earliest);
        last.latest = last.latest.max(bounds.latest);
    }
    let longest = last.latest - first.earliest;
    let shortest = (last.earliest - first.latest).max(0.0);
    (longest - estimate).max(estimate - shortest)
}

impl FalsePositiveStats {
    fn new(
        incidents: &BTreeMap<IncidentKey, MergedIncident<'_>>,
        reports: &[AgentStatsReport],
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
            by_member.values().map(|refuted| MemberFalsePositives::new(refuted, reports)).collect();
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

impl MemberFalsePositives {
    fn new(refuted: &[&MergedIncident<'_>], reports: &[AgentStatsReport]) -> Self {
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
