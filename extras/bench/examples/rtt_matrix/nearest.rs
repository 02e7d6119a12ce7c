//! Measures the first call of [`Cluster::nearest`] on each member of a new cluster: how much
//! farther than the best candidate its pick is, and how long it takes.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use swim_cluster::Cluster;
use swim_sim::RttMatrix;
use swim_tokio::Swim;
use swim_tokio::net::{Inbox, Transport};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::network::{Network, address_of, host_of};

/// The number of clusters, each on a random sample of the hosts.
const RUNS: u64 = 5;
const MAX_MEMBERS: usize = 100;
const CANDIDATES: usize = 5;
const CALL_AT: Duration = Duration::from_secs(30);

type Inboxes = Arc<BTreeMap<usize, Inbox>>;

struct Call {
    excess_rtt: Duration,
    random_excess_rtt: Duration,
    duration: Duration,
}

/// Runs all clusters, and prints the means over their calls.
pub fn run(network: Network) -> Result<(), Box<dyn Error>> {
    let mut calls = Vec::new();
    for seed in 0..RUNS {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build()?;
        calls.extend(runtime.block_on(run_cluster(&network, seed))?);
    }
    println!("calls: {}", calls.len());
    println!("farther than the best: {:.1?}", mean(calls.iter().map(|call| call.excess_rtt)));
    println!("for a random pick: {:.1?}", mean(calls.iter().map(|call| call.random_excess_rtt)));
    println!("duration of a call: {:.1?}", mean(calls.iter().map(|call| call.duration)));
    Ok(())
}

async fn run_cluster(network: &Network, seed: u64) -> Result<Vec<Call>, Box<dyn Error>> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let hosts = sample(0..network.host_count(), MAX_MEMBERS, &mut rng);
    let inboxes: Inboxes = Arc::new(hosts.iter().map(|&host| (host, Inbox::new())).collect());
    let mut calls = JoinSet::new();
    for &host in &hosts {
        let mut builder = Swim::builder(&format!("host-{host}"))
            .bind(address_of(host))
            .transport(transport(host, network.clone(), Arc::clone(&inboxes), rng.random()))
            .deterministic(rng.random(), SystemTime::UNIX_EPOCH);
        if host != hosts[0] {
            builder = builder.seed(address_of(hosts[0]));
        }
        let others = hosts.iter().copied().filter(|&other| other != host);
        let candidates = sample(others, CANDIDATES, &mut rng);
        let builder = Cluster::builder(builder).message_options(None).entry_options(None);
        calls.spawn(call(builder.start().await?, candidates, network.matrix_at(CALL_AT).clone()));
    }
    Ok(calls.join_all().await)
}

fn sample(hosts: impl Iterator<Item = usize>, count: usize, rng: &mut SmallRng) -> Vec<usize> {
    let shuffled: BTreeSet<(u64, usize)> = hosts.map(|host| (rng.random(), host)).collect();
    shuffled.into_iter().take(count).map(|(_, host)| host).collect()
}

fn transport(host: usize, network: Network, inboxes: Inboxes, seed: u64) -> Transport {
    let started_at = Instant::now();
    let rng = Mutex::new(SmallRng::seed_from_u64(seed));
    Transport::new(inboxes[&host].clone(), move |packet, to| {
        let mut rng = rng.lock().expect("no panic");
        if to == address_of(host_of(to))
            && let Some(latency) = network.send(host, host_of(to), started_at.elapsed(), &mut rng)
        {
            let inbox = inboxes[&host_of(to)].clone();
            let packet = packet.to_vec();
            tokio::spawn(async move {
                sleep(latency).await;
                inbox.deliver(address_of(host), &packet);
            });
        }
        Ok(())
    })
}

async fn call(swim: Cluster, candidates: Vec<usize>, matrix: RttMatrix) -> Call {
    sleep(CALL_AT).await;
    let called_at = Instant::now();
    let nearest = swim.nearest(1, |member| {
        member.address.is_some_and(|address| candidates.contains(&host_of(address)))
    });
    let nearest = nearest.await.expect("the member is running");
    let pick = nearest.first().and_then(|member| member.address).expect("a healthy candidate");
    let host = host_of(swim.local_addr());
    let rtts = candidates.iter().map(|&candidate| matrix.rtt(host, candidate));
    let best = rtts.clone().min().expect("a candidate");
    Call {
        excess_rtt: matrix.rtt(host, host_of(pick)) - best,
        random_excess_rtt: mean(rtts) - best,
        duration: called_at.elapsed(),
    }
}

fn mean(times: impl ExactSizeIterator<Item = Duration>) -> Duration {
    let count = times.len() as u32;
    times.sum::<Duration>() / count
}
