//! A server: a swim-tokio member that runs in the test process.

use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use swim_cluster::config::Encryption;
use swim_cluster::messages::{Message, Messages};
use swim_cluster::{Event, Events, Options, Swim, Update};
use swim_embassy::swim_protocol::encryption::{Key, KeyRing};
use swim_embassy::swim_protocol::{Config, NodeId};
use tokio::runtime::Runtime;

use super::board::View;

/// A running server.
pub struct Server {
    pub name: String,
    pub address: SocketAddrV4,
    swim: Swim,
    heard: Arc<Mutex<EventLog>>,
}

/// The events that a server has received, with the time since its start.
#[derive(Default)]
struct EventLog {
    events: Vec<(Duration, Event<SocketAddr>)>,
    /// Any other update, after which the record may be incomplete.
    gap: Option<Update>,
    messages: Vec<(NodeId, String)>,
}

impl Server {
    /// Starts a server that joins a cluster through `seeds`.
    pub fn start(
        runtime: &Runtime,
        name: &str,
        address: SocketAddrV4,
        (config, key): (Config, Option<Key>),
        seeds: &[SocketAddrV4],
    ) -> Self {
        let encryption = key.map(|key| Encryption::new(KeyRing::new(key))).unwrap_or_default();
        let mut options = Options::new(address.into());
        options.name = Some(name.into());
        options.config = config;
        options.encryption = encryption;
        let (swim, runner) =
            runtime.block_on(swim_cluster::bind(options)).expect("an address that was free");
        let heard = Arc::default();
        runtime.spawn(listen(swim.events(), Arc::clone(&heard)));
        runtime.spawn(receive(swim.messages(), Arc::clone(&heard)));
        runtime.spawn(runner.run());
        runtime.block_on(swim.join_in_background(seeds.iter().map(|seed| seed.to_string())));
        Self { name: name.to_owned(), address, swim, heard }
    }

    pub fn id(&self) -> NodeId {
        self.swim.id()
    }

    /// Returns the member statuses that the server currently reports.
    pub fn view(&self) -> View {
        let members = self.swim.members();
        members.into_iter().map(|member| (member.id, member.status.to_string())).collect()
    }

    /// Returns the members that the server has ever reported as dead.
    pub fn dead(&self) -> Vec<NodeId> {
        self.members_with_event(|event| matches!(event, Event::MemberDead(_)))
    }

    /// Returns the members that the server has suspected, or heard reported as suspect.
    pub fn suspected(&self) -> Vec<NodeId> {
        self.members_with_event(|event| matches!(event, Event::MemberSuspected(_)))
    }

    /// Sends an event to all members.
    pub fn send_event(&self, runtime: &Runtime, name: &str) {
        runtime.block_on(self.swim.broadcast_event(name, "")).expect("capacity");
    }

    /// Sends bytes to all members.
    pub fn send_bytes(&self, runtime: &Runtime, bytes: &[u8]) {
        runtime.block_on(self.swim.broadcast(bytes)).expect("the log has space");
    }

    /// Queries all members, and returns those that responded.
    pub fn query(&self, runtime: &Runtime, name: &str) -> Vec<NodeId> {
        runtime.block_on(async {
            let mut query = self.swim.query("", name, "").await.expect("capacity");
            let mut members = Vec::new();
            while let Some(answer) = query.next().await {
                members.push(answer.from.id);
            }
            members
        })
    }

    /// Returns the received messages: the bytes of a broadcast, or the name of an event.
    pub fn messages(&self) -> Vec<(NodeId, String)> {
        self.heard().messages.clone()
    }

    fn members_with_event(&self, matches: impl Fn(&Event<SocketAddr>) -> bool) -> Vec<NodeId> {
        let heard = self.heard();
        let meant = heard.events.iter().map(|(_, event)| event).filter(|event| matches(event));
        meant.filter_map(Event::member).collect()
    }

    pub fn clear_log(&self) {
        self.heard.lock().unwrap().events.clear();
    }

    /// Returns everything received so far, which must have no gaps.
    fn heard(&self) -> MutexGuard<'_, EventLog> {
        let heard = self.heard.lock().unwrap();
        assert!(heard.gap.is_none(), "{} missed events: {:?}", self.name, heard.gap);
        heard
    }

    /// Stops the server without leaving the cluster.
    pub fn kill(self, runtime: &Runtime) {
        runtime.block_on(self.swim.shutdown());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{} heard:", self.name);
            // A subscriber that misses an event panics while it holds the lock.
            let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
            for (at, event) in &heard.events {
                eprintln!("{event:?} at_ms={}", at.as_millis());
            }
        }
    }
}

async fn listen(mut events: Events, heard: Arc<Mutex<EventLog>>) {
    let start = Instant::now();
    while let Some(update) = events.next().await {
        let mut heard = heard.lock().unwrap();
        match update {
            Update::Event { event, .. } => heard.events.push((start.elapsed(), event)),
            other => heard.gap = Some(other),
        }
    }
}

async fn receive(mut messages: Messages, heard: Arc<Mutex<EventLog>>) {
    while let Some(message) = messages.next().await {
        let message = match message {
            Message::Bytes { from, bytes } => (from.id, String::from_utf8_lossy(&bytes).into()),
            Message::Event { from, name, .. } | Message::Direct { from, name, .. } => {
                (from.id, name.to_string())
            }
            Message::Query(query_name) => {
                query_name.reply("fine").await.expect("the asking member lives");
                continue;
            }
            other => panic!("{other:?}"),
        };
        heard.lock().unwrap().messages.push(message);
    }
}
