//! [`Serf`] on sockets of this machine.
//!
//! ```no_run
//! use swim_serf::socket::Socket;
//! use swim_serf::{Event, Settings};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let address = "10.0.0.9:7946".parse()?;
//! let mut socket = Socket::bind(Settings::new("billing-1", address), address).await?;
//! let now = socket.now();
//! socket.serf().join("10.0.0.1:7946".parse()?, now);
//! loop {
//!     match socket.next().await {
//!         Event::Member(change, member) => println!("{}: {}", change.name(), member.name),
//!         Event::Left => return Ok(()),
//!         _ => {}
//!     }
//! }
//! # }
//! ```

mod connections;

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep_until, timeout};

use crate::serf::{
    Connect, ConnectError, ConnectionId, Event, PACKET_LEN_MAX, Serf, Settings, StreamAction,
};
use crate::wire::stream::Received;
use connections::{Connection, Connections, REQUESTS_MAX};

/// The time for a request and its answer over TCP.
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of datagrams that are read before timers have their turn.
const DATAGRAMS_MAX: usize = 256;
/// Maximum length of a datagram in bytes.
const DATAGRAM_LEN_MAX: usize = 1 << 16;
/// Room for each read from a connection, in bytes.
const READ_LEN: usize = 1 << 14;

/// A member on a UDP and a TCP socket.
#[derive(Debug)]
pub struct Socket {
    serf: Serf,
    udp: UdpSocket,
    tcp: TcpListener,
    start: tokio::time::Instant,
    datagram: Vec<u8>,
    inputs: (mpsc::Sender<Input>, mpsc::Receiver<Input>),
    connections: Connections,
}

/// What a connection reports.
#[derive(Debug)]
enum Input {
    /// The bytes that have arrived so far. The answer returns them.
    Received {
        /// `None` if another member has opened the connection.
        id: Option<ConnectionId>,
        received: Received,
        answer: oneshot::Sender<(StreamAction, Received)>,
    },
    Failed(ConnectionId, ConnectError),
}

impl Socket {
    /// Starts a member on a local address; settings have the address at which others reach it. Call
    /// [`next`](Self::next) all the time: without it, the member does not answer.
    ///
    /// # Errors
    ///
    /// The address is in use, or a setting is invalid.
    pub async fn bind(settings: Settings, local: SocketAddr) -> io::Result<Self> {
        let (udp, tcp) = (UdpSocket::bind(local).await?, TcpListener::bind(local).await?);
        // The standard library has no other source of random numbers.
        let random = RandomState::new().hash_one(local);
        let serf = Serf::new(settings, random, Instant::ZERO).map_err(io::Error::other)?;
        Ok(Self {
            serf,
            udp,
            tcp,
            start: tokio::time::Instant::now(),
            datagram: vec![0; DATAGRAM_LEN_MAX],
            inputs: mpsc::channel(REQUESTS_MAX),
            connections: Connections::default(),
        })
    }

    /// The member.
    pub fn serf(&mut self) -> &mut Serf {
        &mut self.serf
    }

    /// The time for calls of the member.
    pub fn now(&self) -> Instant {
        Instant::ZERO.after(self.start.elapsed())
    }

    /// Runs the member until the next event. Nothing is lost if the future is dropped.
    pub async fn next(&mut self) -> Event {
        loop {
            self.flush();
            if let Some(event) = self.serf.poll_event() {
                return event;
            }
            let deadline = Duration::from_micros(self.serf.poll_timeout().as_micros());
            let deadline = self.start.checked_add(deadline).unwrap_or(self.start);
            // In random order, so that a flood over TCP does not keep pings waiting.
            tokio::select! {
                Some(input) = self.inputs.1.recv() => self.handle(input),
                _ = self.udp.readable() => self.read_datagrams(),
                Ok((stream, _)) = self.tcp.accept() => self.accept(stream),
                () = sleep_until(deadline) => {}
            }
            let now = self.now();
            self.serf.handle_timeout(now);
        }
    }

    /// Sends all packets, and opens all connections.
    fn flush(&mut self) {
        let mut buffer = [0; PACKET_LEN_MAX];
        while let Some(transmit) = self.serf.poll_transmit(&mut buffer) {
            let packet = buffer.get(..transmit.len).unwrap_or_default();
            // What cannot be sent is like a lost packet.
            let _ = self.udp.try_send_to(packet, transmit.to);
        }
        while let Some(connect) = self.serf.poll_connect() {
            let connection = self.connections.open(false);
            tokio::spawn(request(connect, connection, self.inputs.0.clone()));
        }
    }

    fn read_datagrams(&mut self) {
        for _ in 0..DATAGRAMS_MAX {
            // Some systems report here that an earlier packet was refused.
            let Ok((len, from)) = self.udp.try_recv_from(&mut self.datagram) else { return };
            let now = self.now();
            let datagram = self.datagram.get_mut(..len).unwrap_or_default();
            let _ = self.serf.handle_datagram(from, datagram, now);
            self.flush();
        }
    }

    fn accept(&mut self, stream: TcpStream) {
        let (connection, inputs) = (self.connections.open(true), self.inputs.0.clone());
        tokio::spawn(async move {
            let exchange = connection.run(exchange(stream, None, &connection, inputs));
            drop(timeout(STREAM_TIMEOUT, exchange).await);
        });
    }

    fn handle(&mut self, input: Input) {
        let now = self.now();
        match input {
            Input::Received { id, mut received, answer } => {
                let action = match id {
                    Some(id) => self.serf.handle_response(id, &mut received, now),
                    None => self.serf.handle_request(&mut received, now),
                };
                // The connection may be closed.
                let _ = answer.send((action, received));
            }
            Input::Failed(id, error) => self.serf.handle_connect_error(id, error, now),
        }
    }
}

/// Sends a request, and passes on the answer.
async fn request(connect: Connect, connection: Connection, inputs: mpsc::Sender<Input>) {
    let answered = async {
        let mut stream = TcpStream::connect(connect.to).await?;
        stream.write_all(&connect.request).await?;
        exchange(stream, Some(connect.id), &connection, inputs.clone()).await
    };
    let error = match timeout(STREAM_TIMEOUT, connection.run(answered)).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => ConnectError::Refused,
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => ConnectError::Closed,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => ConnectError::Closed,
        _ => ConnectError::TimedOut,
    };
    let _ = inputs.send(Input::Failed(connect.id, error)).await;
}

/// Reads until the member has all that it needs, and sends its answer.
async fn exchange(
    mut stream: TcpStream,
    id: Option<ConnectionId>,
    connection: &Connection,
    inputs: mpsc::Sender<Input>,
) -> io::Result<()> {
    let (mut received, mut len_min) = (Received::default(), 1);
    loop {
        while received.bytes.len() < len_min {
            received.bytes.reserve(READ_LEN);
            connection.hold(received.bytes.capacity());
            if stream.read_buf(&mut received.bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let (answer, action) = oneshot::channel();
        inputs.send(Input::Received { id, received, answer }).await.map_err(io::Error::other)?;
        let (action, returned) = action.await.map_err(io::Error::other)?;
        match action {
            StreamAction::Read(len) => (received, len_min) = (returned, len),
            StreamAction::Write(answer) => {
                connection.hold(answer.len());
                drop(returned);
                return stream.write_all(&answer).await;
            }
            StreamAction::Close => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_connections_together_hold_a_bounded_number_of_bytes() {
        const LEN: usize = 7 << 20;
        let address = ([127, 0, 0, 1], 0).into();
        let mut socket = Socket::bind(Settings::new("s0", address), address).await.unwrap();
        let to = socket.tcp.local_addr().unwrap();
        // A table without members, of which the last bytes never arrive.
        let mut request = b"\x06\x82\xa5Nodes\x00\xacUserStateLen\xce".to_vec();
        request.extend((LEN as u32 + 1).to_be_bytes());
        request.resize(request.len() + LEN, 0);
        let hold = async {
            let mut streams = Vec::new();
            for _ in 0..8 {
                let mut stream = TcpStream::connect(to).await.unwrap();
                let _ = stream.write_all(&request).await;
                streams.push(stream);
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
            let mut open = 0;
            for stream in &mut streams {
                let read = timeout(Duration::from_millis(10), stream.read_u8()).await;
                open += usize::from(read.is_err());
            }
            open
        };
        tokio::select! {
            open = hold => assert!((1..=3).contains(&open), "{open} connections are open"),
            event = socket.next() => panic!("{event:?}"),
        }
    }
}
