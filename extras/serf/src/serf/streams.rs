//! TCP connections as values: what to send, and what has arrived.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use swim_protocol::Instant;

use super::event::{ConnectError, JoinError};
use super::watchdog::Sign;
use super::{Serf, encode};
use crate::wire::envelope::Rejected;
use crate::wire::memberlist::{Message, TCP_PINGS};
use crate::wire::stream::{Received, Stream, StreamError};

/// Maximum number of connections that this member has open. Beyond it, none is opened.
const CONNECTIONS_MAX: usize = 64;

/// Names a connection that [`Serf::poll_connect`] has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(u64);

/// A connection to open.
///
/// Write the request. Then read, and call [`Serf::handle_response`] with all that has arrived.
/// If there is no answer within ten seconds, call [`Serf::handle_connect_error`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect {
    /// Names the connection.
    pub id: ConnectionId,
    /// The other member.
    pub to: SocketAddr,
    /// The bytes to write.
    pub request: Vec<u8>,
}

/// What to do with a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamAction {
    /// Read until there are as many bytes in all, from the beginning on. There can be more to come.
    Read(usize),
    /// Write these bytes, then close the connection.
    Write(Vec<u8>),
    /// Close the connection.
    Close,
}

/// Why a connection is open.
#[derive(Clone, Debug)]
pub(super) enum Purpose {
    /// Before it joins, this member finds out whether the agents would ignore it, and whether its
    /// name is free. Otherwise they would vote on the name, and one that gets no votes would end.
    Look,
    PushPull {
        is_join: bool,
    },
    /// A member does not answer over UDP. Packets may be lost, or its process may have ended.
    Ping {
        sequence: u32,
    },
}

#[derive(Debug, Default)]
pub(super) struct Streams {
    next_id: u64,
    open: BTreeMap<ConnectionId, (SocketAddr, Purpose)>,
    waiting: VecDeque<Connect>,
}

impl Streams {
    pub(super) fn is_joining(&self) -> bool {
        let mut open = self.open.values();
        open.any(|(_, purpose)| matches!(purpose, Purpose::PushPull { is_join: true }))
    }
}

impl Serf {
    /// The next connection to open.
    pub fn poll_connect(&mut self) -> Option<Connect> {
        self.streams.waiting.pop_front()
    }

    /// Reads all that has arrived on a connection that this member has asked for.
    pub fn handle_response(
        &mut self,
        id: ConnectionId,
        received: &mut Received,
        now: Instant,
    ) -> StreamAction {
        let answer = match self.envelope().open_stream(received, false) {
            Err(StreamError::Incomplete(len)) if self.streams.open.contains_key(&id) => {
                return StreamAction::Read(len);
            }
            Err(StreamError::Incomplete(_)) => return StreamAction::Close,
            Err(StreamError::Rejected(rejected)) => Err(JoinError::Answer(rejected)),
            Ok(answer) => Ok(answer),
        };
        self.finish(id, answer, now);
        StreamAction::Close
    }

    /// There was no answer, or only a part of one.
    pub fn handle_connect_error(&mut self, id: ConnectionId, error: ConnectError, now: Instant) {
        self.finish(id, Err(JoinError::Connect(error)), now);
    }

    /// Reads all that has arrived on a connection that another member has opened.
    pub fn handle_request(&mut self, received: &mut Received, now: Instant) -> StreamAction {
        let request = match self.envelope().open_stream(received, true) {
            Ok(request) => request,
            Err(StreamError::Incomplete(len)) => return StreamAction::Read(len),
            Err(StreamError::Rejected(_)) => return StreamAction::Close,
        };
        let answer = match Stream::read(&request) {
            Ok(Stream::PushPull(table)) => {
                let answer = self.table(table.is_join, |_| true);
                self.merge(table, false, now);
                answer
            }
            Ok(Stream::Ping { sequence, node }) if self.is_local(node) => {
                encode(&Message::Ack { sequence })
            }
            Ok(Stream::User(message)) => {
                self.handle_serf(message, now);
                return StreamAction::Close;
            }
            _ => return StreamAction::Close,
        };
        let nonce = self.nonces.next();
        StreamAction::Write(self.envelope().write_stream(nonce, false, &answer))
    }

    /// Opens a connection, if there are not too many.
    pub(super) fn connect(&mut self, to: SocketAddr, request: &[u8], purpose: Purpose) {
        if self.streams.open.len() >= CONNECTIONS_MAX {
            return;
        }
        let id = ConnectionId(self.streams.next_id);
        self.streams.next_id = self.streams.next_id.wrapping_add(1);
        self.streams.open.insert(id, (to, purpose));
        let nonce = self.nonces.next();
        let request = self.envelope().write_stream(nonce, true, request);
        self.streams.waiting.push_back(Connect { id, to, request });
    }

    pub(super) fn ping_over_tcp(&mut self, sequence: u32, target: &str) {
        let row = self.members.get(target).filter(|row| row.speaks(TCP_PINGS));
        let Some(to) = row.map(|row| row.address) else { return };
        let request = encode(&Message::Ping(self.ping(sequence, target)));
        self.connect(to, &request, Purpose::Ping { sequence });
    }

    fn finish(&mut self, id: ConnectionId, answer: Result<Vec<u8>, JoinError>, now: Instant) {
        let Some((to, purpose)) = self.streams.open.remove(&id) else { return };
        let answer = answer.as_deref().map_err(Clone::clone);
        let answer = answer.and_then(|answer| match Stream::read(answer) {
            Ok(Stream::Error(reason)) => Err(JoinError::Refused(reason.to_owned())),
            answer => answer.map_err(|_| JoinError::Answer(Rejected::Invalid)),
        });
        match (purpose, answer) {
            (Purpose::Look, Ok(Stream::PushPull(table))) => match self.find_obstacle(table) {
                Some(reason) => self.join_failed(to, reason),
                None if self.leave.is_some() => {}
                None => self.push_pull(to, true),
            },
            (Purpose::PushPull { is_join }, Ok(Stream::PushPull(table))) => {
                self.merge(table, is_join, now);
                self.prove(to, now);
                if is_join {
                    self.joined(to, now);
                }
            }
            (Purpose::Look | Purpose::PushPull { is_join: true }, answer) => {
                self.join_failed(to, answer.err().unwrap_or(JoinError::Answer(Rejected::Invalid)));
            }
            (Purpose::Ping { sequence }, Ok(Stream::Ack)) => self.handle_ack(sequence, now),
            (Purpose::Ping { sequence }, Err(JoinError::Connect(ConnectError::Refused))) => {
                self.handle_sign(sequence, Sign::Refusal, now);
            }
            // The machine has not refused the connection, so the watchdog pings the member again.
            (Purpose::Ping { sequence }, _) => {
                if let Some(watchdog) = &mut self.watchdog {
                    watchdog.forget(sequence);
                }
            }
            _ => {}
        }
    }
}
