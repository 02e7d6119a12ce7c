//! A tokio driver that runs a [`Serf`] on UDP and TCP sockets.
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

mod connection_limits;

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
    ConnectRequest, ConnectionId, Event, MAX_PACKET_LEN, Serf, Settings, StreamAction,
    TcpRequestError,
};
use crate::wire::stream::ReceiveBuffer;
use connection_limits::{ConnectionGuard, ConnectionTracker, MAX_INBOUND_CONNECTIONS};

/// The timeout for a complete request and response over TCP.
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of datagrams that are read in one batch before timers are checked.
const MAX_DATAGRAMS_PER_BATCH: usize = 256;
/// The maximum length of an incoming datagram in bytes.
const MAX_DATAGRAM_LEN: usize = 1 << 16;
/// The buffer capacity that is reserved for each read from a connection, in bytes.
const READ_CHUNK_LEN: usize = 1 << 14;

/// A [`Serf`] together with the UDP socket and TCP listener that it runs on.
#[derive(Debug)]
pub struct Socket {
    serf: Serf,
    udp: UdpSocket,
    tcp: TcpListener,
    start: tokio::time::Instant,
    datagram: Vec<u8>,
    connection_events: (mpsc::Sender<ConnectionEvent>, mpsc::Receiver<ConnectionEvent>),
    connections: ConnectionTracker,
}

/// A message from a connection task to the [`Socket`].
#[derive(Debug)]
enum ConnectionEvent {
    /// Carries the bytes received so far. The buffer is handed back through `reply`.
    Received {
        /// The ID of an outbound connection, or `None` for an inbound connection.
        id: Option<ConnectionId>,
        received: ReceiveBuffer,
        reply: oneshot::Sender<(StreamAction, ReceiveBuffer)>,
    },
    Failed(ConnectionId, TcpRequestError),
}

impl Socket {
    /// Starts a member that listens on `local` and advertises the address in `settings`. Call
    /// [`next`](Self::next) in a loop, because the member only responds to its peers while that
    /// future is being polled.
    ///
    /// # Errors
    ///
    /// Returns an error if the address cannot be bound or a setting is invalid.
    pub async fn bind(settings: Settings, local: SocketAddr) -> io::Result<Self> {
        let (udp, tcp) = (UdpSocket::bind(local).await?, TcpListener::bind(local).await?);
        // `RandomState` is the only source of randomness in the standard library.
        let random = RandomState::new().hash_one(local);
        let serf = Serf::new(settings, random, Instant::ZERO).map_err(io::Error::other)?;
        Ok(Self {
            serf,
            udp,
            tcp,
            start: tokio::time::Instant::now(),
            datagram: vec![0; MAX_DATAGRAM_LEN],
            connection_events: mpsc::channel(MAX_INBOUND_CONNECTIONS),
            connections: ConnectionTracker::default(),
        })
    }

    /// Returns the underlying state machine.
    pub fn serf(&mut self) -> &mut Serf {
        &mut self.serf
    }

    /// Returns the current time, to be passed to the methods of [`Serf`].
    pub fn now(&self) -> Instant {
        Instant::ZERO.saturating_add(self.start.elapsed())
    }

    /// Drives the member until it produces the next event. This method is cancel safe.
    pub async fn next(&mut self) -> Event {
        loop {
            self.flush_outgoing();
            if let Some(event) = self.serf.poll_event() {
                return event;
            }
            let deadline = Duration::from_micros(self.serf.poll_timeout().as_micros());
            let deadline = self.start.checked_add(deadline).unwrap_or(self.start);
            // The branches are polled in random order, so that a TCP flood cannot starve pings.
            tokio::select! {
                Some(input) = self.connection_events.1.recv() => {
                    self.handle_connection_event(input);
                }
                _ = self.udp.readable() => self.read_datagrams(),
                Ok((stream, _)) = self.tcp.accept() => self.spawn_inbound_connection(stream),
                () = sleep_until(deadline) => {}
            }
            let now = self.now();
            self.serf.handle_timeout(now);
        }
    }

    /// Sends all queued packets and opens all requested connections.
    fn flush_outgoing(&mut self) {
        let mut buffer = [0; MAX_PACKET_LEN];
        while let Some(transmit) = self.serf.poll_transmit(&mut buffer) {
            let packet = buffer.get(..transmit.len).unwrap_or_default();
            // Treat a failed send as packet loss.
            let _ = self.udp.try_send_to(packet, transmit.to);
        }
        while let Some(connect) = self.serf.poll_connect() {
            let connection = self.connections.register(false);
            tokio::spawn(connect_and_send_request(
                connect,
                connection,
                self.connection_events.0.clone(),
            ));
        }
    }

    fn read_datagrams(&mut self) {
        for _ in 0..MAX_DATAGRAMS_PER_BATCH {
            // On some systems, this call fails if an earlier packet triggered an ICMP error.
            let Ok((len, from)) = self.udp.try_recv_from(&mut self.datagram) else { return };
            let now = self.now();
            let datagram = self.datagram.get_mut(..len).unwrap_or_default();
            let _ = self.serf.handle_datagram(from, datagram, now);
            self.flush_outgoing();
        }
    }

    fn spawn_inbound_connection(&mut self, stream: TcpStream) {
        let (connection, connection_events) =
            (self.connections.register(true), self.connection_events.0.clone());
        tokio::spawn(async move {
            let exchange = connection.run_until_evicted(read_message_and_respond(
                stream,
                None,
                &connection,
                connection_events,
            ));
            drop(timeout(STREAM_TIMEOUT, exchange).await);
        });
    }

    fn handle_connection_event(&mut self, event: ConnectionEvent) {
        let now = self.now();
        match event {
            ConnectionEvent::Received { id, mut received, reply } => {
                let action = match id {
                    Some(id) => self.serf.handle_response(id, &mut received, now),
                    None => self.serf.handle_request(&mut received, now),
                };
                // The connection may have been closed in the meantime.
                let _ = reply.send((action, received));
            }
            ConnectionEvent::Failed(id, error) => self.serf.handle_connection_error(id, error, now),
        }
    }
}

/// Opens an outbound connection, sends the request, and forwards the response or the error to the
/// [`Socket`].
async fn connect_and_send_request(
    connect: ConnectRequest,
    connection: ConnectionGuard,
    connection_events: mpsc::Sender<ConnectionEvent>,
) {
    let exchange = async {
        let mut stream = TcpStream::connect(connect.to).await?;
        stream.write_all(&connect.request).await?;
        read_message_and_respond(stream, Some(connect.id), &connection, connection_events.clone())
            .await
    };
    let error = match timeout(STREAM_TIMEOUT, connection.run_until_evicted(exchange)).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            TcpRequestError::Refused
        }
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => TcpRequestError::Closed,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => TcpRequestError::Closed,
        _ => TcpRequestError::TimedOut,
    };
    let _ = connection_events.send(ConnectionEvent::Failed(connect.id, error)).await;
}

/// Reads from `stream` until the state machine has a complete message, and then writes its
/// response, if there is one.
async fn read_message_and_respond(
    mut stream: TcpStream,
    id: Option<ConnectionId>,
    connection: &ConnectionGuard,
    connection_events: mpsc::Sender<ConnectionEvent>,
) -> io::Result<()> {
    let (mut received, mut min_len) = (ReceiveBuffer::default(), 1);
    loop {
        while received.bytes.len() < min_len {
            received.bytes.reserve(READ_CHUNK_LEN);
            connection.set_buffered_bytes(received.bytes.capacity());
            if stream.read_buf(&mut received.bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let (reply, action) = oneshot::channel();
        connection_events
            .send(ConnectionEvent::Received { id, received, reply })
            .await
            .map_err(io::Error::other)?;
        let (action, returned) = action.await.map_err(io::Error::other)?;
        match action {
            StreamAction::Read(len) => (received, min_len) = (returned, len),
            StreamAction::Write(response) => {
                connection.set_buffered_bytes(response.len());
                drop(returned);
                return stream.write_all(&response).await;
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
        // A push/pull message without members, whose last bytes never arrive.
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
