//! A datagram transport over QUIC, with one cached connection per peer.
//!
//! Like many servers, this transport listens on one port and dials from another. Each datagram
//! therefore starts with its sender's listening port.
//!
//! This example does not authenticate clients. A real application should use client certificates or
//! a cluster key.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quinn::rustls::RootCertStore;
use quinn::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use quinn::{ClientConfig, Connection, Endpoint, ServerConfig};
use swim_tokio::net::Inbox;
use tokio::sync::mpsc;
use tokio::time;

/// The maximum packet length in bytes. A datagram on a new connection holds 1,162 bytes, including
/// the port prefix.
pub const MAX_PACKET_LEN: u16 = 1_150;
/// The number of packets that are queued per peer during the handshake. Further packets are
/// dropped.
const MAX_QUEUE_LEN: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

type SendQueues = HashMap<SocketAddr, mpsc::Sender<Vec<u8>>>;

/// The QUIC transport of one member, with its connections to peers.
pub struct QuicTransport {
    client: Endpoint,
    listen_port: u16,
    inbox: Inbox,
    /// The send queue of each connection, keyed by the peer's listening address.
    peers: Mutex<SendQueues>,
}

impl QuicTransport {
    /// Accepts connections at `address`, and delivers the packets of all peers to `inbox`.
    pub fn listen(address: SocketAddr, inbox: Inbox) -> Result<Arc<Self>, Box<dyn Error>> {
        let certificate = CertificateDer::from(std::fs::read("cert.der")?);
        let key = PrivateKeyDer::try_from(std::fs::read("key.der")?)?;
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone())?;
        let server_config = ServerConfig::with_single_cert(vec![certificate], key)?;
        let server = Endpoint::server(server_config, address)?;
        let mut client = Endpoint::client((address.ip(), 0).into())?;
        client.set_default_client_config(ClientConfig::with_root_certificates(roots.into())?);

        let listen_port = address.port();
        let quic = Arc::new(Self { client, listen_port, inbox, peers: Mutex::default() });
        tokio::spawn(Arc::clone(&quic).accept_loop(server));
        Ok(quic)
    }

    /// Queues a packet without waiting, and connects to the peer if necessary.
    pub fn send(self: &Arc<Self>, packet: &[u8], to: SocketAddr) -> io::Result<()> {
        let mut peers = self.lock_send_queues();
        if peers.get(&to).is_none_or(mpsc::Sender::is_closed) {
            peers.retain(|_, queue| !queue.is_closed());
            let (queue, packets) = mpsc::channel(MAX_QUEUE_LEN);
            peers.insert(to, queue);
            tokio::spawn(Arc::clone(self).connect_and_serve(to, packets));
        }
        let datagram = [&self.listen_port.to_be_bytes(), packet].concat();
        peers[&to].try_send(datagram).map_err(|_| io::ErrorKind::WouldBlock.into())
    }

    async fn accept_loop(self: Arc<Self>, server: Endpoint) {
        while let Some(incoming) = server.accept().await {
            tokio::spawn(Arc::clone(&self).serve_incoming(incoming));
        }
    }

    async fn serve_incoming(self: Arc<Self>, incoming: quinn::Incoming) -> Option<()> {
        let connection = incoming.await.ok()?;
        let first = connection.read_datagram().await.ok()?;
        let (from, packet) = split_sender_and_packet(&connection, &first)?;
        // Replace the cached connection before the local member can reply, because that connection
        // may date from before the peer restarted.
        let (queue, packets) = mpsc::channel(MAX_QUEUE_LEN);
        self.lock_send_queues().insert(from, queue);
        tokio::spawn(send_loop(connection.clone(), packets));
        self.inbox.deliver(from, packet);
        self.receive_loop(&connection).await
    }

    /// Connects to a peer and serves the connection. If the handshake fails, the queued packets are
    /// lost, and the next packet dials again.
    async fn connect_and_serve(
        self: Arc<Self>,
        to: SocketAddr,
        packets: mpsc::Receiver<Vec<u8>>,
    ) -> Option<()> {
        let connecting = self.client.connect(to, "localhost").ok()?;
        let connection = time::timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok()?;
        tokio::spawn(send_loop(connection.clone(), packets));
        self.receive_loop(&connection).await
    }

    /// Delivers incoming datagrams to the inbox until the connection closes or times out.
    async fn receive_loop(&self, connection: &Connection) -> Option<()> {
        loop {
            let datagram = connection.read_datagram().await.ok()?;
            let (from, packet) = split_sender_and_packet(connection, &datagram)?;
            self.inbox.deliver(from, packet);
        }
    }

    fn lock_send_queues(&self) -> MutexGuard<'_, SendQueues> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Splits a datagram into the sender's listening address and the packet.
fn split_sender_and_packet<'d>(
    connection: &Connection,
    datagram: &'d [u8],
) -> Option<(SocketAddr, &'d [u8])> {
    let (port, packet) = datagram.split_first_chunk()?;
    Some((SocketAddr::new(connection.remote_address().ip(), u16::from_be_bytes(*port)), packet))
}

/// Sends queued packets until the connection is closed or replaced.
async fn send_loop(connection: Connection, mut packets: mpsc::Receiver<Vec<u8>>) -> Option<()> {
    loop {
        tokio::select! {
            packet = packets.recv() => connection.send_datagram(packet?.into()).ok()?,
            _ = connection.closed() => return None,
        }
    }
}
