//! Measures the replication of per-node state over real sockets. This crate and chitchat do the
//! same work in the same run.
//!
//! ```text
//! cargo bench --features sockets --bench state                100 members with 1 KB each
//! cargo bench --features sockets --bench state -- 20 20 50    members, short and long entries
//! cargo bench --features sockets --bench state -- --quick     10 members
//! ```
//!
//! All members run in this process, on loopback, with their default settings. Short entries are 50
//! bytes, and long entries 10,000. Traffic is measured on the loopback interface, including all
//! headers.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use chitchat::transport::UdpTransport;
use chitchat::{Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId};
use swim_cluster::Cluster;
use swim_tokio::Swim;
use tokio::time;

const SHORT_LEN: usize = 50;
const LONG_LEN: usize = 10_000;
/// The convergence timeout. Anything slower is reported as "never".
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);
const IDLE_TIME: Duration = Duration::from_secs(10);
const CHANGES: usize = 11;
const NEW_MEMBERS: usize = 3;
/// The packet size in bytes for the baseline with plain UDP sockets.
const PACKET_LEN: usize = 1_400;

/// The size of the cluster, and the number of short and long entries per member.
#[derive(Clone, Copy)]
struct WorkloadSize {
    members: usize,
    short: usize,
    long: usize,
}

impl WorkloadSize {
    fn generate_entries(self, member: usize) -> Vec<(String, String)> {
        let mut random = fastrand::Rng::with_seed(member as u64);
        let mut value = |len| (0..len).map(|_| random.alphanumeric()).collect();
        let short = (0..self.short).map(|key| (format!("service-{key:03}"), SHORT_LEN));
        let long = (0..self.long).map(|key| (format!("plan-{key:03}"), LONG_LEN));
        short.chain(long).map(|(key, len)| (key, value(len))).collect()
    }

    fn total_entries(self) -> usize {
        self.members * (self.short + self.long)
    }

    fn total_bytes(self) -> usize {
        self.members * (self.short * SHORT_LEN + self.long * LONG_LEN)
    }
}

/// A member that runs one of the two libraries. Members are identified by their index.
trait LibraryAdapter: Sized {
    const NAME: &str;
    async fn start(number: usize, seed: Option<usize>, entries: Vec<(String, String)>) -> Self;
    async fn set_entry(&self, key: &str, value: &str);
    async fn has_entry(&self, member: usize, key: &str, value: &str) -> bool;
    /// Counts the entries with `prefix` that this node has from the first `members` members.
    async fn count_entries(&self, members: usize, prefix: &str) -> usize;
    async fn stop(self);
}

impl LibraryAdapter for Cluster {
    const NAME: &str = "swim";

    async fn start(number: usize, seed: Option<usize>, entries: Vec<(String, String)>) -> Self {
        let builder = Swim::builder(&node_name(number)).bind(address::<Self>(number));
        let builder = builder.seeds(seed.map(address::<Self>));
        let builder = entries.iter().fold(Cluster::builder(builder), |builder, (key, value)| {
            if value.len() == SHORT_LEN { builder.entry(key, value) } else { builder }
        });
        let swim = builder.start().await.expect("loopback");
        for (key, value) in entries.iter().filter(|(_, value)| value.len() > SHORT_LEN) {
            swim.entries().set(key, value).await.expect("it is short enough");
        }
        swim
    }

    async fn set_entry(&self, key: &str, value: &str) {
        self.entries().set(key, value).await.expect("it is short enough");
    }

    async fn has_entry(&self, member: usize, key: &str, value: &str) -> bool {
        let found = self.entries().get(swim_tokio::NodeId::from_name(&node_name(member)), key);
        found.is_some_and(|found| *found == *value.as_bytes())
    }

    async fn count_entries(&self, members: usize, prefix: &str) -> usize {
        let ids = (0..members).map(|member| swim_tokio::NodeId::from_name(&node_name(member)));
        ids.map(|id| self.entries().list(id, prefix).len()).sum()
    }

    async fn stop(self) {
        self.shutdown().await;
    }
}

impl LibraryAdapter for ChitchatHandle {
    const NAME: &str = "chitchat";

    async fn start(number: usize, seed: Option<usize>, entries: Vec<(String, String)>) -> Self {
        let chitchat_id = chitchat_id(number);
        let config = ChitchatConfig {
            cluster_id: "bench".into(),
            gossip_interval: Duration::from_secs(1),
            listen_addr: chitchat_id.gossip_advertise_addr,
            seed_nodes: seed.iter().map(|seed| address::<Self>(*seed).to_string()).collect(),
            failure_detector_config: Default::default(),
            marked_for_deletion_grace_period: Duration::from_secs(900),
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: chitchat::ProtocolVersion::V0,
            chitchat_id,
        };
        chitchat::spawn_chitchat(config, entries, &UdpTransport).await.expect("loopback")
    }

    async fn set_entry(&self, key: &str, value: &str) {
        self.with_chitchat(|chitchat| chitchat.self_node_state().set(key, value)).await;
    }

    async fn has_entry(&self, member: usize, key: &str, value: &str) -> bool {
        let has = |chitchat: &mut Chitchat| {
            let state = chitchat.node_state(&chitchat_id(member));
            state.is_some_and(|state| state.get(key) == Some(value))
        };
        self.with_chitchat(has).await
    }

    async fn count_entries(&self, members: usize, prefix: &str) -> usize {
        let count = |chitchat: &mut Chitchat| {
            let states = (0..members).filter_map(|it| chitchat.node_state(&chitchat_id(it)));
            states
                .map(|it| it.key_values().filter(|(key, _)| key.starts_with(prefix)).count())
                .sum()
        };
        self.with_chitchat(count).await
    }

    async fn stop(self) {
        let _ = self.shutdown().await;
    }
}

fn node_name(number: usize) -> String {
    format!("node-{number}")
}

fn address<P: LibraryAdapter>(number: usize) -> SocketAddr {
    let first = if P::NAME == "swim" { 21_000 } else { 24_000 };
    SocketAddr::from(([127, 0, 0, 1], first + number as u16))
}

fn chitchat_id(number: usize) -> ChitchatId {
    ChitchatId::new(node_name(number), 1, address::<ChitchatHandle>(number))
}

/// The label and the formatted value of each row of the result table.
type ResultRows = Vec<(&'static str, String)>;

async fn benchmark_library<P: LibraryAdapter>(load: WorkloadSize) -> ResultRows {
    let WorkloadSize { members, .. } = load;
    let began = Instant::now();
    let mut peers = vec![P::start(0, None, load.generate_entries(0)).await];
    for number in 1..members {
        peers.push(P::start(number, Some(0), load.generate_entries(number)).await);
    }
    let is_complete =
        async |peer: &P| peer.count_entries(members, "").await == load.total_entries();
    let all = wait_for_all(&peers, is_complete, began).await;
    let mut rows = vec![("started together, all have everything", format_duration(all))];
    if all.is_none() {
        return rows;
    }

    time::sleep(IDLE_TIME).await;
    let before = loopback_traffic_bytes();
    time::sleep(IDLE_TIME).await;
    let rate =
        (loopback_traffic_bytes() - before) as f64 / IDLE_TIME.as_secs_f64() / members as f64;
    rows.push(("idle, bytes per second per member", format!("{rate:.0}")));

    let mut times = Vec::new();
    for round in 0..CHANGES {
        let (origin, value) = (round * 37 % members, format!("new-{round}"));
        let began = Instant::now();
        peers[origin].set_entry("service-000", &value).await;
        let has = async |peer: &P| peer.has_entry(origin, "service-000", &value).await;
        times.push(wait_for_all(&peers, has, began).await);
        time::sleep(Duration::from_millis(300)).await;
    }
    times.sort_by_key(|time| time.unwrap_or(Duration::MAX));
    rows.push(("a change is everywhere (median)", format_duration(times[CHANGES / 2])));

    for round in 0..NEW_MEMBERS {
        let began = Instant::now();
        let new_member = [P::start(members + round, Some(round * 13 % members), Vec::new()).await];
        let has_one = async |it: &P| it.count_entries(members, "service-000").await == members;
        let first = wait_for_all(&new_member, has_one, began).await;
        let all = wait_for_all(&new_member, is_complete, began).await;
        rows.push(("a new member has an entry of each member", format_duration(first)));
        rows.push(("a new member has everything", format_duration(all)));
        new_member.into_iter().next().expect("one").stop().await;
    }
    for peer in peers {
        peer.stop().await;
    }
    rows
}

/// Waits until `has_reached` holds for every peer, and returns the time since `began`, or `None` on
/// timeout.
async fn wait_for_all<P>(
    peers: &[P],
    has_reached: impl AsyncFn(&P) -> bool,
    began: Instant,
) -> Option<Duration> {
    for peer in peers {
        while !has_reached(peer).await {
            if began.elapsed() > CONVERGENCE_TIMEOUT {
                return None;
            }
            time::sleep(Duration::from_millis(2)).await;
        }
    }
    Some(began.elapsed())
}

fn format_duration(time: Option<Duration>) -> String {
    time.map_or("never".to_owned(), |time| format!("{:.2} s", time.as_secs_f64()))
}

/// Returns the total number of bytes transferred over the loopback interface.
fn loopback_traffic_bytes() -> u64 {
    let devices = fs::read_to_string("/proc/net/dev").unwrap_or_default();
    let loopback = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    loopback.and_then(|it| it.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// Measures how long plain UDP sockets take to transfer `bytes`, as a baseline. Each core runs one
/// sender or receiver, and the receiver acks every 64 packets so that none are lost.
fn measure_udp_baseline(bytes: usize) -> Duration {
    const WINDOW: usize = 64;
    let pairs = thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
    let windows = bytes / pairs / PACKET_LEN / WINDOW + 1;
    let began = Instant::now();
    thread::scope(|scope| {
        for _ in 0..pairs {
            let [sender, receiver] =
                [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").expect("loopback"));
            sender.connect(receiver.local_addr().expect("it is bound")).expect("loopback");
            receiver.connect(sender.local_addr().expect("it is bound")).expect("loopback");
            scope.spawn(move || {
                let mut buffer = [0; PACKET_LEN];
                for _ in 0..windows {
                    for _ in 0..WINDOW {
                        receiver.recv(&mut buffer).expect("a packet");
                    }
                    receiver.send(&[0]).expect("loopback");
                }
            });
            scope.spawn(move || {
                for _ in 0..windows {
                    for _ in 0..WINDOW {
                        sender.send(&[7; PACKET_LEN]).expect("loopback");
                    }
                    sender.recv(&mut [0]).expect("an ack");
                }
            });
        }
    });
    began.elapsed()
}

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|it| it != "--bench").collect();
    let numbers: Vec<usize> = arguments.iter().filter_map(|it| it.parse().ok()).collect();
    let load = match numbers[..] {
        [members, short, long] => WorkloadSize { members, short, long },
        _ if arguments.iter().any(|it| it == "--quick") => {
            WorkloadSize { members: 10, short: 20, long: 1 }
        }
        _ => WorkloadSize { members: 100, short: 20, long: 0 },
    };
    let everywhere = load.total_bytes() * load.members;
    println!("{} members, {} bytes each", load.members, load.total_bytes() / load.members);
    let plain = measure_udp_baseline(everywhere);
    println!("{everywhere} bytes between plain sockets: {:.2} s", plain.as_secs_f64());
    println!("{:<42} {:>10} {:>10}", "", Cluster::NAME, ChitchatHandle::NAME);
    let swim = benchmark_library::<Cluster>(load).await;
    let chitchat = benchmark_library::<ChitchatHandle>(load).await;
    for (row, (what, swim)) in swim.iter().enumerate() {
        let chitchat = chitchat.get(row).map_or("-", |(_, value)| value);
        println!("{what:<42} {swim:>10} {chitchat:>10}");
    }
    assert!(swim.iter().all(|(_, value)| value != "never"), "swim did not converge");
}
