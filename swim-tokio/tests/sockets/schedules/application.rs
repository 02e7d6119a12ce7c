//! The application of one process: its handles, what it has asked for, and its background tasks.

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::rc::Rc;

use swim_test_support::require;
use swim_tokio::layer::LayerHandle;
use swim_tokio::net::Seed;
use swim_tokio::{Config, Lifecycle, MemberInfo, Runner, Snapshot, Swim, TagsBuf};
use tokio::time::sleep;

use super::environment::{Environment, host_name, member_id};
use super::event_log::{Rows, live_rows};
use super::millis;
use super::schedule::{Host, Start, Target};
use super::settings::{KeyStage, Setting, configure};

/// The tag that [`is_selected`] filters on.
pub const TAG: &str = "weight";

pub struct Application {
    pub host: Host,
    pub name: Host,
    pub swim: Swim,
    pub layer: LayerHandle<()>,
    pub config: Config,
    pub settings: Vec<Setting>,
    pub environment: Rc<Environment>,
    pub requested: RefCell<Requested>,
    /// The list that results from the changes that a watch has reported.
    pub rows_from_changes: RefCell<Rows>,
    pub accepts_writes: Cell<bool>,
}

/// What the builder and the calls so far have asked for.
pub struct Requested {
    pub calls: u32,
    pub is_leaving: bool,
    pub rejoins_after_leave: u32,
    pub seeds: Vec<Seed>,
    /// The seeds of the builder that were running before this process, and were never removed.
    pub running_seeds: Vec<(Seed, Host)>,
    /// Whether the member has ever had a seed or a saved peer.
    pub expects_peers: bool,
    pub metadata: Vec<u8>,
    pub keys: KeyStage,
}

impl Application {
    pub async fn build(
        host: Host,
        start: Start,
        keys: KeyStage,
        snapshot: Snapshot,
        environment: Rc<Environment>,
    ) -> (Self, Runner) {
        let Start { name, seeds, settings, .. } = start;
        let tags: TagsBuf = TagsBuf::new(&host_name(name)).unwrap();
        let is_resolver_slow = settings.iter().any(|it| matches!(it, Setting::ResolverDelayMs(_)));
        let running_seeds = seeds.iter().filter_map(|&target| {
            let seed_host = match target {
                Target::Address(host) => host,
                Target::Name(host) if !is_resolver_slow => host,
                _ => return None,
            };
            let is_running = seed_host != host && environment.is_responsive[seed_host].get();
            is_running.then(|| (environment.seed(target), seed_host))
        });
        let requested = Requested {
            running_seeds: running_seeds.collect(),
            calls: 0,
            is_leaving: false,
            rejoins_after_leave: 0,
            seeds: environment.seeds(&seeds),
            expects_peers: !seeds.is_empty() || snapshot.peers().next().is_some(),
            metadata: tags.as_bytes().to_vec(),
            keys,
        };
        let mut builder = environment.network.builder(&host_name(host));
        builder = builder.id(member_id(name)).metadata(tags.as_bytes());
        builder = builder.seeds(&requested.seeds).restore(snapshot);
        if let Some((keys, mode)) = keys.keys() {
            builder = builder.keys_with_mode(keys, mode);
        }
        let (builder, config) = configure(builder, &settings, &environment);
        let (builder, layer) = builder.add_layer(());
        let (swim, runner) = builder.build().await.expect("the settings are valid");
        assert_eq!(swim.id(), member_id(name));
        assert_eq!(swim.local_addr(), environment.address(host));
        environment.is_responsive[host].set(true);
        let application = Self {
            host,
            name,
            swim,
            layer,
            config,
            settings,
            environment,
            requested: RefCell::new(requested),
            rows_from_changes: RefCell::default(),
            accepts_writes: Cell::new(false),
        };
        (application, runner)
    }

    pub fn require(&self, holds: bool, rule: &str, observed: &dyn Debug) {
        require!(holds, rule, "h{}: {observed:?}", self.host);
    }

    pub fn local(&self) -> MemberInfo {
        self.swim.member(self.swim.id()).expect("a member lists itself")
    }

    pub fn is_alive(&self) -> bool {
        self.swim.lifecycle() == Lifecycle::Alive
    }

    /// Returns whether the member has yet to find its cluster, which a departure first searches
    /// for.
    pub fn is_joining(&self) -> bool {
        !self.swim.is_synchronized() && self.swim.live_count() == 1
    }

    pub async fn follow_changes(self: Rc<Self>) {
        let mut watch = self.swim.watch(is_selected);
        while let Ok(changes) = watch.changed().await {
            let mut rows = self.rows_from_changes.borrow_mut();
            for member in &changes.removed {
                let previous = rows.remove(&member.id);
                self.require(previous.is_some(), "a watch removes only listed members", member);
            }
            for (id, row) in live_rows(&changes.added) {
                let previous = rows.insert(id, row);
                self.require(previous.is_none(), "a watch adds only new members", &previous);
            }
            for (id, row) in live_rows(&changes.changed) {
                let previous = rows.insert(id, row);
                self.require(previous.is_some(), "a watch changes only listed members", &id);
            }
        }
    }

    /// The loop under "Stepping down" in docs/member-list.md, restarted after each error.
    pub async fn step_down_when_unsure(self: Rc<Self>) {
        let mut events = self.swim.events();
        while !self.swim.is_closed() {
            if self.swim.wait_synchronized().await.is_err() {
                sleep(millis(500)).await;
            }
            while self.swim.is_synchronized() {
                self.accepts_writes.set(!self.swim.is_isolated());
                if events.next().await.is_none() {
                    break;
                }
            }
            self.accepts_writes.set(false);
            // A wrong result above must fail a rule instead of blocking the thread.
            sleep(millis(1)).await;
        }
    }

    /// The loop in the documentation of `Snapshot`.
    pub async fn save_snapshots(self: Rc<Self>) {
        let mut members = self.swim.watch(|_| true);
        while members.changed().await.is_ok() {
            self.save_snapshot().await;
        }
    }

    pub async fn save_snapshot(&self) {
        if let Ok(snapshot) = self.swim.snapshot().await {
            self.environment.disks[self.name].replace(snapshot);
        }
    }
}

pub fn is_selected(member: &MemberInfo) -> bool {
    member.tag(TAG) != Some("0")
}
