//! The connections on which this member sends.
//!
//! During a partition, TCP backs off for up to minutes while writes still succeed. So the peer
//! acknowledges each frame, and a connection without progress is reset with all of its packets.
//! Nothing is retried here: the protocol's next packet opens a new connection.
//!
//! An old TLS connection keeps carrying the packets until its *successor* has been accepted.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use swim_tokio::swim_protocol::limits::MAX_DATAGRAM_LEN;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{self, Instant};
use tokio_util::bytes::{Bytes, BytesMut};
use tokio_util::task::AbortOnDropHandle;

use super::attempts::{Attempt, Attempts};
use super::clients::Clients;
use super::wire::{Frames, MAX_IN_FLIGHT, encode_address};
use super::{IDLE_TIMEOUT, MAX_QUEUED, Shared, new_socket, set_options};

/// The number of successors, and of retired connections that may finish sending. Beyond that, a
/// successor waits, and the oldest retired connection is reset.
pub(super) const MAX_CLOSING: usize = 32;
/// An attempt keeps its slot for at least the timeout divided by this number, for each round trip.
pub(super) const PATIENCE_DIVISOR: u32 = 8;
/// The time between two attempts to replace a connection.
const SUCCESSOR_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Outgoing {
    peers: HashMap<SocketAddr, Peer>,
    successors: HashMap<SocketAddr, Peer>,
    closing: VecDeque<AbortOnDropHandle<()>>,
    attempts: Attempts,
}

#[derive(Debug)]
struct Peer {
    queue: mpsc::Sender<Packet>,
    /// The instance number of the listener, once its handshake has arrived.
    instance: Arc<OnceLock<u64>>,
    attempt_id: u64,
    /// Whether the peer has sent a packet while the connection was pending.
    is_heard: bool,
    opened_at: Instant,
    /// When a successor may be opened, if the connection is old enough.
    successor_at: Instant,
    used_at: Instant,
    task: AbortOnDropHandle<()>,
}

struct Packet {
    bytes: Bytes,
    queued_at: Instant,
}

/// A frame from the server.
enum Response {
    AddressRequest,
    Hello { instance: u64 },
    Ack,
    Packet(BytesMut),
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
        incoming: &Clients,
        packet: &[u8],
        to: SocketAddr,
    ) -> io::Result<()> {
        self.replace_if_old(shared, to);
        if self.peers.get(&to).is_none_or(|peer| peer.queue.is_closed()) {
            self.evict_if_full(shared);
        }
        let peer = self.peers.entry(to).or_insert_with(|| Peer::spawn(shared, to, &self.attempts));
        if peer.is_pending() {
            peer.is_heard |= incoming.has_heard(to, shared.settings.timeout);
            self.attempts.prefer(peer.attempt_id, peer.is_heard);
        }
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
        self.successors.remove(&address);
        if self.closing.len() + self.successors.len() >= MAX_CLOSING {
            self.closing.pop_front();
        }
        self.closing.push_back(peer.task);
    }

    fn replace_if_old(&mut self, shared: &Arc<Shared>, to: SocketAddr) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        if shared.security.is_overdue(peer.opened_at) {
            return self.retire(to);
        }
        if !shared.security.is_due(peer.opened_at) || Instant::now() < peer.successor_at {
            return;
        }
        self.closing.retain(|task| !task.is_finished());
        self.successors.retain(|_, successor| !successor.queue.is_closed());
        if self.closing.len() + self.successors.len() < MAX_CLOSING {
            peer.successor_at = Instant::now() + SUCCESSOR_INTERVAL;
            self.successors.entry(to).or_insert_with(|| Peer::spawn(shared, to, &self.attempts));
        }
    }

    /// Lets the successor to `address` take over if it has been accepted.
    fn promote_successor(&mut self, address: SocketAddr) {
        if self.successors.get(&address).is_some_and(|successor| !successor.is_pending())
            && let Some(successor) = self.successors.remove(&address)
            && self.peers.contains_key(&address)
        {
            self.retire(address);
            self.peers.insert(address, successor);
        }
    }

    fn evict_if_full(&mut self, shared: &Shared) {
        self.peers.retain(|_, peer| !peer.queue.is_closed());
        if self.peers.len() < shared.settings.max_connections {
            return;
        }
        // Attempts to reach dead hosts must not push out the connections to live ones.
        let is_doubtful = |peer: &Peer| peer.is_pending() && !peer.is_heard;
        let doubtful = self.peers.values().filter(|peer| is_doubtful(peer)).count();
        let evicts_doubtful = doubtful > self.peers.len() / 4;
        let candidates = self.peers.iter().filter(|(_, peer)| is_doubtful(peer) == evicts_doubtful);
        if let Some((&address, _)) = candidates.min_by_key(|(_, peer)| peer.used_at) {
            self.retire(address);
            shared.stats.lock().evictions += 1;
        }
    }
}

impl Peer {
    fn spawn(shared: &Arc<Shared>, to: SocketAddr, attempts: &Attempts) -> Self {
        let (queue, packets) = mpsc::channel(MAX_QUEUED);
        let mut sender =
            Sender { shared: Arc::clone(shared), to, queue: packets, instance: Arc::default() };
        let instance = Arc::clone(&sender.instance);
        let attempt = attempts.add();
        let attempt_id = attempt.id();
        let task = tokio::spawn(async move {
            if let Err(error) = sender.run(&attempt).await {
                sender.shared.report(format_args!("to {to}"), to.ip(), &error);
            }
        });
        let now = Instant::now();
        Self {
            queue,
            instance,
            attempt_id,
            is_heard: false,
            opened_at: now,
            successor_at: now,
            used_at: now,
            task: AbortOnDropHandle::new(task),
        }
    }

    fn is_pending(&self) -> bool {
        self.instance.get().is_none()
    }
}

impl Sender {
    async fn run(&mut self, attempt: &Attempt) -> io::Result<()> {
        let timeout = self.shared.settings.timeout;
        if time::timeout(timeout, attempt.start(timeout / PATIENCE_DIVISOR)).await.is_ok() {
            tokio::select! {
                // A handshake that has already arrived ends the attempt, and saves the connection.
                biased;
                result = self.send_all(attempt) => return result,
                () = attempt.displaced() => {}
            }
        }
        self.shared.stats.lock().attempts_abandoned += 1;
        Err(io::Error::other("too many connections are pending"))
    }

    async fn send_all(&mut self, attempt: &Attempt) -> io::Result<()> {
        let connection = self.connect(attempt).await;
        let (mut frames, source) =
            connection.inspect_err(|_| self.shared.stats.lock().connect_errors += 1)?;
        // The server may ask for it once.
        let mut source = Some(source);
        let timeout = self.shared.settings.timeout;
        // The handshake is the first frame, and the peer's handshake acknowledges it.
        let mut in_flight = 1;
        let opened_at = Instant::now();
        let mut progress_at = opened_at;
        let mut is_drained = false;
        // Behind NAT, the replies to the last packets have no other way.
        let mut gets_replies = false;
        while !is_drained || in_flight > 0 || gets_replies {
            let is_idle = in_flight == 0 && !is_drained;
            let deadline = progress_at + if is_idle { IDLE_TIMEOUT } else { timeout };
            tokio::select! {
                // If this process was stalled, the acknowledgment may have arrived in time.
                biased;
                response = read_response(&mut frames, self.instance.get().is_none()) => {
                    match response? {
                        Response::AddressRequest => {
                            let ip = source.take().ok_or(io::ErrorKind::InvalidData)?;
                            self.shared.with_timeout(frames.write(encode_address(ip))).await?;
                            progress_at = Instant::now();
                            continue;
                        }
                        Response::Hello { instance } => {
                            attempt.finish();
                            self.confirm(instance)?;
                        }
                        Response::Ack => {}
                        Response::Packet(_) if self.shared.security.is_overdue(opened_at) => break,
                        Response::Packet(packet) => {
                            gets_replies = true;
                            self.shared.inbox.deliver(self.to, &packet);
                            self.shared.stats.lock().packets_received += 1;
                            // One fast server must not fill the inbox before the member can run.
                            tokio::task::yield_now().await;
                            continue;
                        }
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

    /// Returns the connection, on which the handshake has been sent, and its source address.
    async fn connect(&self, attempt: &Attempt) -> io::Result<(Frames, IpAddr)> {
        let shared = &self.shared;
        let stream = shared.with_timeout(self.connect_tcp()).await?;
        attempt.record_progress();
        set_options(&stream)?;
        let source = stream.local_addr()?.ip();
        let handshake = shared.security.connect(stream, self.to.ip(), &shared.inbox);
        let mut frames = shared.with_timeout(handshake).await?;
        attempt.record_progress();
        shared.with_timeout(frames.write(shared.hello.encode())).await?;
        Ok((frames, source))
    }

    async fn connect_tcp(&self) -> io::Result<TcpStream> {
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
                Err(error) => self.shared.free_descriptor(error).await?,
            }
        };
        // The peer replies to the source address. On a multihomed host, the route could choose one
        // on which this member does not listen.
        if !from.ip().is_unspecified() {
            from.set_port(0);
            socket.bind(from)?;
        }
        let started_at = Instant::now();
        let stream = socket.connect(to).await?;
        self.shared.inbox.report_handshake(self.to, started_at.elapsed());
        Ok(stream)
    }

    /// Records which process listens at the peer's address.
    fn confirm(&self, instance: u64) -> io::Result<()> {
        self.instance.get_or_init(|| instance);
        self.shared.with_sockets(|sockets| {
            sockets.incoming.close_replaced(self.to, instance);
            sockets.outgoing.promote_successor(self.to);
        })
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.queue.close();
        self.shared.stats.lock().packets_dropped += self.queue.len() as u64;
    }
}

/// Cancel safe.
async fn read_response(frames: &mut Frames, is_pending: bool) -> io::Result<Response> {
    if !is_pending {
        let frame = frames.read(MAX_DATAGRAM_LEN).await?;
        return Ok(if frame.is_empty() { Response::Ack } else { Response::Packet(frame) });
    }
    Ok(match frames.read_hello_or_request().await? {
        Some(hello) => Response::Hello { instance: hello.instance },
        None => Response::AddressRequest,
    })
}
