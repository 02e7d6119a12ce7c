//! The msgpack of memberlist and Serf. Reading takes no memory: values borrow the bytes.
//!
//! Releases differ in how they write numbers, so every format is read. Strings and bytes are
//! written in the old raw format, which all releases read, and which libraries do not write any
//! more.

use std::net::{IpAddr, SocketAddr};

use super::memberlist::NAME_LEN_MAX;

/// Maximum number of values in one value. The table of 10 000 members has 200 000. One byte can be
/// a value, and each takes time.
const VALUES_MAX: usize = 1 << 20;

/// Bytes could not be read. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The bytes end too early: at least this many are missing.
    Incomplete(usize),
    /// The bytes are no message of memberlist or Serf, or exceed a limit.
    Invalid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    Nil,
    Bool(bool),
    Number(u64),
    /// A string or bytes.
    Bytes(&'a [u8]),
    Array(Items<'a>),
    /// Keys and values in turn.
    Map(Items<'a>),
    /// A negative number or a fraction. No field that is read here has one.
    Other,
}

/// Values one after another, which are complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Items<'a>(&'a [u8]);

/// The bytes that are not read yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub &'a [u8]);

/// The beginning of a value.
enum Head<'a> {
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

    /// A big-endian number of at most eight bytes.
    pub(crate) fn number(&mut self, len: usize) -> Result<u64, ReadError> {
        Ok(self.take(len)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    pub(crate) fn value(&mut self) -> Result<Value<'a>, ReadError> {
        let head = self.head()?;
        let content = self.0;
        let (Head::Array(mut count) | Head::Map(mut count)) = head else {
            let Head::Value(value) = head else { return Err(ReadError::Invalid) };
            return Ok(value);
        };
        self.skip(&mut count)?;
        let len = content.len().saturating_sub(self.0.len());
        let items = Items(content.get(..len).unwrap_or_default());
        Ok(if matches!(head, Head::Map(_)) { Value::Map(items) } else { Value::Array(items) })
    }

    /// Skips values with all that they contain. If some are missing, `open` is the number of those
    /// that follow what has been skipped.
    pub(crate) fn skip(&mut self, open: &mut usize) -> Result<(), ReadError> {
        let mut skipped = 0usize;
        while *open > 0 {
            skipped = skipped.saturating_add(1);
            if skipped > VALUES_MAX {
                return Err(ReadError::Invalid);
            }
            // Each value has a byte at least, so a count that lies is found at once.
            if *open > self.0.len() {
                return Err(ReadError::Incomplete(open.saturating_sub(self.0.len())));
            }
            let mut after = *self;
            let inner = match after.head()? {
                Head::Array(count) | Head::Map(count) => count,
                Head::Value(_) => 0,
            };
            (*self, *open) = (after, open.saturating_sub(1).saturating_add(inner));
        }
        Ok(())
    }

    fn head(&mut self) -> Result<Head<'a>, ReadError> {
        let format = self.number(1)? as u8;
        let low = |mask: u8| usize::from(format & mask);
        Ok(Head::Value(match format {
            0x00..=0x7f => Value::Number(format.into()),
            0x80..=0x8f => return Ok(Head::Map(low(15).saturating_mul(2))),
            0x90..=0x9f => return Ok(Head::Array(low(15))),
            0xa0..=0xbf => Value::Bytes(self.take(low(31))?),
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Bool(format == 0xc3),
            0xc4 | 0xd9 => self.bytes(1)?,
            0xc5 | 0xda => self.bytes(2)?,
            0xc6 | 0xdb => self.bytes(4)?,
            0xca => self.take(4).map(|_| Value::Other)?,
            0xcb => self.take(8).map(|_| Value::Other)?,
            0xcc..=0xcf => Value::Number(self.number(1 << low(3))?),
            0xd0..=0xd3 => self.signed(1 << low(3))?,
            0xdc => return Ok(Head::Array(self.number(2)? as usize)),
            0xdd => return Ok(Head::Array(self.number(4)? as usize)),
            0xde => return Ok(Head::Map((self.number(2)? as usize).saturating_mul(2))),
            0xdf => return Ok(Head::Map((self.number(4)? as usize).saturating_mul(2))),
            0xe0..=0xff => Value::Other,
            _ => return Err(ReadError::Invalid),
        }))
    }

    fn bytes(&mut self, len_len: usize) -> Result<Value<'a>, ReadError> {
        let len = self.number(len_len)? as usize;
        self.take(len).map(Value::Bytes)
    }

    fn signed(&mut self, len: usize) -> Result<Value<'a>, ReadError> {
        let is_negative = self.0.first().is_some_and(|byte| byte & 0x80 != 0);
        let number = self.number(len)?;
        Ok(if is_negative { Value::Other } else { Value::Number(number) })
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Value<'a>> {
        let mut reader = Reader(self.0);
        let value = reader.value().ok();
        self.0 = reader.0;
        value
    }
}

impl<'a> Items<'a> {
    /// The values in these bytes.
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, ReadError> {
        let mut reader = Reader(bytes);
        while !reader.0.is_empty() {
            reader.value()?;
        }
        Ok(Self(bytes))
    }

    pub(crate) const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// The keys and values of a map.
    pub(crate) fn pairs(mut self) -> impl Iterator<Item = (Value<'a>, Value<'a>)> {
        std::iter::from_fn(move || Some((self.next()?, self.next()?)))
    }

    /// The value of a key in a map; `Nil` if there is none.
    pub(crate) fn get(self, key: &str) -> Value<'a> {
        let mut pairs = self.pairs();
        let found = pairs.find(|(name, _)| *name == Value::Bytes(key.as_bytes()));
        found.map_or(Value::Nil, |(_, value)| value)
    }

    /// The IP address and the port under these keys; `None` if there is no address.
    pub(crate) fn address(self, ip: &str, port: &str) -> Result<Option<SocketAddr>, ReadError> {
        let bytes = self.get(ip).bytes()?;
        let ip = match (<[u8; 4]>::try_from(bytes), <[u8; 16]>::try_from(bytes)) {
            (Ok(ip), _) => IpAddr::from(ip),
            (_, Ok(ip)) => IpAddr::from(ip).to_canonical(),
            _ if bytes.is_empty() => return Ok(None),
            _ => return Err(ReadError::Invalid),
        };
        Ok(Some((ip, self.get(port).number()?).into()))
    }
}

impl<'a> Value<'a> {
    pub(crate) fn number<T: TryFrom<u64>>(self) -> Result<T, ReadError> {
        let Self::Number(number) = self else { return Err(ReadError::Invalid) };
        number.try_into().map_err(|_| ReadError::Invalid)
    }

    /// Bytes; none if the value is `Nil`.
    pub(crate) fn bytes(self) -> Result<&'a [u8], ReadError> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::Nil => Ok(&[]),
            _ => Err(ReadError::Invalid),
        }
    }

    pub(crate) fn text(self) -> Result<&'a str, ReadError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| ReadError::Invalid)
    }

    /// The name of a member.
    pub(crate) fn name(self) -> Result<&'a str, ReadError> {
        self.text().and_then(|name| match name.len() {
            0..=NAME_LEN_MAX => Ok(name),
            _ => Err(ReadError::Invalid),
        })
    }

    pub(crate) fn array(self) -> Result<Items<'a>, ReadError> {
        match self {
            Self::Array(items) => Ok(items),
            Self::Nil => Ok(Items::default()),
            _ => Err(ReadError::Invalid),
        }
    }

    pub(crate) fn map(self) -> Result<Items<'a>, ReadError> {
        match self {
            Self::Map(items) => Ok(items),
            Self::Nil => Ok(Items::default()),
            _ => Err(ReadError::Invalid),
        }
    }
}

/// Where a message is written to.
pub(crate) trait Output {
    fn put(&mut self, bytes: &[u8]);
}

impl Output for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A buffer of fixed length.
#[derive(Debug)]
pub(crate) struct Slice<'a> {
    buffer: &'a mut [u8],
    /// Bytes that were written, also those for which there was no room.
    len: usize,
}

impl<'a> Slice<'a> {
    pub(crate) fn new(buffer: &'a mut [u8]) -> Self {
        Self { buffer, len: 0 }
    }

    /// The length in bytes; `None` if the buffer is too short.
    pub(crate) fn len(&self) -> Option<usize> {
        (self.len <= self.buffer.len()).then_some(self.len)
    }
}

impl Output for Slice<'_> {
    fn put(&mut self, bytes: &[u8]) {
        let start = self.len;
        self.len = start.saturating_add(bytes.len());
        if let Some(room) = self.buffer.get_mut(start..self.len) {
            room.copy_from_slice(bytes);
        }
    }
}

/// Writes values one after another. The caller sees to it that maps get as many as they announce.
pub(crate) struct Writer<'a>(pub &'a mut dyn Output);

impl Writer<'_> {
    pub(crate) fn byte(&mut self, byte: u8) -> &mut Self {
        self.0.put(&[byte]);
        self
    }

    /// Bytes as they are, without their length.
    pub(crate) fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.put(bytes);
        self
    }

    pub(crate) fn map(&mut self, len: usize) -> &mut Self {
        self.head((0x80, 16), 0xde, len)
    }

    pub(crate) fn array(&mut self, len: usize) -> &mut Self {
        self.head((0x90, 16), 0xdc, len)
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.head((0xa0, 32), 0xda, bytes.len()).raw(bytes)
    }

    pub(crate) fn text(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes())
    }

    pub(crate) fn nil(&mut self) -> &mut Self {
        self.byte(0xc0)
    }

    pub(crate) fn flag(&mut self, flag: bool) -> &mut Self {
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

    /// The IP address and the port of a socket under these keys.
    pub(crate) fn address(&mut self, ip: &str, address: SocketAddr, port: &str) -> &mut Self {
        self.ip(ip, address).text(port).number(address.port())
    }

    pub(crate) fn ip(&mut self, key: &str, address: SocketAddr) -> &mut Self {
        match address.ip() {
            IpAddr::V4(ip) => self.text(key).bytes(&ip.octets()),
            IpAddr::V6(ip) => self.text(key).bytes(&ip.octets()),
        }
    }

    /// `short` has the format for lengths below a limit, `long` that for two bytes; the next one is
    /// for four.
    fn head(&mut self, short: (u8, usize), long: u8, len: usize) -> &mut Self {
        if len < short.1 {
            return self.byte(short.0 | len as u8);
        }
        match u16::try_from(len) {
            Ok(len) => self.byte(long).raw(&len.to_be_bytes()),
            Err(_) => self.byte(long.wrapping_add(1)).raw(&(len as u32).to_be_bytes()),
        }
    }
}
