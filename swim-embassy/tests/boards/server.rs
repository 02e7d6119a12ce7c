//! A server: swim-tokio, in this process.

use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use swim_embassy::swim_protocol::{Config, Key, KeyRing, NodeId};
use swim_tokio::{Encryption, Event, Events, Message, Messages, Options, Swim, Update};
use tokio::runtime::Runtime;

use crate::board::View;

/// A running server.
pub struct Server {
    pub name: String,
    pub address: SocketAddrV4,
    swim: Swim,
    heard: Arc<Mutex<Heard>>,
}

/// What its events said, and how long after its start.
#[derive(Default)]
struct Heard {
    events: Vec<(Duration, Event<SocketAddr>)>,
    /// What else: from then on the rest may be incomplete.
    gap: Option<Update>,
    messages: Vec<(NodeId, String)>,
}

impl Server {
    /// Starts one that looks for a cluster at `seeds`.
    pub fn start(
        runtime: &Runtime,
        name: &str,
        address: SocketAddrV4,
        (config, key): (Config, Option<Key>),
        seeds: &[SocketAddrV4],
    ) -> Self {
        let encryption = key.map(|key| Encryption::new(KeyRing::new(key))).unwrap_or_default();
        let options =
            Options { name: Some(name.into()), config, encryption, ..Options::new(address.into()) };
        let (swim, runner) =
            runtime.block_on(swim_tokio::bind(options)).expect("an address that was free");
        let heard = Arc::default();
        runtime.spawn(listen(swim.events(), Arc::clone(&heard)));
        runtime.spawn(receive(swim.messages(), Arc::clone(&heard)));
        runtime.spawn(runner.run());
        runtime.block_on(swim.keep_joining(seeds.iter().map(|seed| seed.to_string())));
        Self { name: name.to_owned(), address, swim, heard }
    }

    pub fn id(&self) -> NodeId {
        self.swim.id()
    }

    /// The states that it reports now.
    pub fn view(&self) -> View {
        let members = self.swim.members();
        members.into_iter().map(|member| (member.id, member.status.to_string())).collect()
    }

    /// The members that it has ever reported as dead.
    pub fn dead(&self) -> Vec<NodeId> {
        self.told(|event| matches!(event, Event::MemberDead(_)))
    }

    /// The members that it suspected, or that another member reported as suspect.
    pub fn suspected(&self) -> Vec<NodeId> {
        self.told(|event| matches!(event, Event::MemberSuspected(_)))
    }

    /// Sends an event to all members.
    pub fn send_event(&self, runtime: &Runtime, name: &str) {
        runtime.block_on(self.swim.broadcast_event(name, "")).expect("there is room");
    }

    /// Sends bytes to all members.
    pub fn send_bytes(&self, runtime: &Runtime, bytes: &[u8]) {
        runtime.block_on(self.swim.broadcast(bytes)).expect("the log has space");
    }

    /// Asks all members, and returns those that have answered.
    pub fn ask(&self, runtime: &Runtime, question: &str) -> Vec<NodeId> {
        runtime.block_on(async {
            let mut query = self.swim.query("", question, "").await.expect("there is room");
            let mut members = Vec::new();
            while let Some(answer) = query.next().await {
                members.push(answer.from.id);
            }
            members
        })
    }

    /// What members have sent: bytes, or the name of an event.
    pub fn messages(&self) -> Vec<(NodeId, String)> {
        self.heard().messages.clone()
    }

    fn told(&self, is_meant: impl Fn(&Event<SocketAddr>) -> bool) -> Vec<NodeId> {
        let heard = self.heard();
        let meant = heard.events.iter().map(|(_, event)| event).filter(|event| is_meant(event));
        meant.filter_map(Event::member).collect()
    }

    pub fn forget_what_it_heard(&self) {
        self.heard.lock().unwrap().events.clear();
    }

    /// All that was heard so far, without a gap.
    fn heard(&self) -> MutexGuard<'_, Heard> {
        let heard = self.heard.lock().unwrap();
        assert!(heard.gap.is_none(), "{} missed events: {:?}", self.name, heard.gap);
        heard
    }

    /// Ends it without a goodbye.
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

async fn listen(mut events: Events, heard: Arc<Mutex<Heard>>) {
    let start = Instant::now();
    while let Some(update) = events.next().await {
        let mut heard = heard.lock().unwrap();
        match update {
            Update::Event { event, .. } => heard.events.push((start.elapsed(), event)),
            other => heard.gap = Some(other),
        }
    }
}

async fn receive(mut messages: Messages, heard: Arc<Mutex<Heard>>) {
    while let Some(message) = messages.next().await {
        let message = match message {
            Message::Bytes { from, bytes } => (from.id, String::from_utf8_lossy(&bytes).into()),
            Message::Event { from, name, .. } | Message::Direct { from, name, .. } => {
                (from.id, name.to_string())
            }
            Message::Question(question) => {
                question.reply("fine").await.expect("the asking member lives");
                continue;
            }
            other => panic!("{other:?}"),
        };
        heard.lock().unwrap().messages.push(message);
    }
}
