//! The part of Consul's HTTP API that is about nodes, services, their health, and plain keys. What
//! swim does not have is an error, never a wrong answer.
//!
//! `routes.rs` finds the answer to a request. `catalog.rs` has the services of all members with
//! their indexes, and `lists.rs` answers with them. `own.rs` reads and changes the services of this
//! agent, and `kv.rs` the values of the cluster. `docs/from-consul.md` lists the paths, and what
//! differs from Consul.
//!
//! The API has its own thread, so that its clients delay neither checks nor DNS.

mod access;
mod blocking;
mod cache;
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
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use swim_services::ServiceEntry;
use swim_tokio::Swim;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};

use super::runtime;
use crate::agent::{Agent, START_TIME, Wakeups, lock};
use crate::control::{Listener, Places, Turns, serve};
use crate::failure::Failure;
use cache::Cache;
use catalog::Catalog;
use index::Indexed;
use kv::Store;
use request::Problem;
pub use waiting::DISPLACED;
use waiting::{Limits, Waiting};

/// Requests that were answered, and those that got an error.
pub static ANSWERED: AtomicU64 = AtomicU64::new(0);
pub static REFUSED: AtomicU64 = AtomicU64::new(0);

/// Maximum length of the key of an entry, which has the name of a service or the key of a value.
const NAME_LEN_MAX: usize = 255;
/// The service under which clients look for agents.
const SERVICE_NAME: &str = "consul";
/// Clients that wait until they are accepted. After a change, all that have waited ask again.
const BACKLOG: u32 = 4_096;
/// How long the end of an agent waits for its clients.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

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
    /// The runtime of the API's thread.
    runtime: Handle,
    datacenter: String,
}

/// A running server.
pub struct Server {
    api: Arc<Api>,
    clients: Places,
    tasks: [AbortHandle; 2],
}

/// What all answers need.
struct Api {
    agent: Agent,
    datacenter: String,
    catalog: Mutex<Catalog>,
    store: Mutex<Store>,
    cache: Mutex<Cache>,
    /// Tells the task that follows the values that a client has begun to wait for a key.
    has_key_watchers: Notify,
    waiting: Waiting,
    /// Slots for reads in progress.
    reads: Semaphore,
    /// Reads take turns, and changes do not. So a TTL report never waits for a queue of reads.
    turns: Turns,
    /// The runtime of the checks. The local services are only used there: a task of this busy
    /// thread would keep their lock from the checks, and would start new checks on this thread.
    main: Handle,
    /// Lets one read at a time use that runtime.
    main_reader: tokio::sync::Mutex<()>,
    wakeups: Wakeups,
    started_at: Instant,
}

impl ConsulArgs {
    pub fn address(&self) -> Option<SocketAddr> {
        self.consul
    }

    /// Starts the thread and opens the socket. `None` without `--consul`.
    ///
    /// # Errors
    ///
    /// The system refuses a thread, or the address cannot be used.
    pub async fn listen(&self) -> Result<Option<Listening>, Failure> {
        let Some(address) = self.consul else { return Ok(None) };
        let runtime = start_thread().await?;
        // A socket belongs to the runtime in which it is created.
        let _context = runtime.enter();
        let listener = bind(address).map_err(|error| {
            let reason = format!("cannot answer clients of Consul on {address}: {error}");
            Failure::Runtime(format!("{reason}; see --consul"))
        })?;
        Ok(Some(Listening {
            listener,
            runtime: runtime.clone(),
            datacenter: self.consul_datacenter.clone(),
        }))
    }
}

impl Listening {
    /// Begins to answer. Call this when the agent has its seeds.
    pub fn serve(self, agent: Agent, connections_max: usize) -> Server {
        if let Ok(address) = self.listener.local_addr() {
            tokio::spawn(publish_service(agent.swim.clone(), address));
        }
        let limits = Limits::new(connections_max);
        let clients = Places::with_waiting(limits.others, limits.changes);
        let api = Arc::new(Api {
            catalog: Mutex::new(Catalog::new(&agent.catalog)),
            store: Mutex::new(Store::new(&agent.swim)),
            cache: Mutex::default(),
            has_key_watchers: Notify::new(),
            agent,
            datacenter: self.datacenter,
            waiting: Waiting::new(&limits),
            reads: Semaphore::new(limits.reads),
            turns: Turns::default(),
            main: Handle::current(),
            main_reader: tokio::sync::Mutex::new(()),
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
        let server =
            self.runtime.spawn(serve(Listener::Tcp(self.listener), router, clients.clone()));
        let follower = self.runtime.spawn(Arc::clone(&api).follow());
        Server { api, clients, tasks: [server.abort_handle(), follower.abort_handle()] }
    }
}

impl Server {
    /// Accepts no further clients. Those that wait get an error.
    pub fn stop(&self) {
        self.api.waiting.close();
        self.tasks.iter().for_each(AbortHandle::abort);
    }

    /// After [`stop`](Self::stop), gives clients [`CLOSE_TIMEOUT`] to receive their responses.
    pub async fn close(self) {
        // An error if a client is too slow.
        let _ = timeout(CLOSE_TIMEOUT, self.clients.all_free()).await;
    }
}

impl Api {
    /// Keeps the catalog and the store up to date, which wakes the clients that wait.
    async fn follow(self: Arc<Self>) {
        let instances = self.agent.catalog.services().with_failing();
        let instance_changes = instances.wait_for(|_| {
            lock(&self.catalog).refresh();
            false
        });
        // An error when the agent has ended.
        let _ = tokio::join!(instance_changes, self.follow_values(), self.wakeups.watch());
    }

    /// Each refresh compares all keys, so this runs only while clients wait for keys.
    async fn follow_values(&self) {
        let values = self.agent.swim.values().watch("");
        loop {
            self.has_key_watchers.notified().await;
            let unwatched = values.wait_for(|_| {
                let mut store = lock(&self.store);
                store.refresh();
                !store.indexes().has_subscribers()
            });
            if unwatched.await.is_err() {
                return;
            }
        }
    }

    /// The name and the entry of each service of this agent.
    async fn local_services(&self) -> Vec<(String, ServiceEntry)> {
        let _reader = self.main_reader.lock().await;
        let services = self.agent.services.clone();
        match self.main.spawn(async move { services.list().await }).await {
            Ok(list) => list,
            // The process is exiting. An empty list would be a wrong response.
            Err(_) => std::future::pending().await,
        }
    }

    /// Returns when keys can be read and written. Every request for `/v1/kv` passes here.
    ///
    /// # Errors
    ///
    /// The agent has neither the values of the cluster nor saved ones, or is about to end.
    async fn values_ready(&self) -> Result<(), Problem> {
        let checked = self.agent.feed.check_values().await;
        checked.map_err(|reason| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, reason))?;
        self.wakeups.caught_up().await;
        self.check_running()
    }

    /// Returns when the agent knows what the others know: the same rule as for DNS.
    ///
    /// # Errors
    ///
    /// It has just started, or is about to end: a client keeps its list after an error, but would
    /// take a part of the list for all of it.
    async fn ready(&self) -> Result<(), Problem> {
        let Agent { feed, swim, .. } = &self.agent;
        if timeout_at(self.started_at + START_TIME, feed.catalog_ready()).await.is_err() {
            return Err(Problem::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                feed.not_ready(swim, "services"),
            ));
        }
        self.wakeups.caught_up().await;
        self.check_running()
    }

    fn check_running(&self) -> Result<(), Problem> {
        if self.waiting.is_closed() {
            let reason = "the agent is about to end";
            return Err(Problem::new(StatusCode::INTERNAL_SERVER_ERROR, reason));
        }
        Ok(())
    }
}

/// Lists this agent as an instance of the service `consul`, if other machines can reach its API.
async fn publish_service(swim: Swim, address: SocketAddr) {
    let ip = address.ip().to_canonical();
    if ip.is_loopback() {
        return;
    }
    let mut entry = ServiceEntry::new(address.port());
    entry.ip = (!ip.is_unspecified()).then_some(ip);
    entry.id = Some(SERVICE_NAME.to_owned());
    let key = entry.key(SERVICE_NAME);
    // The operator has registered a service with this name and id.
    if swim.entries().get(swim.id(), &key).is_some() {
        return;
    }
    if let Err(error) = swim.entries().set(&key, entry.to_string()).await {
        tracing::warn!("cannot publish the service {SERVICE_NAME}: {error}");
    }
}

/// Starts a thread whose runtime runs until the process exits.
async fn start_thread() -> Result<Handle, Failure> {
    let (sender, started) = oneshot::channel();
    // The thread creates its runtime, because a runtime cannot be dropped in an async function.
    let run = move || match runtime() {
        Ok(runtime) => {
            let _ = sender.send(Ok(runtime.handle().clone()));
            runtime.block_on(std::future::pending::<()>());
        }
        Err(failure) => drop(sender.send(Err(failure))),
    };
    thread::Builder::new().name("swim-consul".into()).spawn(run).map_err(Failure::no_thread)?;
    let ended = || Failure::Runtime("the thread for Consul's API ended at its start".to_owned());
    started.await.map_err(|_| ended())?
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // For a restart. On Windows, it would let other programs take the port.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
