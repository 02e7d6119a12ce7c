//! An HTTP server with connection limits. Each connection carries one request.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::{Service, service_fn};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::AsyncWrite;
use tokio::net::TcpListener;
#[cfg(unix)]
use tokio::net::UnixListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{Instant, sleep, timeout};
use tokio_io_timeout::TimeoutWriter;

use super::authorization::PROBE_PATHS;
use super::extractors::ApiError;
use super::read_queue::ReadQueue;
use super::reader_quota::ReaderQuota;
use crate::client::endpoint::Connection;
use crate::daemon::sockets::ConnectionIdentity;

/// How long a write or stream request waits for a free slot before it is rejected. Without this
/// wait, a burst of requests that are quickly denied could fill all slots and cause valid requests
/// to be rejected.
const LONG_RUNNING_SLOT_TIMEOUT: Duration = Duration::from_millis(250);
/// How often to look for an idle client to evict while all slots are in use.
const EVICTION_INTERVAL: Duration = Duration::from_millis(10);
/// How many times to yield before evicting a client, so that the connection tasks can read their
/// pending data. The first yield only wakes the tasks.
const YIELDS_BEFORE_EVICTION: usize = 2;
/// The timeout for receiving the request headers.
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum size of the request line and headers, in bytes.
const MAX_HEAD_LEN: usize = 16 << 10;
/// How long a write may block on a client that has stopped reading.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after `accept` fails, for example because of too many open files.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The minimum interval between two log messages about `accept` failures.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The listen backlog of the Unix socket.
#[cfg(unix)]
pub const BACKLOG: u32 = 1_024;

/// A listening Unix or TCP socket.
pub enum Listener {
    #[cfg(unix)]
    Unix(UnixListener),
    Tcp(TcpListener),
}

impl Listener {
    async fn accept(&self) -> io::Result<(Connection, Option<ConnectionIdentity>)> {
        Ok(match self {
            #[cfg(unix)]
            Self::Unix(listener) => (Box::new(listener.accept().await?.0), None),
            Self::Tcp(listener) => {
                let (stream, client) = listener.accept().await?;
                // Disable Nagle's algorithm, because events are small and must not be delayed.
                stream.set_nodelay(true)?;
                let ends = ConnectionIdentity {
                    client,
                    server: stream.local_addr()?,
                    #[cfg(target_os = "linux")]
                    inode: nix::sys::stat::fstat(&stream)?.st_ino as _,
                };
                (Box::new(stream), Some(ends))
            }
        })
    }
}

/// The limits on concurrent connections.
#[derive(Clone)]
pub struct ConnectionLimiter {
    /// Slots for connections without a long-running request. When all are in use, a new connection
    /// evicts the oldest idle one, which has either sent no request or is not reading its response.
    /// Idle clients therefore cannot lock out other clients.
    general: Arc<Semaphore>,
    max_general: usize,
    /// Slots for long-running requests and streams. Requests beyond this limit are rejected.
    long_running: Arc<Semaphore>,
    max_long_running: usize,
    /// The half of the long-running slots that clients with limited access may hold.
    reader_share: Arc<Semaphore>,
    /// The queue for all other requests except probes, or `None` if the API schedules its own
    /// reads.
    reads: Option<Arc<ReadQueue>>,
}

impl ConnectionLimiter {
    /// Creates the limits for a control listener. A third of `max_connections` is set aside for
    /// long-running requests. Reads may use all the rest, and further clients then wait to be
    /// accepted.
    pub fn new(max_connections: usize) -> Self {
        let max_long_running = max_connections / 3;
        let max_general = max_connections - max_long_running;
        let reads = Some(Arc::new(ReadQueue::new(max_general)));
        Self { reads, ..Self::for_blocking_queries(max_general, max_long_running) }
    }

    /// Keeps a quarter of the connections for reads free for new clients, so that a probe is
    /// accepted however many reads are pending. Reads that find no room may be refused.
    pub fn with_room_for_probes(self) -> Self {
        let reads = Some(Arc::new(ReadQueue::new(self.max_general - self.max_general / 4)));
        Self { reads, ..self }
    }

    /// Creates the limits for an API in which any read can be a blocking query. The API must keep
    /// fewer than `max_general` reads in progress, or no more clients are accepted.
    pub fn for_blocking_queries(max_general: usize, max_long_running: usize) -> Self {
        let [general, long_running, reader_share] =
            [max_general, max_long_running, max_long_running / 2]
                .map(|max| Arc::new(Semaphore::new(max)));
        Self { general, max_general, long_running, max_long_running, reader_share, reads: None }
    }

    /// Waits until all clients have disconnected.
    pub async fn wait_until_drained(&self) {
        let _ = self.general.acquire_many(self.max_general as u32).await;
        let _ = self.long_running.acquire_many(self.max_long_running as u32).await;
    }
}

/// Accepts and serves connections until the task is aborted.
pub async fn serve(listener: Listener, router: Router, limits: ConnectionLimiter) {
    let (mut clients, mut reported_at) = (ConnectedClients::default(), None::<Instant>);
    loop {
        match listener.accept().await {
            Ok((connection, ends)) => {
                let Some(permit) = clients.acquire_slot(&limits.general).await else { return };
                let is_idle = Arc::new(AtomicBool::new(true));
                let client = ClientConnection {
                    router: TowerToHyperService::new(router.clone()),
                    ends,
                    limits: limits.clone(),
                    permit: Arc::new(Mutex::new(permit)),
                    reader_quota: ReaderQuota::new(&limits.reader_share),
                    is_idle: Arc::clone(&is_idle),
                };
                clients.add(is_idle, tokio::spawn(client.serve(connection)).abort_handle());
            }
            // The client reset its connection. Backing off here would let one client delay all
            // others.
            Err(error) if is_accept_error_caused_by_client(&error) => yield_now().await,
            Err(error) => {
                if reported_at.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) {
                    tracing::warn!("cannot accept a control connection: {error}");
                    reported_at = Some(Instant::now());
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Returns `true` if an `accept` error was caused by the client. macOS reports `InvalidInput` when
/// an option is set on a socket that was reset.
fn is_accept_error_caused_by_client(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, InvalidInput};
    matches!(error.kind(), ConnectionAborted | ConnectionReset | InvalidInput)
}

/// The idle flag and task handle of each connected client, oldest first.
#[derive(Default)]
struct ConnectedClients(VecDeque<(Arc<AtomicBool>, AbortHandle)>);

impl ConnectedClients {
    fn add(&mut self, is_idle: Arc<AtomicBool>, task: AbortHandle) {
        self.0.retain(|(_, task)| !task.is_finished());
        self.0.push_back((is_idle, task));
    }

    /// Acquires a connection slot, evicting idle clients if necessary. Returns `None` only if the
    /// semaphore is closed, which never happens.
    async fn acquire_slot(&mut self, slots: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        loop {
            if slots.available_permits() == 0 {
                self.evict_oldest_idle().await;
            }
            // Retry periodically, because a client that is busy now may later become idle without
            // releasing its slot, and must then be evicted.
            if let Ok(slot) = timeout(EVICTION_INTERVAL, Arc::clone(slots).acquire_owned()).await {
                return slot.ok();
            }
        }
    }

    async fn evict_oldest_idle(&mut self) {
        // Let the connection tasks read pending requests first, so that they do not appear idle.
        for _ in 0..YIELDS_BEFORE_EVICTION {
            yield_now().await;
        }
        self.0.retain(|(_, task)| !task.is_finished());
        let oldest = self.0.iter().position(|(is_idle, _)| is_idle.load(Ordering::Relaxed));
        if let Some((_, task)) = oldest.and_then(|index| self.0.remove(index)) {
            task.abort();
        }
    }
}

/// The state of one client connection, which carries a single request.
#[derive(Clone)]
struct ClientConnection {
    router: TowerToHyperService<Router>,
    ends: Option<ConnectionIdentity>,
    limits: ConnectionLimiter,
    permit: Arc<Mutex<OwnedSemaphorePermit>>,
    reader_quota: ReaderQuota,
    is_idle: Arc<AtomicBool>,
}

impl ClientConnection {
    async fn serve(self, connection: Connection) {
        let connection = TokioIo::new(with_write_timeout(connection, WRITE_TIMEOUT));
        let served = Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(MAX_HEAD_LEN)
            .keep_alive(false)
            .serve_connection(
                connection,
                service_fn(|request| self.clone().handle_request(request)),
            );
        if let Err(error) = served.await {
            tracing::debug!("a control client disconnected: {error}");
        }
    }

    async fn handle_request(self, mut request: Request<Incoming>) -> Result<Response, Infallible> {
        self.is_idle.store(false, Ordering::Relaxed);
        if let Some(ends) = self.ends {
            request.extensions_mut().insert(ends);
        }
        if is_long_running(&request) {
            let permit = Arc::clone(&self.limits.long_running).acquire_owned();
            let Ok(Ok(permit)) = timeout(LONG_RUNNING_SLOT_TIMEOUT, permit).await else {
                let max = self.limits.max_long_running;
                let reason = format!("{max} long-running requests are already open; close one");
                self.is_idle.store(true, Ordering::Relaxed);
                let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, reason);
                return Ok(error.into_response());
            };
            // A poisoned lock can be ignored, because every update leaves a valid permit.
            *self.permit.lock().unwrap_or_else(PoisonError::into_inner) = permit;
            request.extensions_mut().insert(self.reader_quota.clone());
            // Run the request in its own task, so that a write is completed even if the client
            // disconnects.
            let response = self.router.call(request);
            let response = tokio::spawn(async move {
                let response = response.await;
                drop((self.permit, self.reader_quota));
                response
            });
            return response
                .await
                .unwrap_or_else(|_| Ok(ApiError::shutting_down().into_response()));
        }
        let response = self.handle_read(request).await;
        self.is_idle.store(true, Ordering::Relaxed);
        response
    }

    async fn handle_read(&self, request: Request<Incoming>) -> Result<Response, Infallible> {
        let _permits = match &self.limits.reads {
            Some(reads) if !PROBE_PATHS.contains(&request.uri().path()) => {
                match reads.wait_for_turn().await {
                    Ok(permits) => Some(permits),
                    Err(error) => return Ok(error.into_response()),
                }
            }
            _ => None,
        };
        self.router.call(request).await
    }
}

/// Returns `true` if the request can take seconds or opens a stream.
fn is_long_running(request: &Request<Incoming>) -> bool {
    let path = request.uri().path();
    matches!(*request.method(), Method::POST | Method::PUT | Method::DELETE)
        || path.starts_with("/v1/events")
        || path.starts_with("/v1/phi/")
        || path == "/v1/keys"
        || path == "/v1/stats"
        || path == "/metrics/cluster"
        || path == "/v1/state-changes"
}

/// Wraps a connection so that writes time out if the client stops reading.
fn with_write_timeout<C: AsyncWrite>(
    connection: C,
    timeout: Duration,
) -> Pin<Box<TimeoutWriter<C>>> {
    let mut connection = TimeoutWriter::new(connection);
    connection.set_timeout(Some(timeout));
    Box::pin(connection)
}

#[cfg(test)]
mod tests {
    use axum::routing::{get, post};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::net::TcpStream;
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_change_is_completed_if_the_client_has_hung_up() {
        let [begun, done] = [(); 2].map(|()| Arc::new(Notify::new()));
        let (begins, ends) = (Arc::clone(&begun), Arc::clone(&done));
        let change = async move || {
            begins.notify_one();
            sleep(Duration::from_millis(100)).await;
            ends.notify_one();
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let router = Router::new().route("/", post(change));
        tokio::spawn(serve(Listener::Tcp(listener), router, ConnectionLimiter::new(3)));
        client.write_all(b"POST / HTTP/1.1\r\nhost: swim\r\n\r\n").await.unwrap();
        begun.notified().await;
        drop(client);
        timeout(Duration::from_secs(20), done.notified()).await.expect("it is completed");
    }

    /// Attack: starving health checks or DNS with reads or connections. `/healthz` and `/readyz`
    /// bypass the queue of reads.
    #[tokio::test]
    async fn a_probe_is_served_behind_more_endless_reads_than_there_are_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new()
            .route("/metrics", get(std::future::pending::<()>))
            .route("/healthz", get(async || "ok"));
        let limits = ConnectionLimiter::new(72).with_room_for_probes();
        tokio::spawn(serve(Listener::Tcp(listener), router, limits));
        let send = async |path: &str| {
            let mut client = TcpStream::connect(address).await.unwrap();
            let request = format!("GET {path} HTTP/1.1\r\nhost: swim\r\n\r\n");
            client.write_all(request.as_bytes()).await.unwrap();
            client
        };
        let mut scrapes = Vec::new();
        for _ in 0..80 {
            scrapes.push(send("/metrics").await);
        }
        let (mut probe, mut response) = (send("/healthz").await, String::new());
        let read = timeout(Duration::from_secs(20), probe.read_to_string(&mut response)).await;
        assert!(read.is_ok() && response.starts_with("HTTP/1.1 200 "), "{response}");
    }

    #[tokio::test]
    async fn a_write_fails_when_the_client_has_stopped_reading() {
        let (server, mut client) = duplex(1);
        let mut server = with_write_timeout(server, Duration::from_millis(10));
        server.write_all(b"a").await.unwrap();
        client.read_u8().await.unwrap();
        let error = server.write_all(b"more").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
