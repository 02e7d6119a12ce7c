//! A simulated cluster whose members and entries change at random, for comparing indexes and
//! watches with a plain computation.

use std::time::Duration;

use fastrand::Rng;
use swim_cluster::Cluster;
use swim_tokio::testing::TestNetwork;
use tokio::time::sleep;

const WRITERS: [&str; 5] = ["a", "b", "C", "d.example.com", "e.example.com"];
const SERVICES: [&str; 6] = ["web", "web", "Web", "db", "api.v1", "a b"];
const ADDRESSES: [&str; 6] = ["80", "81", "81 id=x", "10.9.9.9:80", "10.9.9.8:80", "nowhere"];
const TAGS: [&str; 7] = ["", "", " tag=a", " tag=b", " tag=A", " tag=v1.2", " tag=a tag=b tag=a"];
const HEALTH: [&str; 8] = [
    "",
    "",
    "",
    " check=warning,disk",
    " failing=no",
    " probation",
    " probation failing=recovered",
    " maintenance failing=maintenance",
];

pub struct RandomCluster {
    /// The member that stays up.
    pub reader: Cluster,
    writers: Vec<Cluster>,
    network: TestNetwork,
    rng: Rng,
}

impl RandomCluster {
    pub async fn start(seed: u64) -> Self {
        let network = TestNetwork::new(seed);
        let reader = start_member(&network, "reader").await;
        let mut writers = Vec::new();
        for name in WRITERS {
            writers.push(start_member(&network, name).await);
        }
        Self { reader, writers, network, rng: Rng::with_seed(seed) }
    }

    /// Like [`step_with`](Self::step_with), for the entries of service instances.
    pub async fn step(&mut self) {
        self.step_with(|rng| {
            let key = format!("service/{}/{}", pick(rng, &SERVICES), rng.u8(..3));
            (key, (rng.u8(..5) > 0).then(|| random_instance(rng)))
        })
        .await;
    }

    /// Cuts off, restarts or retags a member, or lets it apply a change from `random_change`. Then
    /// lets some time pass.
    pub async fn step_with(&mut self, random_change: fn(&mut Rng) -> (String, Option<String>)) {
        let Self { reader, writers, network, rng } = self;
        let position = rng.usize(..WRITERS.len());
        let writer = &writers[position];
        match rng.u8(..24) {
            0 | 1 => network.partition([WRITERS[position]]),
            2..6 => network.heal(),
            6 => {
                if rng.bool() {
                    // A member that is cut off cannot confirm its leave.
                    let _ = writer.leave().await;
                }
                writer.shutdown().await;
                writers[position] = start_member(network, WRITERS[position]).await;
            }
            7 | 8 => writer.set_tag("version", rng.u8(..).to_string()).await.unwrap(),
            9 | 10 => reader.entries().update([random_change(rng)]).await.unwrap(),
            _ => writer.entries().update([random_change(rng)]).await.unwrap(),
        }
        sleep(Duration::from_millis(rng.u64(..1_500))).await;
    }
}

/// Starts a member that joins the one called `reader`. It has one entry from the start, so that a
/// restarted member publishes an entry that its previous process had too.
pub async fn start_member(network: &TestNetwork, name: &str) -> Cluster {
    let builder = Cluster::builder(network.builder(name).seed("reader"));
    builder.entry("shard/0", "0").start().await.unwrap()
}

/// Returns the value of a service entry, which may be invalid.
pub fn random_instance(rng: &mut Rng) -> String {
    [pick(rng, &ADDRESSES), pick(rng, &TAGS), pick(rng, &HEALTH)].concat()
}

fn pick(rng: &mut Rng, items: &[&'static str]) -> &'static str {
    items[rng.usize(..items.len())]
}
