//! The wire format of memberlist messages. Each message is a type byte followed by a msgpack map of
//! named fields.

use std::net::{IpAddr, SocketAddr};

use super::msgpack::{ReadError, Reader, Value, ValueSeq, Writer};

/// The maximum length of a member name in bytes, which is the same as for a host name.
pub(crate) const MAX_NAME_LEN: usize = 255;
/// The maximum length of a member's encoded tags in bytes.
pub const MAX_META_LEN: usize = 512;
/// The minimum, maximum and current protocol versions that this crate advertises, first for
/// memberlist and then for Serf.
pub(crate) const PROTOCOL_VERSIONS: [u8; 6] = [1, 5, 2, 2, 5, 5];
/// The memberlist protocol versions that introduced TCP pings and nacks.
pub(crate) const MIN_TCP_PING_VERSION: u8 = 3;
pub(crate) const MIN_NACK_VERSION: u8 = 4;

pub(crate) const PING: u8 = 0;
const INDIRECT_PING: u8 = 1;
pub(crate) const ACK: u8 = 2;
const SUSPECT: u8 = 3;
const ALIVE: u8 = 4;
const DEAD: u8 = 5;
pub(crate) const COMPOUND: u8 = 7;
pub(crate) const USER: u8 = 8;
pub(crate) const COMPRESSED: u8 = 9;
const NACK: u8 = 11;

/// A memberlist message that is sent in a UDP packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Message<'a> {
    Ping(Ping<'a>),
    IndirectPing {
        ping: Ping<'a>,
        target: SocketAddr,
        wants_nack: bool,
    },
    Ack {
        sequence: u32,
    },
    Nack {
        sequence: u32,
    },
    Suspect(Accusation<'a>),
    Alive(Node<'a>),
    Dead(Accusation<'a>),
    /// A user message, which carries an encoded Serf message.
    User(&'a [u8]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ping<'a> {
    pub sequence: u32,
    /// The name of the target. A member with a different name at the same address does not ack.
    pub node: &'a str,
    /// The name and address of the sender. Old memberlist releases omit them.
    pub source: Option<(&'a str, SocketAddr)>,
}

/// The body of a suspect or dead message, in which `from` accuses `node`. A member that leaves
/// sends a dead message about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Accusation<'a> {
    pub node: &'a str,
    pub incarnation: u32,
    pub from: &'a str,
}

/// The information that a member advertises about itself in alive and push/pull messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Node<'a> {
    pub name: &'a str,
    pub address: SocketAddr,
    /// Whether the address is encoded as an IPv4-mapped IPv6 address, as it is by an agent that
    /// binds to the wildcard address. Agents compare addresses byte by byte, so the encoding must
    /// be preserved.
    pub is_ipv4_mapped: bool,
    pub incarnation: u32,
    /// The encoded tags.
    pub meta: &'a [u8],
    pub versions: [u8; 6],
}

impl<'a> Message<'a> {
    /// # Errors
    ///
    /// Returns a [`ReadError`] if the bytes are not a valid, complete message.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, ReadError> {
        let (&kind, body) = bytes.split_first().ok_or(ReadError::Incomplete(1))?;
        if kind == USER {
            return Ok(Self::User(body));
        }
        let fields = Reader(body).read_value()?.as_map()?;
        let sequence = || fields.get("SeqNo").as_uint();
        Ok(match kind {
            PING => Self::Ping(Ping::read(fields)?),
            INDIRECT_PING => Self::IndirectPing {
                ping: Ping::read(fields)?,
                target: fields.get_address("Target", "Port")?.ok_or(ReadError::Invalid)?,
                wants_nack: fields.get("Nack") == Value::Bool(true),
            },
            ACK => Self::Ack { sequence: sequence()? },
            NACK => Self::Nack { sequence: sequence()? },
            SUSPECT => Self::Suspect(Accusation::read(fields)?),
            ALIVE => Self::Alive(Node::read(fields, "Node")?),
            DEAD => Self::Dead(Accusation::read(fields)?),
            _ => return Err(ReadError::Invalid),
        })
    }

    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        match *self {
            Self::Ping(ping) => ping.write(writer.byte(PING), 0),
            Self::IndirectPing { ping, target, wants_nack } => {
                ping.write(writer.byte(INDIRECT_PING), 3);
                writer.address_entries("Target", target, "Port").string("Nack").boolean(wants_nack);
            }
            Self::Ack { sequence } => {
                writer.byte(ACK).map(2).string("Payload").nil().string("SeqNo").number(sequence);
            }
            Self::Nack { sequence } => {
                writer.byte(NACK).map(1).string("SeqNo").number(sequence);
            }
            Self::Suspect(accusation) => accusation.write(writer.byte(SUSPECT)),
            Self::Alive(node) => node.write(writer.byte(ALIVE).map(6), "Node"),
            Self::Dead(accusation) => accusation.write(writer.byte(DEAD)),
            Self::User(message) => {
                writer.byte(USER).raw(message);
            }
        }
    }
}

impl<'a> Ping<'a> {
    pub(crate) fn read(fields: ValueSeq<'a>) -> Result<Self, ReadError> {
        let name = fields.get("SourceNode").as_member_name()?;
        Ok(Self {
            sequence: fields.get("SeqNo").as_uint()?,
            node: fields.get("Node").as_member_name()?,
            source: fields.get_address("SourceAddr", "SourcePort")?.map(|address| (name, address)),
        })
    }

    /// Writes the ping's fields as a map. The caller must then write `extra_fields` more fields,
    /// which are included in the map's declared length.
    fn write(&self, writer: &mut Writer<'_>, extra_fields: usize) {
        let len = if self.source.is_some() { 5 } else { 2 };
        writer.map(extra_fields.saturating_add(len));
        writer.string("Node").string(self.node).string("SeqNo").number(self.sequence);
        if let Some((name, address)) = self.source {
            writer
                .address_entries("SourceAddr", address, "SourcePort")
                .string("SourceNode")
                .string(name);
        }
    }
}

impl<'a> Accusation<'a> {
    fn read(fields: ValueSeq<'a>) -> Result<Self, ReadError> {
        Ok(Self {
            node: fields.get("Node").as_member_name()?,
            incarnation: fields.get("Incarnation").as_uint()?,
            from: fields.get("From").as_member_name()?,
        })
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.map(3).string("From").string(self.from);
        writer.string("Incarnation").number(self.incarnation).string("Node").string(self.node);
    }
}

impl<'a> Node<'a> {
    /// Decodes a node. `name` is the map key of the node's name, which differs between alive and
    /// push/pull messages.
    pub(crate) fn read(fields: ValueSeq<'a>, name: &str) -> Result<Self, ReadError> {
        let name = fields.get(name).as_member_name()?;
        let meta = fields.get("Meta").as_bytes()?;
        if name.is_empty() || meta.len() > MAX_META_LEN {
            return Err(ReadError::Invalid);
        }
        let versions = fields.get("Vsn").as_bytes()?;
        Ok(Self {
            name,
            address: fields.get_address("Addr", "Port")?.ok_or(ReadError::Invalid)?,
            is_ipv4_mapped: fields.get("Addr").as_bytes()?.len() == 16,
            incarnation: fields.get("Incarnation").as_uint()?,
            meta,
            versions: versions.try_into().map_err(|_| ReadError::Invalid)?,
        })
    }

    /// Writes the node's fields. The caller must already have written the map header.
    pub(crate) fn write(&self, writer: &mut Writer<'_>, name: &str) {
        let address = match self.address.ip() {
            IpAddr::V4(ip) if self.is_ipv4_mapped => {
                (ip.to_ipv6_mapped(), self.address.port()).into()
            }
            _ => self.address,
        };
        writer.address_entries("Addr", address, "Port");
        writer.string("Incarnation").number(self.incarnation).string("Meta").bytes(self.meta);
        writer.string(name).string(self.name).string("Vsn").bytes(&self.versions);
    }
}
