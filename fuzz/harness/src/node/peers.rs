//! The peers that the harness plays. They have no tables, and only respond to requests, so that one
//! operation is enough to cause a whole join, probe, suspicion or isolation.

use core::ops::Range;
use core::time::Duration;
use std::collections::BTreeMap;

use arbitrary::{Arbitrary, Result, Unstructured};
use serde::{Deserialize, Serialize};
use swim_protocol::wire::{
    Ack, DigestComparison, Header, Message, Nack, NackReason, Page, Ping, PingRequest, SyncReply,
    TableCoverage, Update, Welcome,
};
use swim_protocol::{Incarnation, Instant, NodeId, NodeInfo, Status};

use super::operations::Cut;
use super::packets::{encode, header};
use super::recent_packets::SentPacket;
use super::setup::{Addr, FIRST_PEER, LAST_PEER, Setup, is_address_allowed};

/// The RTT of a peer that no operation has changed, and of ICMP errors.
const USUAL_RTT_MILLIS: u16 = 2;
/// The hosts whose ICMP errors quote nothing but the UDP header, as macOS and lwIP do.
const HOSTS_WITHOUT_QUOTES: [Addr; 2] = [Addr(5), Addr(8)];

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Behavior {
    /// Acks, refutes, and serves as a relay.
    Responsive {
        #[arbitrary(with = rtt_millis)]
        rtt_millis: u16,
    },
    /// The same, but never refutes.
    NotRefuting {
        #[arbitrary(with = rtt_millis)]
        rtt_millis: u16,
    },
    /// Only relays reach it.
    LinkBroken,
    HostCrashed,
    /// Only its host responds.
    Paused,
    /// Its host reports "port unreachable".
    Exited,
}

/// What a peer or its host sends to the node.
pub(super) enum Response {
    Packet { from: Addr, bytes: Vec<u8> },
    PortUnreachable { quoted: SentPacket, cut: Option<Cut> },
}

pub(super) struct Peers {
    /// The addresses of the cluster at the start.
    initial: Range<u16>,
    admits_joins: bool,
    behaviors: BTreeMap<Addr, Behavior>,
    /// By time of arrival, and then in the order of sending.
    in_flight: BTreeMap<(Instant, usize), Response>,
    sent: usize,
}

impl Peers {
    pub fn new(setup: &Setup) -> Self {
        let mut peers = Self {
            initial: setup.peer_addresses(),
            admits_joins: setup.has_seed,
            behaviors: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sent: 0,
        };
        peers.set_all(Behavior::Responsive { rtt_millis: USUAL_RTT_MILLIS });
        peers
    }

    pub fn set_all(&mut self, behavior: Behavior) {
        let end = self.initial.end.max(LAST_PEER + 1);
        (FIRST_PEER..end).for_each(|peer| self.set(Addr(peer), behavior));
    }

    pub fn set(&mut self, peer: Addr, behavior: Behavior) {
        self.behaviors.insert(peer, behavior);
    }

    pub fn next_arrival(&self) -> Option<Instant> {
        self.in_flight.first_key_value().map(|((at, _), _)| *at)
    }

    pub fn pop_arrived(&mut self, now: Instant) -> Option<Response> {
        let first = self.in_flight.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    /// Handles a packet from the node. `listed` returns the incarnation that it lists for a member.
    pub fn receive(
        &mut self,
        packet: &SentPacket,
        listed: &dyn Fn(NodeId) -> Incarnation,
        now: Instant,
    ) {
        let Some(message) = packet.message else { return };
        let to = packet.transmit.to;
        let is_host_ping = to != to.member_port();
        let behavior = self.behavior(to.member_port());
        let (delay_millis, response) = match behavior {
            Behavior::HostCrashed | Behavior::LinkBroken => return,
            Behavior::Responsive { rtt_millis } | Behavior::NotRefuting { rtt_millis }
                if !is_host_ping =>
            {
                let refutes = matches!(behavior, Behavior::Responsive { .. });
                let (wait_millis, bytes) = match (message.as_ping(), message) {
                    (Some(ping), _) => (0, ack(ping, packet, refutes, listed(ping.target))),
                    (_, Message::PingRequest(request)) => {
                        let Some((wait_millis, result)) = self.relay(request) else { return };
                        let header = header(to.id(), listed(to.id()));
                        (wait_millis, encode(&header, |writer| _ = writer.write_message(&result)))
                    }
                    _ => {
                        let Some(bytes) = self.serve_table(message, to, listed) else { return };
                        (0, bytes)
                    }
                };
                (u32::from(rtt_millis) + wait_millis, Response::Packet { from: to, bytes })
            }
            Behavior::Paused if !is_host_ping => return,
            _ => {
                let cut = HOSTS_WITHOUT_QUOTES.contains(&to.member_port()).then_some(Cut::AtStart);
                (USUAL_RTT_MILLIS.into(), Response::PortUnreachable { quoted: packet.clone(), cut })
            }
        };
        self.sent += 1;
        let arrival = now + Duration::from_millis(delay_millis.into());
        self.in_flight.insert((arrival, self.sent), response);
    }

    /// Responds to a Join, a Pull or a Sync. A Welcome lists four of the initial peers and a Page
    /// all of them, whereas a Sync finds no difference.
    fn serve_table(
        &self,
        request: Message<Addr>,
        peer: Addr,
        listed: &dyn Fn(NodeId) -> Incarnation,
    ) -> Option<Vec<u8>> {
        if !self.admits_joins {
            return None;
        }
        let others =
            self.initial.clone().map(Addr).filter(|it| *it != peer && is_address_allowed(it));
        let members = others.clone().count() as u32 + 2;
        let (response, rows) = match request {
            Message::Join(join) => {
                let table = TableCoverage::Complete;
                (Message::Welcome(Welcome { seq: join.seq, members, cookie: 1, table }), 4)
            }
            Message::Pull(pull) => (Message::Page(Page { seq: pull.seq, next: 0 }), usize::MAX),
            Message::Sync(sync) => {
                let reply = SyncReply { seq: sync.seq, step: 1, members, max_len: sync.max_len };
                (Message::<Addr>::SyncReply(reply), 0)
            }
            _ => return None,
        };
        Some(encode(&header(peer.id(), listed(peer.id())), |writer| {
            writer.write_message(&response);
            for address in [peer].into_iter().chain(others).take(rows) {
                let info = NodeInfo::new(listed(address.id()), address);
                writer.write_update(&Update::alive(address.id(), info));
            }
        }))
    }

    /// Returns how many milliseconds a relay takes, and what it finds.
    fn relay(&self, request: PingRequest<Addr>) -> Option<(u32, Message<Addr>)> {
        let seq = request.seq;
        let (millis, reason) = match self.behavior(request.address) {
            Behavior::Responsive { rtt_millis } | Behavior::NotRefuting { rtt_millis } => {
                return Some((rtt_millis.into(), Message::Ack(Ack::new(seq))));
            }
            Behavior::LinkBroken => return Some((0, Message::Ack(Ack::new(seq)))),
            Behavior::HostCrashed | Behavior::Paused => {
                (request.nack_after_ms, NackReason::Timeout)
            }
            Behavior::Exited => (0, NackReason::PortUnreachable),
        };
        request.wants_nack().then_some((millis, Message::Nack(Nack { seq, reason })))
    }

    fn behavior(&self, peer: Addr) -> Behavior {
        self.behaviors.get(&peer).copied().unwrap_or(Behavior::HostCrashed)
    }
}

fn ack(ping: Ping, sent: &SentPacket, refutes: bool, listed: Incarnation) -> Vec<u8> {
    let address = sent.transmit.to;
    let accusation = ping.known_state.filter(|known| refutes && known.status != Status::Alive);
    let incarnation = accusation.map_or(listed, |known| known.incarnation.next());
    let mut ack = Ack::new(ping.seq);
    if ping.digest.is_some() {
        ack.digest_result = DigestComparison::Equal;
    }
    encode(&Header { period: sent.period, ..header(ping.target, incarnation) }, |writer| {
        writer.write_message(&Message::<Addr>::Ack(ack));
        if accusation.is_some() {
            writer.write_update(&Update::alive(ping.target, NodeInfo::new(incarnation, address)));
        }
    })
}

fn rtt_millis(bytes: &mut Unstructured<'_>) -> Result<u16> {
    Ok(bytes.int_in_range(1..=16)? * bytes.choose(&[1, 1, 10, 30, 250])?)
}
