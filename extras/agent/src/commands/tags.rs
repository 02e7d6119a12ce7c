//! `swim tags`: the tags of an agent.

use axum::Json;
use axum::extract::State;

use super::Target;
use super::info::Info;
use super::members::tags_in_words;
use crate::agent::{Agent, TagChange, Tags};
use crate::control::input::{Input, Refusal};
use crate::failure::Failure;
use crate::print::record_of;

/// Show or change the tags of the agent.
///
/// All members see a change within seconds. An agent with --data-dir keeps it after a restart, but
/// for tags that its --tag sets then.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim tags
  swim tags --set state=draining --delete canary")]
pub struct Args {
    /// Set a tag. Repeatable.
    #[arg(long, value_name = "KEY=VALUE", value_parser = super::key_and_value)]
    set: Vec<(String, String)>,

    /// Delete a tag. Repeatable.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
}

/// # Errors
///
/// The tags are invalid or too long, or the agent does not answer.
pub async fn run(Args { set, delete }: Args, target: &Target) -> Result<(), Failure> {
    let client = target.client().await?;
    let tags: Tags = match set.is_empty() && delete.is_empty() {
        true => client.get::<Info>("/v1/info").await?.member.tags,
        false => {
            let change = TagChange { delete, set: set.into_iter().collect() };
            client.post("/v1/tags", &change).await?
        }
    };
    target.print(&tags, |tags| tags_in_words(tags, "\n"))
}

/// Returns all tags after the change.
pub async fn change(
    State(agent): State<Agent>,
    Input(change): Input<TagChange>,
) -> Result<Json<Tags>, Refusal> {
    agent.tags.change(&agent.swim, change).await?;
    let local = agent.swim.member(agent.swim.id()).ok_or_else(Refusal::ended)?;
    Ok(Json(record_of(&local).tags))
}
