//! The libraries under test, and the interface through which the benchmark drives them.

mod foca;
mod swim;
pub mod workload;

use std::net::{Ipv4Addr, SocketAddr};

const MAX_DATAGRAM_LEN: usize = 1_400;

/// A node of one library, preloaded with members, that the benchmark can feed inputs to.
///
/// The methods marked "Timed" do exactly what a real driver would do: pass in the input, drain the
/// outgoing packets and events, and ask for the next deadline.
pub trait LibraryAdapter {
    /// Returns the largest cluster size for which this library runs the backlog case, in which an
    /// update about every member is queued.
    fn max_members_for_backlog_case(&self) -> usize {
        usize::MAX
    }

    /// Builds a ping from `member` that carries an alive update for each `(member, incarnation)`
    /// pair.
    fn build_ping_from(&self, member: usize, updates: &[(usize, u16)]) -> Datagram;

    /// Builds a ping from `member` that carries no new updates, but is long enough for the node to
    /// respond with a full-size packet.
    fn build_padded_ping_from(&self, member: usize) -> Datagram {
        self.build_ping_from(member, &[])
    }

    /// Timed: handles a datagram and sends the response.
    fn handle_datagram(&mut self, datagram: &Datagram);

    /// Timed: handles the timer that fires one gossip interval after the last tick or probe.
    fn gossip_tick(&mut self);

    /// Advances the clock to the time of the next probe.
    fn advance_to_probe(&mut self);

    /// Timed: starts the probe that is due.
    fn probe_tick(&mut self);

    /// Delivers the ack for the ping that [`probe_tick`](Self::probe_tick) sent.
    fn ack_probe(&mut self);

    /// Returns whether the last packet sent carried updates. If it did, more updates may be queued.
    fn last_packet_had_updates(&self) -> bool;
}

/// A datagram and its source address.
pub struct Datagram {
    from: SocketAddr,
    bytes: Vec<u8>,
}

/// Creates one node per library, starting with this crate. Each node knows `members` members.
pub fn create_library_nodes(members: usize) -> Vec<Box<dyn LibraryAdapter>> {
    vec![Box::new(swim::SwimAdapter::new(members)), Box::new(foca::FocaAdapter::new(members))]
}

/// Returns the address of a simulated member.
fn address(member: usize) -> SocketAddr {
    let member = u32::try_from(member).expect("a small cluster");
    SocketAddr::from((Ipv4Addr::from(0x0a00_0001 + member), 7_946))
}

/// Returns the address of the node under test, which is not one of the simulated members.
fn local_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::new(192, 168, 0, 1), 7_946))
}
