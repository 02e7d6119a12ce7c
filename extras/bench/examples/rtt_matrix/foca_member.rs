//! A foca instance as a [`Member`].

use std::array::TryFromSliceError;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;

use foca::{AccumulatingRuntime, Foca, OwnedNotification, PostcardCodec, Timer};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::cluster::{Input, Member, Output};
use crate::network::{SEEDS, address_of, host_of};

const JOIN_INTERVAL: Duration = Duration::from_secs(1);

pub struct FocaMember {
    foca: Foca<Id, PostcardCodec, SmallRng, Values>,
    changes: mpsc::Receiver<(usize, u64)>,
    /// The number of hosts to list at the first timeout instead of joining, or 0 to join.
    known_hosts: usize,
    timers: BinaryHeap<Reverse<(Duration, Timer<Id>)>>,
}

/// An identity that lets a member rejoin after it was declared dead.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Id {
    address: SocketAddr,
    rejoins: u64,
}

/// foca has no metadata, so a change is a custom broadcast. Eight bytes for the host stand for an
/// IPv4 address, a port and a version, and eight more hold the value.
struct Values {
    known: HashMap<usize, u64>,
    changes: mpsc::Sender<(usize, u64)>,
}

#[derive(PartialEq)]
struct Host(usize);

impl FocaMember {
    pub fn new(host: usize, config: foca::Config) -> Self {
        let rng = SmallRng::seed_from_u64(host as u64);
        let (sender, changes) = mpsc::channel();
        let values = Values { known: HashMap::new(), changes: sender };
        let foca = Foca::with_custom_broadcast(Id::new(host), config, rng, PostcardCodec, values);
        Self { foca, changes, known_hosts: 0, timers: BinaryHeap::new() }
    }

    /// Starts with a complete list, so that no traffic of the joins is left after a warm-up.
    pub fn with_known_hosts(self, known_hosts: usize) -> Self {
        Self { known_hosts, ..self }
    }

    fn handle_timeout(&mut self, runtime: &mut AccumulatingRuntime<Id>) {
        if let Some(Reverse((_, timer))) = self.timers.pop() {
            let _ = self.foca.handle_timer(timer, runtime);
            return;
        }
        // foca has no timers until it has joined.
        if self.known_hosts > 0 {
            let members = (0..self.known_hosts).map(|host| foca::Member::alive(Id::new(host)));
            self.foca.apply_many(members, false, runtime).expect("valid members");
            return;
        }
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
            Input::Change(value) => {
                let host = host_of(self.foca.identity().address) as u64;
                let item = [host, value].map(u64::to_le_bytes);
                self.foca.add_broadcast(item.as_flattened()).expect("it fits");
            }
        }
        let mut output = Output::default();
        output.changes.extend(self.changes.try_iter());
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

impl foca::BroadcastHandler<Id> for Values {
    type Key = Host;
    type Error = TryFromSliceError;

    fn receive_item(&mut self, item: &[u8], _: Option<&Id>) -> Result<Option<Host>, Self::Error> {
        let host = u64::from_le_bytes(item[..8].try_into()?) as usize;
        let value = u64::from_le_bytes(item[8..].try_into()?);
        if self.known.get(&host) >= Some(&value) {
            return Ok(None);
        }
        self.known.insert(host, value);
        self.changes.send((host, value)).expect("the member has the receiver");
        Ok(Some(Host(host)))
    }
}

impl foca::Invalidates for Host {
    fn invalidates(&self, other: &Self) -> bool {
        self == other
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
