//! Nodes whose addresses are not socket addresses.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use swim_protocol::AnnouncementOutcome::Acknowledged;
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_protocol::error::{InitError, PacketError};
use swim_protocol::limits::MIN_DATAGRAM_LEN;
use swim_protocol::storage::{Fixed, Growable};
use swim_protocol::{Address, Config, Event, Identity, Instant, Node, NodeId, TagsBuf};
use swim_sim::test_rng_seeds;

type Device = Node<u16, Fixed<32, 16>>;

const DEVICES: u16 = 24;
const LATENCY_MS: u64 = 500;
const MINUTE: u64 = 60;
/// The timeout for every wait, in seconds.
const LIMIT: u64 = 10 * MINUTE;

const DATAGRAM_LEN: usize = 127;

/// An IEEE 802.15.4 frame has 127 bytes. The MAC header takes 11 with short addresses and both PAN
/// IDs, and the checksum takes 2.
const IEEE_802_15_4_PAYLOAD_LEN: usize = 114;

// A cluster of devices with two-byte addresses, short datagrams and fixed-size tables, on a
// radio link with latency and loss. Each run is determined by its seed.

/// A radio network: the devices by address, and the datagrams in flight by arrival time.
struct RadioNetwork {
    devices: BTreeMap<u16, Device>,
    in_flight: BTreeMap<(Instant, u64), Datagram>,
    loss_permille: u64,
    /// Longer datagrams are dropped.
    mtu: usize,
    /// The addresses on one side of a partition.
    partitioned: Range<u16>,
    now: Instant,
    rng: Rng,
    sent: u64,
    longest: usize,
    events: Vec<(u16, Event<u16>)>,
}

#[derive(Clone, Copy, Debug)]
struct FrameLimit {
    len: u16,
    has_key: bool,
}

struct Datagram {
    from: u16,
    to: u16,
    bytes: Vec<u8>,
}

impl RadioNetwork {
    fn new(seed: u64, loss_permille: u64) -> Self {
        Self {
            devices: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            loss_permille,
            mtu: usize::MAX,
            partitioned: 0..0,
            now: Instant::from_secs(1),
            rng: Rng::with_seed(seed),
            sent: 0,
            longest: 0,
            events: Vec::new(),
        }
    }

    /// Starts a device whose ID equals its short address, as a manually assigned ID might.
    fn start(&mut self, address: u16) {
        let identity = Identity::new(id(address), address);
        let secret = self.rng.u64(..).into();
        let device = Node::new(identity, Config::radio(), Fixed::new(), secret, self.now);
        self.devices.insert(address, device.expect("valid settings"));
    }

    /// Starts a device with a name like `fan12`, and with the ID that this name gives.
    fn start_named(&mut self, address: u16, link: FrameLimit, boots: u32) {
        let name = format!("fan{address}");
        let tags = TagsBuf::<16>::new(&name).expect("a short name");
        let identity = Identity::new(NodeId::from_name(&name), address)
            .with_metadata(tags.as_bytes())
            .with_epoch(boots);
        let config = Config::radio().with_max_datagram_len(link.len);
        let secret = self.rng.u64(..);
        let device = Node::new(identity, config, Fixed::new(), secret.into(), self.now);
        let mut device = device.expect("the name fits");
        if link.has_key {
            let keys = KeyRing::new(Key::new([7; 32]));
            let nonces = NonceParams { salt: secret, seconds: 0 };
            device.set_keys(keys, EncryptionMode::Require, nonces, self.now).expect("it fits");
        }
        self.devices.insert(address, device);
    }

    fn command<R>(&mut self, address: u16, call: impl FnOnce(&mut Device, Instant) -> R) -> R {
        let result = call(self.devices.get_mut(&address).expect("it runs"), self.now);
        self.drain(address);
        result
    }

    fn join(&mut self, address: u16, seed: u16) {
        self.command(address, |device, now| device.add_seed(seed, now)).expect("a free seed slot");
    }

    /// Runs until `condition` holds, checking once per second. Returns the elapsed seconds.
    fn run_until(&mut self, condition: impl Fn(&Self) -> bool) -> Option<u64> {
        (0..LIMIT).find(|_| {
            let reached = condition(self);
            if !reached {
                self.run(1);
            }
            reached
        })
    }

    fn run(&mut self, seconds: u64) {
        let end = self.now.saturating_add(Duration::from_secs(seconds));
        loop {
            let arrival = self.in_flight.keys().next().map(|&(at, _)| at);
            let deadline =
                |(&address, device): (&u16, &Device)| Some((device.poll_timeout()?, address));
            let due = self.devices.iter().filter_map(deadline).min();
            match (arrival, due) {
                // Packets are read before timers fire.
                (Some(at), due) if at <= end && due.is_none_or(|(due, _)| at <= due) => {
                    self.now = self.now.max(at);
                    self.deliver_next();
                }
                (_, Some((at, address))) if at <= end => {
                    self.now = self.now.max(at);
                    self.command(address, |device, now| device.handle_timeout(now));
                }
                _ => break,
            }
        }
        self.now = end;
    }

    /// Delivers the next datagram.
    fn deliver_next(&mut self) {
        let Some((_, Datagram { from, to, mut bytes })) = self.in_flight.pop_first() else {
            return;
        };
        let is_partitioned = self.partitioned.contains(&from) != self.partitioned.contains(&to);
        if self.devices.contains_key(&to) && !is_partitioned {
            let taken = self
                .command(to, |device, now| device.handle_datagram(from, &mut bytes, now).map(drop));
            // A device without a clock learns the cluster's time from its first rejection.
            assert!(matches!(taken, Ok(()) | Err(PacketError::Stale)), "{from} to {to}: {taken:?}");
        }
    }

    fn drain(&mut self, address: u16) {
        let Some(device) = self.devices.get_mut(&address) else { return };
        let mut buffer = [0; 200];
        let (mut flights, now) = (Vec::new(), self.now);
        while let Some(transmit) = device.poll_transmit(now, &mut buffer) {
            assert!(
                transmit.len <= device.config().max_datagram_len.into(),
                "{} bytes",
                transmit.len
            );
            let bytes = buffer[..transmit.len].to_vec();
            flights.push(Datagram { from: address, to: transmit.to, bytes });
        }
        self.events
            .extend(core::iter::from_fn(|| device.poll_event()).map(|event| (address, event)));
        for flight in flights {
            self.sent += 1;
            self.longest = self.longest.max(flight.bytes.len());
            if self.rng.u64(..1_000) >= self.loss_permille && flight.bytes.len() <= self.mtu {
                let latency = Duration::from_millis(10 + self.rng.u64(..LATENCY_MS));
                self.in_flight.insert((now.saturating_add(latency), self.sent), flight);
            }
        }
    }

    /// Returns `true` if every device lists exactly the running devices as live, with their current
    /// generations and metadata.
    fn is_converged(&self) -> bool {
        let record = |device: &Device| {
            let local = device.local();
            (
                local.id,
                (local.incarnation, local.generation, local.address, local.metadata.to_vec()),
            )
        };
        let truth: BTreeMap<_, _> = self.devices.values().map(record).collect();
        self.devices.values().all(|device| {
            let live_members = device.members().filter(|member| member.status.is_live());
            let known: BTreeMap<_, _> = live_members
                .map(|m| (m.id, (m.incarnation, m.generation, m.address, m.metadata.to_vec())))
                .collect();
            known == truth
        })
    }

    fn count_events(&self, event: Event<u16>) -> usize {
        self.events.iter().filter(|(_, heard)| *heard == event).count()
    }
}

/// Returns a small ID that takes one byte on the wire.
fn id(address: u16) -> NodeId {
    NodeId::new(address.into())
}

/// Runs a scenario in which nodes join, metadata changes, and one device each crashes, leaves,
/// restarts immediately and returns.
fn run_scenario(seed: u64, loss_permille: u64) -> (RadioNetwork, [u64; 6]) {
    let mut network = RadioNetwork::new(seed, loss_permille);
    (1..=DEVICES).for_each(|address| network.start(address));
    (2..=DEVICES).for_each(|address| network.join(address, 1));
    let mut took = [0; 6];
    let mut settle = |network: &mut RadioNetwork, step: usize| {
        took[step] = network
            .run_until(RadioNetwork::is_converged)
            .unwrap_or_else(|| panic!("seed {seed}, {loss_permille} permille lost, step {step}"));
        network.run(2 * MINUTE);
    };
    settle(&mut network, 0);
    for address in [3, 7] {
        let metadata = [address as u8; 16];
        network
            .command(address, |device, now| device.set_metadata(&metadata, now))
            .expect("it fits");
    }
    settle(&mut network, 1);
    network.devices.remove(&5);
    settle(&mut network, 2);
    let deaths = network.events.iter().filter(|(_, event)| {
        matches!(event, Event::MemberDead { .. }) && event.member() == Some(id(5))
    });
    assert_eq!(deaths.count(), usize::from(DEVICES) - 1);
    network.command(9, |device, now| device.leave(now));
    network
        .run_until(|network| network.count_events(Event::LeftCluster(Acknowledged)) == 1)
        .expect("it departs");
    network.devices.remove(&9);
    settle(&mut network, 3);
    assert!(network.count_events(Event::MemberLeft(id(9))) > 0);
    network.start(11);
    network.join(11, 2);
    settle(&mut network, 4);
    network.start(5);
    network.join(5, 2);
    settle(&mut network, 5);
    (network, took)
}

#[test]
#[ignore = "slow"]
fn devices_with_short_addresses_form_a_cluster_with_short_datagrams() {
    form_clusters(1..2);
}

#[test]
#[ignore = "slow"]
fn devices_with_short_addresses_form_a_cluster_with_more_seeds() {
    form_clusters(2..6);
}

fn form_clusters(seeds: Range<u64>) {
    for loss_permille in [0, 200, 300] {
        for seed in seeds.clone() {
            let (network, took) = run_scenario(seed, loss_permille);
            let deaths =
                |(_, event): &&(u16, Event<u16>)| matches!(event, Event::MemberDead { .. });
            let about =
                network.events.iter().filter(deaths).filter_map(|(_, event)| event.member());
            let falsely = about.filter(|&dead| dead != id(5) && dead != id(9)).count();
            println!(
                "seed {seed}, {loss_permille} permille lost: {took:?} s, {} B at most, {} sent",
                network.longest, network.sent
            );
            assert_eq!(falsely, 0, "seed {seed}, {loss_permille} permille lost");
            assert!(network.longest > 100, "datagrams are filled: {}", network.longest);
        }
    }
}

#[test]
#[ignore = "slow"]
fn equal_seeds_give_equal_runs() {
    let course = |seed| {
        let (network, took) = run_scenario(seed, 200);
        (network.sent, network.events, took)
    };
    let first = course(1);
    assert_eq!(first, course(1));
    assert_ne!(first.0, course(2).0);
}

#[test]
fn the_radio_preset_joins_over_raw_ieee_802_15_4_with_and_without_a_key() {
    // These addresses and a Unix time as the epoch have the longest encodings.
    let (addresses, epoch) = (40_001..40_005, 1_800_000_000);
    for has_key in [false, true] {
        let link = FrameLimit { len: Config::radio().max_datagram_len, has_key };
        let mut network = RadioNetwork::new(1, 0);
        network.mtu = IEEE_802_15_4_PAYLOAD_LEN;
        addresses.clone().for_each(|address| network.start_named(address, link, epoch));
        addresses.clone().skip(1).for_each(|address| network.join(address, addresses.start));
        assert!(network.run_until(RadioNetwork::is_converged).is_some(), "{link:?}");
        assert!(network.longest <= network.mtu, "{link:?}: {} bytes", network.longest);
    }
}

#[test]
#[ignore = "slow"]
fn named_devices_need_only_the_shortest_datagrams() {
    let link = FrameLimit { len: MIN_DATAGRAM_LEN as u16, has_key: false };
    test_rng_seeds(0..2).for_each(|seed| form_partition_and_crash(seed, link));
}

#[test]
#[ignore = "slow"]
fn named_devices_can_encrypt_the_datagrams_of_the_radio_preset() {
    let link = FrameLimit { len: Config::radio().max_datagram_len, has_key: true };
    test_rng_seeds(0..2).for_each(|seed| form_partition_and_crash(seed, link));
}

/// Runs 16 named devices at 5% loss. Odd seeds have boot counters that take three bytes, which
/// leaves no byte to spare in the shortest datagrams.
fn form_partition_and_crash(seed: u64, link: FrameLimit) {
    let (first, boots) = (1, if seed.is_multiple_of(2) { 3 } else { 20_000 });
    let mut network = RadioNetwork::new(seed, 50);
    let settle = |network: &mut RadioNetwork, step: &str| {
        let is_settled = |it: &RadioNetwork| {
            it.is_converged() && it.devices.values().all(Device::is_synchronized)
        };
        let took = network.run_until(is_settled);
        println!(
            "seed {seed}: {step} after {} s",
            took.unwrap_or_else(|| panic!("{seed}: {step}"))
        );
    };
    (first..first + 16).for_each(|address| network.start_named(address, link, boots));
    (first + 1..first + 16).for_each(|address| network.join(address, first));
    settle(&mut network, "formed");

    network.partitioned = first..first + 6;
    network.run(10 * MINUTE);
    let counts = Vec::from_iter(network.devices.values().map(Device::live_count));
    assert_eq!(counts, [[6; 6].as_slice(), &[10; 10]].concat(), "seed {seed}");
    network.partitioned = 0..0;
    settle(&mut network, "healed");

    network.devices.remove(&(first + 11));
    settle(&mut network, "crash detected");
    network.start_named(first + 11, link, boots + 1);
    network.join(first + 11, first + 2);
    settle(&mut network, "restarted");
    assert!(network.devices.values().all(|it| it.stats().send_buffer_too_small == 0));
}

// Public keys as addresses, as in iroh and libp2p.

/// A 32-byte key, padded to the maximum address length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct PublicKey([u8; 32], [u8; 8]);

impl Address for PublicKey {}

fn key(number: u8) -> PublicKey {
    PublicKey([number; 32], [0xff; 8])
}

fn node(number: u8, metadata: &[u8]) -> Result<Node<PublicKey, Growable>, InitError> {
    let id = NodeId::new(u64::MAX - u64::from(number));
    let identity = Identity::new(id, key(number)).with_metadata(metadata);
    let config = Config::lan().with_max_datagram_len(DATAGRAM_LEN as u16);
    Node::new(identity, config, Growable::new(16, 64), number.into(), Instant::ZERO)
}

/// Runs the nodes for `seconds`. Packets arrive instantly, and are lost if their destination is not
/// in `nodes`.
fn run(nodes: &mut [Node<PublicKey, Growable>], now: &mut Instant, seconds: u32) {
    let mut buffer = [0; DATAGRAM_LEN];
    for _ in 0..seconds * 20 {
        *now = now.saturating_add(Duration::from_millis(50));
        for sender in 0..nodes.len() {
            let from = nodes[sender].address();
            nodes[sender].handle_timeout(*now);
            while let Some(transmit) = nodes[sender].poll_transmit(*now, &mut buffer) {
                if let Some(node) = nodes.iter_mut().find(|node| node.address() == transmit.to) {
                    node.handle_datagram(from, &mut buffer[..transmit.len], *now).unwrap();
                }
            }
            while nodes[sender].poll_event().is_some() {}
        }
    }
}

#[test]
fn members_with_the_longest_addresses_join_fail_and_return_with_short_datagrams() {
    const MAX_METADATA_LEN: usize = 16;
    assert!(node(0, &[1; MAX_METADATA_LEN + 1]).is_err());
    let mut nodes = Vec::from_iter((0..6).map(|it| node(it, &[1; MAX_METADATA_LEN]).unwrap()));
    let mut now = Instant::ZERO;
    nodes[1..].iter_mut().for_each(|node| node.add_seed(key(0), now).unwrap());
    run(&mut nodes, &mut now, 20);
    assert!(nodes.iter().all(|node| node.live_count() == 6));

    // A member that was declared dead must be able to refute its death.
    run(&mut nodes[..5], &mut now, 20);
    assert!(nodes[..5].iter().all(|node| node.live_count() == 5));
    assert!(nodes.iter().any(|node| node.stats().nacks_received > 0), "indirect probes work");
    run(&mut nodes, &mut now, 20);
    assert!(nodes.iter().all(|node| node.live_count() == 6));
}
