//! The trace file format, and a reader for it.

use std::io::{self, ErrorKind, Read};
use std::string::{String, ToString};
use std::vec::Vec;

use serde::{Deserialize, Serialize};

use swim_protocol::Address;

use super::entry::Entry;

/// The magic bytes at the start of every trace.
const MAGIC: [u8; 8] = *b"swimtrac";
/// The version of the trace format.
const FORMAT_VERSION: u8 = 1;
/// Maximum length of an entry, in bytes. This is twice the maximum packet length.
const MAX_ENTRY_LEN: usize = 1 << 17;
/// Size of the length prefix in front of each entry, in bytes.
const LEN_PREFIX_SIZE: usize = 4;
/// The version of this crate.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The address type used in a trace. A trace must be read with an address type that has the same
/// encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AddressKind {
    /// [`SocketAddr`](core::net::SocketAddr), which the agent uses.
    Socket,
    /// [`SocketAddrV4`](core::net::SocketAddrV4), which the simulator uses.
    SocketV4,
    /// Any other address type.
    Other,
}

#[derive(Serialize, Deserialize)]
struct Header<'a> {
    format: u8,
    release: &'a str,
    addresses: AddressKind,
}

/// Returns the magic bytes and the header that every trace starts with.
pub fn encode_header(addresses: AddressKind) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    let header = Header { format: FORMAT_VERSION, release: RELEASE, addresses };
    let framed = encode_entry(&mut Vec::new(), &header).map(<[u8]>::to_vec);
    bytes.extend(framed.unwrap_or_default());
    bytes
}

/// Clears `buffer` and encodes `entry` into it with a length prefix. Returns `None` if the entry is
/// too long.
pub(super) fn encode_entry<'b>(
    buffer: &'b mut Vec<u8>,
    entry: &impl Serialize,
) -> Option<&'b [u8]> {
    buffer.clear();
    buffer.extend([0; LEN_PREFIX_SIZE]);
    *buffer = postcard::to_extend(entry, core::mem::take(buffer)).ok()?;
    let len = buffer.len().checked_sub(LEN_PREFIX_SIZE).filter(|len| *len <= MAX_ENTRY_LEN)?;
    *buffer.first_chunk_mut()? = (len as u32).to_le_bytes();
    Some(buffer)
}

/// Reads a trace one entry at a time.
#[derive(Debug)]
pub struct Reader<R> {
    source: R,
    buffer: Vec<u8>,
    address_kind: AddressKind,
    entries: u64,
    is_truncated: bool,
}

impl<R: Read> Reader<R> {
    /// Creates a reader and reads the trace header from `source`.
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`] if `source` cannot be read, is not a trace, or was written by
    /// another release.
    pub fn new(mut source: R) -> Result<Self, ReadError> {
        let mut magic = [0; MAGIC.len()];
        source.read_exact(&mut magic).map_err(ReadError::from_header_read_error)?;
        if magic != MAGIC {
            return Err(ReadError::NotATrace);
        }
        let mut reader = Self {
            source,
            buffer: Vec::new(),
            address_kind: AddressKind::Other,
            entries: 0,
            is_truncated: false,
        };
        if !reader.read_entry_bytes()? {
            return Err(ReadError::NotATrace);
        }
        reader.address_kind = parse_header(&reader.buffer)?;
        Ok(reader)
    }

    /// Returns the kind of addresses in the trace. Call [`next`](Self::next) with a matching
    /// address type.
    pub const fn address_kind(&self) -> AddressKind {
        self.address_kind
    }

    /// Returns the number of entries read so far.
    pub const fn entries_read(&self) -> u64 {
        self.entries
    }

    /// Returns `true` if the trace ends in a truncated entry, for example because the recording
    /// process crashed.
    pub const fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Returns the next entry, or `None` at the end of the trace or if the last entry is truncated.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Io`] if the source cannot be read, or [`ReadError::Malformed`] if the
    /// entry cannot be decoded.
    // `Reader` cannot implement `Iterator`, because each entry borrows from the reader.
    #[expect(clippy::should_implement_trait)]
    pub fn next<A: Address>(&mut self) -> Result<Option<Entry<'_, A>>, ReadError> {
        if self.is_truncated || !self.read_entry_bytes()? {
            return Ok(None);
        }
        self.entries = self.entries.saturating_add(1);
        let entry = postcard::from_bytes(&self.buffer);
        entry.map(Some).map_err(|_| ReadError::Malformed { entry: self.entries })
    }

    /// Reads the next length-prefixed entry into the buffer. Returns `false` at the end of the
    /// trace.
    fn read_entry_bytes(&mut self) -> Result<bool, ReadError> {
        let mut len = [0; LEN_PREFIX_SIZE];
        match read_until_full(&mut self.source, &mut len)? {
            0 => return Ok(false),
            LEN_PREFIX_SIZE => {}
            _ => return Ok(self.mark_truncated()),
        }
        let len = u32::from_le_bytes(len) as usize;
        if len > MAX_ENTRY_LEN {
            return Err(ReadError::Malformed { entry: self.entries.saturating_add(1) });
        }
        self.buffer.resize(len, 0);
        let read = read_until_full(&mut self.source, &mut self.buffer)?;
        Ok(read == len || self.mark_truncated())
    }

    fn mark_truncated(&mut self) -> bool {
        self.is_truncated = true;
        false
    }
}

/// Reads until `buffer` is full or the source reaches EOF. Returns the number of bytes read.
fn read_until_full(source: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut read = 0;
    while let Some(rest) = buffer.get_mut(read..).filter(|rest| !rest.is_empty()) {
        match source.read(rest) {
            Ok(0) => break,
            Ok(len) => read = read.saturating_add(len),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

fn parse_header(bytes: &[u8]) -> Result<AddressKind, ReadError> {
    match bytes.first() {
        Some(&FORMAT_VERSION) => {}
        Some(&other) => return Err(ReadError::UnsupportedFormat(other)),
        None => return Err(ReadError::NotATrace),
    }
    let header: Header<'_> = postcard::from_bytes(bytes).map_err(|_| ReadError::NotATrace)?;
    match header.release {
        RELEASE => Ok(header.addresses),
        other => Err(ReadError::ReleaseMismatch(other.to_string())),
    }
}

/// An error that occurred while reading a trace.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// Reading from the source failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The source is not a trace.
    #[error("not a trace")]
    NotATrace,
    /// The trace uses an unsupported format version.
    #[error(
        "the trace has format version {0}, but this release reads only version {FORMAT_VERSION}"
    )]
    UnsupportedFormat(u8),
    /// The trace was written by another release. Replay it with that release, because this release
    /// may make different decisions.
    #[error(
        "the trace was recorded by release {0}; replay it with that release, not with {RELEASE}"
    )]
    ReleaseMismatch(String),
    /// An entry cannot be decoded, so the trace is corrupt.
    #[error("entry {entry} of the trace is damaged")]
    Malformed {
        /// The number of the entry, counting from 1.
        entry: u64,
    },
}

impl ReadError {
    fn from_header_read_error(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::UnexpectedEof => Self::NotATrace,
            _ => Self::Io(error),
        }
    }
}
