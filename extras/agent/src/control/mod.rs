//! The agent's control interface: an HTTP/1.1 JSON API, served over a Unix socket and over TCP.
//!
//! This module has the infrastructure that all endpoints share: sockets, access control, limits,
//! request bodies and streams. Each request handler is in `crate::commands`, in the same file as
//! the CLI command that calls it, and `commands/api_routes.rs` lists the paths.
//!
//! Streams use server-sent events with one JSON object per event. Error responses have the message
//! in the `error` field.
//!
//! The control interface runs on the thread that prints events, not on the protocol thread.

mod authorization;
pub mod extractors;
mod http_server;
mod loopback_listener;
mod read_queue;
mod reader_quota;
mod socket_file;
pub mod sse;
#[cfg(unix)]
mod unix_listener;

use std::net::SocketAddr;
use std::path::{self, PathBuf};
use std::time::Duration;

use axum::{Router, middleware};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::cli_error::CliError;
use crate::client::endpoint::Endpoint;
use crate::daemon::AccessTokens;
use authorization::AccessPolicy;
pub use authorization::is_cross_site;
pub use http_server::{ConnectionLimiter, Listener, serve};
pub use read_queue::ExpensiveRequestQueue;
use socket_file::SocketFile;

/// How long the agent waits for its clients to disconnect during shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Options for the control interface.
#[derive(clap::Args)]
pub struct ControlServerArgs {
    /// Path of the Unix socket for commands such as `swim members`. Only the user that runs the
    /// agent can connect. [default: swim/NAME.sock in $XDG_RUNTIME_DIR, in /run, or in a private
    /// temporary directory]
    ///
    /// On Windows, commands connect over loopback TCP instead.
    #[arg(long, value_name = "PATH", conflicts_with = "no_control")]
    control: Option<PathBuf>,

    /// Disable the control interface.
    #[arg(long, conflicts_with = "http")]
    no_control: bool,

    /// Also serve the control interface over TCP, as unencrypted HTTP. Without a token, the address
    /// must be a loopback address, and clients can only read members, services, views, coordinates,
    /// metrics and health probes, and open the web UI.
    ///
    /// Cross-site requests from browsers are rejected. A body can have up to 1 MiB. The agent
    /// closes a connection that sends no request within 2 s, or that stops reading for 30 s.
    /// Clients cannot delay the protocol, which runs on its own thread.
    ///
    /// GET requests are served in turn, except those for events, phi, keys and statistics. /healthz
    /// and /readyz bypass this queue. To keep connections free for them, further reads get status
    /// 429 while 192 are pending and the agent is more than 100 ms behind. On the Unix socket,
    /// clients beyond 256 wait instead. Up to 128 other requests are served concurrently, and
    /// further ones get status 429. The read-only token can hold half of them, and open 32 streams
    /// of /v1/events; clients with full access can open another 32. These limits are lower if the
    /// hard limit on open files is below 1,200, or below 2,400 with --consul.
    ///
    /// An unknown query parameter gets status 400, and an unknown field in a body 422. GET
    /// /v1/services gets 503 until the agent is synchronized, and GET /v1/phi gets 429 if the agent
    /// already runs 32 monitors. GET /v1/recent-events needs this option and a token file. POST
    /// /v1/services gets 409 if the services do not fit. Its response lists all of the agent's
    /// services, so with hundreds of them, send many changes in one request.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,

    /// Require TCP clients to present the token in this file: at least 16 characters, without
    /// whitespace. As with --key-file, the file must be readable only by this user. SIGHUP reloads
    /// it. The same token grants access to --consul.
    ///
    /// Give each other user a copy of the file. Commands run by root can use the file of an agent
    /// that runs as another user. A reload ends the streams of a token that was replaced.
    #[arg(long, value_name = "FILE")]
    http_token_file: Option<PathBuf>,

    /// Like --http-token-file, but for a second token that can only read, for Prometheus and the
    /// web UI. It gives no access to keys, the log or the output of scripts.
    ///
    /// It permits every GET request except /v1/keys and the log, and reading through --consul.
    /// Other requests get status 403. An agent can have either token or both, but they must differ.
    #[arg(long, value_name = "FILE")]
    http_read_token_file: Option<PathBuf>,

    /// Use loopback TCP instead of a Unix socket, as on Windows.
    #[arg(long, hide = true)]
    control_over_loopback: bool,
}

/// The running control interface, with one server per listener.
pub struct ControlServer(Vec<ListenerTask>);

/// The listeners of the control interface, before the agent has started.
pub struct ControlListeners {
    socket: Option<(SocketFile, Listener, AccessPolicy)>,
    http: Option<TcpListener>,
}

/// The server task and connection limits of one listener.
struct ListenerTask {
    server: JoinHandle<()>,
    clients: ConnectionLimiter,
    /// The socket file, or `None` for the `--http` listener.
    socket: Option<SocketFile>,
}

impl ControlServerArgs {
    /// Validates the options. `consul` is the address of the Consul-compatible API, which uses the
    /// same tokens.
    ///
    /// # Errors
    ///
    /// Returns [`CliError::Usage`] if the combination of options is not allowed.
    pub fn validate(&self, consul: Option<SocketAddr>) -> Result<(), CliError> {
        if let Some(path) = self.control.as_deref().and_then(|path| path.to_str())
            && Endpoint::is_network_address(path)
        {
            let reason = format!("--control {path}: expected a path; use --http for TCP");
            return Err(CliError::Usage(reason));
        }
        for (option, file) in [
            ("--http-token-file", &self.http_token_file),
            ("--http-read-token-file", &self.http_read_token_file),
        ] {
            if file.is_some() && self.http.is_none() && consul.is_none() {
                return Err(CliError::Usage(format!("{option} needs --http or --consul")));
            }
        }
        for (option, address) in [("--http", self.http), ("--consul", consul)] {
            if let Some(address) = address
                && !address.ip().is_loopback()
                && !self.has_token()
            {
                let reason =
                    "a non-loopback address needs --http-token-file or --http-read-token-file";
                return Err(CliError::Usage(format!("{option} {address}: {reason}")));
            }
        }
        Ok(())
    }

    /// Reads the tokens, or returns `None` if the agent has none.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`AccessTokens::read`].
    pub fn read_token(&self) -> Result<Option<AccessTokens>, CliError> {
        let (full, read_only) = (&self.http_token_file, &self.http_read_token_file);
        self.has_token()
            .then(|| AccessTokens::read(full.as_deref(), read_only.as_deref()))
            .transpose()
    }

    /// Returns the path of `--control` for the commands of handlers, which may change their working
    /// directory.
    pub fn socket_path(&self) -> Option<PathBuf> {
        let given = self.control.as_ref()?;
        let absolute = path::absolute(given).ok();
        // In a deep directory, only the relative path fits in a socket address.
        #[cfg(unix)]
        let absolute =
            absolute.filter(|it| std::os::unix::net::SocketAddr::from_pathname(it).is_ok());
        Some(absolute.unwrap_or_else(|| given.clone()))
    }

    fn has_token(&self) -> bool {
        self.http_token_file.is_some() || self.http_read_token_file.is_some()
    }
}

impl ControlListeners {
    /// Opens the listeners for the agent `name`. Clients wait until they are served.
    ///
    /// # Errors
    ///
    /// Returns an error if another agent is using the socket, or if the `--control` path or the
    /// `--http` address is unusable. If `--control` is not set and no default directory is usable,
    /// the agent continues without a socket.
    pub async fn open(args: &ControlServerArgs, name: &str) -> Result<Self, CliError> {
        if args.no_control {
            return Ok(Self { socket: None, http: None });
        }
        let http = match args.http {
            Some(http) => Some(TcpListener::bind(http).await.map_err(|error| {
                CliError::Runtime(format!("cannot listen on {http}: {error}; see --http"))
            })?),
            None => None,
        };
        let socket =
            SocketFile::open(args.control.as_deref(), name, args.control_over_loopback).await?;
        Ok(Self { socket, http })
    }

    /// Returns the address of the `--http` listener.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref()?.local_addr().ok()
    }

    /// Serves `routes`. TCP clients must present a `token`. Each listener accepts up to
    /// `max_connections` clients.
    pub fn serve(
        self,
        routes: &Router,
        token: Option<AccessTokens>,
        max_connections: usize,
    ) -> ControlServer {
        let local = self.socket.map(|(socket, listener, access)| {
            ListenerTask::start(routes, Some(socket), listener, access, max_connections)
        });
        let over_tcp = self.http.map(|listener| {
            let access = token.map_or(AccessPolicy::ReadOnly, AccessPolicy::Bearer);
            ListenerTask::start(routes, None, Listener::Tcp(listener), access, max_connections)
        });
        ControlServer(local.into_iter().chain(over_tcp).collect())
    }
}

impl ControlServer {
    /// Shuts down the interface. Clients have up to [`CLOSE_TIMEOUT`] to read what was already
    /// sent.
    pub async fn close(mut self) {
        for running in &mut self.0 {
            running.server.abort();
            // Remove the socket file now, so that the next agent can reuse the path immediately.
            drop(running.socket.take());
        }
        let all_disconnected = async {
            for running in &self.0 {
                running.clients.wait_until_drained().await;
            }
        };
        // Clients that are too slow are abandoned.
        let _ = timeout(CLOSE_TIMEOUT, all_disconnected).await;
    }
}

impl ListenerTask {
    fn start(
        routes: &Router,
        socket: Option<SocketFile>,
        listener: Listener,
        access: AccessPolicy,
        max_connections: usize,
    ) -> Self {
        let router =
            routes.clone().layer(middleware::from_fn_with_state(access, authorization::authorize));
        let mut clients = ConnectionLimiter::new(max_connections);
        // Probes and scrapes use `--http`. Commands on the socket would rather wait than fail.
        if socket.is_none() {
            clients = clients.with_room_for_probes();
        }
        let server = tokio::spawn(serve(listener, router, clients.clone()));
        Self { server, clients, socket }
    }
}
