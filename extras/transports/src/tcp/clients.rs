//! The table of the connections that this member has accepted.
//!
//! A full table evicts instead of refusing, so that outsiders cannot lock members out by holding
//! connections. A client is a *stranger* until this member has connected to it in turn, and a flood
//! of strangers displaces only other strangers once they fill a quarter of the table. Strangers
//! also give way when the process runs out of file descriptors before the table is full.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task;
use tokio::time::Instant;
use tokio_util::bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

use super::MAX_QUEUED;
use super::wire::Hello;

/// How many clients are remembered to connect directly. At this limit, all are asked again.
const MAX_DIRECT_CLIENTS: usize = 16_384;

/// Returns the instance number of the process that this member is connected to at an address.
type InstanceAt<'a> = &'a dyn Fn(SocketAddr) -> Option<u64>;

#[derive(Debug, Default)]
pub(super) struct Clients {
    clients: HashMap<task::Id, Client>,
    /// The instance number of each client whose address NAT does not change.
    direct: HashMap<SocketAddr, u64>,
    /// The queues of the connections from behind NAT, by their source.
    replies: HashMap<SocketAddr, mpsc::Sender<Bytes>>,
}

#[derive(Debug)]
struct Client {
    /// The source of the connection, or the address that a client behind a proxy claims.
    ip: IpAddr,
    hello: Option<Hello>,
    used_at: Instant,
    task: AbortOnDropHandle<()>,
}

impl Clients {
    pub(super) fn len(&self) -> usize {
        self.clients.len()
    }

    pub(super) fn insert(&mut self, ip: IpAddr, task: AbortOnDropHandle<()>) {
        let id = task.abort_handle().id();
        self.clients.insert(id, Client { ip, hello: None, used_at: Instant::now(), task });
    }

    pub(super) fn remove(&mut self, id: task::Id) -> Option<AbortOnDropHandle<()>> {
        self.clients.remove(&id).map(|client| client.task)
    }

    pub(super) fn is_direct(&self, listener: SocketAddr, instance: u64) -> bool {
        self.direct.get(&listener) == Some(&instance)
    }

    pub(super) fn record_direct(&mut self, listener: SocketAddr, instance: u64) {
        if self.direct.len() >= MAX_DIRECT_CLIENTS {
            self.direct.clear();
        }
        self.direct.insert(listener, instance);
    }

    /// Returns the packets for `source`, until the receiver is dropped.
    pub(super) fn open_reply_queue(&mut self, source: SocketAddr) -> mpsc::Receiver<Bytes> {
        let (queue, replies) = mpsc::channel(MAX_QUEUED);
        self.replies.retain(|_, queue| !queue.is_closed());
        self.replies.insert(source, queue);
        replies
    }

    pub(super) fn reply_queue(&self, to: SocketAddr) -> Option<&mpsc::Sender<Bytes>> {
        self.replies.get(&to).filter(|queue| !queue.is_closed())
    }

    /// Closes the connections that claim `address`, except those of the process that listens there.
    pub(super) fn close_replaced(&mut self, address: SocketAddr, instance: u64) {
        self.clients.retain(|_, client| {
            client.claim().is_none_or(|(from, claimed)| from != address || claimed == instance)
        });
    }

    /// Returns `true` if a client that claims `address` has sent a frame within `period`.
    pub(super) fn has_heard(&self, address: SocketAddr, period: Duration) -> bool {
        self.clients.values().any(|client| {
            client.claim().is_some_and(|(from, _)| from == address)
                && client.used_at.elapsed() < period
        })
    }

    /// Returns the task of the stranger that has to give way first.
    pub(super) fn remove_stranger(
        &mut self,
        instance_at: InstanceAt<'_>,
    ) -> Option<AbortOnDropHandle<()>> {
        self.remove_one(|client| client.is_stranger(instance_at)).map(|client| client.task)
    }

    pub(super) fn evict(&mut self, instance_at: InstanceAt<'_>) {
        let strangers =
            self.clients.values().filter(|client| client.is_stranger(instance_at)).count();
        // Every peer starts as a stranger, so they need a share even in a large cluster.
        let evicts_stranger = strangers > self.clients.len() / 4;
        self.remove_one(|client| client.is_stranger(instance_at) == evicts_stranger);
    }

    /// Removes the least recently used candidate of the IP address that has the most.
    fn remove_one(&mut self, is_candidate: impl Fn(&Client) -> bool) -> Option<Client> {
        let candidates = self.clients.iter().filter(|(_, client)| is_candidate(client));
        let mut counts = HashMap::<IpAddr, usize>::new();
        for (_, client) in candidates.clone() {
            *counts.entry(client.ip).or_default() += 1;
        }
        let (&id, _) = candidates
            .max_by_key(|(_, client)| (counts.get(&client.ip), Reverse(client.used_at)))?;
        self.clients.remove(&id)
    }

    pub(super) fn record_use(&mut self, id: task::Id, from: SocketAddr, instance: u64) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.ip = from.ip();
            client.hello = Some(Hello { port: from.port(), instance });
            client.used_at = Instant::now();
        }
    }
}

impl Client {
    fn is_stranger(&self, instance_at: InstanceAt<'_>) -> bool {
        self.claim().is_none_or(|(from, instance)| instance_at(from) != Some(instance))
    }

    /// Returns the listening address and the instance number, according to the handshake.
    fn claim(&self) -> Option<(SocketAddr, u64)> {
        self.hello.map(|hello| (SocketAddr::new(self.ip, hello.port), hello.instance))
    }
}
