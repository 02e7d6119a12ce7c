//! A foca instance as a [`Member`].

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::time::Duration;

use foca::{AccumulatingRuntime, Foca, NoCustomBroadcast, OwnedNotification, PostcardCodec, Timer};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::detection::{Input, Member, Output};
use crate::network::{SEEDS, address_of};

const JOIN_INTERVAL: Duration = Duration::from_secs(1);

pub struct FocaMember {
    foca: Foca<Id, PostcardCodec, SmallRng, NoCustomBroadcast>,
    timers: BinaryHeap<Reverse<(Duration, Timer<Id>)>>,
}

/// An identity that lets a member rejoin after it was declared dead.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Id {
    address: SocketAddr,
    rejoins: u64,
}

impl FocaMember {
    pub fn new(host: usize, config: foca::Config) -> Self {
        let rng = SmallRng::seed_from_u64(host as u64);
        Self {
            foca: Foca::new(Id::new(host), config, rng, PostcardCodec),
            timers: BinaryHeap::new(),
        }
    }

    fn handle_timeout(&mut self, runtime: &mut AccumulatingRuntime<Id>) {
        if let Some(Reverse((_, timer))) = self.timers.pop() {
            let _ = self.foca.handle_timer(timer, runtime);
            return;
        }
        // foca has no timers until it has joined.
        for seed in SEEDS {
            let _ = self.foca.announce(Id::new(seed), &mut *runtime);
        }
    }
}

impl Member for FocaMember {
    fn handle(&mut self, input: Input, now: Duration) -> Output {
        let mut runtime = AccumulatingRuntime::new();
        match input {
            Input::Packet { bytes, .. } => _ = self.foca.handle_data(&bytes, &mut runtime),
            Input::Timeout => self.handle_timeout(&mut runtime),
        }
        let mut output = Output::default();
        while let Some((to, bytes)) = runtime.to_send() {
            output.packets.push((to.address, bytes.to_vec()));
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            self.timers.push(Reverse((now + after, timer)));
        }
        while let Some(notification) = runtime.to_notify() {
            if let OwnedNotification::MemberDown(id) = notification {
                output.deaths.push(id.address);
            }
        }
        let next_timer = self.timers.peek().map(|Reverse((at, _))| *at);
        output.deadline = next_timer.or(Some(now + JOIN_INTERVAL));
        output
    }
}

impl Id {
    fn new(host: usize) -> Self {
        Self { address: address_of(host), rejoins: 0 }
    }
}

impl foca::Identity for Id {
    type Addr = SocketAddr;

    fn addr(&self) -> SocketAddr {
        self.address
    }

    fn renew(&self) -> Option<Self> {
        Some(Self { rejoins: self.rejoins + 1, ..*self })
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.rejoins > other.rejoins
    }
}
