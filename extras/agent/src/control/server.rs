//! Serves a limited number of clients. Each one sends one request.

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

use super::input::Refusal;
use crate::agent::sockets::Ends;
use crate::client::place::Connection;

/// Requests that are answered at the same time with what the agent knows. Further ones wait, which
/// takes milliseconds.
const QUICK_MAX: usize = 32;
/// How long a change or a stream waits for a free slot before it is refused. A burst of requests
/// that are denied at once must not cause a refusal.
const LASTING_WAIT: Duration = Duration::from_millis(250);
/// The delay before the next search for an idle client, while all slots are taken.
const EVICTION_INTERVAL: Duration = Duration::from_millis(10);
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
    /// Clients that are not lasting. A further one replaces the oldest that has sent no request, or
    /// has its answer and does not read it. So such clients keep no other one from its answer.
    all: Arc<Semaphore>,
    all_max: usize,
    /// Clients with a request that takes longer, or has no end. Further ones are refused.
    lasting: Arc<Semaphore>,
    lasting_max: usize,
    /// `None` if the interface schedules its reads itself.
    quick: Option<Arc<(Semaphore, Turns)>>,
}

/// Lets expensive requests run one at a time, and all other tasks of the thread in between.
/// Otherwise a task waits for every request that was ready before it, at each of its steps.
#[derive(Default)]
pub struct Turns(tokio::sync::Mutex<()>);

impl Places {
    /// For a control interface with this many connections, of which a third can be lasting.
    pub fn new(connections_max: usize) -> Self {
        let lasting_max = connections_max / 3;
        let quick = Some(Arc::new((Semaphore::new(QUICK_MAX), Turns::default())));
        Self { quick, ..Self::with_waiting(connections_max - lasting_max, lasting_max) }
    }

    /// For an interface where any read can wait for a change. The interface must keep fewer than
    /// `all_max` reads in progress, or no further client is accepted.
    pub fn with_waiting(all_max: usize, lasting_max: usize) -> Self {
        let [all, lasting] = [all_max, lasting_max].map(|max| Arc::new(Semaphore::new(max)));
        Self { all, all_max, lasting, lasting_max, quick: None }
    }

    /// Returns when all clients have gone.
    pub async fn all_free(&self) {
        let _ = self.all.acquire_many(self.all_max as u32).await;
        let _ = self.lasting.acquire_many(self.lasting_max as u32).await;
    }
}

impl Turns {
    /// Waits for the caller's turn, which lasts until its next `await`. Cancel safe.
    pub async fn take(&self) {
        let _queue = self.0.lock().await;
        // The runtime polls its sockets and timers before it resumes a task that has yielded.
        yield_now().await;
    }
}

/// Runs until it is aborted.
pub async fn serve(listener: Listener, router: Router, places: Places) {
    let (mut clients, mut reported_at) = (Clients::default(), None::<Instant>);
    loop {
        match listener.accept().await {
            Ok((connection, ends)) => {
                let Some(permit) = clients.free_slot(&places.all).await else { return };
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
            // The client has reset its connection. A delay would let it hold up all others.
            Err(error) if is_of_client(&error) => yield_now().await,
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

/// macOS reports `InvalidInput` for an option of a socket that was reset.
fn is_of_client(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, InvalidInput};
    matches!(error.kind(), ConnectionAborted | ConnectionReset | InvalidInput)
}

/// The connected clients, the oldest first, and whether the agent does nothing for them.
#[derive(Default)]
struct Clients(VecDeque<(Arc<AtomicBool>, AbortHandle)>);

impl Clients {
    fn add(&mut self, is_idle: Arc<AtomicBool>, task: AbortHandle) {
        self.0.retain(|(_, task)| !task.is_finished());
        self.0.push_back((is_idle, task));
    }

    /// `None` if the semaphore is closed, which it never is.
    async fn free_slot(&mut self, slots: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        loop {
            if slots.available_permits() == 0 {
                self.end_oldest_idle().await;
            }
            // If no client was idle, one can become idle later and keep its slot.
            if let Ok(slot) = timeout(EVICTION_INTERVAL, Arc::clone(slots).acquire_owned()).await {
                return slot.ok();
            }
        }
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
            let permit = Arc::clone(&self.places.lasting).acquire_owned();
            let Ok(Ok(permit)) = timeout(LASTING_WAIT, permit).await else {
                let max = self.places.lasting_max;
                let reason = format!("{max} clients wait for answers already: end one");
                self.is_idle.store(true, Ordering::Relaxed);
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
        let _place = match self.places.quick.as_deref() {
            Some((quick, turns)) => {
                // The semaphore is never closed.
                let place = quick.acquire().await.ok();
                turns.take().await;
                place
            }
            None => None,
        };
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
        || path.starts_with("/v1/phi/")
        || path == "/v1/keys"
        || path == "/v1/stats"
        || path == "/metrics/cluster"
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
        tokio::spawn(serve(Listener::Tcp(listener), router, Places::new(3)));
        client.write_all(b"POST / HTTP/1.1\r\nhost: swim\r\n\r\n").await.unwrap();
        begun.notified().await;
        drop(client);
        timeout(Duration::from_secs(20), done.notified()).await.expect("it is completed");
    }

    #[tokio::test]
    async fn other_tasks_do_not_wait_for_the_requests_that_take_turns() {
        let turns = Arc::new(Turns::default());
        let served = Arc::new(Semaphore::new(0));
        for _ in 0..1_000 {
            let (turns, served) = (Arc::clone(&turns), Arc::clone(&served));
            tokio::spawn(async move {
                turns.take().await;
                served.add_permits(1);
            });
        }
        let counter = Arc::clone(&served);
        let served_before = tokio::spawn(async move { counter.available_permits() });
        assert!(served_before.await.unwrap() < 100);
        assert!(served.acquire_many(1_000).await.is_ok());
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
