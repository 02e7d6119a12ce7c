//! The result of `swim stats` in the text format of Prometheus. All figures describe a sliding
//! window and can decrease, so they are gauges.

use super::collect::Coverage;
use super::summary::{ClusterStats, DeathStats, FalsePositiveStats, TrafficStats};
use crate::commands::metrics::add;
use crate::print::printable;

pub fn render(stats: &ClusterStats) -> String {
    let mut metrics = String::new();
    add_coverage(&mut metrics, &stats.agents);
    add_traffic(&mut metrics, &stats.traffic);
    let help = "The period in which deaths and false positives are counted.";
    let period = seconds(stats.period_ms);
    add(&mut metrics, "gauge", "swim_cluster_period_seconds", help, [("", period)]);
    add_deaths(&mut metrics, &stats.deaths);
    add_false_positives(&mut metrics, &stats.false_positives);
    metrics
}

fn add_coverage(metrics: &mut String, agents: &Coverage) {
    let results = [
        ("responded", agents.responded),
        ("no_response", agents.no_response.len()),
        ("invalid", agents.invalid.len()),
        ("unsupported", agents.unsupported.len()),
        ("dead", agents.dead.len()),
    ];
    let values = results.map(|(result, count)| (label("result", result), count));
    let help = "Members, by the result of the query for their statistics.";
    add(metrics, "gauge", "swim_cluster_members", help, values);
    let help = "Agents that could not report all suspicions and deaths in the period.";
    add(metrics, "gauge", "swim_cluster_truncated_agents", help, [("", agents.truncated.len())]);
}

fn add_traffic(metrics: &mut String, traffic: &TrafficStats) {
    let kinds = [("membership", traffic.membership), ("layers", traffic.layers)];
    let values = kinds.map(|(kind, rate)| (label("traffic", kind), rate.packets_per_second));
    let help = "Packets sent by all agents that responded.";
    add(metrics, "gauge", "swim_cluster_sent_packets_per_second", help, values);
    let values = kinds.map(|(kind, rate)| (label("traffic", kind), rate.bytes_per_second));
    let help = "UDP payload sent by all agents that responded.";
    add(metrics, "gauge", "swim_cluster_sent_bytes_per_second", help, values);
}

fn add_deaths(metrics: &mut String, deaths: &DeathStats) {
    let help = "Deaths in the period, including false ones.";
    add(metrics, "gauge", "swim_cluster_deaths", help, [("", deaths.count)]);
    // Without a death there is no sample, because zero would look like a measurement.
    let slowest = deaths.slowest.as_ref();
    let help = "Longest time from the first agent knowing of a real death to the last.";
    let value = slowest.map(|death| ("", seconds(death.dissemination_ms)));
    add(metrics, "gauge", "swim_cluster_dissemination_max_seconds", help, value);
    let help = "Largest possible error of swim_cluster_dissemination_max_seconds.";
    let value = slowest.map(|death| ("", seconds(death.uncertainty_ms)));
    add(metrics, "gauge", "swim_cluster_dissemination_uncertainty_seconds", help, value);
}

fn add_false_positives(metrics: &mut String, stats: &FalsePositiveStats) {
    let help = "Refuted suspicions in the period, each counted once.";
    add(metrics, "gauge", "swim_cluster_false_suspicions", help, [("", stats.suspicions)]);
    let help = "Refuted deaths in the period, each counted once.";
    add(metrics, "gauge", "swim_cluster_false_deaths", help, [("", stats.deaths)]);
    let help = "Refuted suspicions in the period, for the most affected members.";
    let values = stats.members.iter().map(|it| (label("member", &it.member), it.suspicions));
    add(metrics, "gauge", "swim_cluster_member_false_suspicions", help, values);
    let help = "Refuted deaths in the period, for the most affected members.";
    let values = stats.members.iter().map(|it| (label("member", &it.member), it.deaths));
    add(metrics, "gauge", "swim_cluster_member_false_deaths", help, values);
}

/// Other members choose the names. Backslashes are doubled before control characters become
/// escapes, so that different names never give the same label, which Prometheus would reject.
fn label(name: &str, value: &str) -> String {
    let visible = printable(&value.replace('\\', r"\\"));
    let escaped = visible.replace('\\', r"\\").replace('"', "\\\"");
    format!("{{{name}=\"{escaped}\"}}")
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}
