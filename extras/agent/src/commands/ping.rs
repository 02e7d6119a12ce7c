//! `swim ping`: which members answer, and how fast.

use super::Target;
use super::members::milliseconds;
use super::query::ask;
use crate::commands::query::Question;
use crate::failure::Failure;
use crate::print::quoted;

/// Show which members answer, and how fast.
///
/// The question is gossiped, so it takes longer than the round trip of `swim members`. The exit
/// status is 1 if a member does not answer in 10 seconds.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim ping
  swim ping db-1 && echo db-1 answers")]
pub struct Args {
    /// The name of one member. [default: all]
    #[arg(value_parser = without_comma)]
    name: Option<String>,
}

/// # Errors
///
/// The agent does not answer, or a member does not.
pub async fn run(Args { name }: Args, target: &Target) -> Result<(), Failure> {
    let question = Question {
        name: "ping".to_owned(),
        payload: String::new(),
        tags: name.map(|name| format!("name={name}")).unwrap_or_default(),
        timeout_ms: None,
    };
    ask(target, &question, |name, _, us| format!("{}  {}", quoted(name), milliseconds(us))).await
}

/// Names are sent as part of a list with commas.
fn without_comma(text: &str) -> Result<String, &'static str> {
    match text.contains(',') {
        true => Err("a member with a comma in its name cannot be asked alone"),
        false => Ok(text.to_owned()),
    }
}
