//! What is sent over a TCP connection: one request and one answer.

use super::envelope::{ENCRYPTION_LEN, ENCRYPTION_VERSION, Envelope, Rejected, compressed};
use super::key::NONCE_LEN;
use super::lzw;
use super::memberlist::{ACK, COMPRESSED, Node, PING, Ping, USER};
use super::msgpack::{Items, ReadError, Reader, Value, Writer};

const PUSH_PULL: u8 = 6;
const ENCRYPTED: u8 = 10;
const ERROR: u8 = 13;
/// The type and the length of an encrypted stream.
const STREAM_HEAD_LEN: usize = 5;
/// Maximum length of a request or an answer in bytes, also when it is decompressed. Serf needs
/// about 250 for each member.
pub(crate) const STREAM_LEN_MAX: usize = 8 << 20;
/// Maximum length of a request or an answer that is no table, in bytes.
const SHORT_LEN_MAX: usize = 4_096;

/// Why a request or an answer cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamError {
    /// There must be at least as many bytes.
    Incomplete(usize),
    Rejected(Rejected),
}

/// What has arrived on a connection, from its beginning.
///
/// Append to `bytes`, and hand it over again: what has been read already is not read anew.
#[derive(Clone, Debug, Default)]
pub struct Received {
    /// All bytes so far.
    pub bytes: Vec<u8>,
    progress: Progress,
}

impl From<Vec<u8>> for Received {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, progress: Progress::default() }
    }
}

impl From<Rejected> for StreamError {
    fn from(rejected: Rejected) -> Self {
        Self::Rejected(rejected)
    }
}

impl Envelope<'_> {
    /// Writes a request or an answer. Only requests begin with the label.
    pub(crate) fn write_stream(
        &self,
        nonce: [u8; NONCE_LEN],
        is_request: bool,
        content: &[u8],
    ) -> Vec<u8> {
        let mut stream = Vec::new();
        if is_request {
            self.write_label(&mut stream);
        }
        let Some(key) = self.keys.first() else {
            stream.extend(content);
            return stream;
        };
        let len = content.len().saturating_add(ENCRYPTION_LEN) as u32;
        let head = [&[ENCRYPTED], &len.to_be_bytes()[..]].concat();
        let (mut text, associated) = (content.to_vec(), [&head, self.label.as_bytes()].concat());
        // The cipher refuses only texts of 64 GiB.
        let tag = key.encrypt(nonce, &associated, &mut text).unwrap_or_default();
        let mut writer = Writer(&mut stream);
        writer.raw(&head).byte(ENCRYPTION_VERSION).raw(&nonce).raw(&text).raw(&tag);
        stream
    }

    /// The content of a request or an answer of which these bytes have arrived.
    pub(crate) fn open_stream(
        &self,
        received: &mut Received,
        is_request: bool,
    ) -> Result<Vec<u8>, StreamError> {
        let Received { bytes: received, progress } = received;
        let incomplete = |missing| StreamError::Incomplete(received.len().saturating_add(missing));
        let more = incomplete(1);
        let start = if is_request { self.label_end(received)?.ok_or(more)? } else { 0 };
        let stream = received.get(start..).unwrap_or_default();
        let is_encrypted = stream.first().ok_or(more)? == &ENCRYPTED;
        let content = match (is_encrypted, self.keys.is_empty()) {
            (true, true) => return Err(Rejected::Encrypted.into()),
            (false, false) => return Err(Rejected::NotEncrypted.into()),
            (true, false) => {
                let (head, text) = stream.split_first_chunk::<STREAM_HEAD_LEN>().ok_or(more)?;
                let len = head.last_chunk().map_or(0, |len| u32::from_be_bytes(*len)) as usize;
                if len > STREAM_LEN_MAX {
                    return Err(Rejected::Invalid.into());
                }
                let missing = len.saturating_sub(text.len());
                let mut text = text.get(..len).ok_or(incomplete(missing))?.to_vec();
                unpack(self.decrypt(&mut text, &[head, self.label.as_bytes()].concat())?)
            }
            (false, true) => match progress.read(stream) {
                Err(ReadError::Incomplete(missing)) => return Err(incomplete(missing)),
                read => read.and_then(|()| unpack(stream)),
            },
        };
        content.map_err(|_| Rejected::Invalid.into())
    }
}

/// How far a stream that is not encrypted has been read. Only its values tell where it ends.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Bytes that have been read.
    len: usize,
    /// Values that are still to come.
    values: usize,
    /// Bytes that follow the values; `None` until the first value is complete, which has their
    /// number.
    tail_len: Option<usize>,
}

impl Progress {
    /// Goes on where it ended the last time.
    fn read(&mut self, stream: &[u8]) -> Result<(), ReadError> {
        if self.len == 0 {
            (self.len, self.values) = (1, 1);
        }
        loop {
            let mut reader = Reader(stream.get(self.len..).unwrap_or_default());
            let skipped = reader.skip(&mut self.values);
            self.len = stream.len().saturating_sub(reader.0.len());
            let tail_len = self.tail_len.unwrap_or_default();
            let missing = match skipped {
                Err(ReadError::Incomplete(missing)) => missing.saturating_add(tail_len),
                skipped => skipped.map(|()| tail_len.saturating_sub(reader.0.len()))?,
            };
            if stream.len().saturating_add(missing) > len_max(stream) {
                return Err(ReadError::Invalid);
            }
            match self.tail_len {
                _ if missing > 0 => return Err(ReadError::Incomplete(missing)),
                Some(_) => return Ok(()),
                None => {
                    let (values, tail_len) = Stream::rest(stream)?;
                    (self.values, self.tail_len) = (values, Some(tail_len));
                }
            }
        }
    }
}

/// Maximum length of a stream that begins like this one, in bytes.
fn len_max(stream: &[u8]) -> usize {
    match stream.first() {
        Some(&(PUSH_PULL | COMPRESSED)) => STREAM_LEN_MAX,
        _ => SHORT_LEN_MAX,
    }
}

/// Decompresses the content.
fn unpack(content: &[u8]) -> Result<Vec<u8>, ReadError> {
    let [COMPRESSED, map @ ..] = content else { return Ok(content.to_vec()) };
    // The system provides memory only for what is written.
    let mut output = vec![0; STREAM_LEN_MAX];
    let len = lzw::decompress(compressed(map)?, &mut vec![0; lzw::TABLE_LEN], &mut output)?.len();
    output.truncate(len);
    Ok(output)
}

/// What memberlist knows of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Alive,
    Suspect,
    Dead,
    Left,
}

/// The request or the answer of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stream<'a> {
    PushPull(PushPull<'a>),
    Ping {
        sequence: u32,
        node: &'a str,
    },
    Ack,
    /// A message of Serf.
    User(&'a [u8]),
    /// Why the other member refuses the request.
    Error(&'a str),
}

/// The table of a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PushPull<'a> {
    pub is_join: bool,
    nodes: Items<'a>,
    /// What Serf adds.
    pub user_state: &'a [u8],
}

impl<'a> Stream<'a> {
    /// Reads a complete stream.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, ReadError> {
        if bytes.len() > len_max(bytes) {
            return Err(ReadError::Invalid);
        }
        let mut reader = Reader(bytes);
        let kind = reader.number(1)? as u8;
        let fields = reader.value()?.map()?;
        Ok(match kind {
            PING => {
                let ping = Ping::read(fields)?;
                Self::Ping { sequence: ping.sequence, node: ping.node }
            }
            ACK => Self::Ack,
            PUSH_PULL => {
                let user_state_len = fields.get("UserStateLen").number()?;
                let nodes_len = reader.0.len().checked_sub(user_state_len);
                let nodes = Items::new(reader.take(nodes_len.ok_or(ReadError::Invalid)?)?)?;
                let is_join = fields.get("Join") == Value::Bool(true);
                Self::PushPull(PushPull { is_join, nodes, user_state: reader.0 })
            }
            USER => Self::User(reader.take(fields.get("UserMsgLen").number()?)?),
            ERROR => Self::Error(fields.get("Error").text()?),
            _ => return Err(ReadError::Invalid),
        })
    }

    /// How many values follow the first one, and how many bytes follow them.
    fn rest(bytes: &[u8]) -> Result<(usize, usize), ReadError> {
        let mut reader = Reader(bytes);
        let kind = reader.number(1)? as u8;
        let fields = reader.value()?.map()?;
        Ok(match kind {
            PUSH_PULL => (fields.get("Nodes").number()?, fields.get("UserStateLen").number()?),
            USER => (0, fields.get("UserMsgLen").number()?),
            _ => (0, 0),
        })
    }
}

impl<'a> PushPull<'a> {
    /// The members and their states. Those that are invalid are left out.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (Node<'a>, State)> {
        self.nodes.filter_map(|value| {
            let fields = value.map().ok()?;
            let state = match fields.get("State").number::<u8>().ok()? {
                0 => State::Alive,
                1 => State::Suspect,
                2 => State::Dead,
                3 => State::Left,
                _ => return None,
            };
            Some((Node::read(fields, "Name").ok()?, state))
        })
    }
}

/// Writes the table of a member: its nodes, and what Serf adds.
pub(crate) fn write_push_pull<'a>(
    writer: &mut Writer<'_>,
    is_join: bool,
    nodes: impl ExactSizeIterator<Item = (Node<'a>, State)>,
    user_state: &[u8],
) {
    writer.byte(PUSH_PULL).map(3).text("Join").flag(is_join);
    writer.text("Nodes").number(nodes.len() as u64);
    writer.text("UserStateLen").number(user_state.len() as u64);
    for (node, state) in nodes {
        node.write(writer.map(7), "Name");
        writer.text("State").number(state as u8);
    }
    writer.raw(user_state);
}
