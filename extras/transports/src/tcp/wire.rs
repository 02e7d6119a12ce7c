//! The format of a connection: frames with a 32-bit length prefix. Integers are big-endian.
//!
//! The first frame in each direction is a [`Hello`]. Without waiting for the other side's, the
//! client then sends one packet per frame. The server responds to each with an empty frame.

use std::io;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use tokio::net::TcpStream;
use tokio_util::bytes::{Bytes, BytesMut};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

/// Names the format and its version.
const MAGIC: &[u8] = b"swimtcp1";
const HELLO_LEN: usize = MAGIC.len() + size_of::<u16>() + size_of::<u64>();

/// The handshake: [`MAGIC`], followed by these fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    /// The port on which the sender listens.
    pub port: u16,
    /// A random number that differs after a restart.
    pub instance: u64,
}

/// A framed connection. Invalid input is reported as [`io::ErrorKind::InvalidData`].
pub(super) struct Frames(Framed<TcpStream, LengthDelimitedCodec>);

impl Hello {
    pub(super) fn encode(self) -> Bytes {
        [MAGIC, &self.port.to_be_bytes(), &self.instance.to_be_bytes()].concat().into()
    }

    fn decode(frame: &[u8]) -> Option<Self> {
        let (port, instance) = frame.strip_prefix(MAGIC)?.split_first_chunk()?;
        let port = u16::from_be_bytes(*port);
        let instance = u64::from_be_bytes(instance.try_into().ok()?);
        (port != 0).then_some(Self { port, instance })
    }
}

impl Frames {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        // After an orderly close, the kernel would keep retransmitting stale packets for minutes.
        #[allow(deprecated, reason = "tokio 1.47 lacks `set_zero_linger`, which does the same")]
        stream.set_linger(Some(Duration::ZERO))?;
        Ok(Self(Framed::new(stream, LengthDelimitedCodec::new())))
    }

    /// Cancel safe.
    pub(super) async fn read_hello(&mut self) -> io::Result<Hello> {
        let frame = self.read(HELLO_LEN).await?;
        Ok(Hello::decode(&frame).ok_or(io::ErrorKind::InvalidData)?)
    }

    /// Reads a frame of at most `max_len` bytes. Cancel safe.
    pub(super) async fn read(&mut self, max_len: usize) -> io::Result<BytesMut> {
        self.0.codec_mut().set_max_frame_length(max_len);
        self.0.next().await.ok_or(io::ErrorKind::UnexpectedEof)?
    }

    /// Not cancel safe: after a timeout, the connection must be dropped.
    pub(super) async fn write(&mut self, frame: Bytes) -> io::Result<()> {
        // The codec has one limit for both directions.
        self.0.codec_mut().set_max_frame_length(frame.len());
        self.0.send(frame).await
    }
}
