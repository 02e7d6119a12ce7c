//! Runs the members of either library on a [`Network`], in virtual time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::network::{Network, address_of, host_of};

const START_SPREAD: Duration = Duration::from_millis(200);
/// The length of the IPv4 and UDP headers.
const HEADERS_LEN: usize = 28;

/// The state machine of either library.
pub trait Member {
    fn handle(&mut self, input: Input, now: Duration) -> Output;
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    Packet {
        from: SocketAddr,
        bytes: Vec<u8>,
    },
    Timeout,
    /// Publishes a value, which is greater than the member's earlier ones.
    Change(u64),
}

#[derive(Default)]
pub struct Output {
    pub packets: Vec<(SocketAddr, Vec<u8>)>,
    pub deaths: Vec<SocketAddr>,
    /// The new values of other hosts.
    pub changes: Vec<(usize, u64)>,
    pub deadline: Option<Duration>,
}

pub struct Cluster<M> {
    network: Network,
    rng: SmallRng,
    /// `None` after a crash.
    members: Vec<Option<M>>,
    /// The hosts from this one on are partitioned from the earlier ones.
    partition_at: usize,
    deadlines: Vec<Option<Duration>>,
    queue: BinaryHeap<Reverse<(Duration, usize, Input)>>,
}

impl Output {
    /// Returns the length of all packets, with their IPv4 and UDP headers.
    pub fn bytes_sent(&self) -> usize {
        self.packets.iter().map(|(_, bytes)| HEADERS_LEN + bytes.len()).sum()
    }
}

impl<M: Member> Cluster<M> {
    /// Runs a member from `start` on each host.
    pub fn new(network: Network, start: impl Fn(usize) -> M) -> Self {
        let mut rng = SmallRng::seed_from_u64(1);
        let members: Vec<_> = (0..network.host_count()).map(start).map(Some).collect();
        let mut deadlines = Vec::new();
        let mut queue = BinaryHeap::new();
        for host in 0..members.len() {
            let at = START_SPREAD.mul_f64(rng.random());
            deadlines.push(Some(at));
            queue.push(Reverse((at, host, Input::Timeout)));
        }
        Self { network, rng, members, partition_at: 0, deadlines, queue }
    }

    pub fn schedule(&mut self, at: Duration, host: usize, input: Input) {
        self.queue.push(Reverse((at, host, input)));
    }

    pub fn crash(&mut self, host: usize) {
        self.members[host] = None;
    }

    /// Drops all packets between the hosts before `host` and the others.
    pub fn partition(&mut self, host: usize) {
        self.partition_at = host;
    }

    /// Passes each output to `observe`, with its host and time.
    pub fn run_until(&mut self, end: Duration, mut observe: impl FnMut(usize, &Output, Duration)) {
        while self.queue.peek().is_some_and(|Reverse((at, ..))| *at < end)
            && let Some(Reverse((now, host, input))) = self.queue.pop()
        {
            let Some(member) = &mut self.members[host] else { continue };
            // A timer stays in the queue when its deadline changes.
            if input == Input::Timeout && self.deadlines[host].take_if(|at| *at <= now).is_none() {
                continue;
            }
            let output = member.handle(input, now);
            observe(host, &output, now);
            // Nothing listens at the port to which swim sends its host pings.
            for (to, bytes) in output.packets {
                if to == address_of(host_of(to))
                    && (host < self.partition_at) == (host_of(to) < self.partition_at)
                    && let Some(latency) = self.network.send(host, host_of(to), now, &mut self.rng)
                {
                    let packet = Input::Packet { from: address_of(host), bytes };
                    self.schedule(now + latency, host_of(to), packet);
                }
            }
            if self.deadlines[host] != output.deadline {
                self.deadlines[host] = output.deadline;
                if let Some(at) = output.deadline {
                    self.schedule(at.max(now), host, Input::Timeout);
                }
            }
        }
    }
}
