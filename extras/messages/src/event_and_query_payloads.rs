//! Typed message payloads: named events, queries with their member filters, and query responses.

use serde::{Deserialize, Serialize};
use swim_protocol::{DisplayName, Member, NodeId, Tags};

use crate::log_record::PayloadKind;

/// A message payload, decoded according to its [`PayloadKind`].
///
/// The `send` and `broadcast_event` of `swim-cluster` arrive as a [`NamedEvent`], and its requests
/// as a [`QueryRequest`]. Respond by passing an encoded [`QueryResponse`] to `Messages::send_to`,
/// as [`PayloadKind::Response`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Body<'a> {
    /// Opaque application data.
    Bytes(&'a [u8]),
    /// A named event.
    Event(NamedEvent<'a>),
    /// A query for the members that match its filter.
    Query(QueryRequest<'a>),
    /// One member's response to a query.
    Response(QueryResponse<'a>),
}

impl<'a> Body<'a> {
    /// Decodes a message. Returns `None` if the message is malformed or its kind is not an
    /// application payload known to this release.
    pub fn read(kind: PayloadKind, message: &'a [u8]) -> Option<Self> {
        match kind {
            PayloadKind::Message => Some(Self::Bytes(message)),
            PayloadKind::Event => NamedEvent::read(message).map(Self::Event),
            PayloadKind::Query => QueryRequest::read(message).map(Self::Query),
            PayloadKind::Response => QueryResponse::read(message).map(Self::Response),
            PayloadKind::Entries | PayloadKind::Start | PayloadKind::Unknown(_) => None,
        }
    }

    /// Returns `true` if the message should be delivered to the application on the member `local`.
    /// A query is delivered only if its filter matches that member. A response is never delivered
    /// as a message, because it is routed to the pending query instead.
    pub fn is_for<A>(&self, local: &Member<'_, A>) -> bool {
        match self {
            Self::Bytes(_) | Self::Event(_) => true,
            Self::Query(query) => query.filter.matches(local),
            Self::Response(_) => false,
        }
    }
}

/// A named event, which is the payload of a [`PayloadKind::Event`] message.
///
/// ```
/// use swim_messages::NamedEvent;
///
/// let mut buffer = [0; 64];
/// let deploy = NamedEvent { name: "deploy", payload: b"v2" };
/// let message = deploy.write(&mut buffer).unwrap();
/// assert_eq!(NamedEvent::read(message), Some(deploy));
/// ```
///
/// [`PayloadKind::Event`]: crate::PayloadKind::Event
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedEvent<'a> {
    /// The name of the event.
    pub name: &'a str,
    /// Opaque application data.
    pub payload: &'a [u8],
}

/// A query for a single member or for all members that match a filter. It is the payload of a
/// [`PayloadKind::Query`] message.
///
/// [`PayloadKind::Query`]: crate::PayloadKind::Query
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryRequest<'a> {
    /// The sequence number that identifies the query. Each response echoes it.
    pub seq: u32,
    /// Selects the members that should respond.
    #[serde(borrow)]
    pub filter: Filter<'a>,
    /// The name of the query, which tells responders what is being asked.
    pub name: &'a str,
    /// Opaque application data.
    pub payload: &'a [u8],
}

/// One member's response to a [`QueryRequest`]. It is the payload of a [`PayloadKind::Response`]
/// message.
///
/// [`PayloadKind::Response`]: crate::PayloadKind::Response
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryResponse<'a> {
    /// The sequence number of the query that this response belongs to.
    pub seq: u32,
    /// Opaque application data.
    pub payload: &'a [u8],
}

/// Implements `read` and `write` for payload types.
macro_rules! impl_payload_codec {
    ($($name:ident),*) => {$(
        impl<'a> $name<'a> {
            /// Decodes the payload of a message. Returns `None` if the bytes are malformed.
            pub fn read(message: &'a [u8]) -> Option<Self> {
                postcard::from_bytes(message).ok()
            }

            /// Encodes the payload into `buffer` and returns the encoded bytes, or `None` if they
            /// do not fit.
            pub fn write<'b>(&self, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
                postcard::to_slice(self, buffer).ok().map(|written| &*written)
            }
        }
    )*};
}

impl_payload_codec!(NamedEvent, QueryRequest, QueryResponse);

/// Selects the members that should respond to a query, by a comma-separated list of tags such as
/// `role=cache,zone=eu`. A member must have all of the tags. A tag given without a value matches
/// any member that has that tag. An empty filter matches all members.
///
/// The sender of a query also applies the filter to its member table, to determine which members
/// are expected to respond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Filter<'a>(pub &'a str);

impl Filter<'_> {
    /// Returns `true` if `member` has all tags of the filter. The special key `name` is parsed as a
    /// [`DisplayName`] and compared with the member's ID, so a member cannot match by merely
    /// claiming the name.
    pub fn matches<A>(&self, member: &Member<'_, A>) -> bool {
        self.matches_tags(member.id, member.tags())
    }

    /// Like [`matches`](Self::matches), for the member with this ID and these tags.
    pub fn matches_tags(&self, id: NodeId, tags: Option<Tags<'_>>) -> bool {
        self.0.split(',').map(str::trim).filter(|tag| !tag.is_empty()).all(|tag| {
            match tag.split_once('=') {
                Some(("name", name)) => id == DisplayName::parse_id(name),
                Some((key, value)) => tags.and_then(|tags| tags.get(key)) == Some(value),
                None => tags.and_then(|tags| tags.get(tag)).is_some(),
            }
        })
    }
}
