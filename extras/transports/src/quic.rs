//! Datagrams over QUIC, with one cached connection for each peer.
//!
//! Like many servers, it listens on one port and dials from another. So each datagram starts with
//! the port on which its sender listens.
//!
//! Clients are not authenticated here. A real program uses client certificates or a cluster key.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quinn::rustls::RootCertStore;
use quinn::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use quinn::{ClientConfig, Connection, Endpoint, ServerConfig};
use swim_tokio::Inbox;
use tokio::sync::mpsc;
use tokio::time;

/// A datagram on a new connection carries 1 162 bytes, including the port.
pub const PACKET_LEN_MAX: u16 = 1_150;
/// Packets that wait for the handshake with one peer. Further ones are dropped.
const QUEUE_LEN_MAX: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

type Peers = HashMap<SocketAddr, mpsc::Sender<Vec<u8>>>;

/// The connections of one member.
pub struct Quic {
    client: Endpoint,
    listen_port: u16,
    inbox: Inbox,
    /// The send queue of each connection, by the address at which the peer listens.
    peers: Mutex<Peers>,
}

impl Quic {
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
        tokio::spawn(Arc::clone(&quic).accept_all(server));
        Ok(quic)
    }

    /// Queues a packet without waiting, and connects to the peer if necessary.
    pub fn send(self: &Arc<Self>, packet: &[u8], to: SocketAddr) -> io::Result<()> {
        let mut peers = self.peers();
        if peers.get(&to).is_none_or(mpsc::Sender::is_closed) {
            peers.retain(|_, queue| !queue.is_closed());
            let (queue, packets) = mpsc::channel(QUEUE_LEN_MAX);
            peers.insert(to, queue);
            tokio::spawn(Arc::clone(self).dial(to, packets));
        }
        let datagram = [&self.listen_port.to_be_bytes(), packet].concat();
        peers[&to].try_send(datagram).map_err(|_| io::ErrorKind::WouldBlock.into())
    }

    async fn accept_all(self: Arc<Self>, server: Endpoint) {
        while let Some(incoming) = server.accept().await {
            tokio::spawn(Arc::clone(&self).accept(incoming));
        }
    }

    async fn accept(self: Arc<Self>, incoming: quinn::Incoming) -> Option<()> {
        let connection = incoming.await.ok()?;
        let first = connection.read_datagram().await.ok()?;
        let (from, packet) = split_sender(&connection, &first)?;
        // The cached connection may lead to a former process of the peer. It is replaced before the
        // member can reply.
        let (queue, packets) = mpsc::channel(QUEUE_LEN_MAX);
        self.peers().insert(from, queue);
        tokio::spawn(write_all(connection.clone(), packets));
        self.inbox.deliver(from, packet);
        self.read_all(&connection).await
    }

    /// If the handshake fails, the queued packets are lost, and the next packet dials again.
    async fn dial(self: Arc<Self>, to: SocketAddr, packets: mpsc::Receiver<Vec<u8>>) -> Option<()> {
        let connecting = self.client.connect(to, "localhost").ok()?;
        let connection = time::timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok()?;
        tokio::spawn(write_all(connection.clone(), packets));
        self.read_all(&connection).await
    }

    /// Runs until the connection is closed or has timed out.
    async fn read_all(&self, connection: &Connection) -> Option<()> {
        loop {
            let datagram = connection.read_datagram().await.ok()?;
            let (from, packet) = split_sender(connection, &datagram)?;
            self.inbox.deliver(from, packet);
        }
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The address at which the sender of a datagram listens, and the packet in it.
fn split_sender<'d>(connection: &Connection, datagram: &'d [u8]) -> Option<(SocketAddr, &'d [u8])> {
    let (port, packet) = datagram.split_first_chunk()?;
    Some((SocketAddr::new(connection.remote_address().ip(), u16::from_be_bytes(*port)), packet))
}

/// Runs until the connection is closed or replaced.
async fn write_all(connection: Connection, mut packets: mpsc::Receiver<Vec<u8>>) -> Option<()> {
    loop {
        tokio::select! {
            packet = packets.recv() => connection.send_datagram(packet?.into()).ok()?,
            _ = connection.closed() => return None,
        }
    }
}
