//! `swim query`: a question to many members.

use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use swim_tokio::{MemberInfo, Query, Swim};
use tokio::time::timeout_at;

use super::Target;
use super::event::check_name;
use crate::agent::{Agent, UNKNOWN, is_shown};
use crate::clock::millis;
use crate::control::input::{Input, Refusal};
use crate::control::stream::{Lines, stream};
use crate::duration::within;
use crate::failure::Failure;
use crate::print::{name_of, printable, quoted, text_of};

/// Ask other members, and print their answers as they arrive.
///
/// Agents answer ping, uptime, version and rtt. Handlers (`swim agent --on`) and programs that use
/// the library answer other queries. In the end, the members without an answer are named, and the
/// exit status is 1 if there are any. Agents that have no handler for a query are left out; if no
/// member knows it, the exit status is 1 too.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim query uptime
  swim query version --tag role=db --timeout 2s")]
pub struct Args {
    /// What the members are asked.
    name: String,

    /// Any text.
    #[arg(default_value = "")]
    payload: String,

    /// Ask only members with this tag. Repeatable: then with all of them.
    #[arg(long, value_name = "KEY=VALUE", value_parser = tag)]
    tag: Vec<String>,

    /// How long to wait for answers, at most 10s.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = timeout)]
    timeout: Duration,
}

/// # Errors
///
/// The agent does not answer, or a member does not.
pub async fn run(args: Args, target: &Target) -> Result<(), Failure> {
    let Args { name, payload, tag, timeout } = args;
    let timeout_ms = Some(millis(timeout));
    let question = Question { name, payload, tags: tag.join(","), timeout_ms };
    let line = |name: &str, payload: &str, _| match payload {
        "" => quoted(name).into_owned(),
        payload => format!("{}  {}", quoted(name), printable(payload)),
    };
    ask(target, &question, line).await
}

/// Asks, and prints each answer as a line of name, payload and microseconds.
pub async fn ask(
    target: &Target,
    question: &Question,
    line: impl Fn(&str, &str, u64) -> String,
) -> Result<(), Failure> {
    let mut replies = target.client().await?.post_stream("/v1/query", question).await?;
    while let Some(reply) = replies.next::<Reply>().await? {
        match &reply {
            Reply::Answer { name, payload, after_us } => {
                target.print(&reply, |_| line(name, payload, *after_us))?;
            }
            Reply::Finished(outcome) => {
                if target.json {
                    target.print(&reply, |_| String::new())?;
                }
                return result(&question.name, outcome);
            }
        }
    }
    Err(Failure::Runtime("the agent ended before all members had answered".to_owned()))
}

/// A failure that names the members without an answer.
fn result(query: &str, outcome: &Outcome) -> Result<(), Failure> {
    let Outcome { answers, missing, gone, unsupported, unknown } = outcome;
    let reasons = [
        (missing, "no answer from"),
        (gone, "died, left or restarted meanwhile:"),
        (unsupported, "take no messages:"),
    ];
    let reasons = reasons.iter().filter(|(names, _)| !names.is_empty()).map(|(names, what)| {
        let names: Vec<_> = names.iter().map(|name| quoted(name)).collect();
        format!("{what} {}", names.join(", "))
    });
    let is_unknown = *answers == 0 && !unknown.is_empty();
    let is_unknown = is_unknown.then(|| {
        let query = quoted(query);
        format!("no member knows the query {query}; start agents with --on query:{query}=COMMAND")
    });
    match reasons.chain(is_unknown).collect::<Vec<_>>() {
        reasons if !reasons.is_empty() => Err(Failure::Runtime(reasons.join("; "))),
        _ if *answers == 0 => Err(Failure::Runtime(
            "no member was asked: beside this agent, no living member has this name or these tags; \
             see `swim members`"
                .to_owned(),
        )),
        _ => Ok(()),
    }
}

fn timeout(text: &str) -> Result<Duration, String> {
    within(text, Duration::from_millis(1)..=TIMEOUT_MAX)
}

/// Tags are sent as a list with commas.
fn tag(text: &str) -> Result<String, &'static str> {
    match text.contains('=') && !text.contains(',') {
        true => Ok(text.to_owned()),
        false => Err("expected KEY=VALUE without a comma"),
    }
}

/// How long a query can wait for answers: the timeout of the library.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// A question to the members with some tags.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Question {
    pub name: String,
    #[serde(default)]
    pub payload: String,
    /// `role=db,zone=eu`, or `name=db-1`. Empty for all members.
    #[serde(default)]
    pub tags: String,
    /// At most [`TIMEOUT_MAX`], which is the default.
    pub timeout_ms: Option<u64>,
}

/// One event of the stream.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Reply {
    /// The answer of one member.
    Answer { name: String, payload: String, after_us: u64 },
    /// The last event.
    Finished(Outcome),
}

/// How the query ended. The names of members.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub answers: usize,
    /// Living members without an answer.
    pub missing: Vec<String>,
    /// Members that died, left or restarted meanwhile.
    pub gone: Vec<String>,
    /// Members that take no messages. Those that a gateway shows are left out if others answer.
    pub unsupported: Vec<String>,
    /// Agents that have no handler for this query. They do not count as answers.
    pub unknown: Vec<String>,
}

/// Asks, and streams the answers.
pub async fn serve(
    State(Agent { swim, .. }): State<Agent>,
    Input(question): Input<Question>,
) -> Result<Response, Refusal> {
    let Question { name, payload, tags, timeout_ms } = question;
    check_name(&name)?;
    let time = timeout_ms.map_or(TIMEOUT_MAX, Duration::from_millis).min(TIMEOUT_MAX);
    let asked_at = Instant::now();
    let query = swim.query(&tags, &name, payload).await?;
    Ok(stream(move |lines| forward(swim, query, asked_at, time, lines)))
}

async fn forward(swim: Swim, mut query: Query, asked_at: Instant, time: Duration, lines: Lines) {
    let (mut answers, mut unknown) = (0, Vec::new());
    while let Ok(Some(answer)) = timeout_at((asked_at + time).into(), query.next()).await {
        if *answer.payload == *UNKNOWN.as_bytes() {
            unknown.push(name_of(&answer.from));
            continue;
        }
        answers += 1;
        let reply = Reply::Answer {
            name: name_of(&answer.from),
            payload: text_of(&answer.payload),
            after_us: asked_at.elapsed().as_micros().try_into().unwrap_or(u64::MAX),
        };
        if lines.send(&reply).await.is_err() {
            return;
        }
    }
    let names = |members: Vec<MemberInfo>| members.iter().map(name_of).collect();
    let mut unsupported = query.unsupported();
    // A question to them alone has no answer. Otherwise their gateway has answered.
    if answers > 0 || !unknown.is_empty() {
        unsupported.retain(|member| !is_shown(&swim, member));
    }
    let outcome = Outcome {
        answers,
        missing: names(query.missing()),
        gone: names(query.gone()),
        unsupported: names(unsupported),
        unknown,
    };
    // An error if the client has hung up.
    let _ = lines.send(&Reply::Finished(outcome)).await;
}
