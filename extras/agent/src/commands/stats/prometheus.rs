//! Renders the result of `swim stats` in the Prometheus text format. All metrics describe a sliding
//! window and can decrease, so they are gauges.

use super::aggregate::{ClusterStats, DeathStats, FalsePositiveStats, TrafficStats};
use super::collect::MemberCoverage;
use crate::commands::metrics_endpoint::add_metric;
use crate::print::escape_unprintable;

pub fn render(stats: &ClusterStats) -> String {
    let mut metrics = String::new();
    add_coverage_metrics(&mut metrics, &stats.agents);
    add_traffic_metrics(&mut metrics, &stats.traffic);
    let help = "Length of the period over which deaths and false positives are counted.";
    let period = ms_to_seconds(stats.period_ms);
    add_metric(&mut metrics, "gauge", "swim_cluster_period_seconds", help, [("", period)]);
    add_death_metrics(&mut metrics, &stats.deaths);
    add_false_positive_metrics(&mut metrics, &stats.false_positives);
    metrics
}

fn add_coverage_metrics(metrics: &mut String, agents: &MemberCoverage) {
    let results = [
        ("responded", agents.responded),
        ("no_response", agents.no_response.len()),
        ("invalid", agents.invalid.len()),
        ("unsupported", agents.unsupported.len()),
        ("dead", agents.dead.len()),
    ];
    let values = results.map(|(result, count)| (format_label("result", result), count));
    let help = "Members, by the result of the query for their statistics.";
    add_metric(metrics, "gauge", "swim_cluster_members", help, values);
    let help = "Agents that could not report all suspicions and deaths in the period.";
    add_metric(
        metrics,
        "gauge",
        "swim_cluster_truncated_agents",
        help,
        [("", agents.truncated.len())],
    );
}

fn add_traffic_metrics(metrics: &mut String, traffic: &TrafficStats) {
    let kinds = [("membership", traffic.membership), ("layers", traffic.layers)];
    let values = kinds.map(|(kind, rate)| (format_label("traffic", kind), rate.packets_per_second));
    let help = "Packets per second sent by all agents that responded.";
    add_metric(metrics, "gauge", "swim_cluster_sent_packets_per_second", help, values);
    let values = kinds.map(|(kind, rate)| (format_label("traffic", kind), rate.bytes_per_second));
    let help = "Bytes of UDP payload per second sent by all agents that responded.";
    add_metric(metrics, "gauge", "swim_cluster_sent_bytes_per_second", help, values);
}

fn add_death_metrics(metrics: &mut String, deaths: &DeathStats) {
    let help = "Deaths in the period, including false ones.";
    add_metric(metrics, "gauge", "swim_cluster_deaths", help, [("", deaths.count)]);
    // Omit the sample if there was no death, because zero would look like a measurement.
    let slowest = deaths.slowest.as_ref();
    let help = "Longest time between the first and the last agent learning of a real death.";
    let value = slowest.map(|death| ("", ms_to_seconds(death.dissemination_ms)));
    add_metric(metrics, "gauge", "swim_cluster_dissemination_max_seconds", help, value);
    let help = "Largest possible error of swim_cluster_dissemination_max_seconds.";
    let value = slowest.map(|death| ("", ms_to_seconds(death.uncertainty_ms)));
    add_metric(metrics, "gauge", "swim_cluster_dissemination_uncertainty_seconds", help, value);
}

fn add_false_positive_metrics(metrics: &mut String, stats: &FalsePositiveStats) {
    let help = "Refuted suspicions in the period, each counted once.";
    add_metric(metrics, "gauge", "swim_cluster_false_suspicions", help, [("", stats.suspicions)]);
    let help = "Refuted deaths in the period, each counted once.";
    add_metric(metrics, "gauge", "swim_cluster_false_deaths", help, [("", stats.deaths)]);
    let help = "Refuted suspicions in the period, for the most affected members.";
    let values = stats.members.iter().map(|it| (format_label("member", &it.member), it.suspicions));
    add_metric(metrics, "gauge", "swim_cluster_member_false_suspicions", help, values);
    let help = "Refuted deaths in the period, for the most affected members.";
    let values = stats.members.iter().map(|it| (format_label("member", &it.member), it.deaths));
    add_metric(metrics, "gauge", "swim_cluster_member_false_deaths", help, values);
}

/// Formats a Prometheus label. `value` is escaped because it can be a name that another member
/// chose. Backslashes are doubled before control characters are escaped, so that different names
/// never produce the same label. Prometheus would reject such duplicates.
fn format_label(name: &str, value: &str) -> String {
    let visible = escape_unprintable(&value.replace('\\', r"\\"));
    let escaped = visible.replace('\\', r"\\").replace('"', "\\\"");
    format!("{{{name}=\"{escaped}\"}}")
}

fn ms_to_seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}
