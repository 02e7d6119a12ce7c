//! A secondary socket that sends join requests from a new source port, so that a load balancer
//! routes them afresh.
//!
//! A virtual service address (in Docker Swarm, or a Kubernetes ClusterIP) balances over several
//! members, but routes all packets from one source port to the same member until the traffic stops.
//! The chosen member may be gone, or may be the sender itself. Packets from a new port get a new
//! routing decision. See `docs/decisions/040-stale-flows.md`.

use std::io;
use std::time::Duration;

use swim_protocol::Instant;

use super::{DatagramInfo, DatagramSocket};

/// Joins start using the secondary socket when no packet has arrived from another node for this
/// long.
const SILENCE_THRESHOLD: Duration = Duration::from_secs(2);
/// How long all joins use the secondary socket after this member has received one of its own
/// packets. At other times, joins alternate between the two sockets, because a firewall may accept
/// only the main port.
const HAIRPIN_HOLD_TIME: Duration = Duration::from_secs(60);
/// The length of a round of join requests. All requests in a round use the same socket.
const ROUND_DURATION: Duration = Duration::from_millis(100);

/// Chooses the socket from which a member without peers sends its join requests.
#[derive(Debug, Default)]
pub(crate) struct EphemeralJoinSocket {
    /// The secondary socket. It receives join responses until a later round of join requests opens
    /// a new socket.
    socket: Option<DatagramSocket>,
    round_started_at: Option<Instant>,
    is_used: bool,
    /// When the last packet from another node arrived.
    pub last_received_at: Instant,
    /// When one of this member's packets last looped back to it.
    pub last_hairpin_at: Option<Instant>,
    /// Whether the datagram currently being handled arrived on the secondary socket.
    pub is_reading: bool,
}

impl EphemeralJoinSocket {
    /// Returns the socket for a join sent at `now`: either the secondary socket or `main`.
    pub(crate) fn select_socket<'s>(
        &'s mut self,
        main: &'s DatagramSocket,
        now: Instant,
    ) -> &'s DatagramSocket {
        if self
            .round_started_at
            .is_none_or(|begin| now.saturating_duration_since(begin) >= ROUND_DURATION)
        {
            self.round_started_at = Some(now);
            let is_hairpinned = self.last_hairpin_at.is_some_and(|last_hairpin_at| {
                now.saturating_duration_since(last_hairpin_at) < HAIRPIN_HOLD_TIME
            });
            let is_silent =
                now.saturating_duration_since(self.last_received_at) >= SILENCE_THRESHOLD;
            self.is_used = is_hairpinned || (is_silent && !self.is_used);
            if self.is_used {
                // If no ephemeral port is available, fall back to the main socket.
                self.socket = main.open_secondary().ok();
            }
        }
        self.socket.as_ref().filter(|_| self.is_used).unwrap_or(main)
    }

    /// Waits until the secondary socket is readable. Returns `None` if it is not open. Cancel safe.
    pub(crate) async fn readable(&self) -> Option<io::Result<()>> {
        Some(self.socket.as_ref()?.readable().await)
    }

    /// Reads a pending response from the secondary socket, if there is one.
    pub(crate) fn try_recv(&self, buffer: &mut [u8]) -> Option<DatagramInfo> {
        self.socket.as_ref()?.try_recv(buffer).ok()
    }

    /// Closes the secondary socket, which is no longer needed once this member has peers.
    pub(crate) fn close(&mut self) {
        self.socket = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn joins_come_from_new_ports_while_no_other_node_is_heard() {
        let main = DatagramSocket::open(([127, 0, 0, 1], 0).into()).unwrap();
        let (mut join_socket, mut now) = (EphemeralJoinSocket::default(), Instant::ZERO);
        let mut port = |join_socket: &mut EphemeralJoinSocket, delay| {
            now = now.saturating_add(delay);
            let port = join_socket.select_socket(&main, now).local_addr.port();
            (port != main.local_addr.port()).then_some(port)
        };
        let delay = Duration::from_millis(900);
        assert_eq!([(); 2].map(|()| port(&mut join_socket, delay)), [None; 2]);
        let silent = [(); 4].map(|()| port(&mut join_socket, delay).is_some());
        assert_eq!(silent, [true, false, true, false]);
        join_socket.last_hairpin_at = Some(Instant::from_secs(6));
        let ports = [(); 4].map(|()| port(&mut join_socket, delay));
        assert!(ports.iter().all(Option::is_some), "{ports:?}");
        assert_eq!(port(&mut join_socket, Duration::ZERO), ports[3], "joins of one moment");
        assert!(port(&mut join_socket, delay) != ports[3]);
        join_socket.last_received_at = Instant::from_secs(100);
        assert_eq!(port(&mut join_socket, Duration::from_secs(90)), None);
    }
}
