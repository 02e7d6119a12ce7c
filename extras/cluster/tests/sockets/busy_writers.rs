//! State entries of a member that keeps writing, and so keeps compacting its log.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use swim_cluster::Cluster;
use swim_cluster::config::EntryOptions;
use swim_tokio::Config;
use swim_tokio::testing::TestNetwork;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// How far a reader of a small state may be behind.
const MAX_STALENESS: Duration = Duration::from_secs(5);
/// A state may be a second further behind for each this many bytes, because the owner's rate limit
/// delays it and it takes time to fetch.
const BYTES_PER_SECOND: u32 = 64 << 10;
/// Above this rate of writes, a reader that loses packets may be slower than the owner.
const MAX_BYTES_PER_RTT: f64 = 16_384.0;
/// How far such a reader falls behind before it skips ahead.
const MAX_BACKLOG: Duration = Duration::from_secs(10);
/// The extra time for the timeouts that follow packet loss, or the outage of a reader or its relay.
const RECOVERY_TIME: Duration = Duration::from_secs(4);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Starts a member. It declares no member dead during the outages of these tests.
async fn start(network: &TestNetwork, number: usize) -> Cluster {
    let config = Config::lan().with_pause_tolerance(60 * SECOND);
    let member = network.builder(&name(number)).config(config).seed(name(0));
    Cluster::builder(member).start().await.unwrap()
}

fn name(number: usize) -> String {
    format!("m{number}")
}

async fn start_cluster(seed: u64, size: usize, rtt: Duration) -> (TestNetwork, Vec<Cluster>) {
    let network = TestNetwork::new(seed);
    network.set_delay(rtt / 2..=rtt / 2);
    let mut members = Vec::new();
    for number in 0..size {
        members.push(start(&network, number).await);
    }
    sleep(10 * SECOND).await;
    (network, members)
}

fn break_link(network: &TestNetwork, a: usize, b: usize) {
    network.block(&name(a), &name(b));
    network.block(&name(b), &name(a));
}

fn keep_writing(owner: &Cluster, len: usize, period: Duration) {
    let entries = owner.entries();
    tokio::spawn(async move {
        for byte in (0..=u8::MAX).cycle() {
            if entries.set("load", vec![byte; len]).await.is_err() {
                return;
            }
            sleep(period).await;
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_removal_arrives_while_another_entry_is_rewritten() {
    for case @ (size, rtt, is_link_broken, len, per_second) in [
        (3, 2, false, 1_000, 20),
        (3, 2, true, 200, 1),
        (3, 2, true, 200, 2),
        (8, 2, true, 200, 1),
        (3, 80, false, 1_000, 20),
        (3, 200, false, 1_000, 15),
        (3, 200, false, 6_000, 15),
        (3, 300, true, 64_000, 15),
    ] {
        let (network, members) = start_cluster(1, size, rtt * MS).await;
        let (reader, owner) = (&members[0], &members[1]);
        owner.entries().set("web", "8080").await.unwrap();
        sleep(2 * SECOND).await;
        if is_link_broken {
            break_link(&network, 0, 1);
        }
        keep_writing(owner, len, SECOND / per_second);
        sleep(10 * SECOND).await;
        owner.entries().remove("web").await.unwrap();
        let removed_at = Instant::now();
        while reader.entries().get(owner.id(), "web").is_some() {
            assert!(removed_at.elapsed() < MAX_STALENESS, "{case:?}");
            sleep(CHECK_INTERVAL).await;
        }
        println!("{case:?}: {:?}", removed_at.elapsed());
        for member in members {
            member.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_member_synchronizes_although_it_never_has_the_last_write() {
    let (network, members) = start_cluster(1, 3, 200 * MS).await;
    keep_writing(&members[1], 1_000, SECOND / 15);
    sleep(2 * SECOND).await;
    let joiner = start(&network, 3).await;
    timeout(35 * SECOND, joiner.entries().wait_synchronized()).await.unwrap().unwrap();
    assert!(joiner.entries().get(members[1].id(), "load").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_bootstraps_although_distant_members_keep_writing() {
    for (size, rtt, len, per_second) in [(2, 200, 20, 5), (3, 200, 1_000, 15), (2, 80, 200, 25)] {
        let network = TestNetwork::new(1);
        network.set_delay(rtt * MS / 2..=rtt * MS / 2);
        let mut members = Vec::new();
        for number in 0..size {
            let member = network.builder(&name(number)).seed(name(0)).seed(name(1));
            members.push(Cluster::builder(member).start().await.unwrap());
        }
        for writer in &members[..2] {
            keep_writing(writer, len, SECOND / per_second);
        }
        let deadline = Instant::now() + 60 * SECOND;
        for member in &members {
            timeout_at(deadline, member.entries().wait_synchronized()).await.unwrap().unwrap();
            assert!(members[..2].iter().all(|it| member.entries().get(it.id(), "load").is_some()));
        }
        for member in members {
            member.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_entries_of_a_restarted_member_arrive_long_before_it_compacts_its_log() {
    let (network, members) = start_cluster(1, 2, 200 * MS).await;
    members[1].entries().set("run", "old").await.unwrap();
    sleep(2 * SECOND).await;
    members[1].shutdown().await;
    let owner = start(&network, 1).await;
    owner.entries().set("map", vec![0; 200_000]).await.unwrap();
    keep_writing(&owner, 200, SECOND / 15);
    sleep(MAX_STALENESS).await;
    assert!(members[0].entries().get(owner.id(), "map").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_member_that_misses_a_leave_gets_a_last_entry_that_compacted_the_log() {
    // After the longer pause, the other member has discarded the writes that the reader lacks.
    for pause in [SECOND, 11 * SECOND] {
        let (network, members) = start_cluster(1, 3, 2 * MS).await;
        let (reader, leaver) = (&members[1], &members[2]);
        leaver.entries().set("offset", [1; 500]).await.unwrap();
        sleep(SECOND).await;
        network.partition([name(1)]);
        leaver.entries().set("offset", [2; 500]).await.unwrap();
        sleep(pause).await;
        leaver.entries().set("offset", [3; 500]).await.unwrap();
        leaver.leave().await.unwrap();
        leaver.shutdown().await;
        network.heal();
        sleep(60 * SECOND).await;
        assert_eq!(reader.entries().get(leaver.id(), "offset").unwrap()[0], 3, "{pause:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_update_is_atomic_for_a_new_reader_of_a_compacted_log() {
    let (network, members) = start_cluster(1, 3, 40 * MS).await;
    for byte in 0..3 {
        let update = [("map", Some(vec![byte; 50_000])), ("ready", Some(vec![byte]))];
        members[1].entries().update(update).await.unwrap();
        sleep(2 * SECOND).await;
    }
    let reader = start(&network, 3).await;
    let first = reader.entries().watch_members("").wait_for(|all| !all.is_empty()).await.unwrap();
    assert!(first[0].get("map").is_some());
}

/// The random parameters of a history.
#[derive(Debug)]
struct Workload {
    seed: u64,
    size: usize,
    rtt: Duration,
    loss: f64,
    /// The readers that cannot reach the owner. One of them may join later.
    indirect_readers: Vec<usize>,
    constant_len: usize,
    value_len: usize,
    period: Duration,
    /// Whether each update also sets or removes an entry.
    has_removals: bool,
    outage: Duration,
}

/// Member 0 is the seed, and reaches all members.
const OWNER: usize = 1;
/// The reader that suffers outages.
const ABSENT: usize = 2;

impl Workload {
    fn draw(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let size = rng.usize(3..=5);
        // Leave capacity for the keys and the short entries.
        let max_len = EntryOptions::new().max_local_len - 100;
        let value_len = draw_len(&mut rng, max_len);
        Self {
            seed,
            size,
            rtt: rng.u32(2..=300) * MS,
            loss: rng.choice([0.0, 0.0, 0.01, 0.05]).unwrap(),
            indirect_readers: (ABSENT..=size).filter(|_| rng.bool()).collect(),
            constant_len: draw_len(&mut rng, max_len).min(max_len - value_len),
            value_len,
            period: SECOND / rng.u32(1..=25),
            has_removals: rng.bool(),
            outage: rng.u32(1..=15) * SECOND,
        }
    }

    fn max_staleness(&self) -> Duration {
        let transfer = (self.constant_len + self.value_len) as u32 * SECOND / BYTES_PER_SECOND;
        let bytes_per_rtt = self.value_len as f64 * self.rtt.div_duration_f64(self.period);
        let backlog = if bytes_per_rtt > MAX_BYTES_PER_RTT { MAX_BACKLOG } else { Duration::ZERO };
        MAX_STALENESS + RECOVERY_TIME + transfer + backlog
    }
}

/// Draws a length whose order of magnitude is uniform, from about 100 bytes up to `max_len`.
fn draw_len(rng: &mut Rng, max_len: usize) -> usize {
    rng.usize(max_len / 2..=max_len) >> rng.u32(0..14)
}

struct History {
    workload: Workload,
    network: TestNetwork,
    members: Vec<Cluster>,
    /// The time of each update. Its index is the serial number with which its values begin.
    written_at: Vec<Instant>,
    /// Since when each member has been running and reachable, or `None` during an outage.
    connected_at: Vec<Option<Instant>>,
}

impl History {
    async fn run(workload: Workload) {
        let (network, members) = start_cluster(workload.seed, workload.size, workload.rtt).await;
        network.set_delay(workload.rtt * 9 / 20..=workload.rtt / 2);
        network.set_loss(workload.loss);
        members[OWNER].entries().set("constant", vec![0; workload.constant_len]).await.unwrap();
        let connected_at = vec![Some(Instant::now()); workload.size];
        let mut history = Self { workload, network, members, written_at: Vec::new(), connected_at };
        history.break_links();
        history.write_for(2 * SECOND).await;

        history.write_during_outage().await;
        history.members.push(start(&history.network, history.workload.size).await);
        history.connected_at.push(Some(Instant::now()));
        history.end_outage();
        history.write_for(history.workload.max_staleness() + SECOND).await;

        history.write_during_outage().await;
        history.leave().await;
    }

    fn break_links(&self) {
        for &reader in &self.workload.indirect_readers {
            if reader < self.members.len() {
                break_link(&self.network, OWNER, reader);
            }
        }
    }

    async fn write_during_outage(&mut self) {
        self.network.partition([name(ABSENT)]);
        self.connected_at[ABSENT] = None;
        self.write_for(self.workload.outage).await;
    }

    fn end_outage(&mut self) {
        self.network.heal();
        self.break_links();
        self.connected_at[ABSENT] = Some(Instant::now());
    }

    async fn write_for(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            if self.written_at.last().is_none_or(|at| at.elapsed() >= self.workload.period) {
                self.write().await;
            }
            sleep(CHECK_INTERVAL).await;
            (0..self.members.len()).for_each(|reader| self.check(reader));
        }
    }

    async fn write(&mut self) {
        let serial = self.written_at.len();
        let short = (serial as u32).to_le_bytes().to_vec();
        let mut long = vec![0; self.workload.value_len];
        long[..short.len()].copy_from_slice(&short);
        let flag = self.has_flag(serial).then(Vec::new);
        let update = [("flag", flag), ("long", Some(long)), ("short", Some(short))];
        self.members[OWNER].entries().update(update).await.unwrap();
        self.written_at.push(Instant::now());
    }

    fn has_flag(&self, serial: usize) -> bool {
        self.workload.has_removals && serial.is_multiple_of(2)
    }

    /// Returns the serial number of the update that a reader has, which must be a whole one.
    fn read(&self, reader: usize) -> Option<usize> {
        let (entries, owner) = (self.members[reader].entries(), self.members[OWNER].id());
        let [short, long] = ["short", "long"].map(|key| {
            let value = entries.get(owner, key)?;
            Some(u32::from_le_bytes(*value.first_chunk().unwrap()) as usize)
        });
        let is_whole = short == long
            && entries.get(owner, "flag").is_some() == short.is_some_and(|it| self.has_flag(it))
            && (entries.get(owner, "constant").is_some() || short.is_none());
        assert!(is_whole, "m{reader} sees part of an update: {:?}", self.workload);
        short
    }

    fn check(&self, reader: usize) {
        let first_missing = self.read(reader).map_or(0, |serial| serial + 1);
        let Some(connected_at) = self.connected_at[reader] else { return };
        let Some(&written_at) = self.written_at.get(first_missing) else { return };
        let staleness = written_at.max(connected_at).elapsed();
        assert!(staleness <= self.workload.max_staleness(), "m{reader} lags: {:?}", self.workload);
    }

    /// The owner leaves while a reader is absent, so only other members can serve that reader.
    async fn leave(mut self) {
        // A large state can take longer to fetch than a leave waits.
        let last = Some(self.written_at.len() - 1);
        while self.read(0) != last {
            self.check(0);
            sleep(CHECK_INTERVAL).await;
        }
        self.members[OWNER].leave().await.unwrap();
        self.members[OWNER].shutdown().await;
        self.end_outage();
        sleep(60 * SECOND).await;
        assert_eq!(self.read(ABSENT), last, "the last entries: {:?}", self.workload);
        for member in self.members {
            member.shutdown().await;
        }
    }
}

async fn run_histories(seeds: Range<u64>) {
    for seed in seeds {
        History::run(Workload::draw(seed)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn readers_have_whole_and_recent_updates_in_random_histories() {
    run_histories(0..5).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "several minutes"]
async fn nightly_readers_have_whole_and_recent_updates_in_many_histories() {
    run_histories(5..100).await;
}
