//! Watches the TCP ports on which local processes listen. A closed port means that its service has
//! exited, so the agent detects a crash almost immediately without connecting to the service.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::daemon::sockets::ListeningSockets;
#[cfg(target_os = "linux")]
use crate::daemon::sockets::{proc_net_tcp, sock_diag::SockDiag};

/// The normal interval between two scans of the listening sockets.
const SCAN_INTERVAL: Duration = Duration::from_millis(200);
/// The shorter scan interval used for a while after a port has closed, because its application may
/// restart soon. The restart must be detected quickly: in a rolling restart, the next instance
/// stops as soon as the restarted instance has opened its port.
const FAST_SCAN_INTERVAL: Duration = Duration::from_millis(50);
const FAST_SCAN_PERIOD: Duration = Duration::from_secs(30);
/// The scan interval when falling back to `/proc/net/tcp`, where each scan reads all
/// connections.
#[cfg(target_os = "linux")]
const PROC_SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// Tracks the listening TCP sockets on this machine. All clones share one background task.
#[derive(Clone, Default)]
pub struct PortWatcher {
    listening: Arc<watch::Sender<ListenerSnapshot>>,
    #[cfg(target_os = "linux")]
    sock_diag: Arc<std::sync::Mutex<SockDiag>>,
}

#[derive(Default)]
struct ListenerSnapshot {
    sockets: ListeningSockets,
    /// When a port was last seen to close.
    closed_at: Option<Instant>,
}

impl PortWatcher {
    /// Starts watching. Must be called from within a tokio runtime. On systems other than Linux,
    /// the watcher sees no ports.
    pub fn start() -> Self {
        let ports = Self::default();
        let mut interval = ports.rescan();
        let watched = ports.clone();
        tokio::spawn(async move {
            while let Some(time) = interval {
                sleep(time).await;
                interval = watched.rescan();
            }
        });
        ports
    }

    /// Scans the sockets now. Returns the time until the next scan, or `None` if the OS does not
    /// expose its sockets.
    pub fn rescan(&self) -> Option<Duration> {
        let (sockets, interval) = match self.scan() {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            // Retry after a temporary error such as "too many open files".
            Err(_) => return Some(SCAN_INTERVAL),
        };
        let now = Instant::now();
        self.listening.send_if_modified(|listening| listening.store_scan(sockets, now));
        let closed_at = self.listening.borrow().closed_at;
        if interval == SCAN_INTERVAL && closed_at.is_some_and(|at| now - at < FAST_SCAN_PERIOD) {
            return Some(FAST_SCAN_INTERVAL);
        }
        Some(interval)
    }

    /// Returns the inodes of the sockets that listened on these ports at the last scan.
    pub fn listening_inodes(&self, ports: &[u16]) -> BTreeSet<u64> {
        self.listening.borrow().inodes_on_ports(ports)
    }

    /// Waits until the set of sockets that listen on these ports differs from `before`.
    pub async fn wait_for_change(&self, ports: &[u16], before: &BTreeSet<u64>) {
        let mut changes = self.listening.subscribe();
        if changes.wait_for(|listening| listening.inodes_on_ports(ports) != *before).await.is_err()
        {
            pending().await
        }
    }

    /// Returns the listening sockets and the time until the next scan.
    #[cfg(target_os = "linux")]
    fn scan(&self) -> io::Result<(ListeningSockets, Duration)> {
        match crate::daemon::lock(&self.sock_diag).listening_sockets() {
            Ok(sockets) => Ok((sockets, SCAN_INTERVAL)),
            Err(_) => Ok((proc_net_tcp::listening_sockets()?, PROC_SCAN_INTERVAL)),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn scan(&self) -> io::Result<(ListeningSockets, Duration)> {
        Err(io::ErrorKind::NotFound.into())
    }
}

impl ListenerSnapshot {
    /// Stores the result of a scan, and returns `true` if it differs from the previous result.
    fn store_scan(&mut self, sockets: ListeningSockets, now: Instant) -> bool {
        if self.sockets == sockets {
            return false;
        }
        if self.sockets.keys().any(|port| !sockets.contains_key(port)) {
            self.closed_at = Some(now);
        }
        self.sockets = sockets;
        true
    }

    fn inodes_on_ports(&self, ports: &[u16]) -> BTreeSet<u64> {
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
        // These sockets do not fit in one netlink datagram.
        let many: Vec<_> = (0..400).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let tables = proc_net_tcp::listening_sockets().unwrap();
        // Sandboxes such as gVisor do not support `sock_diag`.
        let from_sock_diag = SockDiag::default().listening_sockets().ok();
        for sockets in [Some(tables), from_sock_diag].into_iter().flatten() {
            assert!(sockets[&port].len() > usize::from(other.is_some()));
            assert!(!sockets.contains_key(&client_port));
            for listener in &many {
                assert!(sockets.contains_key(&listener.local_addr().unwrap().port()));
            }
        }
    }

    #[test]
    fn a_handover_of_a_port_does_not_count_as_closing_it() {
        let mut listening = ListenerSnapshot::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let sockets =
            |sockets: &[u64]| ListeningSockets::from([(80, sockets.iter().copied().collect())]);
        assert!(listening.store_scan(sockets(&[1]), at(0)));
        assert!(!listening.store_scan(sockets(&[1]), at(1)));
        // The next process takes over the port without a gap.
        assert!(listening.store_scan(sockets(&[1, 2]), at(2)));
        assert!(listening.store_scan(sockets(&[2]), at(3)));
        assert_eq!(listening.closed_at, None);
        assert!(listening.store_scan(ListeningSockets::new(), at(5)));
        assert_eq!(listening.closed_at, Some(at(5)));
    }
}
