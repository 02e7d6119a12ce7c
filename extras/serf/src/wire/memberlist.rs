//! The messages of memberlist. Each is a type byte and a map of named fields.

use std::net::{IpAddr, SocketAddr};

use super::msgpack::{Items, ReadError, Reader, Value, Writer};

/// Maximum length of a member's name in bytes: that of a host name.
pub(crate) const NAME_LEN_MAX: usize = 255;
/// Maximum length of the encoded tags of a member, in bytes.
pub const META_LEN_MAX: usize = 512;
/// The versions of memberlist and Serf that are spoken here: for each the first, the last and the
/// present one.
pub(crate) const VERSIONS: [u8; 6] = [1, 5, 2, 2, 5, 5];
/// The versions of memberlist that have added pings over TCP, and nacks.
pub(crate) const TCP_PINGS: u8 = 3;
pub(crate) const NACKS: u8 = 4;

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

/// A message in a packet.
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
    /// A message of Serf.
    User(&'a [u8]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ping<'a> {
    pub sequence: u32,
    /// The name of the target. Others at its address do not answer.
    pub node: &'a str,
    /// The name and the address of the sender. Old releases do not tell them.
    pub source: Option<(&'a str, SocketAddr)>,
}

/// A member is suspected or declared dead by another one, or has left: then it accuses itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Accusation<'a> {
    pub node: &'a str,
    pub incarnation: u32,
    pub from: &'a str,
}

/// What a member says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Node<'a> {
    pub name: &'a str,
    pub address: SocketAddr,
    /// Whether its IPv4 address is written as an IPv6 address, as by an agent that listens on all
    /// addresses. The agents compare the bytes, so the form must stay as it is.
    pub is_mapped: bool,
    pub incarnation: u32,
    /// The encoded tags.
    pub meta: &'a [u8],
    pub versions: [u8; 6],
}

impl<'a> Message<'a> {
    /// # Errors
    ///
    /// The bytes are no message, or not all of one.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, ReadError> {
        let (&kind, body) = bytes.split_first().ok_or(ReadError::Incomplete(1))?;
        if kind == USER {
            return Ok(Self::User(body));
        }
        let fields = Reader(body).value()?.map()?;
        let sequence = || fields.get("SeqNo").number();
        Ok(match kind {
            PING => Self::Ping(Ping::read(fields)?),
            INDIRECT_PING => Self::IndirectPing {
                ping: Ping::read(fields)?,
                target: fields.address("Target", "Port")?.ok_or(ReadError::Invalid)?,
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
                writer.address("Target", target, "Port").text("Nack").flag(wants_nack);
            }
            Self::Ack { sequence } => {
                writer.byte(ACK).map(2).text("Payload").nil().text("SeqNo").number(sequence);
            }
            Self::Nack { sequence } => {
                writer.byte(NACK).map(1).text("SeqNo").number(sequence);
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
    pub(crate) fn read(fields: Items<'a>) -> Result<Self, ReadError> {
        let name = fields.get("SourceNode").name()?;
        Ok(Self {
            sequence: fields.get("SeqNo").number()?,
            node: fields.get("Node").name()?,
            source: fields.address("SourceAddr", "SourcePort")?.map(|address| (name, address)),
        })
    }

    /// The caller writes `more` fields after these.
    fn write(&self, writer: &mut Writer<'_>, more: usize) {
        let len = if self.source.is_some() { 5 } else { 2 };
        writer.map(more.saturating_add(len));
        writer.text("Node").text(self.node).text("SeqNo").number(self.sequence);
        if let Some((name, address)) = self.source {
            writer.address("SourceAddr", address, "SourcePort").text("SourceNode").text(name);
        }
    }
}

impl<'a> Accusation<'a> {
    fn read(fields: Items<'a>) -> Result<Self, ReadError> {
        Ok(Self {
            node: fields.get("Node").name()?,
            incarnation: fields.get("Incarnation").number()?,
            from: fields.get("From").name()?,
        })
    }

    fn write(&self, writer: &mut Writer<'_>) {
        writer.map(3).text("From").text(self.from);
        writer.text("Incarnation").number(self.incarnation).text("Node").text(self.node);
    }
}

impl<'a> Node<'a> {
    /// `name` is the key of its name, which differs.
    pub(crate) fn read(fields: Items<'a>, name: &str) -> Result<Self, ReadError> {
        let name = fields.get(name).name()?;
        let meta = fields.get("Meta").bytes()?;
        if name.is_empty() || meta.len() > META_LEN_MAX {
            return Err(ReadError::Invalid);
        }
        let versions = fields.get("Vsn").bytes()?;
        Ok(Self {
            name,
            address: fields.address("Addr", "Port")?.ok_or(ReadError::Invalid)?,
            is_mapped: fields.get("Addr").bytes()?.len() == 16,
            incarnation: fields.get("Incarnation").number()?,
            meta,
            versions: versions.try_into().map_err(|_| ReadError::Invalid)?,
        })
    }

    /// The caller has written the head of the map.
    pub(crate) fn write(&self, writer: &mut Writer<'_>, name: &str) {
        let address = match self.address.ip() {
            IpAddr::V4(ip) if self.is_mapped => (ip.to_ipv6_mapped(), self.address.port()).into(),
            _ => self.address,
        };
        writer.address("Addr", address, "Port");
        writer.text("Incarnation").number(self.incarnation).text("Meta").bytes(self.meta);
        writer.text(name).text(self.name).text("Vsn").bytes(&self.versions);
    }
}
