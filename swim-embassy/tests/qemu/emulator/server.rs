//! A server: a swim-tokio member that runs in the test process.

use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use swim_embassy::swim_protocol::{Config, NodeId};
use swim_tokio::{Event, Events, Swim, Update};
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
}

impl Server {
    /// Makes the running member `swim` join a cluster through `seeds`, and records its events.
    pub fn join(
        runtime: &Runtime,
        name: &str,
        address: SocketAddrV4,
        swim: Swim,
        seeds: &[SocketAddrV4],
    ) -> Self {
        let heard = Arc::default();
        runtime.spawn(listen(swim.events(), Arc::clone(&heard)));
        for seed in seeds {
            runtime.block_on(swim.add_seed(seed.to_string())).unwrap();
        }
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
        self.members_with_event(|event| matches!(event, Event::MemberDead { .. }))
    }

    /// Returns the members that the server has suspected, or heard reported as suspect.
    pub fn suspected(&self) -> Vec<NodeId> {
        self.members_with_event(|event| matches!(event, Event::MemberSuspected(_)))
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

/// Starts a member that knows only itself.
pub fn start_member(runtime: &Runtime, name: &str, address: SocketAddrV4, config: Config) -> Swim {
    let builder = Swim::builder(name).bind(address).config(config);
    runtime.block_on(builder.start()).expect("an address that was free")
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
