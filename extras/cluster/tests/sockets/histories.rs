//! Random cluster histories in virtual time: members are suspended for minutes, are killed and
//! restarted, leave and rejoin, and change their state entries. The changes that watches report
//! must always add up to the result of a query.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use swim_cluster::state::EntryWatch;
use swim_tokio::{Changes, Config, MemberInfo, MemberWatch, NodeId};
use tokio::time;

use crate::isolation::{Server, follow};

/// Delays in milliseconds. After the longest one, an isolated member has declared the others dead
/// and forgotten them.
const DELAYS: [u64; 6] = [0, 30, 1_000, 7_000, 40_000, 300_000];
const SERVERS: usize = 4;
const STEPS: usize = 25;
/// All members have found each other again by then.
const RETURN: Duration = Duration::from_secs(120);

type Entries = BTreeMap<NodeId, Arc<[u8]>>;

/// The state that a client has accumulated from its watches.
struct WatchedState {
    client: Server,
    state: EntryWatch,
    entries: Entries,
    members: MemberWatch,
    live: BTreeMap<NodeId, u16>,
}

impl WatchedState {
    async fn new() -> Self {
        let client = Server::start("client", None, Config::local()).await;
        let (state, members) = (
            client.swim.entries().watch("grpc").with_suspected(),
            client.swim.watch(|_| true).with_suspected(),
        );
        Self { client, state, entries: Entries::new(), members, live: BTreeMap::new() }
    }

    /// Reads what has changed. Returns whether something was removed.
    async fn follow(&mut self) -> bool {
        let mut has_removed = follow(&mut self.state, &mut self.entries).await > 0;
        let run = |member: MemberInfo| (member.id, member.generation);
        while let Ok(changes) =
            time::timeout(Duration::from_millis(50), self.members.changed()).await
        {
            let Changes { added, changed, removed, .. } = changes.unwrap();
            has_removed |= !removed.is_empty();
            removed.iter().for_each(|member| assert!(self.live.remove(&member.id).is_some()));
            added.iter().for_each(|member| assert!(!self.live.contains_key(&member.id)));
            self.live.extend(added.into_iter().chain(changed).map(run));
        }
        has_removed
    }

    fn equals_query(&self) -> bool {
        let swim = &self.client.swim;
        let entries = swim.entries().watch("grpc").with_suspected().iter();
        let live = swim.members().into_iter().filter(|member| member.status.is_live());
        let live: BTreeMap<_, _> = live.map(|member| (member.id, member.generation)).collect();
        self.entries == entries.map(|entry| (entry.member, entry.value)).collect::<Entries>()
            && self.live == live
            && live.len() == swim.live_count()
    }
}

/// A server and its current state entry.
struct Slot {
    server: Server,
    value: Option<String>,
    has_left: bool,
    is_stopped: bool,
}

async fn start(number: usize, client: &Server) -> Slot {
    let name = format!("server-{number}");
    let server = Server::start(&name, Some(&client.swim), Config::local()).await;
    Slot { server, value: Some(name), has_left: false, is_stopped: false }
}

impl Slot {
    fn stop(&mut self, is_stopped: bool) {
        self.is_stopped = is_stopped;
        self.server.stop(is_stopped);
    }

    async fn change(&mut self, step: usize, random: &mut Rng) {
        let state = self.server.swim.entries();
        match random.u8(0..6) {
            0 if self.has_left => self.server.swim.rejoin().await.unwrap(),
            0 => {
                self.server.swim.leave().await.unwrap();
            }
            1 => {
                state.remove("grpc").await.unwrap();
                return self.value = None;
            }
            // Equal to the former value in one of three cases.
            _ => {
                let value = format!("value {}", step / 3);
                state.set("grpc", &value).await.unwrap();
                return self.value = Some(value);
            }
        }
        self.has_left = !self.has_left;
    }
}

async fn history(seed: u64) {
    let mut random = Rng::with_seed(seed);
    let mut told = WatchedState::new().await;
    let mut slots: [Option<Slot>; SERVERS] = Default::default();
    let mut log = Vec::new();
    for step in 0..STEPS {
        let was_isolated = told.client.swim.is_isolated();
        let (number, action) = (random.usize(0..SERVERS), random.u8(0..8));
        match (&mut slots[number], action) {
            (slot @ None, _) => *slot = Some(start(number, &told.client).await),
            (slot, 0) => *slot = None,
            (_, 1) => slots.iter_mut().flatten().for_each(|slot| slot.stop(true)),
            (_, 2) => slots.iter_mut().flatten().for_each(|slot| slot.stop(false)),
            (Some(slot), 3) => slot.stop(!slot.is_stopped),
            (Some(slot), _) if !slot.is_stopped => slot.change(step, &mut random).await,
            _ => {}
        }
        let delay = DELAYS[random.usize(0..DELAYS.len())];
        log.push((number, action, delay));
        time::sleep(Duration::from_millis(delay)).await;
        let has_removed = told.follow().await;
        let hears_no_peer = slots.iter().flatten().all(|slot| slot.is_stopped);
        assert!(!(was_isolated && hears_no_peer && has_removed), "seed {seed}: {log:?}");
        // More may have changed just now.
        for _ in 0..20 {
            if !told.equals_query() {
                told.follow().await;
            }
        }
        assert!(told.equals_query(), "seed {seed}: {log:?}");
    }
    slots.iter_mut().flatten().for_each(|slot| slot.stop(false));
    time::sleep(RETURN).await;
    told.follow().await;
    let present = slots.iter().flatten().filter(|slot| !slot.has_left);
    let entry = |slot: &Slot| Some((slot.server.swim.id(), slot.value.as_ref()?.as_bytes().into()));
    let mut expected: Entries = present.filter_map(entry).collect();
    expected.insert(told.client.swim.id(), Arc::from(&b"client"[..]));
    assert!(told.equals_query() && told.entries == expected, "seed {seed}: {log:?}");
}

#[tokio::test(start_paused = true)]
async fn reports_add_up_whatever_happens_to_the_members() {
    for seed in 0..3 {
        history(seed).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn reports_add_up_after_many_histories() {
    for seed in 3..10 {
        history(seed).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "several minutes"]
async fn nightly_reports_add_up_after_the_other_histories() {
    for seed in 10..100 {
        history(seed).await;
    }
}
