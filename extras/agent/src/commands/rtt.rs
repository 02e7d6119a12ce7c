//! `swim rtt`: the round trip between two members.

use serde::Serialize;
use swim_tokio::DisplayName;

use super::Target;
use super::members::milliseconds;
use crate::agent::ROUND_TRIP;
use crate::commands::members::MemberState;
use crate::commands::query::{Question, Reply};
use crate::failure::Failure;
use crate::print::quoted;

/// Print the usual round trip between two members.
///
/// Each member measures it with its probes. In a large cluster it can take minutes until a member
/// has probed another one.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim rtt db-1
  swim rtt db-1 db-2")]
pub struct Args {
    /// The name of a member.
    from: String,

    /// The name of another one. [default: this agent]
    to: Option<String>,
}

#[derive(Serialize)]
struct RoundTrip {
    round_trip_us: u64,
}

/// # Errors
///
/// The round trip is not known, or an agent does not answer.
pub async fn run(Args { from, to }: Args, target: &Target) -> Result<(), Failure> {
    let members: Vec<MemberState> = target.client().await?.get("/v1/members").await?;
    let own = members.first().map(|own| own.member.name.clone()).unwrap_or_default();
    let (from, to) = (as_listed(from, &members), to.map(|to| as_listed(to, &members)));
    let (from, to) = match to {
        Some(to) if to != own => (from, to),
        _ => (own.clone(), from),
    };
    if from == to {
        return Err(Failure::Usage("name two different members".to_owned()));
    }
    for name in [&from, &to] {
        if !members.iter().any(|it| it.member.name == *name && it.status.is_live()) {
            return Err(Failure::Runtime(format!("no living member is called {}", quoted(name))));
        }
    }
    let round_trip_us = match from == own {
        true => members.iter().find(|it| it.member.name == to).and_then(|it| it.round_trip_us),
        false => ask(target, &from, &to).await?,
    };
    let round_trip_us = round_trip_us.ok_or_else(|| {
        let (from, to) = (quoted(&from), quoted(&to));
        Failure::Runtime(format!("{from} has not measured the round trip to {to}; try again later"))
    })?;
    target.print(&RoundTrip { round_trip_us }, |it| milliseconds(it.round_trip_us))
}

/// The name as the list has it: the user may have written it in another case, or with the id.
fn as_listed(name: String, members: &[MemberState]) -> String {
    let id = DisplayName::id_of(&name).to_string();
    members.iter().find(|it| it.member.id == id).map_or(name, |it| it.member.name.clone())
}

/// Asks the member `from`. `None` if it does not know.
async fn ask(target: &Target, from: &str, to: &str) -> Result<Option<u64>, Failure> {
    let question = Question {
        name: ROUND_TRIP.to_owned(),
        payload: to.to_owned(),
        tags: format!("name={from}"),
        timeout_ms: None,
    };
    let mut replies = target.client().await?.post_stream("/v1/query", &question).await?;
    while let Some(reply) = replies.next::<Reply>().await? {
        if let Reply::Answer { payload, .. } = reply {
            return Ok(payload.parse().ok());
        }
    }
    Err(Failure::Runtime(format!("no answer from {}", quoted(from))))
}
