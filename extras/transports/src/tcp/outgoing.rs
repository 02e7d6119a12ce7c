//! The connections on which this member sends.
//!
//! During a partition, TCP backs off for up to minutes while writes still succeed. So the peer
//! acknowledges each frame, and a connection without progress is reset with all of its packets.
//! Nothing is retried here: the protocol's next packet opens a new connection.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use tokio::sync::mpsc;
use tokio::time::{self, Instant};
use tokio_util::bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

use super::incoming::free_descriptor;
use super::wire::Frames;
use super::{IDLE_TIMEOUT, Shared, new_socket};

/// The number of packets that can wait for one peer. Further packets are dropped.
pub(super) const MAX_QUEUED: usize = 256;
/// The number of unacknowledged frames, which bounds what waits in both kernels.
pub(super) const MAX_IN_FLIGHT: usize = 64;
/// The number of retired connections that may finish sending. Beyond that, the oldest is reset.
pub(super) const MAX_CLOSING: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Outgoing {
    peers: HashMap<SocketAddr, Peer>,
    closing: VecDeque<AbortOnDropHandle<()>>,
}

#[derive(Debug)]
struct Peer {
    queue: mpsc::Sender<Packet>,
    /// The instance number of the listener, once its handshake has arrived.
    instance: Arc<OnceLock<u64>>,
    used_at: Instant,
    task: AbortOnDropHandle<()>,
}

struct Packet {
    bytes: Bytes,
    queued_at: Instant,
}

/// The task of a [`Peer`].
struct Sender {
    shared: Arc<Shared>,
    to: SocketAddr,
    queue: mpsc::Receiver<Packet>,
    instance: Arc<OnceLock<u64>>,
}

impl Outgoing {
    /// Queues a packet, and connects in the background if necessary.
    pub(super) fn send(
        &mut self,
        shared: &Arc<Shared>,
        packet: &[u8],
        to: SocketAddr,
    ) -> io::Result<()> {
        if self.peers.get(&to).is_none_or(|peer| peer.queue.is_closed()) {
            self.evict_if_full(shared);
        }
        let peer = self.peers.entry(to).or_insert_with(|| Peer::spawn(shared, to));
        peer.used_at = Instant::now();
        let packet = Packet { bytes: Bytes::copy_from_slice(packet), queued_at: peer.used_at };
        if peer.queue.try_send(packet).is_err() {
            shared.stats.lock().packets_dropped += 1;
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(())
    }

    /// Returns the instance number of the process that has accepted the connection to `address`.
    pub(super) fn instance_at(&self, address: SocketAddr) -> Option<u64> {
        self.peers.get(&address)?.instance.get().copied()
    }

    /// Makes the next packet to `address` open a new connection. The old one finishes its queue, so
    /// a false claim of a restart loses no packet.
    pub(super) fn retire(&mut self, address: SocketAddr) {
        let Some(peer) = self.peers.remove(&address) else { return };
        self.closing.retain(|task| !task.is_finished());
        if self.closing.len() == MAX_CLOSING {
            self.closing.pop_front();
        }
        self.closing.push_back(peer.task);
    }

    fn evict_if_full(&mut self, shared: &Shared) {
        self.peers.retain(|_, peer| !peer.queue.is_closed());
        if self.peers.len() >= shared.settings.max_connections
            && let Some((&address, _)) = self.peers.iter().min_by_key(|(_, peer)| peer.used_at)
        {
            self.retire(address);
            shared.stats.lock().evictions += 1;
        }
    }
}

impl Peer {
    fn spawn(shared: &Arc<Shared>, to: SocketAddr) -> Self {
        let (queue, packets) = mpsc::channel(MAX_QUEUED);
        let mut sender =
            Sender { shared: Arc::clone(shared), to, queue: packets, instance: Arc::default() };
        let instance = Arc::clone(&sender.instance);
        let task = tokio::spawn(async move {
            let result = sender.run().await;
            if let Err(error) = &result {
                sender.shared.failures.log(format_args!("the connection to {to} failed: {error}"));
            }
            sender.shared.record_end(result);
        });
        Self { queue, instance, used_at: Instant::now(), task: AbortOnDropHandle::new(task) }
    }
}

impl Sender {
    async fn run(&mut self) -> io::Result<()> {
        let connection = self.shared.with_timeout(self.connect()).await;
        let mut frames =
            connection.inspect_err(|_| self.shared.stats.lock().connect_errors += 1)?;
        let timeout = self.shared.settings.timeout;
        // The handshake is the first frame, and the peer's handshake acknowledges it.
        let mut in_flight = 1;
        let mut progress_at = Instant::now();
        let mut is_drained = false;
        while !is_drained || in_flight > 0 {
            let deadline = progress_at + if in_flight > 0 { timeout } else { IDLE_TIMEOUT };
            tokio::select! {
                // If this process was stalled, the acknowledgment may have arrived in time.
                biased;
                instance = read_ack(&mut frames, self.instance.get().is_none()) => {
                    if let Some(instance) = instance? {
                        self.confirm(instance)?;
                    }
                    in_flight = usize::checked_sub(in_flight, 1).ok_or(io::ErrorKind::InvalidData)?;
                    progress_at = Instant::now();
                }
                packet = self.queue.recv(), if !is_drained && in_flight < MAX_IN_FLIGHT => {
                    let Some(packet) = packet else {
                        is_drained = true;
                        continue;
                    };
                    if packet.queued_at.elapsed() > timeout {
                        self.shared.stats.lock().packets_dropped += 1;
                        continue;
                    }
                    if in_flight == 0 {
                        progress_at = Instant::now();
                    }
                    in_flight += 1;
                    self.shared.with_timeout(frames.write(packet.bytes)).await?;
                }
                () = time::sleep_until(deadline) => break,
            }
        }
        if in_flight > 0 { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

    async fn connect(&self) -> io::Result<Frames> {
        let mut from = self.shared.settings.address;
        let mut to = self.to;
        // Members advertise link-local addresses without an interface.
        if let (SocketAddr::V6(from), SocketAddr::V6(to)) = (from, &mut to) {
            to.set_scope_id(from.scope_id());
        }
        // The timeout bounds this loop, in case a flood takes each freed descriptor first.
        let socket = loop {
            match new_socket(to) {
                Ok(socket) => break socket,
                Err(error) => free_descriptor(&self.shared, error).await?,
            }
        };
        // The peer replies to the source address. On a multihomed host, the route could choose one
        // on which this member does not listen.
        if !from.ip().is_unspecified() {
            from.set_port(0);
            socket.bind(from)?;
        }
        let mut frames = Frames::new(socket.connect(to).await?)?;
        frames.write(self.shared.hello.encode()).await?;
        Ok(frames)
    }

    /// Records which process listens at the peer's address.
    fn confirm(&self, instance: u64) -> io::Result<()> {
        self.instance.get_or_init(|| instance);
        self.shared.with_sockets(|sockets| sockets.incoming.close_replaced(self.to, instance))
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.queue.close();
        self.shared.stats.lock().packets_dropped += self.queue.len() as u64;
    }
}

/// Reads one acknowledgment. The first has the peer's instance number. Cancel safe.
async fn read_ack(frames: &mut Frames, is_first: bool) -> io::Result<Option<u64>> {
    if is_first {
        return Ok(Some(frames.read_hello().await?.instance));
    }
    frames.read(0).await?;
    Ok(None)
}
