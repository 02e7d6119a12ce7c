//! The wire format of TCP streams. Each connection carries one request and one response.

use super::encryption_key::NONCE_LEN;
use super::envelope::{
    DecodeError, ENCRYPTION_OVERHEAD, ENCRYPTION_VERSION, EnvelopeCodec, compressed_payload,
};
use super::lzw;
use super::memberlist::{ACK, COMPRESSED, Node, PING, Ping, USER};
use super::msgpack::{ReadError, Reader, Value, ValueSeq, Writer};

const PUSH_PULL: u8 = 6;
const ENCRYPTED: u8 = 10;
const ERROR: u8 = 13;
/// The length of an encrypted stream's header, which holds the message type and the payload length.
const STREAM_HEADER_LEN: usize = 5;
/// The maximum length of a request or response in bytes, both before and after decompression. Serf
/// needs about 250 bytes per member.
pub(crate) const MAX_STREAM_LEN: usize = 8 << 20;
/// The maximum length in bytes of a request or response that is not a push/pull message.
const MAX_SMALL_STREAM_LEN: usize = 4_096;

/// The reason why a request or response cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamDecodeError {
    /// The stream is incomplete, and must be at least this many bytes long in total.
    Incomplete(usize),
    Rejected(DecodeError),
}

/// The bytes received so far on a TCP connection, along with the parser's progress.
///
/// Append new data to `bytes` and pass the same buffer in again, so that parsing resumes where it
/// stopped.
#[derive(Clone, Debug, Default)]
pub struct ReceiveBuffer {
    /// All bytes received since the connection was opened.
    pub bytes: Vec<u8>,
    progress: IncrementalParser,
}

impl From<Vec<u8>> for ReceiveBuffer {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, progress: IncrementalParser::default() }
    }
}

impl From<DecodeError> for StreamDecodeError {
    fn from(rejected: DecodeError) -> Self {
        Self::Rejected(rejected)
    }
}

impl EnvelopeCodec<'_> {
    /// Encodes a request or response, encrypting it if there is a key. Only requests start with the
    /// label.
    pub(crate) fn encode_stream(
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
        let len = content.len().saturating_add(ENCRYPTION_OVERHEAD) as u32;
        let header = [&[ENCRYPTED], &len.to_be_bytes()[..]].concat();
        let (mut payload, associated) =
            (content.to_vec(), [&header, self.label.as_bytes()].concat());
        // Encryption only fails for plaintexts of 64 GiB or more.
        let tag = key.encrypt(nonce, &associated, &mut payload).unwrap_or_default();
        let mut writer = Writer(&mut stream);
        writer.raw(&header).byte(ENCRYPTION_VERSION).raw(&nonce).raw(&payload).raw(&tag);
        stream
    }

    /// Decrypts and decompresses a request or response, or reports that more bytes are needed.
    pub(crate) fn decode_stream(
        &self,
        received: &mut ReceiveBuffer,
        is_request: bool,
    ) -> Result<Vec<u8>, StreamDecodeError> {
        let ReceiveBuffer { bytes: received, progress } = received;
        let incomplete =
            |missing| StreamDecodeError::Incomplete(received.len().saturating_add(missing));
        let more = incomplete(1);
        let start = if is_request { self.check_label(received)?.ok_or(more)? } else { 0 };
        let stream = received.get(start..).unwrap_or_default();
        let is_encrypted = stream.first().ok_or(more)? == &ENCRYPTED;
        let content = match (is_encrypted, self.keys.is_empty()) {
            (true, true) => return Err(DecodeError::Encrypted.into()),
            (false, false) => return Err(DecodeError::NotEncrypted.into()),
            (true, false) => {
                let (header, payload) =
                    stream.split_first_chunk::<STREAM_HEADER_LEN>().ok_or(more)?;
                let len = header.last_chunk().map_or(0, |len| u32::from_be_bytes(*len)) as usize;
                if len > MAX_STREAM_LEN {
                    return Err(DecodeError::Invalid.into());
                }
                let missing = len.saturating_sub(payload.len());
                let mut payload = payload.get(..len).ok_or(incomplete(missing))?.to_vec();
                maybe_decompress(
                    self.decrypt(&mut payload, &[header, self.label.as_bytes()].concat())?,
                )
            }
            (false, true) => match progress.resume_parsing(stream) {
                Err(ReadError::Incomplete(missing)) => return Err(incomplete(missing)),
                read => read.and_then(|()| maybe_decompress(stream)),
            },
        };
        content.map_err(|_| DecodeError::Invalid.into())
    }
}

/// The state of the incremental parser for an unencrypted stream. Such a stream has no length
/// prefix, so its end can only be found by parsing its values.
#[derive(Clone, Copy, Debug, Default)]
struct IncrementalParser {
    /// The number of bytes parsed so far.
    len: usize,
    /// The number of msgpack values that remain to be parsed.
    values: usize,
    /// The number of raw bytes that follow the stream's msgpack values. This is `None` until the
    /// first value, which declares that length, has been parsed.
    tail_len: Option<usize>,
}

impl IncrementalParser {
    /// Resumes parsing where the previous call stopped. Returns `Ok` once the stream is complete.
    fn resume_parsing(&mut self, stream: &[u8]) -> Result<(), ReadError> {
        if self.len == 0 {
            (self.len, self.values) = (1, 1);
        }
        loop {
            let mut reader = Reader(stream.get(self.len..).unwrap_or_default());
            let skipped = reader.skip_values(&mut self.values);
            self.len = stream.len().saturating_sub(reader.0.len());
            let tail_len = self.tail_len.unwrap_or_default();
            let missing = match skipped {
                Err(ReadError::Incomplete(missing)) => missing.saturating_add(tail_len),
                skipped => skipped.map(|()| tail_len.saturating_sub(reader.0.len()))?,
            };
            if stream.len().saturating_add(missing) > max_stream_len(stream) {
                return Err(ReadError::Invalid);
            }
            match self.tail_len {
                _ if missing > 0 => return Err(ReadError::Incomplete(missing)),
                Some(_) => return Ok(()),
                None => {
                    let (values, tail_len) = StreamMessage::body_layout(stream)?;
                    (self.values, self.tail_len) = (values, Some(tail_len));
                }
            }
        }
    }
}

/// Returns the maximum length of a stream in bytes, based on the message type in its first byte.
fn max_stream_len(stream: &[u8]) -> usize {
    match stream.first() {
        Some(&(PUSH_PULL | COMPRESSED)) => MAX_STREAM_LEN,
        _ => MAX_SMALL_STREAM_LEN,
    }
}

/// Decompresses `content` if it is a compressed message, and copies it otherwise.
fn maybe_decompress(content: &[u8]) -> Result<Vec<u8>, ReadError> {
    let [COMPRESSED, map @ ..] = content else { return Ok(content.to_vec()) };
    // The large buffer is cheap, because the operating system only commits the pages that are
    // written.
    let mut output = vec![0; MAX_STREAM_LEN];
    let len =
        lzw::decompress(compressed_payload(map)?, &mut vec![0; lzw::TABLE_LEN], &mut output)?.len();
    output.truncate(len);
    Ok(output)
}

/// The state of a node in memberlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeState {
    Alive,
    Suspect,
    Dead,
    Left,
}

/// A request or response that is sent over a TCP connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StreamMessage<'a> {
    PushPull(PushPull<'a>),
    Ping {
        sequence: u32,
        node: &'a str,
    },
    Ack,
    /// A user message, which carries an encoded Serf message.
    User(&'a [u8]),
    /// The error message with which the peer rejected the request.
    Error(&'a str),
}

/// A push/pull message, which holds the sender's full member table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PushPull<'a> {
    pub is_join: bool,
    nodes: ValueSeq<'a>,
    /// The encoded Serf state that follows memberlist's node list.
    pub user_state: &'a [u8],
}

impl<'a> StreamMessage<'a> {
    /// Decodes a message from a complete, decrypted and decompressed stream.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, ReadError> {
        if bytes.len() > max_stream_len(bytes) {
            return Err(ReadError::Invalid);
        }
        let mut reader = Reader(bytes);
        let kind = reader.read_uint(1)? as u8;
        let fields = reader.read_value()?.as_map()?;
        Ok(match kind {
            PING => {
                let ping = Ping::read(fields)?;
                Self::Ping { sequence: ping.sequence, node: ping.node }
            }
            ACK => Self::Ack,
            PUSH_PULL => {
                let user_state_len = fields.get("UserStateLen").as_uint()?;
                let nodes_len = reader.0.len().checked_sub(user_state_len);
                let nodes = ValueSeq::new(reader.take(nodes_len.ok_or(ReadError::Invalid)?)?)?;
                let is_join = fields.get("Join") == Value::Bool(true);
                Self::PushPull(PushPull { is_join, nodes, user_state: reader.0 })
            }
            USER => Self::User(reader.take(fields.get("UserMsgLen").as_uint()?)?),
            ERROR => Self::Error(fields.get("Error").as_str()?),
            _ => return Err(ReadError::Invalid),
        })
    }

    /// Returns the size of the message body: the number of msgpack values after the header, and the
    /// number of raw bytes after those values.
    fn body_layout(bytes: &[u8]) -> Result<(usize, usize), ReadError> {
        let mut reader = Reader(bytes);
        let kind = reader.read_uint(1)? as u8;
        let fields = reader.read_value()?.as_map()?;
        Ok(match kind {
            PUSH_PULL => (fields.get("Nodes").as_uint()?, fields.get("UserStateLen").as_uint()?),
            USER => (0, fields.get("UserMsgLen").as_uint()?),
            _ => (0, 0),
        })
    }
}

impl<'a> PushPull<'a> {
    /// Returns the nodes and their states, skipping invalid entries.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (Node<'a>, NodeState)> {
        self.nodes.filter_map(|value| {
            let fields = value.as_map().ok()?;
            let state = match fields.get("State").as_uint::<u8>().ok()? {
                0 => NodeState::Alive,
                1 => NodeState::Suspect,
                2 => NodeState::Dead,
                3 => NodeState::Left,
                _ => return None,
            };
            Some((Node::read(fields, "Name").ok()?, state))
        })
    }
}

/// Writes a push/pull message, consisting of the node list and the encoded Serf state.
pub(crate) fn write_push_pull<'a>(
    writer: &mut Writer<'_>,
    is_join: bool,
    nodes: impl ExactSizeIterator<Item = (Node<'a>, NodeState)>,
    user_state: &[u8],
) {
    writer.byte(PUSH_PULL).map(3).string("Join").boolean(is_join);
    writer.string("Nodes").number(nodes.len() as u64);
    writer.string("UserStateLen").number(user_state.len() as u64);
    for (node, state) in nodes {
        node.write(writer.map(7), "Name");
        writer.string("State").number(state as u8);
    }
    writer.raw(user_state);
}
