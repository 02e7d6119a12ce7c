//! The ports on which programs of this machine listen. A service whose port closes has ended. So
//! the agent sees a crash at once, without a connection to the service.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::agent::sockets::Sockets;
#[cfg(target_os = "linux")]
use crate::agent::sockets::{sock_diag::SockDiag, tables};

/// Time between two looks.
const INTERVAL: Duration = Duration::from_millis(200);
/// The same for some time after a port has closed: its program may be back soon. In a rolling
/// restart, the next instance ends as soon as this one has opened its port.
const RESTART_INTERVAL: Duration = Duration::from_millis(50);
const RESTART_TIME: Duration = Duration::from_secs(30);
/// The same if each look costs some milliseconds.
#[cfg(target_os = "linux")]
const TABLES_INTERVAL: Duration = Duration::from_secs(1);

/// The present sockets. Clones share one task.
#[derive(Clone, Default)]
pub struct Ports {
    listening: Arc<watch::Sender<Listening>>,
    #[cfg(target_os = "linux")]
    sock_diag: Arc<std::sync::Mutex<SockDiag>>,
}

#[derive(Default)]
struct Listening {
    sockets: Sockets,
    /// When a port was closed last.
    closed_at: Option<Instant>,
}

impl Ports {
    /// Must be called inside a runtime. On other systems than Linux, no port is seen.
    pub fn watch() -> Self {
        let ports = Self::default();
        let mut interval = ports.refresh();
        let watched = ports.clone();
        tokio::spawn(async move {
            while let Some(time) = interval {
                sleep(time).await;
                interval = watched.refresh();
            }
        });
        ports
    }

    /// Looks at the sockets now. Returns the time until the next look, and `None` if the system
    /// does not show them.
    pub fn refresh(&self) -> Option<Duration> {
        let (sockets, interval) = match self.look() {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            // Such as too many open files.
            Err(_) => return Some(INTERVAL),
        };
        let now = Instant::now();
        self.listening.send_if_modified(|listening| listening.replace(sockets, now));
        let closed_at = self.listening.borrow().closed_at;
        if interval == INTERVAL && closed_at.is_some_and(|at| now - at < RESTART_TIME) {
            return Some(RESTART_INTERVAL);
        }
        Some(interval)
    }

    /// The sockets that listen on these ports, as of the last look.
    pub fn sockets(&self, ports: &[u16]) -> BTreeSet<u64> {
        self.listening.borrow().at(ports)
    }

    /// Returns when other sockets than those `before` listen on these ports.
    pub async fn changed(&self, ports: &[u16], before: &BTreeSet<u64>) {
        let mut changes = self.listening.subscribe();
        if changes.wait_for(|listening| listening.at(ports) != *before).await.is_err() {
            pending().await
        }
    }

    /// The present sockets, and the time until the next look.
    #[cfg(target_os = "linux")]
    fn look(&self) -> io::Result<(Sockets, Duration)> {
        match crate::agent::lock(&self.sock_diag).listening() {
            Ok(sockets) => Ok((sockets, INTERVAL)),
            Err(_) => Ok((tables::listening()?, TABLES_INTERVAL)),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn look(&self) -> io::Result<(Sockets, Duration)> {
        Err(io::ErrorKind::NotFound.into())
    }
}

impl Listening {
    /// Returns whether anything has changed.
    fn replace(&mut self, sockets: Sockets, now: Instant) -> bool {
        if self.sockets == sockets {
            return false;
        }
        if self.sockets.keys().any(|port| !sockets.contains_key(port)) {
            self.closed_at = Some(now);
        }
        self.sockets = sockets;
        true
    }

    fn at(&self, ports: &[u16]) -> BTreeSet<u64> {
        ports.iter().filter_map(|port| self.sockets.get(port)).flatten().copied().collect()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn ports_that_listen_are_found_and_others_are_not() {
        let one = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = one.local_addr().unwrap().port();
        let client = TcpStream::connect(one.local_addr().unwrap()).unwrap();
        let client_port = client.local_addr().unwrap().port();
        // Some machines have no IPv6.
        let other = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).ok();
        // More than one part of an answer has.
        let many: Vec<_> = (0..400).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let tables = tables::listening().unwrap();
        // Sandboxes such as gVisor do not answer.
        let answers = SockDiag::default().listening().ok();
        for sockets in [Some(tables), answers].into_iter().flatten() {
            assert!(sockets[&port].len() > usize::from(other.is_some()));
            assert!(!sockets.contains_key(&client_port));
            for listener in &many {
                assert!(sockets.contains_key(&listener.local_addr().unwrap().port()));
            }
        }
    }

    #[test]
    fn a_handover_of_a_port_does_not_count_as_closing_it() {
        let mut listening = Listening::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let sockets = |sockets: &[u64]| Sockets::from([(80, sockets.iter().copied().collect())]);
        assert!(listening.replace(sockets(&[1]), at(0)));
        assert!(!listening.replace(sockets(&[1]), at(1)));
        // The next program takes over without a gap.
        assert!(listening.replace(sockets(&[1, 2]), at(2)));
        assert!(listening.replace(sockets(&[2]), at(3)));
        assert_eq!(listening.closed_at, None);
        assert!(listening.replace(Sockets::new(), at(5)));
        assert_eq!(listening.closed_at, Some(at(5)));
    }
}
