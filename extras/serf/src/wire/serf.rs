//! The messages of Serf, which memberlist carries as bytes.

use std::net::SocketAddr;
use std::time::Duration;

use super::msgpack::{Items, ReadError, Reader, Value, Writer};

/// Maximum length of a message in bytes. Agents send none that is longer than a packet.
pub(crate) const MESSAGE_LEN_MAX: usize = 1_400;
/// Maximum number of filters of a query. Each can be a regular expression.
const FILTERS_MAX: usize = 16;

const LEAVE: u8 = 0;
const JOIN: u8 = 1;
pub(crate) const PUSH_PULL: u8 = 2;
const USER_EVENT: u8 = 3;
const QUERY: u8 = 4;
const RESPONSE: u8 = 5;
pub(crate) const RELAY: u8 = 9;

/// Flags of a query and its answers.
const ACK: u32 = 1;
const NO_BROADCAST: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Message<'a> {
    Intent(Intent<'a>),
    UserEvent(UserEvent<'a>),
    Query(Query<'a>),
    Response(Response<'a>),
    /// `message` is for another member. It lacks the type byte of memberlist.
    Relay {
        to: SocketAddr,
        message: &'a [u8],
    },
}

/// A member leaves, or stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Intent<'a> {
    pub time: u64,
    pub node: &'a str,
    pub is_leave: bool,
    /// Whether to forget the member.
    pub prune: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UserEvent<'a> {
    pub time: u64,
    pub name: &'a str,
    pub payload: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Query<'a> {
    pub time: u64,
    pub id: u32,
    pub name: &'a str,
    pub payload: &'a [u8],
    /// The member that asks, and where it expects the answers.
    pub source: &'a str,
    pub address: SocketAddr,
    /// Which members answer: those that fit all filters. [`Filter::read`] reads each.
    pub filters: Items<'a>,
    pub wants_ack: bool,
    /// Whether to pass it on.
    pub is_broadcast: bool,
    /// The members that pass on each answer, besides the direct way.
    pub relay_factor: u8,
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filter<'a> {
    /// The names of members.
    Nodes(Items<'a>),
    /// The value of a tag matches a regular expression.
    Tag { name: &'a str, expression: &'a str },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Response<'a> {
    /// Time and id of the query.
    pub time: u64,
    pub id: u32,
    pub from: &'a str,
    /// The answer; `None` for a confirmation that the query has arrived.
    pub payload: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// # Errors
    ///
    /// The bytes are no message, or not all of one, or exceed a limit.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, ReadError> {
        if bytes.len() > MESSAGE_LEN_MAX {
            return Err(ReadError::Invalid);
        }
        let (&kind, body) = bytes.split_first().ok_or(ReadError::Incomplete(1))?;
        let mut reader = Reader(body);
        let fields = reader.value()?.map()?;
        let time = || fields.get("LTime").number();
        Ok(match kind {
            LEAVE | JOIN => Self::Intent(Intent {
                time: time()?,
                node: fields.get("Node").name()?,
                is_leave: kind == LEAVE,
                prune: fields.get("Prune") == Value::Bool(true),
            }),
            USER_EVENT => Self::UserEvent(UserEvent {
                time: time()?,
                name: fields.get("Name").text()?,
                payload: fields.get("Payload").bytes()?,
            }),
            QUERY => Self::Query(Query::read(fields, time()?)?),
            RESPONSE => {
                let is_ack = fields.get("Flags").number::<u32>()? & ACK != 0;
                let payload = fields.get("Payload").bytes()?;
                Self::Response(Response {
                    time: time()?,
                    id: fields.get("ID").number()?,
                    from: fields.get("From").name()?,
                    payload: (!is_ack).then_some(payload),
                })
            }
            RELAY => {
                let to = fields.get("DestAddr").map()?.address("IP", "Port")?;
                Self::Relay { to: to.ok_or(ReadError::Invalid)?, message: reader.0 }
            }
            _ => return Err(ReadError::Invalid),
        })
    }

    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Intent(intent) => intent.write(writer),
            Self::UserEvent(event) => {
                writer.byte(USER_EVENT).map(4).text("CC").flag(false);
                writer.text("LTime").number(event.time).text("Name").text(event.name);
                writer.text("Payload").bytes(event.payload);
            }
            Self::Query(query) => query.write(writer),
            Self::Response(response) => response.write(writer),
            Self::Relay { to, message } => {
                writer.byte(RELAY).map(2).text("DestAddr").map(3);
                writer.address("IP", *to, "Port").text("Zone").text("");
                writer.text("DestName").text("").raw(message);
            }
        }
    }
}

impl Intent<'_> {
    fn write(&self, writer: &mut Writer<'_>) {
        let (kind, len) = if self.is_leave { (LEAVE, 3) } else { (JOIN, 2) };
        writer.byte(kind).map(len).text("LTime").number(self.time).text("Node").text(self.node);
        if self.is_leave {
            writer.text("Prune").flag(self.prune);
        }
    }
}

impl<'a> Query<'a> {
    fn read(fields: Items<'a>, time: u64) -> Result<Self, ReadError> {
        let flags: u32 = fields.get("Flags").number()?;
        let filters = fields.get("Filters").array()?;
        if filters.count() > FILTERS_MAX {
            return Err(ReadError::Invalid);
        }
        Ok(Self {
            time,
            id: fields.get("ID").number()?,
            name: fields.get("Name").text()?,
            payload: fields.get("Payload").bytes()?,
            source: fields.get("SourceNode").name()?,
            address: fields.address("Addr", "Port")?.ok_or(ReadError::Invalid)?,
            filters,
            wants_ack: flags & ACK != 0,
            is_broadcast: flags & NO_BROADCAST == 0,
            relay_factor: fields.get("RelayFactor").number()?,
            timeout: Duration::from_nanos(fields.get("Timeout").number()?),
        })
    }

    fn write(&self, writer: &mut Writer<'_>) {
        let flags = if self.wants_ack { ACK } else { 0 };
        let flags = if self.is_broadcast { flags } else { flags | NO_BROADCAST };
        writer.byte(QUERY).map(11).address("Addr", self.address, "Port");
        writer.text("Filters").array(self.filters.count()).raw(self.filters.as_bytes());
        writer.text("Flags").number(flags).text("ID").number(self.id);
        writer.text("LTime").number(self.time).text("Name").text(self.name);
        writer.text("Payload").bytes(self.payload).text("RelayFactor").number(self.relay_factor);
        writer.text("SourceNode").text(self.source);
        writer.text("Timeout").number(self.timeout.as_nanos() as u64);
    }
}

impl<'a> Filter<'a> {
    /// `None` if the filter is not known here. Then no member fits.
    pub(crate) fn read(filter: Value<'a>) -> Option<Self> {
        let (&kind, body) = filter.bytes().ok()?.split_first()?;
        match (kind, Reader(body).value().ok()?) {
            (0, Value::Array(names)) => Some(Self::Nodes(names)),
            (1, Value::Map(fields)) => Some(Self::Tag {
                name: fields.get("Tag").text().ok()?,
                expression: fields.get("Expr").text().ok()?,
            }),
            _ => None,
        }
    }
}

impl Response<'_> {
    fn write(&self, writer: &mut Writer<'_>) {
        let flags = if self.payload.is_none() { ACK } else { 0 };
        writer.byte(RESPONSE).map(5).text("Flags").number(flags).text("From").text(self.from);
        writer.text("ID").number(self.id).text("LTime").number(self.time).text("Payload");
        match self.payload {
            Some(payload) => writer.bytes(payload),
            None => writer.nil(),
        };
    }
}
