//! The control interface of an agent: HTTP/1.1 with JSON, over a Unix socket and over TCP.
//!
//! This folder has what all answers need: sockets, which clients have access, limits, the bodies of
//! requests, streams. The answers are in `crate::commands`, in the same files as the commands that
//! ask for them; `routes.rs` there has the paths.
//!
//! Streams are server-sent events, each with one JSON object. An error has the reason in `error`.
//!
//! It runs on the thread that prints, not on the thread of the protocol.

mod access;
pub mod input;
mod loopback;
mod server;
mod socket;
pub mod stream;
#[cfg(unix)]
mod unix;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::{Router, middleware};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::client::place::Place;
use crate::client::token::{SharedToken, Token};
use crate::failure::Failure;
use access::Access;
pub use access::is_of_web_page;
pub use server::{Listener, Places, Turns, serve};
use socket::Socket;

/// How long the end of an agent waits for its clients.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Where an agent takes commands.
#[derive(clap::Args)]
pub struct ControlArgs {
    /// The Unix socket for commands such as `swim members`. Only the user of the agent can use it.
    /// [default: swim/NAME.sock in $XDG_RUNTIME_DIR, in /run, or in a private temporary directory]
    #[arg(long, value_name = "PATH", conflicts_with = "no_control")]
    control: Option<PathBuf>,

    /// Take no commands.
    #[arg(long, conflicts_with = "http")]
    no_control: bool,

    /// Take commands over TCP too: HTTP without encryption. Without --http-token-file, this must be
    /// an address on loopback, and clients can only read the members, metrics and probes.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,

    /// Take commands over TCP only from clients with the token in this file: one word of at least
    /// 16 characters. Only this user may be able to read the file, as for --key-file. SIGHUP reads
    /// it again. The same token gives access to --consul.
    #[arg(long, value_name = "FILE")]
    http_token_file: Option<PathBuf>,

    /// Use loopback TCP in place of a Unix socket, as on Windows.
    #[arg(long, hide = true)]
    control_over_loopback: bool,
}

/// The running control interface: the clients of each socket.
pub struct Control(Vec<Running>);

/// Clients of one socket.
struct Running {
    server: JoinHandle<()>,
    clients: Places,
    /// Over TCP there is no file.
    socket: Option<Socket>,
}

impl ControlArgs {
    /// `consul` is the address of Consul's API, which has the same token.
    ///
    /// # Errors
    ///
    /// A combination that is not allowed.
    pub fn check(&self, consul: Option<SocketAddr>) -> Result<(), Failure> {
        if let Some(path) = self.control.as_deref().and_then(|path| path.to_str())
            && Place::is_address(path)
        {
            let reason = format!("--control {path}: expected a path; use --http for TCP");
            return Err(Failure::Usage(reason));
        }
        let has_token = self.http_token_file.is_some();
        if has_token && self.http.is_none() && consul.is_none() {
            return Err(Failure::Usage("--http-token-file needs --http or --consul".to_owned()));
        }
        for (option, address) in [("--http", self.http), ("--consul", consul)] {
            if let Some(address) = address
                && !address.ip().is_loopback()
                && !has_token
            {
                let reason = "an address other than loopback needs --http-token-file";
                return Err(Failure::Usage(format!("{option} {address}: {reason}")));
            }
        }
        Ok(())
    }

    /// # Errors
    ///
    /// The file has no usable token, or others can read it.
    pub fn token(&self) -> Result<Option<SharedToken>, Failure> {
        let read = |file: &Path| Ok(SharedToken::new(file, Token::read(file)?));
        self.http_token_file.as_deref().map(read).transpose()
    }
}

impl Control {
    /// Opens the sockets for the agent `name`, and then serves `answers`, which get the address for
    /// clients over TCP. These need the `token`. Each socket has up to `connections_max` clients.
    ///
    /// # Errors
    ///
    /// Another agent uses the socket, or the path of `--control` or the address of `--http` cannot
    /// be used. Without `--control`, an agent that finds no place for its socket continues without.
    pub async fn start(
        args: &ControlArgs,
        name: &str,
        token: Option<SharedToken>,
        connections_max: usize,
        answers: impl FnOnce(Option<SocketAddr>) -> Router,
    ) -> Result<Self, Failure> {
        if args.no_control {
            return Ok(Self(Vec::new()));
        }
        let http = match args.http {
            Some(http) => {
                let listener = TcpListener::bind(http).await.map_err(|error| {
                    Failure::Runtime(format!("cannot take commands on {http}: {error}; see --http"))
                })?;
                Some((listener, token.map_or(Access::Readers, Access::Bearer)))
            }
            None => None,
        };
        let address = http.as_ref().and_then(|(listener, _)| listener.local_addr().ok());
        let answers = answers(address);
        let socket =
            Socket::open(args.control.as_deref(), name, args.control_over_loopback).await?;
        let local = socket.map(|(socket, listener, access)| {
            Running::start(&answers, Some(socket), listener, access, connections_max)
        });
        let over_tcp = http.map(|(listener, access)| {
            Running::start(&answers, None, Listener::Tcp(listener), access, connections_max)
        });
        Ok(Self(local.into_iter().chain(over_tcp).collect()))
    }

    /// Ends the interface. Clients can still read what was sent to them, for [`CLOSE_TIMEOUT`].
    pub async fn close(mut self) {
        for running in &mut self.0 {
            running.server.abort();
            // The next agent may use its path at once.
            drop(running.socket.take());
        }
        let all_gone = async {
            for running in &self.0 {
                running.clients.all_free().await;
            }
        };
        // An error if a client is too slow.
        let _ = timeout(CLOSE_TIMEOUT, all_gone).await;
    }
}

impl Running {
    fn start(
        answers: &Router,
        socket: Option<Socket>,
        listener: Listener,
        access: Access,
        connections_max: usize,
    ) -> Self {
        let router = answers.clone().layer(middleware::from_fn_with_state(access, access::check));
        let clients = Places::new(connections_max);
        let server = tokio::spawn(serve(listener, router, clients.clone()));
        Self { server, clients, socket }
    }
}
