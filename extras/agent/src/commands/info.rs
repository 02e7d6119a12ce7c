//! `swim info`: the state of one agent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use humantime::format_duration;
use serde::{Deserialize, Serialize};
use swim_tokio::{MemberInfo, Swim};

use super::Target;
use super::members::tags_in_words;
use crate::agent::Agent;
use crate::client::Client;
use crate::clock::unix_ms;
use crate::commands::metrics::counters;
use crate::control::input::Refusal;
use crate::diagnostics;
use crate::failure::Failure;
use crate::print::{quoted, record_of};
use crate::report::MemberRecord;

/// Show the agent itself: addresses, keys, health, counters.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim info
  swim info --json | jq .counters.packets_sent")]
pub struct Args;

/// # Errors
///
/// The agent does not answer.
pub async fn run(target: &Target) -> Result<(), Failure> {
    let info: Info = target.client().await?.get("/v1/info").await?;
    target.print(&info, in_words)
}

fn in_words(info: &Info) -> String {
    let member = &info.member;
    let health = info.problem().unwrap_or_else(|| "good".to_owned());
    let keys = if info.keys.is_empty() { "none".to_owned() } else { info.keys.join(" ") };
    let lines = [
        ("name", quoted(&member.name).into_owned()),
        ("id", member.id.clone()),
        ("address", member.address.map(|address| address.to_string()).unwrap_or_default()),
        ("listens on", info.listens_on.to_string()),
        (
            "commands over",
            info.http.map_or("this machine only".to_owned(), |at| format!("http://{at}")),
        ),
        ("tags", tags_in_words(&member.tags, " ")),
        ("members", format!("{} alive, {} known", info.live_members, info.known_members)),
        ("health", health),
        ("keys", keys),
        ("runs for", format_duration(Duration::from_secs(info.uptime_ms / 1_000)).to_string()),
        ("process", info.pid.to_string()),
        ("version", info.version.clone()),
    ];
    let counters = info.counters.iter().filter(|(_, value)| **value > 0);
    let counters = counters.map(|(name, value)| (name.as_str(), value.to_string()));
    let lines = lines.into_iter().chain([("", String::new())]).chain(counters);
    let lines = lines.map(|(key, value)| format!("{key:<32}{value}").trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n")
}

/// Says on standard error if what the agent knows of other members may be outdated.
pub async fn warn_if_isolated(client: &Client) {
    // Over TCP, an agent without a token refuses this request.
    if let Ok(info) = client.get::<Info>("/v1/info").await
        && info.isolated
        && let Some(problem) = info.problem()
    {
        diagnostics::say(&format!("the agent is isolated from other members: {problem}"));
    }
}

/// The agent, and its state.
#[derive(Debug, Serialize, Deserialize)]
pub struct Info {
    /// With the address at which other members reach it.
    #[serde(flatten)]
    pub member: MemberRecord,
    /// The address on which it listens.
    pub listens_on: SocketAddr,
    /// The address on which it takes commands over TCP.
    pub http: Option<SocketAddr>,
    pub version: String,
    pub pid: u32,
    pub uptime_ms: u64,
    /// The living members, this one included.
    pub live_members: usize,
    /// All members, also dead ones and those that have left.
    pub known_members: usize,
    /// No other member answers.
    pub isolated: bool,
    /// Why the agent is cut off by its keys, and what to do.
    #[serde(default)]
    pub cut_off: Option<String>,
    /// Why no other member answers, if that is known.
    #[serde(default)]
    pub isolation: Option<String>,
    /// 0 if the agent gets its answers in time. It grows with missing answers.
    pub health_score: u8,
    /// The ids of its keys. The first one encrypts.
    pub keys: Vec<String>,
    /// Counters of the protocol, the sockets and the messages since the start.
    pub counters: BTreeMap<String, u64>,
}

impl Info {
    /// What is wrong with the answers of other members.
    pub fn problem(&self) -> Option<String> {
        if self.cut_off.is_some() {
            return self.cut_off.clone();
        }
        match (self.isolated, self.health_score) {
            (true, _) if self.isolation.is_some() => self.isolation.clone(),
            (true, _) => Some("no other member answers; see `swim why` with its name".to_owned()),
            (false, 0) => None,
            (false, score) => Some(format!("answers are late or missing (score {score})")),
        }
    }
}

/// An error of this machine, which explains why no other member answers.
fn own_error(swim: &Swim) -> Option<String> {
    let others = swim.members().into_iter().filter(|member| member.id != swim.id());
    let error =
        |member: MemberInfo| Some((swim.diagnostics().send_error(member.address?)?, member));
    let (error, member) = others.into_iter().find_map(error)?;
    Some(format!(
        "this machine cannot send to {member}: {error}; check its routes and its firewall"
    ))
}

/// Shows the agent.
pub async fn show(
    State(Agent { swim, feed, keys, http, stats, .. }): State<Agent>,
) -> Result<Json<Info>, Refusal> {
    let local = swim.member(swim.id()).ok_or_else(Refusal::ended)?;
    let counters = counters(&swim, &stats).await?;
    Ok(Json(Info {
        member: MemberRecord { address: Some(swim.advertised()), ..record_of(&local) },
        listens_on: swim.local_addr(),
        http,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        uptime_ms: unix_ms().saturating_sub(feed.started()),
        live_members: swim.live_count(),
        known_members: swim.members().len(),
        isolated: feed.readiness.is_isolated(&swim),
        cut_off: feed.readiness.cut_off(),
        isolation: feed.readiness.check(&swim).err().or_else(|| own_error(&swim)),
        health_score: swim.diagnostics().health_score(),
        keys: keys.id_texts(),
        counters: counters.into_iter().map(|it| (it.name, it.value)).collect(),
    }))
}
