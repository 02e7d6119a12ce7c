//! A lossy network without ICMP, whose latencies cycle through a series of matrices.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use swim_sim::RttMatrix;

/// How long each matrix applies.
const SLICE_SECONDS: u64 = 30;
const LOSS: f64 = 0.01;
/// The hosts through which the others join.
pub const SEEDS: [usize; 3] = [0, 1, 2];

#[derive(Clone)]
pub struct Network {
    slices: Arc<[RttMatrix]>,
}

impl Network {
    pub fn new(slices: Vec<RttMatrix>) -> Self {
        Self { slices: slices.into() }
    }

    pub fn host_count(&self) -> usize {
        self.slices[0].host_count()
    }

    pub fn matrix_at(&self, now: Duration) -> &RttMatrix {
        &self.slices[(now.as_secs() / SLICE_SECONDS) as usize % self.slices.len()]
    }

    /// Returns the latency of one packet, or `None` if it is lost.
    pub fn send(
        &self,
        from: usize,
        to: usize,
        now: Duration,
        rng: &mut SmallRng,
    ) -> Option<Duration> {
        (!rng.random_bool(LOSS)).then(|| self.matrix_at(now).latency(from, to))
    }
}

/// Gives each host its own subnet, so that no RTT can be estimated from another host's.
pub fn address_of(host: usize) -> SocketAddr {
    let [high, low] = (host as u16).to_be_bytes();
    ([10, high, low, 1], 7946).into()
}

pub fn host_of(address: SocketAddr) -> usize {
    let IpAddr::V4(ip) = address.ip() else { unreachable!("all hosts use IPv4") };
    let [_, high, low, _] = ip.octets();
    u16::from_be_bytes([high, low]).into()
}
