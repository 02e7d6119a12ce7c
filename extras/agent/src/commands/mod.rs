//! All commands. Most are for a running agent: each one sends a request to its control interface,
//! and has the answer of the agent in the same file. `routes` has the paths of these answers.

pub mod agent;
mod backup;
mod bootstrap;
mod conclusion;
mod consul;
pub mod demo;
mod event;
pub mod generated;
mod info;
mod join;
pub mod keygen;
mod keys;
pub mod lead;
mod leave;
mod members;
mod metrics;
mod monitor;
mod page;
mod phi;
mod ping;
mod probes;
mod query;
mod remove;
pub mod replay;
mod routes;
mod rtt;
pub mod serf;
mod services;
mod state;
mod stats;
mod tags;
mod values;
mod views;
mod why;

use std::ffi::{OsStr, OsString};
use std::future::pending;
use std::io::{self, Write};
#[cfg(target_os = "linux")]
use std::os::fd::AsFd;
use std::path::PathBuf;

use clap::Subcommand;
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::Serialize;
use tokio::runtime::Runtime;
#[cfg(target_os = "linux")]
use tokio::{io::Interest, net::unix::pipe};

use crate::client::place::Place;
use crate::client::token::Token;
use crate::client::{Client, sockets};
use crate::configuration::variable;
use crate::failure::Failure;
use crate::terminal::Visible;

/// The commands that a running agent carries out.
#[derive(Subcommand)]
pub enum Command {
    Members(ForAgent<members::Args>),
    Info(ForAgent<info::Args>),
    Why(ForAgent<why::Args>),
    Event(ForAgent<event::Args>),
    Query(ForAgent<query::Args>),
    #[command(alias = "reachability")]
    Ping(ForAgent<ping::Args>),
    Phi(ForAgent<phi::Args>),
    Monitor(ForAgent<monitor::Args>),
    Join(ForAgent<join::Args>),
    Leave(ForAgent<leave::Args>),
    #[command(alias = "force-leave")]
    Remove(ForAgent<remove::Args>),
    Bootstrap(ForAgent<bootstrap::Args>),
    Tags(ForAgent<tags::Args>),
    State(ForAgent<state::Args>),
    Values(ForAgent<values::Args>),
    Views(ForAgent<views::Args>),
    Lead(ForAgent<lead::Args>),
    Services(ForAgent<services::Args>),
    Service(services::ChangeArgs),
    Page(ForAgent<page::Args>),
    Keys(ForAgent<keys::Args>),
    Rtt(ForAgent<rtt::Args>),
    Stats(ForAgent<stats::Args>),
}

// The arguments of a command, and the agent that carries it out. The documentation of `A` becomes
// the help of the command, because this type has none.
#[derive(clap::Args)]
pub struct ForAgent<A: clap::Args> {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    args: A,
}

/// Which agent a command is for, and how it prints the result.
#[derive(clap::Args)]
pub struct Target {
    /// The name of the agent, if several run on this machine. [default: $SWIM_AGENT]
    #[arg(long, value_name = "NAME", display_order = 90)]
    agent: Option<String>,

    /// The socket of the agent, if it was started with --control, or HOST:PORT, if it was started
    /// with --http. [default: $SWIM_CONTROL]
    #[arg(long, value_name = "PATH|URL", conflicts_with = "agent", display_order = 91)]
    control: Option<OsString>,

    /// The token for such a URL, as in the --http-token-file of the agent. [default:
    /// $SWIM_TOKEN_FILE]
    #[arg(long, value_name = "FILE", conflicts_with = "agent", display_order = 91)]
    token_file: Option<PathBuf>,

    /// Print one JSON object per line.
    #[arg(long, display_order = 92)]
    json: bool,
}

impl Target {
    async fn client(&self) -> Result<Client, Failure> {
        let (control, agent) = match (&self.control, &self.agent) {
            (None, None) => (variable("SWIM_CONTROL"), variable("SWIM_AGENT")),
            (control, agent) => (control.clone(), agent.clone().map(Into::into)),
        };
        let place = match control {
            Some(control) => self.place(&control)?,
            None => {
                let agent = agent.map(|name| name.to_string_lossy().into_owned());
                sockets::find(agent.as_deref()).await?
            }
        };
        Ok(Client::new(place))
    }

    /// The agent at a path or a URL.
    fn place(&self, control: &OsStr) -> Result<Place, Failure> {
        let Some(url) = control.to_str().filter(|text| Place::is_address(text)) else {
            return Place::at(control.as_ref());
        };
        let token_file = self.token_file.clone();
        let token_file = token_file.or_else(|| variable("SWIM_TOKEN_FILE").map(PathBuf::from));
        Place::parse(url, token_file.as_deref().map(Token::read_for_command).transpose()?)
    }

    /// Prints a result as JSON or as text, on one line or several.
    fn print<T: Serialize, V: Into<Visible>>(
        &self,
        result: &T,
        text: impl FnOnce(&T) -> V,
    ) -> Result<(), Failure> {
        match self.json {
            // All results can be written as JSON.
            true => print(&serde_json::to_string(result).unwrap_or_default()),
            false => print_visible(&text(result).into()),
        }
    }
}

/// # Errors
///
/// The agent does not run or refuses the request, or standard output is closed.
pub fn run(command: Command) -> Result<(), Failure> {
    runtime()?.block_on(async {
        match command {
            Command::Members(ForAgent { args, target }) => members::run(args, &target).await,
            Command::Info(ForAgent { target, .. }) => info::run(&target).await,
            Command::Why(ForAgent { args, target }) => why::run(args, &target).await,
            Command::Event(ForAgent { args, target }) => event::run(args, &target).await,
            Command::Query(ForAgent { args, target }) => {
                while_read(query::run(args, &target)).await
            }
            Command::Ping(ForAgent { args, target }) => while_read(ping::run(args, &target)).await,
            Command::Phi(ForAgent { args, target }) => while_read(phi::run(args, &target)).await,
            Command::Monitor(ForAgent { args, target }) => {
                while_read(monitor::run(args, &target)).await
            }
            Command::Join(ForAgent { args, target }) => join::run(args, &target).await,
            Command::Leave(ForAgent { target, .. }) => leave::run(&target).await,
            Command::Bootstrap(ForAgent { target, .. }) => bootstrap::run(&target).await,
            Command::Remove(ForAgent { args, target }) => remove::run(args, &target).await,
            Command::Tags(ForAgent { args, target }) => tags::run(args, &target).await,
            Command::State(ForAgent { args, target }) => state::run(args, &target).await,
            Command::Values(ForAgent { args, target }) => values::run(args, &target).await,
            Command::Views(ForAgent { args, target }) => views::run(args, &target).await,
            Command::Lead(ForAgent { args, target }) => lead::run(args, &target).await,
            Command::Services(ForAgent { args, target }) => services::run(args, &target).await,
            Command::Service(args) => services::change(args).await,
            Command::Page(ForAgent { target, .. }) => page::run(&target).await,
            Command::Keys(ForAgent { args, target }) => keys::run(args, &target).await,
            Command::Rtt(ForAgent { args, target }) => rtt::run(args, &target).await,
            Command::Stats(ForAgent { args, target }) => stats::run(args, &target).await,
        }
    })
}

/// Without worker threads, because tokio panics if the system refuses one.
fn runtime() -> Result<Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::Runtime(format!("cannot start: {error}")))
}

/// Prints events as they arrive, until `printing` ends or the reader of standard output does, as
/// `head` does. The next write would notice that too, but it may be hours away.
async fn while_read(printing: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::select! {
        result = printing => result,
        () = reader_gone() => Err(Failure::Unread),
    }
}

/// Returns when standard output is a pipe without a reader. Only on Linux: others report no error
/// of an idle pipe.
async fn reader_gone() {
    // An error if it is a file.
    #[cfg(target_os = "linux")]
    if let Ok(output) = io::stdout().as_fd().try_clone_to_owned()
        && let Ok(output) = pipe::Sender::from_owned_fd_unchecked(output)
    {
        while output.ready(Interest::ERROR).await.is_ok_and(|ready| !ready.is_error()) {}
        return;
    }
    pending().await
}

/// Prints lines to standard output.
fn print(lines: &str) -> Result<(), Failure> {
    print_visible(&lines.into())
}

fn print_visible(lines: &Visible) -> Result<(), Failure> {
    writeln!(io::stdout(), "{lines}").map_err(Failure::no_output)
}

/// Text as a part of a path.
fn encoded(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
