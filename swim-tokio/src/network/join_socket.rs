//! A second socket, from which joins take another path.
//!
//! The address of a service (Docker Swarm, a ClusterIP of Kubernetes) stands for several members,
//! and packets from one port all go to the same one, for as long as they keep coming. That may be a
//! member that is gone, or the sender itself. Packets from a new port are led anew. See
//! `docs/decisions/040-stale-flows.md`.

use std::io;
use std::time::Duration;

use swim_protocol::Instant;

use super::{Datagram, Datagrams};

/// Joins use the second socket after this time without a packet of another node.
const SILENCE: Duration = Duration::from_secs(2);
/// After a packet of this member has come back to it, all joins use the second socket for this
/// time. Without one, every other does: a firewall may accept only the usual port.
const ECHO_TIME: Duration = Duration::from_secs(60);
/// Joins within this time take the same path.
const ROUND_TIME: Duration = Duration::from_millis(100);

/// Which socket sends the joins of a member that is alone.
#[derive(Debug, Default)]
pub(crate) struct JoinSocket {
    /// Replaced in each round. It receives answers until then.
    socket: Option<Datagrams>,
    round_at: Option<Instant>,
    is_used: bool,
    /// When a packet of another node has arrived.
    pub heard_at: Instant,
    /// When a packet of this member has come back.
    pub echo_at: Option<Instant>,
    /// Whether a datagram of this socket is being handled.
    pub is_read: bool,
}

impl JoinSocket {
    /// The socket for a join at `now`: this one or `main`.
    pub(crate) fn select<'s>(&'s mut self, main: &'s Datagrams, now: Instant) -> &'s Datagrams {
        if self.round_at.is_none_or(|begin| now.since(begin) >= ROUND_TIME) {
            self.round_at = Some(now);
            let has_echo = self.echo_at.is_some_and(|echo_at| now.since(echo_at) < ECHO_TIME);
            let is_silent = now.since(self.heard_at) >= SILENCE;
            self.is_used = has_echo || (is_silent && !self.is_used);
            if self.is_used {
                // If the system has no port left, the usual one has to do.
                self.socket = main.beside().ok();
            }
        }
        self.socket.as_ref().filter(|_| self.is_used).unwrap_or(main)
    }

    /// Waits for an answer. `None` if the second socket is not in use. Cancel safe.
    pub(crate) async fn ready(&self) -> Option<io::Result<()>> {
        Some(self.socket.as_ref()?.ready().await)
    }

    /// An answer that is waiting.
    pub(crate) fn try_recv(&self, buffer: &mut [u8]) -> Option<Datagram> {
        self.socket.as_ref()?.try_recv(buffer).ok()
    }

    /// This member knows others now.
    pub(crate) fn close(&mut self) {
        self.socket = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn joins_come_from_new_ports_while_no_other_node_is_heard() {
        let main = Datagrams::open(([127, 0, 0, 1], 0).into()).unwrap();
        let (mut join_socket, mut now) = (JoinSocket::default(), Instant::ZERO);
        let mut port = |join_socket: &mut JoinSocket, delay| {
            now = now.after(delay);
            let port = join_socket.select(&main, now).local_addr.port();
            (port != main.local_addr.port()).then_some(port)
        };
        let delay = Duration::from_millis(900);
        assert_eq!([(); 2].map(|()| port(&mut join_socket, delay)), [None; 2]);
        let silent = [(); 4].map(|()| port(&mut join_socket, delay).is_some());
        assert_eq!(silent, [true, false, true, false]);
        join_socket.echo_at = Some(Instant::from_secs(6));
        let ports = [(); 4].map(|()| port(&mut join_socket, delay));
        assert!(ports.iter().all(Option::is_some), "{ports:?}");
        assert_eq!(port(&mut join_socket, Duration::ZERO), ports[3], "joins of one moment");
        assert!(port(&mut join_socket, delay) != ports[3]);
        join_socket.heard_at = Instant::from_secs(100);
        assert_eq!(port(&mut join_socket, Duration::from_secs(90)), None);
    }
}
