//! Runs a single health check: TCP, HTTP, script or heartbeat file.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, timeout};

use super::check_connection::CheckEndpoint;
use super::check_error::CheckError;
use super::definition::{Check, CheckAddress, CheckKind, ServiceDefinition};
use super::heartbeat_file::HeartbeatFileTracker;
use super::http_check;
use crate::daemon::handlers::command_runner;

/// The grace period for applications that touch their heartbeat file slightly late.
const MAX_TOUCH_DELAY: Duration = Duration::from_secs(1);
/// If a check's timeout fires this much too late, the agent itself was stalled, so the service is
/// not considered to have failed.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

impl Check {
    /// Runs this check once against `service`. `heartbeat` carries the state of a file check from
    /// one run to the next.
    ///
    /// # Errors
    ///
    /// Returns the reason if the check fails or cannot be run.
    pub async fn run(
        &self,
        service: &ServiceDefinition,
        agent_ip: IpAddr,
        heartbeat: &mut HeartbeatFileTracker,
    ) -> Result<(), CheckError> {
        let max_time = self.timeout;
        match &self.kind {
            // Close the connection immediately, so that a server that handles one connection at a
            // time stays available to other clients.
            CheckKind::Connection(target) => with_timeout(
                max_time,
                CheckEndpoint::for_check(service, agent_ip, target).connect(),
            )
            .await
            .map(drop),
            CheckKind::Http(target, path) => {
                let endpoint = CheckEndpoint::for_check(service, agent_ip, target);
                with_timeout(max_time, http_check::run_http_check(endpoint, path, &self.http)).await
            }
            CheckKind::Script(command) => {
                let start = Instant::now();
                let result = command_runner::run_check_command(command, max_time).await;
                // Killing a hung script can itself take a second, which must not count as a stall.
                if result.is_err() && start.elapsed() >= max_time + 3 * STALL_THRESHOLD {
                    return Err(CheckError::inconclusive("the agent was stalled"));
                }
                result.map_err(CheckError::from)
            }
            CheckKind::File(path) => {
                with_timeout(max_time, check_heartbeat_file(path, self.interval, heartbeat)).await
            }
            // A TTL check has nothing to probe. The status that the application reports is kept in
            // a `TtlReport`.
            CheckKind::Ttl(_) => Ok(()),
        }
    }
}

/// Verifies that the service's port is open, after a check that did not connect to that port.
///
/// # Errors
///
/// Returns an error if the connection is refused, or if the agent could not run the check.
pub async fn check_port_open(address: SocketAddr, max_time: Duration) -> Result<(), CheckError> {
    match with_timeout(max_time, CheckEndpoint::new(address, &CheckAddress::Service).connect())
        .await
    {
        Err(error) if error.is_definitive => Err(CheckError::port_closed()),
        Err(error) if error.is_inconclusive => Err(error),
        _ => Ok(()),
    }
}

async fn with_timeout<T>(
    max_time: Duration,
    check: impl Future<Output = Result<T, CheckError>>,
) -> Result<T, CheckError> {
    let start = Instant::now();
    match timeout(max_time, check).await {
        Ok(result) => result,
        Err(_) if start.elapsed() >= max_time + STALL_THRESHOLD => {
            Err(CheckError::inconclusive("the agent was stalled"))
        }
        Err(_) => Err(CheckError::new("timed out")),
    }
}

async fn check_heartbeat_file(
    path: &Path,
    interval: Duration,
    heartbeat: &mut HeartbeatFileTracker,
) -> Result<(), CheckError> {
    let modified = heartbeat.read_mtime(path).await?;
    let age = heartbeat.age(modified, SystemTime::now(), Instant::now());
    if age <= interval + interval.min(MAX_TOUCH_DELAY) {
        return Ok(());
    }
    Err(CheckError::new("its file was not touched in time"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;
    use std::io::{self, Write};
    use std::thread;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::daemon::services::check_error::sanitize_reason;
    use crate::daemon::services::definition::MAX_REASON_LEN;

    async fn probe(service: &ServiceDefinition) -> Result<(), CheckError> {
        service.checks[0]
            .run(service, [127, 0, 0, 1].into(), &mut HeartbeatFileTracker::default())
            .await
    }

    async fn check_of(options: &str, response: &'static str) -> Result<(), CheckError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let definition: ServiceDefinition =
            options.replace("PORT", &address.port().to_string()).parse().unwrap();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 1_024]).await;
            stream.write_all(response.as_bytes()).await.unwrap();
            // Keeps the connection open.
            pending::<Infallible>().await
        };
        tokio::select! {
            result = probe(&definition) => result,
            never = server => match never {},
        }
    }

    #[tokio::test]
    async fn the_response_status_decides() {
        check_of("web:PORT http=/x", "HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        let chunked = "HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n";
        let error = check_of("web:PORT http=/x", chunked).await.unwrap_err();
        assert_eq!((&*error.reason, error.is_definitive), ("HTTP status 503", false));
        let nonsense = "nonsense\r\n\r\n";
        assert!(!check_of("web:PORT http=/x", nonsense).await.unwrap_err().is_definitive);
    }

    #[tokio::test]
    async fn a_response_with_an_endless_body_counts() {
        for headers in ["Transfer-Encoding: chunked\r\n\r\n4\r\nok", "Content-Length: 9\r\n\r\nok"]
        {
            let response: &str = Box::leak(format!("HTTP/1.1 200 OK\r\n{headers}").into());
            check_of("web:PORT http=/x", response).await.unwrap();
            let response: &str = Box::leak(format!("HTTP/1.1 500 No\r\n{headers}").into());
            let error = check_of("web:PORT http=/x", response).await.unwrap_err();
            assert_eq!(error.reason, "HTTP status 500");
        }
    }

    #[tokio::test]
    async fn only_the_response_status_counts() {
        let many_headers = "x: y\r\n".repeat(9_999);
        let endless = "HTTP/1.1 100 Continue\r\n\r\n".repeat(99_999);
        for (response, reason) in [
            ("HTTP/1.1 200 OK\nnot valid: 1\r\ncontent-length: x\r\n\r\n", None),
            ("HTTP/1.0 200\r\n\r\n", None),
            ("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\nHTTP/1.1 204 x\r\n\r\n", None),
            ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 500 x\r\n\r\n", Some("HTTP status 500")),
            ("HTTP/1.1 101 x\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", Some("HTTP status 101")),
            ("HTTP/1.1 302 Found\r\n\r\n", Some("HTTP status 302")),
            ("SSH-2.0-OpenSSH_9.2\r\n", Some("not HTTP")),
            (&*format!("HTTP/1.1 200 OK\r\n{many_headers}\r\n"), None),
            (&*endless, Some("without a response")),
        ] {
            let response: &str = Box::leak(response.into());
            match (check_of("web:PORT http=/x", response).await, reason) {
                (Ok(()), None) => {}
                (Err(error), Some(reason)) if error.reason.contains(reason) => {}
                (result, _) => panic!("{:.80}: {result:?}", response),
            }
        }
    }

    /// An example is `nc`, which sends its response as soon as a client connects.
    #[tokio::test]
    async fn a_response_that_arrives_before_the_request_counts() {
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
        let definition: ServiceDefinition = format!("web:{address} http=/x").parse().unwrap();
        for _ in 0..50 {
            probe(&definition).await.unwrap();
        }
        server.join().unwrap();
    }

    #[tokio::test]
    async fn a_check_connects_elsewhere_if_its_definition_says_so() {
        for options in [
            "web:1 http=:PORT/x",
            "web:1 http=http://localhost:PORT/x",
            "web:1 http=http://127.0.0.1:PORT/x",
            "web:1 http=http://[127.0.0.1]:PORT/x",
            "web:1 tcp=[127.0.0.1]:PORT",
            "web:1 tcp=:PORT",
            "web tcp=localhost:PORT",
        ] {
            let result = check_of(options, "HTTP/1.1 204 No Content\r\n\r\n").await;
            assert!(result.is_ok(), "{options}: {result:?}");
        }
    }

    #[tokio::test]
    async fn the_last_line_of_a_command_is_the_detail_of_its_failure() {
        for (command, reason) in [
            ("true", None),
            ("echo lag is 400 s; exit 2", Some("lag is 400 s")),
            ("echo first; echo last >&2; echo; exit 2", Some("last")),
            ("echo first >&2; echo last; exit 2", Some("last")),
            ("no-such-command", Some("not found")),
            ("if; then", Some("yntax error")),
            ("printf 'a\\033[31mb'; false", Some("a\\u{1b}[31mb")),
            ("head -c 300000 /dev/zero | tr '\\0' x; echo; echo last; false", Some("last")),
            ("echo waits; sleep 60", Some("killed after 2s: waits")),
        ] {
            let definition: ServiceDefinition = format!("db script={command}").parse().unwrap();
            let result = probe(&definition).await;
            match (result, reason) {
                (Ok(()), None) => {}
                (Err(error), Some(detail)) => {
                    assert!(error.detail.as_ref().unwrap().contains(detail), "{error:?}");
                    let status = error.reason.strip_prefix("exit status: ");
                    let is_status = status.is_some_and(|code| code.parse::<u8>().is_ok());
                    assert!(is_status || error.reason == "killed after 2s", "{error:?}");
                }
                (result, _) => panic!("{command}: {result:?}"),
            }
        }
        let silent = probe(&"db script=exit 3".parse().unwrap()).await.unwrap_err();
        assert_eq!((&*silent.reason, silent.detail), ("exit status: 3", None));
        assert_eq!(sanitize_reason(&"x".repeat(9_999)).len(), MAX_REASON_LEN);
    }

    #[tokio::test]
    async fn a_closed_port_is_a_definitive_failure() {
        // The port starts out closed, because dropping a listener does not close it at once: a
        // child process of another test holds the socket until it calls `exec`.
        let address = swim_test_support::free_address();
        let definition: ServiceDefinition = format!("web:{address}").parse().unwrap();
        assert!(probe(&definition).await.unwrap_err().is_definitive);
        let _listener = TcpListener::bind(address).await.unwrap();
        probe(&definition).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_does_not_count_if_the_agent_was_stalled() {
        let hanging = || with_timeout(Duration::from_secs(2), pending::<Result<(), CheckError>>());
        assert!(!hanging().await.unwrap_err().is_inconclusive);
        let (result, ()) = tokio::join!(hanging(), tokio::time::advance(Duration::from_secs(9)));
        assert!(result.unwrap_err().is_inconclusive);
    }

    #[tokio::test]
    async fn a_failure_has_the_real_error() {
        // An empty label is rejected without a query to a name server.
        let unknown = probe(&"web tcp=a..invalid:1".parse().unwrap()).await.unwrap_err();
        assert!(unknown.reason.starts_with("cannot resolve a..invalid: "), "{unknown:?}");
        // The reason names the host, so the host must not include a password.
        assert!("db tcp=me:secret@db:5432".parse::<ServiceDefinition>().is_err());
        assert_eq!(CheckError::from(io::Error::other("no route")).reason, "no route");
    }
}
