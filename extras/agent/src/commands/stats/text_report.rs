//! Renders the result of `swim stats` as text. All names are quoted, because other members control
//! them.

use std::time::Duration;

use humantime::format_duration;

use super::aggregate::{
    ClusterStats, DeathDissemination, DeathStats, FalsePositiveStats, TrafficRate, TrafficStats,
};
use super::collect::MemberCoverage;
use crate::commands::members::format_table;
use crate::print::quote_if_needed;

/// The length of the IPv4 and UDP headers of a packet.
const HEADERS_LEN: f64 = 28.0;

pub fn render(stats: &ClusterStats) -> String {
    let period = format_whole_seconds(stats.period_ms);
    let sections = [
        format_member_coverage(&stats.agents),
        format_traffic(&stats.traffic),
        format_deaths(&stats.deaths, &period),
        format_false_positives(&stats.false_positives, &period),
    ];
    sections.join("\n\n")
}

fn format_member_coverage(agents: &MemberCoverage) -> String {
    let mut text = format!("Agents that responded: {}", agents.responded);
    for (label, names) in [
        ("No response", &agents.no_response),
        ("Invalid response", &agents.invalid),
        ("Statistics not supported", &agents.unsupported),
        ("Dead, not queried", &agents.dead),
        ("History truncated, so counts may be too low", &agents.truncated),
    ] {
        if !names.is_empty() {
            let names: Vec<_> = names.iter().map(|name| quote_if_needed(name)).collect();
            text += &format!("\n{label}: {}", names.join(", "));
        }
    }
    text
}

fn format_traffic(traffic: &TrafficStats) -> String {
    let busiest = format!("  busiest: {}", quote_if_needed(&traffic.busiest_agent));
    let rows = [
        traffic_rate_row("membership", traffic.membership),
        traffic_rate_row(&busiest, traffic.busiest_agent_membership),
        traffic_rate_row("messages and state", traffic.layers),
    ];
    let columns = ["TRAFFIC", "PACKETS/S", "BYTES/S", "WITH IPV4 AND UDP HEADERS"];
    let period = format_whole_seconds(traffic.period_ms);
    format!(
        "Sent by these agents in the last {period}:\n{}",
        format_table(columns, rows.into_iter())
    )
}

fn traffic_rate_row(label: &str, rate: TrafficRate) -> [String; 4] {
    let TrafficRate { packets_per_second, bytes_per_second } = rate;
    [
        label.to_owned(),
        format!("{packets_per_second:.1}"),
        format!("{bytes_per_second:.0}"),
        format!("{:.0}", bytes_per_second + packets_per_second * HEADERS_LEN),
    ]
}

fn format_deaths(deaths: &DeathStats, period: &str) -> String {
    let title = format!("Deaths in the last {period}: {}", deaths.count);
    if deaths.recent.is_empty() {
        return title;
    }
    let columns = ["MEMBER", "AGO", "SEEN BY", "HALF KNEW", "ALL KNEW", "FIRST", "LAST"];
    let rows = format_table(columns, deaths.recent.iter().map(death_row));
    format!("{title}\n{rows}{}", format_omitted_count(deaths.count, deaths.recent.len()))
}

fn death_row(death: &DeathDissemination) -> [String; 7] {
    let remark = if death.is_false { " (false)" } else { "" };
    [
        format!("{}{remark}", quote_if_needed(&death.member)),
        format_whole_seconds(death.age_ms),
        format!("{} of {}", death.observers, death.possible_observers),
        format!("{} ms", death.median_ms),
        format!("{} ± {} ms", death.dissemination_ms, death.uncertainty_ms),
        quote_if_needed(&death.first_agent).into_owned(),
        quote_if_needed(&death.last_agent).into_owned(),
    ]
}

fn format_false_positives(stats: &FalsePositiveStats, period: &str) -> String {
    let title = format!(
        "False suspicions in the last {period}: {} ({:.1} per hour)\n\
         False deaths in the last {period}: {} ({:.1} per hour)",
        stats.suspicions, stats.suspicions_per_hour, stats.deaths, stats.deaths_per_hour
    );
    if stats.members.is_empty() {
        return title;
    }
    let rows = stats.members.iter().map(|accused| {
        let observers = match &accused.sole_observer {
            Some(name) => format!("only {}", quote_if_needed(name)),
            None => format!("{} agents", accused.observers),
        };
        let member = quote_if_needed(&accused.member).into_owned();
        [member, accused.suspicions.to_string(), accused.deaths.to_string(), observers]
    });
    let rows = format_table(["MEMBER", "SUSPICIONS", "DEATHS", "SEEN BY"], rows);
    format!("{title}\n{rows}{}", format_omitted_count(stats.member_count, stats.members.len()))
}

fn format_omitted_count(count: usize, listed: usize) -> String {
    match count.saturating_sub(listed) {
        0 => String::new(),
        omitted => format!("\nand {omitted} more"),
    }
}

fn format_whole_seconds(ms: u64) -> String {
    format_duration(Duration::from_secs(ms / 1_000)).to_string()
}
