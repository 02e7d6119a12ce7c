//! A foca cluster member for `extras/bench/peers.py`. Usage: `foca MEMBERS ADDRESS SEED...`
//!
//! The program prints a line whenever a member comes up or goes down. Like foca itself, it does not
//! use an async runtime.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::env;
use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant, SystemTime};

use foca::{AccumulatingRuntime, Config, Foca, Identity, OwnedNotification, PostcardCodec};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};

const JOIN_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MemberIdentity {
    address: SocketAddr,
    /// The start time, which lets a restarted member replace its previous identity at the same
    /// address.
    start: u64,
}

impl Identity for MemberIdentity {
    type Addr = SocketAddr;

    fn addr(&self) -> SocketAddr {
        self.address
    }

    fn renew(&self) -> Option<Self> {
        Some(Self { address: self.address, start: self.start + 1 })
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.start > other.start
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let config = Config::new_lan(arguments.next().ok_or("MEMBERS is missing")?.parse()?);
    let address: SocketAddr = arguments.next().ok_or("ADDRESS is missing")?.parse()?;
    let seeds = arguments.map(|seed| seed.parse()).collect::<Result<Vec<SocketAddr>, _>>()?;

    let socket = UdpSocket::bind(address)?;
    let mut buffer = vec![0; config.max_packet_size.get()];
    let start = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs();
    let random = SmallRng::seed_from_u64(RandomState::new().hash_one(address));
    let mut foca = Foca::new(MemberIdentity { address, start }, config, random, PostcardCodec);
    let mut runtime = AccumulatingRuntime::new();
    let mut timers = BinaryHeap::new();
    let mut next_join = Instant::now();
    loop {
        let now = Instant::now();
        if foca.num_members() == 0 && now >= next_join {
            for seed in seeds.iter().filter(|seed| **seed != address) {
                foca.announce(MemberIdentity { address: *seed, start: 0 }, &mut runtime)?;
            }
            next_join = now + JOIN_INTERVAL;
        }
        while let Some((to, packet)) = runtime.to_send() {
            // Sending to a machine that is down may fail.
            let _ = socket.send_to(&packet, to.address);
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            timers.push(Reverse((now + after, timer)));
        }
        while let Some(notification) = runtime.to_notify() {
            match notification {
                OwnedNotification::MemberUp(id) => println!("up {}", id.address),
                OwnedNotification::MemberDown(id) => println!("down {}", id.address),
                _ => {}
            }
        }

        let deadline = timers.peek().map_or(next_join, |Reverse((deadline, _))| *deadline);
        let wait = deadline.saturating_duration_since(Instant::now());
        // Ignore errors, as foca's own agent does, because an error only affects a single packet or
        // timer.
        if !wait.is_zero() {
            socket.set_read_timeout(Some(wait))?;
            if let Ok(len) = socket.recv(&mut buffer) {
                let _ = foca.handle_data(&buffer[..len], &mut runtime);
            }
        } else if let Some(Reverse((_, timer))) = timers.pop() {
            let _ = foca.handle_timer(timer, &mut runtime);
        }
    }
}
