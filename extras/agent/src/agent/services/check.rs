//! One check of a service.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, timeout};

use super::connect::Endpoint;
use super::definition::{Check, Definition, Kind, Place, REASON_LEN_MAX};
use super::heartbeat::Heartbeat;
use super::http;
use crate::agent::handlers::process::{self, RunError};
use crate::print::printable;

/// The reason of a service whose check succeeds, but not at its port.
pub const PORT_CLOSED: &str = "its port is closed";
/// Some programs touch their file a bit late.
const TOUCH_DELAY_MAX: Duration = Duration::from_secs(1);
/// If a timer fires this late, the agent itself was stalled, and the service is not to blame.
const STALL_MIN: Duration = Duration::from_secs(1);

/// Why a check has failed.
#[derive(Debug)]
pub struct Problem {
    pub reason: String,
    /// The next check would have the same result: nothing listens there.
    pub is_certain: bool,
    /// The agent could not run the check, so this says nothing about the service.
    pub is_inconclusive: bool,
}

impl Problem {
    pub fn new(reason: impl ToString) -> Self {
        Self { reason: short(&reason.to_string()), is_certain: false, is_inconclusive: false }
    }

    pub fn inconclusive(reason: impl ToString) -> Self {
        Self { is_inconclusive: true, ..Self::new(reason) }
    }

    pub fn port_closed() -> Self {
        Self { is_certain: true, ..Self::new(PORT_CLOSED) }
    }
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Self {
        if is_exhaustion(&error) {
            return Self::inconclusive(error);
        }
        if error.kind() == ErrorKind::ConnectionRefused {
            return Self { is_certain: true, ..Self::new(error.kind()) };
        }
        Self::new(error)
    }
}

impl From<RunError> for Problem {
    fn from(error: RunError) -> Self {
        match &error {
            RunError::NotStarted(cause) if is_exhaustion(cause) => Self::inconclusive(error),
            _ => Self::new(error),
        }
    }
}

/// Whether the agent is out of file descriptors, memory, buffers, threads or processes.
pub fn is_exhaustion(error: &io::Error) -> bool {
    // ENOSPC is the limit on epoll watches.
    #[cfg(unix)]
    let codes = [nix::libc::EMFILE, nix::libc::ENFILE, nix::libc::ENOBUFS, nix::libc::ENOSPC];
    // WSAEMFILE and WSAENOBUFS.
    #[cfg(not(unix))]
    let codes = [10_024, 10_055];
    // EAGAIN, which is `WouldBlock`, is the error for a refused thread or process.
    matches!(error.kind(), ErrorKind::OutOfMemory | ErrorKind::WouldBlock)
        || error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// One line of limited length, without characters that change a terminal.
pub fn short(reason: &str) -> String {
    printable(reason).chars().take(REASON_LEN_MAX).collect()
}

impl Check {
    /// Checks `service`. `own` is the agent's address, and `heartbeat` is for its later checks.
    ///
    /// # Errors
    ///
    /// Why it does not work.
    pub async fn probe(
        &self,
        service: &Definition,
        own: IpAddr,
        heartbeat: &mut Heartbeat,
    ) -> Result<(), Problem> {
        let time_max = self.timeout;
        match &self.kind {
            // It ends at once: a server with one connection at a time is not kept from others.
            Kind::Connection(place) => {
                in_time(time_max, Endpoint::of_check(service, own, place).connect()).await.map(drop)
            }
            Kind::Http(place, path) => {
                let endpoint = Endpoint::of_check(service, own, place);
                in_time(time_max, http::check(endpoint, path, &self.http)).await
            }
            Kind::Script(command) => {
                let start = Instant::now();
                let result = process::run_check(command, time_max).await;
                // Killing a script that hangs can itself take a second, which is not a stall.
                if result.is_err() && start.elapsed() >= time_max + 3 * STALL_MIN {
                    return Err(Problem::inconclusive("the agent was stalled"));
                }
                result.map_err(Problem::from)
            }
            Kind::Touched(path) => in_time(time_max, touched(path, self.interval, heartbeat)).await,
            // The agent looks at nothing. What the program reports is in its `Report`.
            Kind::Ttl(_) => Ok(()),
        }
    }
}

/// Whether a port is open, after a check that has not connected to it.
///
/// # Errors
///
/// Nothing listens there, or the agent cannot tell.
pub async fn check_port(address: SocketAddr, time_max: Duration) -> Result<(), Problem> {
    match in_time(time_max, Endpoint::new(address, &Place::Service).connect()).await {
        Err(problem) if problem.is_certain => Err(Problem::port_closed()),
        Err(problem) if problem.is_inconclusive => Err(problem),
        _ => Ok(()),
    }
}

async fn in_time<T>(
    time_max: Duration,
    check: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let start = Instant::now();
    match timeout(time_max, check).await {
        Ok(result) => result,
        Err(_) if start.elapsed() >= time_max + STALL_MIN => {
            Err(Problem::inconclusive("the agent was stalled"))
        }
        Err(_) => Err(Problem::new("timed out")),
    }
}

async fn touched(
    path: &Path,
    interval: Duration,
    heartbeat: &mut Heartbeat,
) -> Result<(), Problem> {
    let modified = heartbeat.modified(path).await?;
    let age = heartbeat.age(modified, SystemTime::now(), Instant::now());
    if age <= interval + interval.min(TOUCH_DELAY_MAX) {
        return Ok(());
    }
    Err(Problem::new("its file was not touched in time"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;
    use std::io::Write;
    use std::thread;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn probe(service: &Definition) -> Result<(), Problem> {
        service.checks[0].probe(service, [127, 0, 0, 1].into(), &mut Heartbeat::default()).await
    }

    async fn check_of(words: &str, answer: &'static str) -> Result<(), Problem> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let definition: Definition =
            words.replace("PORT", &address.port().to_string()).parse().unwrap();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 1_024]).await;
            stream.write_all(answer.as_bytes()).await.unwrap();
            // Keeps the connection open.
            pending::<Infallible>().await
        };
        tokio::select! {
            result = probe(&definition) => result,
            never = server => match never {},
        }
    }

    #[tokio::test]
    async fn the_status_of_an_answer_decides() {
        check_of("web:PORT http=/x", "HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        let chunked = "HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n";
        let problem = check_of("web:PORT http=/x", chunked).await.unwrap_err();
        assert_eq!((&*problem.reason, problem.is_certain), ("HTTP status 503", false));
        let nonsense = "nonsense\r\n\r\n";
        assert!(!check_of("web:PORT http=/x", nonsense).await.unwrap_err().is_certain);
    }

    #[tokio::test]
    async fn an_answer_whose_body_does_not_end_counts() {
        for headers in ["Transfer-Encoding: chunked\r\n\r\n4\r\nok", "Content-Length: 9\r\n\r\nok"]
        {
            let answer: &str = Box::leak(format!("HTTP/1.1 200 OK\r\n{headers}").into());
            check_of("web:PORT http=/x", answer).await.unwrap();
            let answer: &str = Box::leak(format!("HTTP/1.1 500 No\r\n{headers}").into());
            let problem = check_of("web:PORT http=/x", answer).await.unwrap_err();
            assert_eq!(problem.reason, "HTTP status 500");
        }
    }

    #[tokio::test]
    async fn only_the_status_of_an_answer_counts() {
        let many_headers = "x: y\r\n".repeat(9_999);
        let endless = "HTTP/1.1 100 Continue\r\n\r\n".repeat(99_999);
        for (answer, reason) in [
            ("HTTP/1.1 200 OK\nnot valid: 1\r\ncontent-length: x\r\n\r\n", None),
            ("HTTP/1.0 200\r\n\r\n", None),
            ("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\nHTTP/1.1 204 x\r\n\r\n", None),
            ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 500 x\r\n\r\n", Some("HTTP status 500")),
            ("HTTP/1.1 101 x\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", Some("HTTP status 101")),
            ("HTTP/1.1 302 Found\r\n\r\n", Some("HTTP status 302")),
            ("SSH-2.0-OpenSSH_9.2\r\n", Some("not HTTP")),
            (&*format!("HTTP/1.1 200 OK\r\n{many_headers}\r\n"), None),
            (&*endless, Some("without an answer")),
        ] {
            let answer: &str = Box::leak(answer.into());
            match (check_of("web:PORT http=/x", answer).await, reason) {
                (Ok(()), None) => {}
                (Err(problem), Some(reason)) if problem.reason.contains(reason) => {}
                (result, _) => panic!("{:.80}: {result:?}", answer),
            }
        }
    }

    /// Such as `nc`, which sends its answer to each client at once.
    #[tokio::test]
    async fn an_answer_that_is_there_before_the_request_counts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            let listener = listener.into_std().unwrap();
            listener.set_nonblocking(false).unwrap();
            for _ in 0..50 {
                let (mut client, _) = listener.accept().unwrap();
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\nok").unwrap();
            }
        });
        let definition: Definition = format!("web:{address} http=/x").parse().unwrap();
        for _ in 0..50 {
            probe(&definition).await.unwrap();
        }
        server.join().unwrap();
    }

    #[tokio::test]
    async fn a_check_connects_elsewhere_if_its_definition_says_so() {
        for words in [
            "web:1 http=:PORT/x",
            "web:1 http=http://localhost:PORT/x",
            "web:1 http=http://127.0.0.1:PORT/x",
            "web:1 http=http://[127.0.0.1]:PORT/x",
            "web:1 tcp=[127.0.0.1]:PORT",
            "web:1 tcp=:PORT",
            "web tcp=localhost:PORT",
        ] {
            let result = check_of(words, "HTTP/1.1 204 No Content\r\n\r\n").await;
            assert!(result.is_ok(), "{words}: {result:?}");
        }
    }

    #[tokio::test]
    async fn the_last_line_of_a_command_is_the_reason_of_its_failure() {
        for (command, reason) in [
            ("true", None),
            ("exit 3", Some("exit status: 3")),
            ("echo lag is 400 s; exit 2", Some("lag is 400 s")),
            ("echo first; echo last >&2; echo; exit 2", Some("last")),
            ("echo first >&2; echo last; exit 2", Some("last")),
            ("no-such-command", Some("not found")),
            ("if; then", Some("yntax error")),
            ("printf 'a\\033[31mb'; false", Some("a\\u{1b}[31mb")),
            ("head -c 300000 /dev/zero | tr '\\0' x; echo; echo last; false", Some("last")),
            ("echo waits; sleep 60", Some("killed after 2s: waits")),
        ] {
            let definition: Definition = format!("db script={command}").parse().unwrap();
            let result = probe(&definition).await;
            match (result, reason) {
                (Ok(()), None) => {}
                (Err(problem), Some(reason)) if problem.reason.contains(reason) => {}
                (result, _) => panic!("{command}: {result:?}"),
            }
        }
        assert_eq!(short(&"x".repeat(9_999)).len(), REASON_LEN_MAX);
    }

    #[tokio::test]
    async fn a_closed_port_is_a_certain_failure() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let definition: Definition = format!("web:{address}").parse().unwrap();
        probe(&definition).await.unwrap();
        drop(listener);
        assert!(probe(&definition).await.unwrap_err().is_certain);
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_does_not_count_if_the_agent_was_stalled() {
        let hanging = || in_time(Duration::from_secs(2), pending::<Result<(), Problem>>());
        assert!(!hanging().await.unwrap_err().is_inconclusive);
        let (result, ()) = tokio::join!(hanging(), tokio::time::advance(Duration::from_secs(9)));
        assert!(result.unwrap_err().is_inconclusive);
    }

    #[tokio::test]
    async fn a_failure_has_the_real_error() {
        // An empty label is rejected without a query to a name server.
        let unknown = probe(&"web tcp=a..invalid:1".parse().unwrap()).await.unwrap_err();
        assert!(unknown.reason.starts_with("cannot resolve a..invalid: "), "{unknown:?}");
        assert_eq!(Problem::from(io::Error::other("no route")).reason, "no route");
    }
}
