//! `GET /metrics`: the agent in numbers, for Prometheus and others that read its format.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use swim_services::Catalog;
use swim_tokio::{MessageStats, SocketStats, Stats, Status, Swim};

use super::{consul, views};
use crate::agent::dns::{ANSWERED, IGNORED};
use crate::agent::stats::StatsRecorder;
use crate::agent::{Agent, Monitors};
use crate::commands::members::{MemberState, states};
use crate::control::input::Refusal;

/// The text format of Prometheus, which others read too.
pub const CONTENT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The quantiles of round trips: median, slow, and the slowest.
const QUANTILES: [(&str, usize); 3] = [("0.5", 50), ("0.9", 90), ("1", 100)];

/// A counter of the agent.
pub struct Counter {
    pub name: String,
    pub value: u64,
    /// In Markdown.
    doc: &'static str,
}

/// All counters of the protocol, the sockets, the messages and the values.
///
/// # Errors
///
/// The node has ended.
pub async fn counters(swim: &Swim, stats: &StatsRecorder) -> Result<Vec<Counter>, Refusal> {
    let protocol = swim.diagnostics().stats().await?;
    let messages = swim.diagnostics().message_stats().await?;
    let counter = |((name, value), doc): ((&str, u64), &'static str)| Counter {
        name: name.to_owned(),
        value,
        doc,
    };
    let protocol = protocol.into_iter().zip(Stats::DOCS).map(counter);
    let sockets = swim.diagnostics().socket_stats().into_iter().zip(SocketStats::DOCS).map(counter);
    let messages = messages.iter().zip(MessageStats::DOCS.iter().copied()).map(counter);
    let messages = messages.map(|it| Counter { name: format!("messages_{}", it.name), ..it });
    let values = swim.values().stats();
    let false_positives = stats.false_positives();
    let others = [
        (
            ("false_suspicions", false_positives.suspicions),
            "Suspicions that this agent saw refuted by the same process.",
        ),
        (
            ("false_deaths", false_positives.deaths),
            "Deaths that this agent saw refuted by the same process.",
        ),
        (
            ("values_refused", values.refused),
            "Changes of values from other members that were damaged, impossible, or too many.",
        ),
        (
            ("values_dropped", values.dropped),
            "Values and removals that this agent has dropped for lack of room.",
        ),
        (
            ("consul_queries_displaced", consul::DISPLACED.load(Ordering::Relaxed)),
            "Blocking queries that were answered early, because too many were waiting.",
        ),
    ];
    Ok(protocol.chain(sockets).chain(messages).chain(others.map(counter)).collect())
}

/// Writes all metrics.
pub async fn show(State(agent): State<Agent>) -> Result<impl IntoResponse, Refusal> {
    let mut metrics = String::new();
    add_members(&mut metrics, &states(&agent).await?);
    add_agent(&mut metrics, &agent);
    add_monitors(&mut metrics, &agent.monitors);
    add_state(&mut metrics, &agent.swim);
    add_values(&mut metrics, &agent.swim);
    add_services(&mut metrics, &agent.catalog);
    add_views(&mut metrics, &agent);
    for Counter { name, value, doc } in counters(&agent.swim, &agent.stats).await? {
        let name = format!("swim_{}_total", with_unit_last(&name));
        add(&mut metrics, "counter", &name, &without_markup(doc), [("", value)]);
    }
    Ok(([(CONTENT_TYPE, CONTENT)], metrics))
}

fn add_members(metrics: &mut String, members: &[MemberState]) {
    let statuses = [Status::Alive, Status::Suspect, Status::Dead, Status::Left];
    let values = statuses.map(|status| {
        let count = members.iter().filter(|member| member.status == status).count();
        (format!("{{status=\"{status}\"}}"), count)
    });
    add(metrics, "gauge", "swim_members", "Members that this agent knows.", values);
    let unstable = members.iter().filter(|state| state.member.unstable).count();
    let help = "Live members that have announced that they are flapping.";
    add(metrics, "gauge", "swim_unstable_members", help, [("", unstable)]);

    let mut times: Vec<_> = members.iter().filter_map(|member| member.round_trip_us).collect();
    times.sort_unstable();
    let quantiles = QUANTILES.iter().filter_map(|(name, percent)| {
        let rank = (times.len() * percent).div_ceil(100);
        let us = *times.get(rank.checked_sub(1)?)?;
        Some((format!("{{quantile=\"{name}\"}}"), us as f64 / 1e6))
    });
    let help = "Usual round trips to the living members, now.";
    add(metrics, "summary", "swim_round_trip_seconds", help, quantiles);
}

fn add_agent(metrics: &mut String, Agent { swim, feed, .. }: &Agent) {
    let help = "0 if answers of other members arrive in time. It grows with missing answers.";
    add(metrics, "gauge", "swim_health_score", help, [("", swim.diagnostics().health_score())]);
    let isolated = u8::from(feed.readiness.is_isolated(swim));
    add(metrics, "gauge", "swim_isolated", "1 if no other member answers.", [("", isolated)]);
    let unstable = u8::from(swim.member(swim.id()).is_some_and(|local| local.unstable));
    add(metrics, "gauge", "swim_unstable", "1 if this agent is flapping.", [("", unstable)]);
    let start = feed.started() as f64 / 1e3;
    let help = "Start of the agent, in Unix time.";
    add(metrics, "gauge", "process_start_time_seconds", help, [("", start)]);
    let version = concat!("{version=\"", env!("CARGO_PKG_VERSION"), "\"}");
    add(metrics, "gauge", "swim_build_info", "The version of the agent.", [(version, 1)]);
}

fn add_monitors(metrics: &mut String, monitors: &Monitors) {
    let values = monitors.levels().map(|(name, phi)| {
        let name = name.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        (format!("{{member=\"{name}\"}}"), phi)
    });
    let help = "Suspicion level of each member of --monitor, from 0 to 100.";
    add(metrics, "gauge", "swim_phi", help, values);
}

fn add_state(metrics: &mut String, swim: &Swim) {
    let state = swim.entries();
    let (mut count, mut len) = (0, 0);
    for member in swim.members() {
        let entries = state.of(member.id, "");
        count += entries.len();
        len += entries.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    }
    let help = "Entries of all members that this agent has.";
    add(metrics, "gauge", "swim_state_entries", help, [("", count)]);
    let help = "Length of the keys and values of these entries.";
    add(metrics, "gauge", "swim_state_bytes", help, [("", len)]);
    let help = "Members whose entries this agent has no room for.";
    add(metrics, "gauge", "swim_state_refused_members", help, [("", state.refused().len())]);
}

fn add_values(metrics: &mut String, swim: &Swim) {
    let stats = swim.values().stats();
    add(metrics, "gauge", "swim_values", "Values of the cluster.", [("", stats.values)]);
    let help = "What they take of their room of 1 MiB: keys, values, and 64 bytes for each.";
    add(metrics, "gauge", "swim_values_bytes", help, [("", stats.len)]);
    let help = "Removals of values that this agent remembers.";
    add(metrics, "gauge", "swim_values_removals", help, [("", stats.removals)]);
}

fn add_services(metrics: &mut String, catalog: &Catalog) {
    let instances = catalog.services().with_failing().list();
    let failing = instances.iter().filter(|instance| instance.failing.is_some()).count();
    let states = [("works", instances.len() - failing), ("fails", failing)];
    let values = states.map(|(state, count)| (format!("{{state=\"{state}\"}}"), count));
    let help = "Instances of services of the living members.";
    add(metrics, "gauge", "swim_service_instances", help, values);
    let ignored = catalog.entry_count().saturating_sub(instances.len());
    let help = "Entries below service/ that are invalid, too many, or against --offered-by.";
    add(metrics, "gauge", "swim_service_entries_ignored", help, [("", ignored)]);
    // Instances with other ids or addresses can have the same labels, which Prometheus refuses.
    let mut own = BTreeMap::new();
    for instance in instances.iter().filter(|instance| instance.member.id == catalog.swim().id()) {
        let (name, port) = (&instance.service, instance.address.port());
        let is_up = own.entry(format!("{{service=\"{name}\",port=\"{port}\"}}")).or_insert(1);
        *is_up &= u8::from(instance.failing.is_none());
    }
    let help = "1 if the checks of a service of this agent succeed.";
    add(metrics, "gauge", "swim_service_up", help, own);
    let results = [("answered", &consul::ANSWERED), ("refused", &consul::REFUSED)];
    let values =
        results.map(|(it, count)| (format!("{{result=\"{it}\"}}"), count.load(Ordering::Relaxed)));
    let help = "Requests to Consul's API.";
    add(metrics, "counter", "swim_consul_requests_total", help, values);
    let results = [("answered", &ANSWERED), ("ignored", &IGNORED)];
    let values =
        results.map(|(it, count)| (format!("{{result=\"{it}\"}}"), count.load(Ordering::Relaxed)));
    let help = "Queries over DNS.";
    add(metrics, "counter", "swim_dns_queries_total", help, values);
}

fn add_views(metrics: &mut String, agent: &Agent) {
    let Ok(views) = agent.swim.views() else { return };
    let report = views::report(agent, &views, &[]);
    let gauges = [
        ("number", "The number of the current view, or 0.", report.number.unwrap_or(0)),
        ("members", "Members of the current view.", report.members.len() as u64),
        ("voters", "Voters of the current view.", report.voters.len() as u64),
        ("quorum", "1 if a majority of the voters confirms the view.", report.quorum.into()),
        ("voter", "1 if this agent is a voter.", views.is_voter().into()),
        (
            "disk_failing",
            "1 if this agent cannot save votes.",
            report.disk_problem.is_some().into(),
        ),
    ];
    for (name, help, value) in gauges {
        add(metrics, "gauge", &format!("swim_view_{name}"), help, [("", value)]);
    }
    let leaders = report.roles.iter().map(|role| {
        let leader = role.leader.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        (format!("{{role=\"{}\",leader=\"{leader}\"}}", role.name), 1)
    });
    add(metrics, "gauge", "swim_view_leader", "The leader of each role in the view.", leaders);
}

/// Adds a family with one value for each set of labels, such as `{status="alive"}`.
pub fn add<L: Display, V: Display>(
    metrics: &mut String,
    kind: &str,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (L, V)>,
) {
    let help = help.replace('\\', "\\\\").replace('\n', "\\n");
    *metrics += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
    for (labels, value) in values {
        *metrics += &format!("{name}{labels} {value}\n");
    }
}

/// `bytes_sent` as `sent_bytes`, which is the convention for metrics.
fn with_unit_last(name: &str) -> String {
    let (units, words): (Vec<_>, Vec<_>) = name.split('_').partition(|word| *word == "bytes");
    [words, units].concat().join("_")
}

/// Documentation without links and quotes of code.
fn without_markup(doc: &str) -> String {
    let mut parts = doc.trim().split("](");
    let first = parts.next();
    let after_links = parts.filter_map(|part| part.split_once(')')).map(|(_, text)| text);
    first.into_iter().chain(after_links).collect::<String>().replace(['[', '`'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_has_its_help_its_kind_and_its_values() {
        let mut metrics = String::new();
        add(&mut metrics, "counter", "swim_probes_total", "Such as \"a\\b\".", [("", 7)]);
        add(&mut metrics, "gauge", "swim_build_info", "The version.", [("{version=\"1\"}", 1)]);
        assert_eq!(
            metrics,
            r#"# HELP swim_probes_total Such as "a\\b".
# TYPE swim_probes_total counter
swim_probes_total 7
# HELP swim_build_info The version.
# TYPE swim_build_info gauge
swim_build_info{version="1"} 1
"#
        );
    }

    #[test]
    fn names_and_documentation_follow_the_conventions_of_metrics() {
        assert_eq!(with_unit_last("messages_bytes_sent"), "messages_sent_bytes");
        assert_eq!(with_unit_last("probes_acked"), "probes_acked");
        assert_eq!(without_markup(" See [`a`](b::c), [`d`](e)."), "See a, d.");
        assert_eq!(without_markup(" Packets (all)."), "Packets (all).");
    }
}
