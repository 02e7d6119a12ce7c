//! The part of Consul's HTTP API that is about nodes, services, their health, and plain keys. What
//! swim does not have is an error, never a wrong answer.
//!
//! `routes.rs` finds the answer to a request. `catalog.rs` has the services of all members with
//! their indexes, and `lists.rs` answers with them. `own.rs` reads and changes the services of this
//! agent, and `kv.rs` the values of the cluster. `docs/from-consul.md` lists the paths, and what
//! differs from Consul.

mod access;
mod catalog;
#[cfg(test)]
#[path = "tests/fuzzed.rs"]
mod fuzzed;
mod index;
mod kv;
mod lists;
mod memory;
mod own;
mod registration;
mod request;
mod routes;
mod shapes;
mod waiting;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use crate::agent::{Agent, START_TIME, Wakeups, lock};
use crate::control::{Listener, Places, serve};
use crate::failure::Failure;
use catalog::Catalog;
use index::{Indexed, Topic};
use kv::Store;
use request::{Parameters, Problem};
pub use waiting::DISPLACED;
use waiting::Waiting;

/// Requests that were answered, and those that got an error.
pub static ANSWERED: AtomicU64 = AtomicU64::new(0);
pub static REFUSED: AtomicU64 = AtomicU64::new(0);

/// Maximum length of the key of an entry, which has the name of a service or the key of a value.
const NAME_LEN_MAX: usize = 255;
/// Clients that wait until they are accepted. After a change, all that have waited ask again.
const BACKLOG: u32 = 4_096;

/// The options for clients of Consul.
#[derive(clap::Args)]
pub struct ConsulArgs {
    /// Answer programs that know Consul's HTTP API, such as Traefik, Prometheus, Nomad and Vault:
    /// 127.0.0.1:8500. Programs of this machine can read. On Linux, those of root and of the user
    /// of the agent can register services. All others need the token of --http-token-file.
    #[arg(long, value_name = "IP:PORT")]
    consul: Option<SocketAddr>,

    /// What the cluster is called there. Requests for other datacenters are errors.
    #[arg(long, value_name = "NAME", default_value = "dc1", requires = "consul")]
    consul_datacenter: String,
}

/// The socket of a server that does not answer yet.
pub struct Listening {
    listener: TcpListener,
    datacenter: String,
}

/// A running server. When it is dropped, clients that wait get an error.
pub struct Server {
    api: Arc<Api>,
    tasks: [AbortHandle; 2],
}

/// What all answers need.
struct Api {
    agent: Agent,
    datacenter: String,
    catalog: Mutex<Catalog>,
    store: Mutex<Store>,
    waiting: Waiting,
    wakeups: Wakeups,
    started_at: Instant,
}

impl ConsulArgs {
    pub fn address(&self) -> Option<SocketAddr> {
        self.consul
    }

    /// Opens the socket. `None` without `--consul`.
    ///
    /// # Errors
    ///
    /// The address cannot be used.
    pub fn listen(&self) -> Result<Option<Listening>, Failure> {
        let Some(address) = self.consul else { return Ok(None) };
        let listener = bind(address).map_err(|error| {
            let reason = format!("cannot answer clients of Consul on {address}: {error}");
            Failure::Runtime(format!("{reason}; see --consul"))
        })?;
        Ok(Some(Listening { listener, datacenter: self.consul_datacenter.clone() }))
    }
}

impl Listening {
    /// Begins to answer. Call this when the agent has its seeds.
    pub fn serve(self, agent: Agent) -> Server {
        let waiting = Waiting::within_limit_of_files();
        let places = Places::with_waiting(waiting.max());
        let api = Arc::new(Api {
            catalog: Mutex::new(Catalog::new(&agent.swim)),
            store: Mutex::new(Store::new(&agent.swim)),
            agent,
            datacenter: self.datacenter,
            waiting,
            wakeups: Wakeups::new(),
            started_at: Instant::now(),
        });
        let shared = Arc::clone(&api);
        let router = Router::new().fallback(async move |request| {
            let answer = routes::answer(&shared, request).await;
            let counter = if answer.is_ok() { &ANSWERED } else { &REFUSED };
            counter.fetch_add(1, Ordering::Relaxed);
            answer.into_response()
        });
        let server = tokio::spawn(serve(Listener::Tcp(self.listener), router, places));
        let follower = tokio::spawn(Arc::clone(&api).follow());
        Server { api, tasks: [server.abort_handle(), follower.abort_handle()] }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.api.waiting.close();
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl Api {
    /// Keeps the catalog and the store up to date, which wakes the clients that wait.
    async fn follow(self: Arc<Self>) {
        let instances = self.agent.swim.services().with_failing();
        let instance_changes = instances.wait_for(|_| {
            lock(&self.catalog).refresh();
            false
        });
        let values = self.agent.swim.values().watch("");
        let value_changes = values.wait_for(|_| {
            lock(&self.store).refresh();
            false
        });
        // Errors when the agent has ended.
        let _ = tokio::join!(instance_changes, value_changes, self.wakeups.watch());
    }

    /// Returns when a topic has another index than the client, or after the time of its `wait`.
    ///
    /// # Errors
    ///
    /// These parameters are malformed, or as [`ready`](Self::ready).
    async fn wait_for_change(
        &self,
        lists: &Mutex<impl Indexed>,
        topic: Topic<'_>,
        parameters: &Parameters,
    ) -> Result<(), Problem> {
        let (known, time_max) = parameters.blocking()?;
        // The indexes keep the names that clients ask for.
        if let Topic::Name(name) | Topic::Prefix(name) = topic
            && name.len() > NAME_LEN_MAX
        {
            return Err(Problem::invalid(format!("no name or key has over {NAME_LEN_MAX} bytes")));
        }
        self.ready().await?;
        let mut changes = {
            let mut lists = lock(lists);
            lists.refresh();
            lists.indexes().overtake(topic, known);
            if lists.indexes().of(topic) != known {
                return Ok(());
            }
            lists.indexes().subscribe()
        };
        let changed = async {
            while changes.changed().await.is_ok() && lock(lists).indexes().of(topic) == known {}
        };
        self.waiting.wait(time_max, changed).await;
        // The process may have been stopped meanwhile, or be about to end.
        self.ready().await
    }

    /// Returns when the agent knows what the others know: the same rule as for DNS.
    ///
    /// # Errors
    ///
    /// It has just started, or is about to end: a client keeps its list after an error, but would
    /// take a part of the list for all of it. Or it has no memory for a further list.
    async fn ready(&self) -> Result<(), Problem> {
        let Agent { feed, swim, .. } = &self.agent;
        if timeout_at(self.started_at + START_TIME, feed.catalog_ready()).await.is_err() {
            return Err(Problem::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                feed.not_ready(swim, "services"),
            ));
        }
        self.wakeups.caught_up().await;
        if self.waiting.is_closed() {
            let reason = "the agent is about to end";
            return Err(Problem::new(StatusCode::INTERNAL_SERVER_ERROR, reason));
        }
        if memory::is_full() {
            let reason = "too many clients do not read their answers; try again in 30 s";
            return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, reason));
        }
        Ok(())
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // For a restart. On Windows, it would let other programs take the port.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
