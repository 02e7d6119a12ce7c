//! Random starts, writes, leaves, crashes, restarts from snapshots and changes of seeds, in virtual
//! time. Only what the application sees is checked: readiness, owners and entries.
//! `SWIM_SEED=0+100` runs more seeds.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use swim_cluster::Cluster;
use swim_cluster::state::EntryError;
use swim_tokio::error::{CallError, SyncError};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{NodeId, Snapshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::delivery::seeds;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const STEPS: usize = 16;
const KEY: &str = "offset";
const SECOND: Duration = Duration::from_secs(1);
/// Long enough to report a crash, and for a reconnect ping.
const SETTLING_TIME: Duration = Duration::from_secs(30);

type Name = &'static str;

#[tokio::test(start_paused = true)]
async fn the_application_sees_the_truth_after_any_starts_and_stops() {
    for seed in seeds() {
        println!("seed {seed}");
        let mut history = History::new(seed);
        for name in &NAMES[..3] {
            history.start(name).await;
        }
        for _ in 0..STEPS {
            history.step().await;
            sleep(SETTLING_TIME).await;
            history.check_all();
        }
        for member in history.running.values() {
            member.shutdown().await;
        }
    }
}

struct History {
    network: TestNetwork,
    rng: Rng,
    running: BTreeMap<Name, Cluster>,
    snapshots: BTreeMap<Name, Snapshot>,
    /// The value that each member has written last.
    values: BTreeMap<Name, [u8; 8]>,
}

impl History {
    fn new(seed: u64) -> Self {
        let network = TestNetwork::new(seed);
        network.set_delay(SECOND / 1_000..=SECOND / 100);
        Self {
            network,
            rng: Rng::with_seed(seed),
            running: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            values: BTreeMap::new(),
        }
    }

    async fn step(&mut self) {
        let name = self.rng.choice(NAMES).unwrap();
        if !self.running.contains_key(name) {
            return self.start(name).await;
        }
        // The last member neither leaves nor crashes, so that there is always one cluster.
        match self.rng.usize(..if self.running.len() > 1 { 7 } else { 2 }) {
            0 => self.write(name).await,
            1 => self.change_seeds(name).await,
            2 | 3 => self.leave(name).await,
            4 => self.exit(name).await,
            5 => self.restart_all_together().await,
            _ => self.restart_all_in_turn().await,
        }
    }

    /// Starts a member, which must have all entries as soon as it is ready.
    async fn start(&mut self, name: Name) {
        let seed = self.rng.choice(self.running.keys().copied());
        let is_seed_outdated =
            seed.is_some() && !self.snapshots.contains_key(name) && self.rng.bool();
        let member = self.launch(name, if is_seed_outdated { Some("gone") } else { seed }).await;
        if is_seed_outdated {
            member.remove_seed("gone").await.unwrap();
            timeout(SETTLING_TIME, member.entries().wait_synchronized()).await.unwrap_err();
            assert!(!member.is_synchronized());
            member.join(seed).await.unwrap();
        }
        wait_until_ready(&member).await;
        self.check_entries(&member);
        sleep(5 * SECOND).await;
    }

    async fn launch(&mut self, name: Name, seed: Option<Name>) -> Cluster {
        let snapshot = self.snapshots.remove(name).unwrap_or_default();
        println!("{name} starts with the seed {seed:?} and {} peers", snapshot.peers().count());
        let builder = Cluster::builder(self.network.builder(name).seeds(seed).restore(snapshot));
        let member = builder.entry(KEY, self.next_value(name)).start().await.unwrap();
        self.running.insert(name, member.clone());
        member
    }

    async fn write(&mut self, name: Name) {
        for _ in 0..self.rng.usize(1..=3) {
            sleep(Duration::from_millis(self.rng.u64(..40))).await;
            let value = self.next_value(name);
            self.running[name].entries().set(KEY, value).await.unwrap();
        }
    }

    fn next_value(&mut self, name: Name) -> [u8; 8] {
        self.values.insert(name, self.rng.u64(..).to_le_bytes());
        self.values[name]
    }

    async fn change_seeds(&mut self, name: Name) {
        let member = &self.running[name];
        for status in member.seeds() {
            member.remove_seed(status.seed).await.unwrap();
        }
        let count = self.rng.usize(..3);
        let seeds = self.rng.choose_multiple(self.running.keys().copied(), count);
        println!("{name} changes its seeds to {seeds:?}");
        member.add_seeds(seeds).await.unwrap();
    }

    /// Writes and leaves, drains while another member writes, and then exits or rejoins.
    async fn leave(&mut self, name: Name) {
        println!("{name} leaves");
        self.write(name).await;
        let leaver = self.running.remove(name).unwrap();
        leaver.leave().await.unwrap();
        assert!(!leaver.is_synchronized() && !leaver.entries().is_synchronized());
        assert_eq!(leaver.wait_synchronized().await, Err(CallError::Failed(SyncError::Left)));
        assert_eq!(leaver.entries().wait_synchronized().await, Err(EntryError::Left));

        let other = self.rng.choice(self.running.keys().copied()).unwrap();
        self.write(other).await;
        sleep(5 * SECOND).await;
        for member in self.running.values() {
            let last = member.entries().get(leaver.id(), KEY);
            assert_eq!(last.as_deref(), Some(&self.values[name][..]), "the last entry");
        }
        self.running.insert(name, leaver.clone());
        if self.rng.bool() {
            return self.exit(name).await;
        }
        println!("{name} rejoins");
        leaver.rejoin().await.unwrap();
        wait_until_ready(&leaver).await;
        self.check_entries(&leaver);
    }

    async fn exit(&mut self, name: Name) {
        println!("{name} exits");
        let member = self.running.remove(name).unwrap();
        self.snapshots.insert(name, member.snapshot().await.unwrap());
        member.shutdown().await;
    }

    /// As after a crash of all, the first member to return must not be ready by itself.
    async fn restart_all_together(&mut self) {
        println!("all leave together");
        let names = self.shuffled_names();
        // A member whose last write is unconfirmed would flush, and so leave after the others.
        for &name in &names {
            self.write(name).await;
        }
        sleep(2 * SECOND).await;
        let members = self.running.values().cloned();
        let leaves = members.map(|member| async move { member.leave().await.unwrap() });
        JoinSet::from_iter(leaves).join_all().await;
        for &name in &names {
            self.exit(name).await;
        }
        let first = self.launch(names[0], None).await;
        timeout(10 * SECOND, first.wait_synchronized()).await.unwrap_err();
        for &name in &names[1..] {
            self.launch(name, None).await;
        }
    }

    /// The last member to stop starts first, and the others only once it is ready. The first to
    /// stop may lose its snapshot, so that it must be found.
    async fn restart_all_in_turn(&mut self) {
        println!("all leave in turn");
        let names = self.shuffled_names();
        for &name in &names {
            self.running[name].leave().await.unwrap();
            self.exit(name).await;
        }
        if self.rng.bool() {
            self.snapshots.remove(names[0]);
        }
        for &name in names.iter().rev() {
            // A member that is not known to have left is waited for, in case it is only
            // partitioned.
            let saved = self.snapshots.get(name).cloned().unwrap_or_default();
            let will_all_return = saved
                .peers()
                .all(|(id, _)| names.iter().any(|other| NodeId::from_name(other) == id));
            let member = self.launch(name, None).await;
            if will_all_return {
                wait_until_ready(&member).await;
            }
        }
        // Each lost peer gets its reconnect ping in turn.
        sleep(SETTLING_TIME).await;
    }

    fn shuffled_names(&mut self) -> Vec<Name> {
        let mut names = Vec::from_iter(self.running.keys().copied());
        self.rng.shuffle(&mut names);
        names
    }

    fn check_all(&self) {
        let expected = owners(self.running.values().next().unwrap());
        assert!(expected.iter().all(|&id| self.running.values().any(|member| member.id() == id)));
        for (name, member) in &self.running {
            assert!(member.is_synchronized() && !member.is_isolated(), "{name} is not ready");
            assert!(member.entries().is_synchronized(), "{name} lacks entries");
            assert!(owners(member) == expected, "{name} has other owners");
            self.check_entries(member);
        }
    }

    fn check_entries(&self, member: &Cluster) {
        let states = member.entries().watch_members(KEY).list();
        let seen =
            states.iter().map(|state| (state.member.name().unwrap(), state.get(KEY).unwrap()));
        let expected = self.running.keys().map(|&name| (name, &self.values[name][..]));
        assert_eq!(BTreeMap::from_iter(seen), BTreeMap::from_iter(expected));
    }
}

/// The wait may include the 30 s that a bootstrap gives the saved peers.
async fn wait_until_ready(member: &Cluster) {
    timeout(60 * SECOND, member.entries().wait_synchronized()).await.unwrap().unwrap();
    timeout(60 * SECOND, member.wait_synchronized()).await.unwrap().unwrap();
}

fn owners(member: &Cluster) -> Vec<NodeId> {
    let watch = member.watch(|_| true);
    (0..32).map(|key| watch.owner(key.to_string()).unwrap().id).collect()
}
