//! `swim members`: the members that an agent knows.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::io;

use axum::Json;
use axum::extract::State;
use clap::ValueEnum;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use humantime::format_rfc3339_seconds;
use regex_lite::Regex;
use serde::{Deserialize, Serialize};
use swim_tokio::{MemberInfo, Status, Swim};

use super::info::warn_if_isolated;
use super::{Target, print, print_visible};
use crate::agent::{Agent, Tags};
use crate::clock::{at_unix_ms, unix_ms_of};
use crate::control::input::Refusal;
use crate::failure::Failure;
use crate::print::{detail_of, member_named, name_of, quoted, record_of};
use crate::report::{MemberRecord, StatusInJson};
use crate::terminal::{Colour, Visible, has_colours};

/// List all members that the agent knows.
///
/// Name, address, status, since when, the usual round trip, and tags. Members that have died or
/// left stay in the list for a while.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim members --status alive --tag 'role=db|cache'
  swim members --name 'db-.*' --sort rtt
  swim members --json | jq -r 'select(.status == \"dead\").name'")]
pub struct Args {
    /// Only members with this status, or one of a list with commas. Repeatable.
    #[arg(long, value_delimiter = ',', value_parser = status_names())]
    status: Vec<String>,

    /// Only members with this tag, whose whole value matches the regular expression. Repeatable:
    /// then with all of them.
    #[arg(long, value_name = "KEY=REGEX", value_parser = tag_pattern)]
    tag: Vec<(String, Regex)>,

    /// Only members whose whole name matches this regular expression.
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    name: Option<Regex>,

    /// The order of the list. In all orders but `name`, what is equal is ordered by name.
    #[arg(long, value_enum, default_value_t = Order::Name)]
    sort: Order,
}

/// Serf calls dead members failed.
fn status_names() -> impl TypedValueParser<Value = String> {
    let dead = PossibleValue::new("dead").alias("failed");
    let names = PossibleValuesParser::new(["alive".into(), "suspect".into(), dead, "left".into()]);
    names.map(|name| if name == "failed" { "dead".to_owned() } else { name })
}

/// The columns of the list.
pub const COLUMNS: [&str; 6] = ["name", "address", "status", "since", "round trip", "tags"];

#[derive(Clone, Copy, Default, ValueEnum)]
pub enum Order {
    /// This agent first.
    #[default]
    Name,
    Address,
    /// Problems first.
    Status,
    /// The latest change first.
    Since,
    /// The nearest member first, unknown round trips last.
    Rtt,
}

/// # Errors
///
/// The agent does not answer.
pub async fn run(args: Args, target: &Target) -> Result<(), Failure> {
    let client = target.client().await?;
    let mut members: Vec<MemberState> = client.get("/v1/members").await?;
    warn_if_isolated(&client).await;
    members.retain(|member| args.selects(member));
    args.sort.apply(&mut members);
    if target.json {
        return members.iter().try_for_each(|member| target.print(member, |_| String::new()));
    }
    let since = |it: &MemberState| format_rfc3339_seconds(at_unix_ms(it.since_unix_ms)).to_string();
    let text = table(COLUMNS, members.iter().map(|member| cells(member, since(member))));
    if !has_colours(&io::stdout()) {
        return print(&text);
    }
    // The first line is the header. Each member has one line.
    let colours = members.iter().map(|member| Colour::of(member.status));
    let mut lines = text.lines().zip(std::iter::once(None).chain(colours));
    lines.try_for_each(|(line, colour)| print_visible(&Visible::default().and(line, colour)))
}

impl Args {
    fn selects(&self, MemberState { member, status, .. }: &MemberState) -> bool {
        let mut tags = self.tag.iter();
        (self.status.is_empty() || self.status.contains(&status.to_string()))
            && self.name.as_ref().is_none_or(|name| name.is_match(&member.name))
            && tags.all(|(key, value)| member.tags.get(key).is_some_and(|tag| value.is_match(tag)))
    }
}

impl Order {
    /// The members are ordered by name so far.
    pub fn apply(self, members: &mut [impl Borrow<MemberState>]) {
        match self {
            Self::Name => {}
            Self::Address => members.sort_by_key(|it| it.borrow().member.address),
            Self::Status => members.sort_by_key(|it| match it.borrow().status {
                Status::Suspect => 0,
                Status::Alive if it.borrow().member.unstable => 1,
                Status::Dead => 2,
                Status::Left => 3,
                Status::Alive => 4,
            }),
            Self::Since => members.sort_by_key(|it| Reverse(it.borrow().since_unix_ms)),
            Self::Rtt => members.sort_by_key(|it| it.borrow().round_trip_us.unwrap_or(u64::MAX)),
        }
    }
}

/// A list as text: a line with the names of the columns, and one for each row.
pub fn table<const N: usize>(
    columns: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header(columns);
    table.add_rows(rows);
    table.column_iter_mut().for_each(|column| _ = column.set_padding((0, 2)));
    table.trim_fmt()
}

/// The row of a member in the [`table`].
pub fn cells(state: &MemberState, since: String) -> [String; 6] {
    let MemberState { member, status, round_trip_us, .. } = state;
    [
        quoted(&member.name).into_owned(),
        member.address.map_or_else(|| "?".to_owned(), |address| address.to_string()),
        format!("{status}{}", detail_of(member)),
        since,
        round_trip_us.map(milliseconds).unwrap_or_default(),
        tags_in_words(&member.tags, " "),
    ]
}

/// Tags as `role=db`, with `separator` between them.
pub fn tags_in_words(tags: &Tags, separator: &str) -> String {
    let tags = tags.iter().map(|(key, value)| format!("{}={}", quoted(key), quoted(value)));
    tags.collect::<Vec<_>>().join(separator)
}

/// Microseconds as `1.25 ms`.
pub fn milliseconds(us: u64) -> String {
    format!("{}.{:02} ms", us / 1_000, us % 1_000 / 10)
}

/// Matches whole texts only, as in Serf.
fn pattern(text: &str) -> Result<Regex, regex_lite::Error> {
    Regex::new(&format!("^(?:{text})$"))
}

fn tag_pattern(text: &str) -> Result<(String, Regex), String> {
    let (key, value) = super::key_and_value(text)?;
    let value = pattern(&value).map_err(|error| error.to_string())?;
    Ok((key, value))
}

/// One member.
#[derive(Debug, Serialize, Deserialize)]
pub struct MemberState {
    #[serde(flatten)]
    pub member: MemberRecord,
    #[serde(with = "StatusInJson")]
    pub status: Status,
    /// Since when it has this status, in Unix time.
    pub since_unix_ms: u64,
    /// The usual round trip to a living member, if it was measured.
    pub round_trip_us: Option<u64>,
}

/// The agent itself comes first.
pub async fn list(State(agent): State<Agent>) -> Result<Json<Vec<MemberState>>, Refusal> {
    states(&agent).await.map(Json)
}

/// The member with this name.
///
/// # Errors
///
/// There is none.
pub fn find(swim: &Swim, name: &str) -> Result<MemberInfo, Refusal> {
    member_named(swim, name).ok_or_else(|| unknown(name))
}

/// There is no member with this name.
pub fn unknown(name: &str) -> Refusal {
    Refusal::unknown(format!("no member is called {name:?}; see `swim members`"))
}

/// All members, the agent first.
///
/// # Errors
///
/// The node has ended.
pub async fn states(agent: &Agent) -> Result<Vec<MemberState>, Refusal> {
    let mut states = Vec::new();
    let local = agent.swim.id();
    let mut members = agent.swim.members();
    members.sort_by_cached_key(|member| (member.id != local, name_of(member)));
    for member in members {
        let is_measured = member.status.is_live() && member.id != local;
        let round_trip = match is_measured {
            // One call for each member, so that the protocol can do other work in between.
            true => agent.swim.round_trip(member.id).await?,
            false => None,
        };
        states.push(MemberState {
            member: record_of(&member),
            status: member.status,
            since_unix_ms: unix_ms_of(member.since),
            round_trip_us: round_trip.and_then(|time| time.as_micros().try_into().ok()),
        });
    }
    Ok(states)
}
