//! The state of members on real sockets: this crate and chitchat, doing the same work in the same
//! run.
//!
//! ```text
//! cargo bench --features sockets --bench state                100 members with 1 KB each
//! cargo bench --features sockets --bench state -- 20 20 50    members, short and long entries
//! cargo bench --features sockets --bench state -- --quick     10 members
//! ```
//!
//! All members run in this process, on loopback, with their default settings. Short entries have 50
//! bytes, long ones 10 000. Bytes are those of the loopback interface, with all headers.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use chitchat::transport::UdpTransport;
use chitchat::{Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId};
use swim_tokio::Swim;
use tokio::time;

const SHORT_LEN: usize = 50;
const LONG_LEN: usize = 10_000;
/// Longer is reported as "never".
const LIMIT: Duration = Duration::from_secs(120);
const IDLE_TIME: Duration = Duration::from_secs(10);
const CHANGES: usize = 11;
const NEWCOMERS: usize = 3;
/// Bytes in a packet of the comparison with plain sockets.
const PACKET_LEN: usize = 1_400;

/// What each member has.
#[derive(Clone, Copy)]
struct Load {
    members: usize,
    short: usize,
    long: usize,
}

impl Load {
    fn entries(self, member: usize) -> Vec<(String, String)> {
        let mut random = fastrand::Rng::with_seed(member as u64);
        let mut value = |len| (0..len).map(|_| random.alphanumeric()).collect();
        let short = (0..self.short).map(|key| (format!("service-{key:03}"), SHORT_LEN));
        let long = (0..self.long).map(|key| (format!("plan-{key:03}"), LONG_LEN));
        short.chain(long).map(|(key, len)| (key, value(len))).collect()
    }

    fn total(self) -> usize {
        self.members * (self.short + self.long)
    }

    fn bytes(self) -> usize {
        self.members * (self.short * SHORT_LEN + self.long * LONG_LEN)
    }
}

/// A member of one of the two libraries. Members are known by their number.
trait Peer: Sized {
    const NAME: &str;
    async fn start(number: usize, seed: Option<usize>, entries: Vec<(String, String)>) -> Self;
    async fn set(&self, key: &str, value: &str);
    async fn has(&self, member: usize, key: &str, value: &str) -> bool;
    /// The entries with this prefix of the first `members` members.
    async fn count(&self, members: usize, prefix: &str) -> usize;
    async fn stop(self);
}

impl Peer for Swim {
    const NAME: &str = "swim";

    async fn start(number: usize, seed: Option<usize>, entries: Vec<(String, String)>) -> Self {
        let builder = Swim::builder(&name(number)).bind(address::<Self>(number));
        let builder = builder.join_all(seed.map(address::<Self>));
        let builder = entries.iter().fold(builder, |builder, (key, value)| {
            if value.len() == SHORT_LEN { builder.entry(key, value) } else { builder }
        });
        let swim = builder.start().await.expect("loopback");
        for (key, value) in entries.iter().filter(|(_, value)| value.len() > SHORT_LEN) {
            swim.entries().set(key, value).await.expect("it is short enough");
        }
        swim
    }

    async fn set(&self, key: &str, value: &str) {
        self.entries().set(key, value).await.expect("it is short enough");
    }

    async fn has(&self, member: usize, key: &str, value: &str) -> bool {
        let found = self.entries().get(swim_tokio::NodeId::from_name(&name(member)), key);
        found.is_some_and(|found| *found == *value.as_bytes())
    }

    async fn count(&self, members: usize, prefix: &str) -> usize {
        let ids = (0..members).map(|member| swim_tokio::NodeId::from_name(&name(member)));
        ids.map(|id| self.entries().of(id, prefix).len()).sum()
    }

    async fn stop(self) {
        self.shutdown().await;
    }
}

impl Peer for ChitchatHandle {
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

    async fn set(&self, key: &str, value: &str) {
        self.with_chitchat(|chitchat| chitchat.self_node_state().set(key, value)).await;
    }

    async fn has(&self, member: usize, key: &str, value: &str) -> bool {
        let has = |chitchat: &mut Chitchat| {
            let state = chitchat.node_state(&chitchat_id(member));
            state.is_some_and(|state| state.get(key) == Some(value))
        };
        self.with_chitchat(has).await
    }

    async fn count(&self, members: usize, prefix: &str) -> usize {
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

fn name(number: usize) -> String {
    format!("node-{number}")
}

fn address<P: Peer>(number: usize) -> SocketAddr {
    let first = if P::NAME == "swim" { 21_000 } else { 24_000 };
    SocketAddr::from(([127, 0, 0, 1], first + number as u16))
}

fn chitchat_id(number: usize) -> ChitchatId {
    ChitchatId::new(name(number), 1, address::<ChitchatHandle>(number))
}

/// One line of the table for each figure.
type Figures = Vec<(&'static str, String)>;

async fn measure<P: Peer>(load: Load) -> Figures {
    let Load { members, .. } = load;
    let began = Instant::now();
    let mut peers = vec![P::start(0, None, load.entries(0)).await];
    for number in 1..members {
        peers.push(P::start(number, Some(0), load.entries(number)).await);
    }
    let is_complete = async |peer: &P| peer.count(members, "").await == load.total();
    let all = all_reach(&peers, is_complete, began).await;
    let mut figures = vec![("started together, all have everything", in_words(all))];
    if all.is_none() {
        return figures;
    }

    time::sleep(IDLE_TIME).await;
    let before = loopback_bytes();
    time::sleep(IDLE_TIME).await;
    let rate = (loopback_bytes() - before) as f64 / IDLE_TIME.as_secs_f64() / members as f64;
    figures.push(("at rest, bytes per second and member", format!("{rate:.0}")));

    let mut times = Vec::new();
    for turn in 0..CHANGES {
        let (origin, value) = (turn * 37 % members, format!("new-{turn}"));
        let began = Instant::now();
        peers[origin].set("service-000", &value).await;
        let has = async |peer: &P| peer.has(origin, "service-000", &value).await;
        times.push(all_reach(&peers, has, began).await);
        time::sleep(Duration::from_millis(300)).await;
    }
    times.sort();
    figures.push(("a change is everywhere (median)", in_words(times[CHANGES / 2])));

    for turn in 0..NEWCOMERS {
        let began = Instant::now();
        let newcomer = [P::start(members + turn, Some(turn * 13 % members), Vec::new()).await];
        let has_one = async |it: &P| it.count(members, "service-000").await == members;
        let first = all_reach(&newcomer, has_one, began).await;
        let all = all_reach(&newcomer, is_complete, began).await;
        figures.push(("a newcomer has an entry of each member", in_words(first)));
        figures.push(("a newcomer has everything", in_words(all)));
        newcomer.into_iter().next().expect("one").stop().await;
    }
    for peer in peers {
        peer.stop().await;
    }
    figures
}

/// The time since `began` when the last peer has reached something.
async fn all_reach<P>(
    peers: &[P],
    has_reached: impl AsyncFn(&P) -> bool,
    began: Instant,
) -> Option<Duration> {
    for peer in peers {
        while !has_reached(peer).await {
            if began.elapsed() > LIMIT {
                return None;
            }
            time::sleep(Duration::from_millis(2)).await;
        }
    }
    Some(began.elapsed())
}

fn in_words(time: Option<Duration>) -> String {
    time.map_or("never".to_owned(), |time| format!("{:.2} s", time.as_secs_f64()))
}

/// Bytes that have passed the loopback interface.
fn loopback_bytes() -> u64 {
    let devices = fs::read_to_string("/proc/net/dev").unwrap_or_default();
    let loopback = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    loopback.and_then(|it| it.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// How long plain sockets take for so many bytes: one pair for each core, and a short answer to
/// every 64 packets, so that none is lost.
fn plain_sockets(bytes: usize) -> Duration {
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
                    sender.recv(&mut [0]).expect("an answer");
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
        [members, short, long] => Load { members, short, long },
        _ if arguments.iter().any(|it| it == "--quick") => Load { members: 10, short: 20, long: 1 },
        _ => Load { members: 100, short: 20, long: 0 },
    };
    let everywhere = load.bytes() * load.members;
    println!("{} members, {} bytes each", load.members, load.bytes() / load.members);
    let plain = plain_sockets(everywhere);
    println!("{everywhere} bytes between plain sockets: {:.2} s", plain.as_secs_f64());
    println!("{:<42} {:>10} {:>10}", "", Swim::NAME, ChitchatHandle::NAME);
    let swim = measure::<Swim>(load).await;
    let chitchat = measure::<ChitchatHandle>(load).await;
    for (place, (what, swim)) in swim.iter().enumerate() {
        let chitchat = chitchat.get(place).map_or("-", |(_, figure)| figure);
        println!("{what:<42} {swim:>10} {chitchat:>10}");
    }
}
