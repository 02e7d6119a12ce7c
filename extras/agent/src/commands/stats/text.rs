//! The result of `swim stats` as text. Other members choose the names, so all of them are quoted.

use std::time::Duration;

use humantime::format_duration;

use super::collect::Coverage;
use super::summary::{ClusterStats, Death, DeathStats, FalsePositiveStats, Rate, TrafficStats};
use crate::commands::members::table;
use crate::print::quoted;

/// The length of the IPv4 and UDP headers of a packet.
const HEADERS_LEN: f64 = 28.0;

pub fn render(stats: &ClusterStats) -> String {
    let period = whole_seconds(stats.period_ms);
    let sections = [
        coverage(&stats.agents),
        traffic(&stats.traffic),
        deaths(&stats.deaths, &period),
        false_positives(&stats.false_positives, &period),
    ];
    sections.join("\n\n")
}

fn coverage(agents: &Coverage) -> String {
    let mut text = format!("Agents that responded: {}", agents.responded);
    for (label, names) in [
        ("No response", &agents.no_response),
        ("Invalid response", &agents.invalid),
        ("Keep no statistics", &agents.unsupported),
        ("Dead, not asked", &agents.dead),
        ("History truncated, so counts may be too low", &agents.truncated),
    ] {
        if !names.is_empty() {
            let names: Vec<_> = names.iter().map(|name| quoted(name)).collect();
            text += &format!("\n{label}: {}", names.join(", "));
        }
    }
    text
}

fn traffic(traffic: &TrafficStats) -> String {
    let busiest = format!("  most from {}", quoted(&traffic.busiest_agent));
    let rows = [
        rate_row("membership", traffic.membership),
        rate_row(&busiest, traffic.busiest_agent_membership),
        rate_row("messages and state", traffic.layers),
    ];
    let columns = ["TRAFFIC", "PACKETS/S", "BYTES/S", "WITH IPV4 AND UDP HEADERS"];
    let period = whole_seconds(traffic.period_ms);
    format!("Sent by these agents in the last {period}:\n{}", table(columns, rows.into_iter()))
}

fn rate_row(label: &str, rate: Rate) -> [String; 4] {
    let Rate { packets_per_second, bytes_per_second } = rate;
    [
        label.to_owned(),
        format!("{packets_per_second:.1}"),
        format!("{bytes_per_second:.0}"),
        format!("{:.0}", bytes_per_second + packets_per_second * HEADERS_LEN),
    ]
}

fn deaths(deaths: &DeathStats, period: &str) -> String {
    let title = format!("Deaths in the last {period}: {}", deaths.count);
    if deaths.recent.is_empty() {
        return title;
    }
    let columns = ["MEMBER", "AGO", "SEEN BY", "HALF KNEW", "ALL KNEW", "FIRST", "LAST"];
    let rows = table(columns, deaths.recent.iter().map(death_row));
    format!("{title}\n{rows}{}", omitted(deaths.count, deaths.recent.len()))
}

fn death_row(death: &Death) -> [String; 7] {
    let remark = if death.is_false { " (false)" } else { "" };
    [
        format!("{}{remark}", quoted(&death.member)),
        whole_seconds(death.age_ms),
        format!("{} of {}", death.observers, death.possible_observers),
        format!("{} ms", death.median_ms),
        format!("{} ± {} ms", death.dissemination_ms, death.uncertainty_ms),
        quoted(&death.first_agent).into_owned(),
        quoted(&death.last_agent).into_owned(),
    ]
}

fn false_positives(stats: &FalsePositiveStats, period: &str) -> String {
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
            Some(name) => format!("only {}", quoted(name)),
            None => format!("{} agents", accused.observers),
        };
        let member = quoted(&accused.member).into_owned();
        [member, accused.suspicions.to_string(), accused.deaths.to_string(), observers]
    });
    let rows = table(["MEMBER", "SUSPICIONS", "DEATHS", "SEEN BY"], rows);
    format!("{title}\n{rows}{}", omitted(stats.member_count, stats.members.len()))
}

fn omitted(count: usize, listed: usize) -> String {
    match count.saturating_sub(listed) {
        0 => String::new(),
        omitted => format!("\nand {omitted} more"),
    }
}

fn whole_seconds(ms: u64) -> String {
    format_duration(Duration::from_secs(ms / 1_000)).to_string()
}
