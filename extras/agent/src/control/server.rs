//! Serves a limited number of clients. Each one sends one request.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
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
use tokio::time::{Instant, sleep};
use tokio_io_timeout::TimeoutWriter;

use super::input::Refusal;
use crate::client::place::Connection;

/// Requests that are answered at the same time with what the agent knows. Further ones wait, which
/// takes milliseconds.
const QUICK_MAX: usize = 32;
/// Clients with a request that takes longer, or has no end. Further ones are refused.
const LASTING_MAX: usize = 128;
/// All other clients. A further one replaces the oldest that has sent no request, or has its answer
/// and does not read it. So such clients keep no other one from its answer.
const CLIENTS_MAX: usize = 256;
/// Turns until tasks have read what has arrived: they are woken in the first one.
const TURNS_TO_READ: usize = 2;
/// How long a client can take to send the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum length of the head of a request.
const HEAD_LEN_MAX: usize = 16 << 10;
/// How long a client can stop to read.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after a failure, such as too many open files.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time between two log lines about such failures.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Clients that wait until they are accepted.
#[cfg(unix)]
pub const BACKLOG: u32 = 1_024;

/// A socket to which clients connect.
pub enum Listener {
    #[cfg(unix)]
    Unix(UnixListener),
    Tcp(TcpListener),
}

/// The addresses of a connection over TCP. Its request has them as an extension.
#[derive(Clone, Copy)]
pub struct Ends {
    pub client: SocketAddr,
    pub server: SocketAddr,
    /// Identifies the accepted socket, because a later connection can have the same addresses.
    #[cfg(target_os = "linux")]
    pub inode: u64,
}

impl Listener {
    async fn accept(&self) -> io::Result<(Connection, Option<Ends>)> {
        Ok(match self {
            #[cfg(unix)]
            Self::Unix(listener) => (Box::new(listener.accept().await?.0), None),
            Self::Tcp(listener) => {
                let (stream, client) = listener.accept().await?;
                // Events are short, and must not wait for each other.
                stream.set_nodelay(true)?;
                let ends = Ends {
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

/// Room for clients.
#[derive(Clone)]
pub struct Places {
    all: Arc<Semaphore>,
    quick: Arc<Semaphore>,
    lasting: Arc<Semaphore>,
}

impl Default for Places {
    fn default() -> Self {
        let places = |max| Arc::new(Semaphore::new(max));
        Self { all: places(CLIENTS_MAX), quick: places(QUICK_MAX), lasting: places(LASTING_MAX) }
    }
}

impl Places {
    /// For an interface where any request can wait for a change: `waiting_max` more clients. The
    /// interface must let no more of them wait.
    pub fn with_waiting(waiting_max: usize) -> Self {
        let [all, quick] = [(); 2].map(|()| Arc::new(Semaphore::new(CLIENTS_MAX + waiting_max)));
        // A machine that starts registers all its services at once.
        let lasting = Arc::new(Semaphore::new(LASTING_MAX.max(waiting_max / 4)));
        Self { all, quick, lasting }
    }

    /// Returns when all clients have gone.
    pub async fn all_free(&self) {
        let _ = self.all.acquire_many(CLIENTS_MAX as u32).await;
        let _ = self.lasting.acquire_many(LASTING_MAX as u32).await;
    }
}

/// Runs until it is aborted.
pub async fn serve(listener: Listener, router: Router, places: Places) {
    let (mut clients, mut reported_at) = (Clients::default(), None::<Instant>);
    loop {
        match listener.accept().await {
            Ok((connection, ends)) => {
                if places.all.available_permits() == 0 {
                    clients.end_oldest_idle().await;
                }
                // The semaphore is never closed.
                let Ok(permit) = Arc::clone(&places.all).acquire_owned().await else { return };
                let is_idle = Arc::new(AtomicBool::new(true));
                let client = Client {
                    router: TowerToHyperService::new(router.clone()),
                    ends,
                    places: places.clone(),
                    permit: Arc::new(Mutex::new(permit)),
                    is_idle: Arc::clone(&is_idle),
                };
                clients.add(is_idle, tokio::spawn(client.serve(connection)).abort_handle());
            }
            Err(error) => {
                if reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                    tracing::warn!("cannot accept clients of the control interface: {error}");
                    reported_at = Some(Instant::now());
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// The connected clients, the oldest first, and whether the agent does nothing for them.
#[derive(Default)]
struct Clients(VecDeque<(Arc<AtomicBool>, AbortHandle)>);

impl Clients {
    fn add(&mut self, is_idle: Arc<AtomicBool>, task: AbortHandle) {
        self.0.retain(|(_, task)| !task.is_finished());
        self.0.push_back((is_idle, task));
    }

    async fn end_oldest_idle(&mut self) {
        // Requests may have arrived that were not read yet.
        for _ in 0..TURNS_TO_READ {
            yield_now().await;
        }
        self.0.retain(|(_, task)| !task.is_finished());
        let oldest = self.0.iter().position(|(is_idle, _)| is_idle.load(Ordering::Relaxed));
        if let Some((_, task)) = oldest.and_then(|place| self.0.remove(place)) {
            task.abort();
        }
    }
}

/// A client, which sends one request.
#[derive(Clone)]
struct Client {
    router: TowerToHyperService<Router>,
    ends: Option<Ends>,
    places: Places,
    permit: Arc<Mutex<OwnedSemaphorePermit>>,
    is_idle: Arc<AtomicBool>,
}

impl Client {
    async fn serve(self, connection: Connection) {
        let connection = TokioIo::new(impatient(connection, WRITE_TIMEOUT));
        let served = Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(HEAD_LEN_MAX)
            .keep_alive(false)
            .serve_connection(connection, service_fn(|request| self.clone().answer(request)));
        if let Err(error) = served.await {
            tracing::debug!("a client of the control interface has gone: {error}");
        }
    }

    async fn answer(self, mut request: Request<Incoming>) -> Result<Response, Infallible> {
        self.is_idle.store(false, Ordering::Relaxed);
        if let Some(ends) = self.ends {
            request.extensions_mut().insert(ends);
        }
        if is_lasting(&request) {
            let Ok(permit) = Arc::clone(&self.places.lasting).try_acquire_owned() else {
                let reason = format!("{LASTING_MAX} clients wait for answers already: end one");
                let refusal = Refusal::new(StatusCode::TOO_MANY_REQUESTS, reason);
                return Ok(refusal.into_response());
            };
            // Valid after every change.
            *self.permit.lock().unwrap_or_else(PoisonError::into_inner) = permit;
            // Completed if the client hangs up: a change must not end half way.
            let answer = self.router.call(request);
            let answer = tokio::spawn(async move {
                let answer = answer.await;
                drop(self.permit);
                answer
            });
            return answer.await.unwrap_or_else(|_| Ok(Refusal::ended().into_response()));
        }
        // The semaphore is never closed.
        let _place = self.places.quick.acquire().await;
        let answer = self.router.call(request).await;
        self.is_idle.store(true, Ordering::Relaxed);
        answer
    }
}

/// Whether the answer can take seconds, or has no end.
fn is_lasting(request: &Request<Incoming>) -> bool {
    let path = request.uri().path();
    matches!(*request.method(), Method::POST | Method::PUT | Method::DELETE)
        || path.starts_with("/v1/events")
        || path == "/v1/keys"
        || path == "/v1/state-changes"
        || path == "/v1/value-changes"
}

/// A connection whose writes fail if the client does not read.
fn impatient<C: AsyncWrite>(connection: C, timeout: Duration) -> Pin<Box<TimeoutWriter<C>>> {
    let mut connection = TimeoutWriter::new(connection);
    connection.set_timeout(Some(timeout));
    Box::pin(connection)
}

#[cfg(test)]
mod tests {
    use axum::routing::post;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::net::TcpStream;
    use tokio::sync::Notify;
    use tokio::time::timeout;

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
        tokio::spawn(serve(Listener::Tcp(listener), router, Places::default()));
        client.write_all(b"POST / HTTP/1.1\r\nhost: swim\r\n\r\n").await.unwrap();
        begun.notified().await;
        drop(client);
        timeout(Duration::from_secs(20), done.notified()).await.expect("it is completed");
    }

    #[tokio::test]
    async fn a_write_fails_when_the_client_has_stopped_reading() {
        let (server, mut client) = duplex(1);
        let mut server = impatient(server, Duration::from_millis(10));
        server.write_all(b"a").await.unwrap();
        client.read_u8().await.unwrap();
        let error = server.write_all(b"more").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
