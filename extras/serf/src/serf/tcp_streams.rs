//! The sans-IO interface for TCP streams, which carry push/pull syncs and fallback pings.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use swim_protocol::Instant;

use super::event::{JoinError, TcpRequestError};
use super::peer_crash_watchdog::CrashEvidence;
use super::{Serf, encode_memberlist_message};
use crate::wire::envelope::DecodeError;
use crate::wire::memberlist::{MIN_TCP_PING_VERSION, Message};
use crate::wire::stream::{ReceiveBuffer, StreamDecodeError, StreamMessage};

/// The maximum number of outbound connections. At the limit, no new connection is opened.
const MAX_CONNECTIONS: usize = 64;

/// Identifies an outbound connection that [`Serf::poll_connect`] has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(u64);

/// A request for the driver to open an outbound TCP connection.
///
/// Connect and write `request`. Then read from the connection, and call [`Serf::handle_response`]
/// with all bytes received so far. If there is no response within ten seconds, call
/// [`Serf::handle_connection_error`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectRequest {
    /// The ID of the connection.
    pub id: ConnectionId,
    /// The address to connect to.
    pub to: SocketAddr,
    /// The bytes to write.
    pub request: Vec<u8>,
}

/// The action that the driver should take next on a TCP connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamAction {
    /// Keep reading until at least this many bytes have been received in total. More bytes may be
    /// requested afterward.
    Read(usize),
    /// Write these bytes, then close the connection.
    Write(Vec<u8>),
    /// Close the connection.
    Close,
}

/// The reason why an outbound connection was opened.
#[derive(Clone, Debug)]
pub(super) enum ConnectionPurpose {
    /// A request made before joining, to check that this member's name is unused and that the
    /// agents would accept the member. Joining with a duplicate name would trigger Serf's name
    /// conflict vote, and the agent that lost the vote would shut down.
    JoinPrecheck,
    PushPull {
        is_join: bool,
    },
    /// A fallback ping to a member that did not ack over UDP, either because of packet loss or
    /// because its process has exited.
    Ping {
        sequence: u32,
    },
}

#[derive(Debug, Default)]
pub(super) struct OutboundConnections {
    next_id: u64,
    open: BTreeMap<ConnectionId, (SocketAddr, ConnectionPurpose)>,
    pending: VecDeque<ConnectRequest>,
}

impl OutboundConnections {
    pub(super) fn is_joining(&self) -> bool {
        let mut open = self.open.values();
        open.any(|(_, purpose)| matches!(purpose, ConnectionPurpose::PushPull { is_join: true }))
    }
}

impl Serf {
    /// Returns the next outbound connection that the driver should open, if any.
    pub fn poll_connect(&mut self) -> Option<ConnectRequest> {
        self.streams.pending.pop_front()
    }

    /// Handles the bytes received so far on an outbound connection, and returns what to do next.
    pub fn handle_response(
        &mut self,
        id: ConnectionId,
        received: &mut ReceiveBuffer,
        now: Instant,
    ) -> StreamAction {
        let response = match self.envelope().decode_stream(received, false) {
            Err(StreamDecodeError::Incomplete(len)) if self.streams.open.contains_key(&id) => {
                return StreamAction::Read(len);
            }
            Err(StreamDecodeError::Incomplete(_)) => return StreamAction::Close,
            Err(StreamDecodeError::Rejected(rejected)) => Err(JoinError::InvalidResponse(rejected)),
            Ok(response) => Ok(response),
        };
        self.handle_connection_result(id, response, now);
        StreamAction::Close
    }

    /// Reports that an outbound connection failed before a complete response arrived.
    pub fn handle_connection_error(
        &mut self,
        id: ConnectionId,
        error: TcpRequestError,
        now: Instant,
    ) {
        self.handle_connection_result(id, Err(JoinError::Connect(error)), now);
    }

    /// Handles the bytes received so far on an inbound connection, and returns what to do next.
    pub fn handle_request(&mut self, received: &mut ReceiveBuffer, now: Instant) -> StreamAction {
        let request = match self.envelope().decode_stream(received, true) {
            Ok(request) => request,
            Err(StreamDecodeError::Incomplete(len)) => return StreamAction::Read(len),
            Err(StreamDecodeError::Rejected(_)) => return StreamAction::Close,
        };
        let response = match StreamMessage::read(&request) {
            Ok(StreamMessage::PushPull(table)) => {
                let response = self.encode_push_pull(table.is_join, |_| true);
                self.merge_remote_state(table, false, now);
                response
            }
            Ok(StreamMessage::Ping { sequence, node }) if self.is_local_member(node) => {
                encode_memberlist_message(&Message::Ack { sequence })
            }
            Ok(StreamMessage::User(message)) => {
                self.handle_serf_message(message, now);
                return StreamAction::Close;
            }
            _ => return StreamAction::Close,
        };
        let nonce = self.nonces.next();
        StreamAction::Write(self.envelope().encode_stream(nonce, false, &response))
    }

    /// Queues an outbound connection, unless the connection limit has been reached.
    pub(super) fn queue_connection(
        &mut self,
        to: SocketAddr,
        request: &[u8],
        purpose: ConnectionPurpose,
    ) {
        if self.streams.open.len() >= MAX_CONNECTIONS {
            return;
        }
        let id = ConnectionId(self.streams.next_id);
        self.streams.next_id = self.streams.next_id.wrapping_add(1);
        self.streams.open.insert(id, (to, purpose));
        let nonce = self.nonces.next();
        let request = self.envelope().encode_stream(nonce, true, request);
        self.streams.pending.push_back(ConnectRequest { id, to, request });
    }

    pub(super) fn ping_over_tcp(&mut self, sequence: u32, target: &str) {
        let row = self.members.get(target).filter(|row| row.supports_version(MIN_TCP_PING_VERSION));
        let Some(to) = row.map(|row| row.address) else { return };
        let request = encode_memberlist_message(&Message::Ping(self.build_ping(sequence, target)));
        self.queue_connection(to, &request, ConnectionPurpose::Ping { sequence });
    }

    fn handle_connection_result(
        &mut self,
        id: ConnectionId,
        response: Result<Vec<u8>, JoinError>,
        now: Instant,
    ) {
        let Some((to, purpose)) = self.streams.open.remove(&id) else { return };
        let response = response.as_deref().map_err(Clone::clone);
        let response = response.and_then(|response| match StreamMessage::read(response) {
            Ok(StreamMessage::Error(reason)) => Err(JoinError::RejectedByPeer(reason.to_owned())),
            response => response.map_err(|_| JoinError::InvalidResponse(DecodeError::Invalid)),
        });
        match (purpose, response) {
            (ConnectionPurpose::JoinPrecheck, Ok(StreamMessage::PushPull(table))) => {
                match self.find_join_conflict(table) {
                    Some(reason) => self.report_join_failure(to, reason),
                    None if self.leave.is_some() => {}
                    None => self.start_push_pull(to, true),
                }
            }
            (ConnectionPurpose::PushPull { is_join }, Ok(StreamMessage::PushPull(table))) => {
                self.merge_remote_state(table, is_join, now);
                self.mark_verified(to, now);
                if is_join {
                    self.complete_join(to, now);
                }
            }
            (
                ConnectionPurpose::JoinPrecheck | ConnectionPurpose::PushPull { is_join: true },
                response,
            ) => {
                self.report_join_failure(
                    to,
                    response.err().unwrap_or(JoinError::InvalidResponse(DecodeError::Invalid)),
                );
            }
            (ConnectionPurpose::Ping { sequence }, Ok(StreamMessage::Ack)) => {
                self.handle_ack(sequence, now)
            }
            (
                ConnectionPurpose::Ping { sequence },
                Err(JoinError::Connect(TcpRequestError::Refused)),
            ) => {
                self.handle_crash_evidence(sequence, CrashEvidence::ConnectionRefused, now);
            }
            // The host did not refuse the connection, so there is no evidence of a crash. Let the
            // watchdog start over with a new ping.
            (ConnectionPurpose::Ping { sequence }, _) => {
                if let Some(watchdog) = &mut self.watchdog {
                    watchdog.cancel_ping(sequence);
                }
            }
            _ => {}
        }
    }
}
