//! The wire format of Serf messages, which memberlist carries as opaque user messages.

use std::net::SocketAddr;
use std::time::Duration;

use super::msgpack::{ReadError, Reader, Value, ValueSeq, Writer};

/// The maximum length of a Serf message in bytes. Agents never send a message that is longer than a
/// packet.
pub(crate) const MAX_MESSAGE_LEN: usize = 1_400;
/// The maximum number of filters in a query. The limit is needed because each filter can be a
/// regular expression.
const MAX_FILTERS: usize = 16;

const LEAVE: u8 = 0;
const JOIN: u8 = 1;
pub(crate) const PUSH_PULL: u8 = 2;
const USER_EVENT: u8 = 3;
const QUERY: u8 = 4;
const RESPONSE: u8 = 5;
pub(crate) const RELAY: u8 = 9;

/// The flag bits of queries and responses.
const ACK_FLAG: u32 = 1;
const NO_BROADCAST_FLAG: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Message<'a> {
    Intent(Intent<'a>),
    UserEvent(UserEvent<'a>),
    Query(Query<'a>),
    Response(Response<'a>),
    /// A request to forward `message` to another member. `message` does not include the memberlist
    /// type byte.
    Relay {
        to: SocketAddr,
        message: &'a [u8],
    },
}

/// A join or leave intent, which announces that a member is staying in or leaving the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Intent<'a> {
    pub time: u64,
    pub node: &'a str,
    pub is_leave: bool,
    /// Whether to remove the member from the table entirely.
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
    /// The name of the member that sent the query. Responses go to `address`.
    pub source: &'a str,
    pub address: SocketAddr,
    /// The encoded filters, all of which a member must match in order to respond. Decode each with
    /// [`Filter::read`].
    pub filters: ValueSeq<'a>,
    pub wants_ack: bool,
    /// Whether receivers should gossip the query to other members.
    pub is_broadcast: bool,
    /// The number of members through which each response is relayed, in addition to being sent
    /// directly.
    pub relay_factor: u8,
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filter<'a> {
    /// Matches the members with these names.
    Nodes(ValueSeq<'a>),
    /// Matches the members whose value for a tag matches a regular expression.
    Tag { name: &'a str, expression: &'a str },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Response<'a> {
    /// The Lamport time of the query, which identifies the query together with `id`.
    pub time: u64,
    pub id: u32,
    pub from: &'a str,
    /// The response payload, or `None` if the message only acks the query.
    pub payload: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// # Errors
    ///
    /// Returns a [`ReadError`] if the bytes are not a valid, complete message or exceed a limit.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, ReadError> {
        if bytes.len() > MAX_MESSAGE_LEN {
            return Err(ReadError::Invalid);
        }
        let (&kind, body) = bytes.split_first().ok_or(ReadError::Incomplete(1))?;
        let mut reader = Reader(body);
        let fields = reader.read_value()?.as_map()?;
        let time = || fields.get("LTime").as_uint();
        Ok(match kind {
            LEAVE | JOIN => Self::Intent(Intent {
                time: time()?,
                node: fields.get("Node").as_member_name()?,
                is_leave: kind == LEAVE,
                prune: fields.get("Prune") == Value::Bool(true),
            }),
            USER_EVENT => Self::UserEvent(UserEvent {
                time: time()?,
                name: fields.get("Name").as_str()?,
                payload: fields.get("Payload").as_bytes()?,
            }),
            QUERY => Self::Query(Query::read(fields, time()?)?),
            RESPONSE => {
                let is_ack = fields.get("Flags").as_uint::<u32>()? & ACK_FLAG != 0;
                let payload = fields.get("Payload").as_bytes()?;
                Self::Response(Response {
                    time: time()?,
                    id: fields.get("ID").as_uint()?,
                    from: fields.get("From").as_member_name()?,
                    payload: (!is_ack).then_some(payload),
                })
            }
            RELAY => {
                let to = fields.get("DestAddr").as_map()?.get_address("IP", "Port")?;
                Self::Relay { to: to.ok_or(ReadError::Invalid)?, message: reader.0 }
            }
            _ => return Err(ReadError::Invalid),
        })
    }

    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Intent(intent) => intent.write(writer),
            Self::UserEvent(event) => {
                writer.byte(USER_EVENT).map(4).string("CC").boolean(false);
                writer.string("LTime").number(event.time).string("Name").string(event.name);
                writer.string("Payload").bytes(event.payload);
            }
            Self::Query(query) => query.write(writer),
            Self::Response(response) => response.write(writer),
            Self::Relay { to, message } => {
                writer.byte(RELAY).map(2).string("DestAddr").map(3);
                writer.address_entries("IP", *to, "Port").string("Zone").string("");
                writer.string("DestName").string("").raw(message);
            }
        }
    }
}

impl Intent<'_> {
    fn write(&self, writer: &mut Writer<'_>) {
        let (kind, len) = if self.is_leave { (LEAVE, 3) } else { (JOIN, 2) };
        writer
            .byte(kind)
            .map(len)
            .string("LTime")
            .number(self.time)
            .string("Node")
            .string(self.node);
        if self.is_leave {
            writer.string("Prune").boolean(self.prune);
        }
    }
}

impl<'a> Query<'a> {
    fn read(fields: ValueSeq<'a>, time: u64) -> Result<Self, ReadError> {
        let flags: u32 = fields.get("Flags").as_uint()?;
        let filters = fields.get("Filters").as_array()?;
        if filters.count() > MAX_FILTERS {
            return Err(ReadError::Invalid);
        }
        Ok(Self {
            time,
            id: fields.get("ID").as_uint()?,
            name: fields.get("Name").as_str()?,
            payload: fields.get("Payload").as_bytes()?,
            source: fields.get("SourceNode").as_member_name()?,
            address: fields.get_address("Addr", "Port")?.ok_or(ReadError::Invalid)?,
            filters,
            wants_ack: flags & ACK_FLAG != 0,
            is_broadcast: flags & NO_BROADCAST_FLAG == 0,
            relay_factor: fields.get("RelayFactor").as_uint()?,
            timeout: Duration::from_nanos(fields.get("Timeout").as_uint()?),
        })
    }

    fn write(&self, writer: &mut Writer<'_>) {
        let flags = if self.wants_ack { ACK_FLAG } else { 0 };
        let flags = if self.is_broadcast { flags } else { flags | NO_BROADCAST_FLAG };
        writer.byte(QUERY).map(11).address_entries("Addr", self.address, "Port");
        writer.string("Filters").array(self.filters.count()).raw(self.filters.as_bytes());
        writer.string("Flags").number(flags).string("ID").number(self.id);
        writer.string("LTime").number(self.time).string("Name").string(self.name);
        writer
            .string("Payload")
            .bytes(self.payload)
            .string("RelayFactor")
            .number(self.relay_factor);
        writer.string("SourceNode").string(self.source);
        writer.string("Timeout").number(self.timeout.as_nanos() as u64);
    }
}

impl<'a> Filter<'a> {
    /// Decodes a filter. Returns `None` for an invalid or unknown filter, which matches no member.
    pub(crate) fn read(filter: Value<'a>) -> Option<Self> {
        let (&kind, body) = filter.as_bytes().ok()?.split_first()?;
        match (kind, Reader(body).read_value().ok()?) {
            (0, Value::Array(names)) => Some(Self::Nodes(names)),
            (1, Value::Map(fields)) => Some(Self::Tag {
                name: fields.get("Tag").as_str().ok()?,
                expression: fields.get("Expr").as_str().ok()?,
            }),
            _ => None,
        }
    }
}

impl Response<'_> {
    fn write(&self, writer: &mut Writer<'_>) {
        let flags = if self.payload.is_none() { ACK_FLAG } else { 0 };
        writer.byte(RESPONSE).map(5).string("Flags").number(flags).string("From").string(self.from);
        writer.string("ID").number(self.id).string("LTime").number(self.time).string("Payload");
        match self.payload {
            Some(payload) => writer.bytes(payload),
            None => writer.nil(),
        };
    }
}
