//! A msgpack reader and writer for memberlist and Serf. Reading does not allocate, because values
//! borrow from the input.
//!
//! Serf releases encode integers differently, so the reader accepts every integer format. The
//! writer encodes strings and bytes in msgpack's legacy raw format, because all Serf releases can
//! read it. Current msgpack libraries no longer write that format.

use std::net::{IpAddr, SocketAddr};

use super::memberlist::MAX_NAME_LEN;

/// The maximum number of values nested in a single value. The limit bounds parsing time, because a
/// value can be as short as one byte. The push/pull state of 10 000 members has 200 000 values.
const MAX_VALUES: usize = 1 << 20;

/// The error returned when bytes cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The input is truncated, and at least this many more bytes are needed.
    Incomplete(usize),
    /// The input is not a valid memberlist or Serf message, or exceeds a limit.
    Invalid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    Nil,
    Bool(bool),
    Number(u64),
    /// A string or a byte array.
    Bytes(&'a [u8]),
    Array(ValueSeq<'a>),
    /// A map, as alternating keys and values.
    Map(ValueSeq<'a>),
    /// A negative integer or a float. None of the fields that this crate reads has such a value.
    Other,
}

/// A sequence of complete encoded values, which are decoded during iteration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ValueSeq<'a>(&'a [u8]);

/// A cursor over the bytes that have not been read yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub &'a [u8]);

/// The header of a value: either a complete scalar, or the number of values in an array or map.
enum ValueHeader<'a> {
    Value(Value<'a>),
    Array(usize),
    Map(usize),
}

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], ReadError> {
        let missing = len.saturating_sub(self.0.len());
        let (taken, rest) = self.0.split_at_checked(len).ok_or(ReadError::Incomplete(missing))?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads a big-endian unsigned integer of `len` bytes, where `len` is at most 8.
    pub(crate) fn read_uint(&mut self, len: usize) -> Result<u64, ReadError> {
        Ok(self.take(len)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    pub(crate) fn read_value(&mut self) -> Result<Value<'a>, ReadError> {
        let header = self.read_header()?;
        let content = self.0;
        let (ValueHeader::Array(mut count) | ValueHeader::Map(mut count)) = header else {
            let ValueHeader::Value(value) = header else { return Err(ReadError::Invalid) };
            return Ok(value);
        };
        self.skip_values(&mut count)?;
        let len = content.len().saturating_sub(self.0.len());
        let items = ValueSeq(content.get(..len).unwrap_or_default());
        Ok(if matches!(header, ValueHeader::Map(_)) {
            Value::Map(items)
        } else {
            Value::Array(items)
        })
    }

    /// Skips `remaining` values, including their nested values. If the input is incomplete,
    /// `remaining` is left at the number of values that still have to be skipped, so that the call
    /// can be resumed.
    pub(crate) fn skip_values(&mut self, remaining: &mut usize) -> Result<(), ReadError> {
        let mut skipped = 0usize;
        while *remaining > 0 {
            skipped = skipped.saturating_add(1);
            if skipped > MAX_VALUES {
                return Err(ReadError::Invalid);
            }
            // Every value takes at least one byte, so a forged count is detected immediately.
            if *remaining > self.0.len() {
                return Err(ReadError::Incomplete(remaining.saturating_sub(self.0.len())));
            }
            let mut after = *self;
            let inner = match after.read_header()? {
                ValueHeader::Array(count) | ValueHeader::Map(count) => count,
                ValueHeader::Value(_) => 0,
            };
            (*self, *remaining) = (after, remaining.saturating_sub(1).saturating_add(inner));
        }
        Ok(())
    }

    fn read_header(&mut self) -> Result<ValueHeader<'a>, ReadError> {
        let format = self.read_uint(1)? as u8;
        let low = |mask: u8| usize::from(format & mask);
        Ok(ValueHeader::Value(match format {
            0x00..=0x7f => Value::Number(format.into()),
            0x80..=0x8f => return Ok(ValueHeader::Map(low(15).saturating_mul(2))),
            0x90..=0x9f => return Ok(ValueHeader::Array(low(15))),
            0xa0..=0xbf => Value::Bytes(self.take(low(31))?),
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Bool(format == 0xc3),
            0xc4 | 0xd9 => self.read_bytes(1)?,
            0xc5 | 0xda => self.read_bytes(2)?,
            0xc6 | 0xdb => self.read_bytes(4)?,
            0xca => self.take(4).map(|_| Value::Other)?,
            0xcb => self.take(8).map(|_| Value::Other)?,
            0xcc..=0xcf => Value::Number(self.read_uint(1 << low(3))?),
            0xd0..=0xd3 => self.read_signed(1 << low(3))?,
            0xdc => return Ok(ValueHeader::Array(self.read_uint(2)? as usize)),
            0xdd => return Ok(ValueHeader::Array(self.read_uint(4)? as usize)),
            0xde => return Ok(ValueHeader::Map((self.read_uint(2)? as usize).saturating_mul(2))),
            0xdf => return Ok(ValueHeader::Map((self.read_uint(4)? as usize).saturating_mul(2))),
            0xe0..=0xff => Value::Other,
            _ => return Err(ReadError::Invalid),
        }))
    }

    fn read_bytes(&mut self, prefix_len: usize) -> Result<Value<'a>, ReadError> {
        let len = self.read_uint(prefix_len)? as usize;
        self.take(len).map(Value::Bytes)
    }

    fn read_signed(&mut self, len: usize) -> Result<Value<'a>, ReadError> {
        let is_negative = self.0.first().is_some_and(|byte| byte & 0x80 != 0);
        let number = self.read_uint(len)?;
        Ok(if is_negative { Value::Other } else { Value::Number(number) })
    }
}

impl<'a> Iterator for ValueSeq<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Value<'a>> {
        let mut reader = Reader(self.0);
        let value = reader.read_value().ok();
        self.0 = reader.0;
        value
    }
}

impl<'a> ValueSeq<'a> {
    /// Checks that `bytes` is a sequence of complete values, and wraps it.
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, ReadError> {
        let mut reader = Reader(bytes);
        while !reader.0.is_empty() {
            reader.read_value()?;
        }
        Ok(Self(bytes))
    }

    pub(crate) const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Returns the key-value pairs of a map.
    pub(crate) fn pairs(mut self) -> impl Iterator<Item = (Value<'a>, Value<'a>)> {
        std::iter::from_fn(move || Some((self.next()?, self.next()?)))
    }

    /// Returns the value of `key` in a map, or `Nil` if the key is missing.
    pub(crate) fn get(self, key: &str) -> Value<'a> {
        let mut pairs = self.pairs();
        let found = pairs.find(|(name, _)| *name == Value::Bytes(key.as_bytes()));
        found.map_or(Value::Nil, |(_, value)| value)
    }

    /// Reads a socket address from the map keys `ip` and `port`. Returns `None` if the IP address
    /// is missing or empty.
    pub(crate) fn get_address(self, ip: &str, port: &str) -> Result<Option<SocketAddr>, ReadError> {
        let bytes = self.get(ip).as_bytes()?;
        let ip = match (<[u8; 4]>::try_from(bytes), <[u8; 16]>::try_from(bytes)) {
            (Ok(ip), _) => IpAddr::from(ip),
            (_, Ok(ip)) => IpAddr::from(ip).to_canonical(),
            _ if bytes.is_empty() => return Ok(None),
            _ => return Err(ReadError::Invalid),
        };
        Ok(Some((ip, self.get(port).as_uint()?).into()))
    }
}

impl<'a> Value<'a> {
    pub(crate) fn as_uint<T: TryFrom<u64>>(self) -> Result<T, ReadError> {
        let Self::Number(number) = self else { return Err(ReadError::Invalid) };
        number.try_into().map_err(|_| ReadError::Invalid)
    }

    /// Returns the value as bytes, treating `Nil` as empty.
    pub(crate) fn as_bytes(self) -> Result<&'a [u8], ReadError> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::Nil => Ok(&[]),
            _ => Err(ReadError::Invalid),
        }
    }

    pub(crate) fn as_str(self) -> Result<&'a str, ReadError> {
        std::str::from_utf8(self.as_bytes()?).map_err(|_| ReadError::Invalid)
    }

    /// Returns the value as a member name, checking its length.
    pub(crate) fn as_member_name(self) -> Result<&'a str, ReadError> {
        self.as_str().and_then(|name| match name.len() {
            0..=MAX_NAME_LEN => Ok(name),
            _ => Err(ReadError::Invalid),
        })
    }

    pub(crate) fn as_array(self) -> Result<ValueSeq<'a>, ReadError> {
        match self {
            Self::Array(items) => Ok(items),
            Self::Nil => Ok(ValueSeq::default()),
            _ => Err(ReadError::Invalid),
        }
    }

    pub(crate) fn as_map(self) -> Result<ValueSeq<'a>, ReadError> {
        match self {
            Self::Map(items) => Ok(items),
            Self::Nil => Ok(ValueSeq::default()),
            _ => Err(ReadError::Invalid),
        }
    }
}

/// A destination for encoded bytes.
pub(crate) trait ByteSink {
    fn put(&mut self, bytes: &[u8]);
}

impl ByteSink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A [`ByteSink`] that writes to a fixed-size buffer.
#[derive(Debug)]
pub(crate) struct SliceSink<'a> {
    buffer: &'a mut [u8],
    /// The total number of bytes written, including those that did not fit in the buffer.
    len: usize,
}

impl<'a> SliceSink<'a> {
    pub(crate) fn new(buffer: &'a mut [u8]) -> Self {
        Self { buffer, len: 0 }
    }

    /// Returns the number of bytes written, or `None` if the buffer has overflowed.
    pub(crate) fn len(&self) -> Option<usize> {
        (self.len <= self.buffer.len()).then_some(self.len)
    }
}

impl ByteSink for SliceSink<'_> {
    fn put(&mut self, bytes: &[u8]) {
        let start = self.len;
        self.len = start.saturating_add(bytes.len());
        if let Some(target) = self.buffer.get_mut(start..self.len) {
            target.copy_from_slice(bytes);
        }
    }
}

/// Writes a sequence of msgpack values. The caller must write as many entries as each map header
/// declares.
pub(crate) struct Writer<'a>(pub &'a mut dyn ByteSink);

impl Writer<'_> {
    pub(crate) fn byte(&mut self, byte: u8) -> &mut Self {
        self.0.put(&[byte]);
        self
    }

    /// Writes bytes verbatim, without a length prefix.
    pub(crate) fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.put(bytes);
        self
    }

    pub(crate) fn map(&mut self, len: usize) -> &mut Self {
        self.write_header((0x80, 16), 0xde, len)
    }

    pub(crate) fn array(&mut self, len: usize) -> &mut Self {
        self.write_header((0x90, 16), 0xdc, len)
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.write_header((0xa0, 32), 0xda, bytes.len()).raw(bytes)
    }

    pub(crate) fn string(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes())
    }

    pub(crate) fn nil(&mut self) -> &mut Self {
        self.byte(0xc0)
    }

    pub(crate) fn boolean(&mut self, flag: bool) -> &mut Self {
        self.byte(0xc2 | u8::from(flag))
    }

    pub(crate) fn number(&mut self, number: impl Into<u64>) -> &mut Self {
        let number = number.into();
        let bytes = number.to_be_bytes();
        let (format, len) = match number {
            0..=0x7f => return self.byte(number as u8),
            0x80..=0xff => (0xcc, 1),
            0x100..=0xffff => (0xcd, 2),
            0x1_0000..=0xffff_ffff => (0xce, 4),
            _ => (0xcf, 8),
        };
        self.byte(format).raw(bytes.get(bytes.len().saturating_sub(len)..).unwrap_or_default())
    }

    /// Writes a socket address as two map entries with the keys `ip` and `port`.
    pub(crate) fn address_entries(
        &mut self,
        ip: &str,
        address: SocketAddr,
        port: &str,
    ) -> &mut Self {
        self.ip_entry(ip, address).string(port).number(address.port())
    }

    pub(crate) fn ip_entry(&mut self, key: &str, address: SocketAddr) -> &mut Self {
        match address.ip() {
            IpAddr::V4(ip) => self.string(key).bytes(&ip.octets()),
            IpAddr::V6(ip) => self.string(key).bytes(&ip.octets()),
        }
    }

    /// Writes a length header. `short` holds the marker of the single-byte format and its exclusive
    /// length limit. `long` is the marker for 16-bit lengths, and `long + 1` is the marker for
    /// 32-bit lengths.
    fn write_header(&mut self, short: (u8, usize), long: u8, len: usize) -> &mut Self {
        if len < short.1 {
            return self.byte(short.0 | len as u8);
        }
        match u16::try_from(len) {
            Ok(len) => self.byte(long).raw(&len.to_be_bytes()),
            Err(_) => self.byte(long.wrapping_add(1)).raw(&(len as u32).to_be_bytes()),
        }
    }
}
