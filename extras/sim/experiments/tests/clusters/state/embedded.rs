//! Per-node state between a server and an embedded device without a heap.

use core::time::Duration;
use std::collections::VecDeque;

use swim_messages::{Event, FixedMemory, LayerKind, Messages, MessagesConfig};
use swim_protocol::layer::Context;
use swim_protocol::storage::{Fixed, Growable};
use swim_protocol::{Config, Identity, Instant, Node, NodeId};
use swim_state::{EntryUpdate, Limits, State, StatePublisher, decode_record};

type Server = (Node<u16, Growable>, State);
/// A device with capacity for 4 remote logs and a local log of `LEN` bytes each.
type Device<const LEN: usize> = (Node<u16, Fixed<8, 16>>, Messages<FixedMemory<4, LEN, LEN>>);

/// The addresses of the two nodes.
const SERVER: u16 = 1;
const DEVICE: u16 = 2;

struct NodePair<const LEN: usize> {
    now: Instant,
    server: Server,
    device: Device<LEN>,
    latency: Duration,
    /// The arrival time, recipient and bytes of each packet in flight.
    flights: VecDeque<(Instant, u16, Vec<u8>)>,
    /// The entries that the device has read.
    read: Vec<(String, Option<Vec<u8>>)>,
    missed: usize,
}

fn identity(address: u16) -> Identity<'static, u16> {
    let capabilities = LayerKind::State.capability();
    Identity::new(NodeId::new(address.into()), address).with_capabilities(capabilities)
}

impl<const LEN: usize> NodePair<LEN> {
    fn new() -> Self {
        let now = Instant::from_secs(9);
        let node = Node::new(identity(SERVER), Config::lan(), Growable::new(9, 16), 1, now);
        let node = node.unwrap();
        let run = (node.id(), node.local().generation);
        let server = (node, State::new(Limits::default(), run, 3, now));
        let mut node = Node::new(identity(DEVICE), Config::lan(), Fixed::new(), 2, now).unwrap();
        node.add_seed(SERVER, now).unwrap();
        let run = (node.id(), node.local().generation);
        let settings = MessagesConfig::embedded().with_layer(LayerKind::State);
        let device = (node, Messages::new(settings, FixedMemory, run, 4, now));
        let (latency, flights) = Default::default();
        Self { now, server, device, latency, flights, read: Vec::new(), missed: 0 }
    }

    fn run_for_secs(&mut self, secs: u64) {
        self.run_for(Duration::from_secs(secs));
    }

    fn run_for(&mut self, duration: Duration) {
        let end = self.now.saturating_add(duration);
        while self.now < end {
            self.now = self.now.saturating_add(Duration::from_millis(10));
            self.server.0.handle_timeout(self.now);
            self.server.1.handle_timeout(&Context::new(&mut self.server.0, self.now), self.now);
            self.device.0.handle_timeout(self.now);
            self.device.1.handle_timeout(&Context::new(&mut self.device.0, self.now), self.now);
            while self.exchange() {}
        }
    }

    /// Sends one pending packet from each node, and delivers one. Returns `false` if there were
    /// none.
    fn exchange(&mut self) -> bool {
        let (mut buffer, now) = ([0; 1_400], self.now);
        let arrival = now.saturating_add(self.latency);
        let (node, state) = &mut self.server;
        let sent = node
            .poll_transmit(now, &mut buffer)
            .or_else(|| state.poll_transmit(&mut Context::new(node, now), &mut buffer));
        self.flights.extend(sent.as_ref().map(|it| (arrival, DEVICE, buffer[..it.len].to_vec())));
        let (node, messages) = &mut self.device;
        while let Some(event) = messages.poll_event() {
            match event {
                Event::Record { bytes, .. } => self.read.extend(
                    decode_record(bytes)
                        .map(|entry| (entry.key.to_owned(), entry.value.map(<[u8]>::to_vec))),
                ),
                _ => self.missed += 1,
            }
        }
        let reply = node
            .poll_transmit(now, &mut buffer)
            .or_else(|| messages.poll_transmit(&mut Context::new(node, now), &mut buffer));
        self.flights.extend(reply.as_ref().map(|it| (arrival, SERVER, buffer[..it.len].to_vec())));
        self.deliver() || sent.is_some() || reply.is_some()
    }

    fn deliver(&mut self) -> bool {
        let now = self.now;
        if self.flights.front().is_none_or(|(arrival, ..)| *arrival > now) {
            return false;
        }
        let (_, to, mut packet) = self.flights.pop_front().unwrap();
        if to == DEVICE {
            let (node, messages) = &mut self.device;
            if let Ok(received) = node.handle_datagram(SERVER, &mut packet, now) {
                messages.handle_frames(&mut Context::new(node, now), &received, now);
            }
        } else {
            let (node, state) = &mut self.server;
            if let Ok(received) = node.handle_datagram(DEVICE, &mut packet, now) {
                state.handle_frames(&mut Context::new(node, now), &received, now);
            }
        }
        true
    }

    fn publish(&mut self, published: &mut StatePublisher, entries: &[(&str, &[u8])]) {
        let entries = entries.iter().map(|&(key, value)| EntryUpdate { key, value: Some(value) });
        let messages = &mut self.device.1;
        published.replace(messages, entries, &mut [0; LEN], self.now).unwrap();
    }

    /// Returns the server's copy of the device's entries.
    fn device_entries(&self) -> Vec<(&str, &[u8])> {
        let entries = self.server.1.entries(NodeId::new(DEVICE.into()), "");
        entries.map(|(key, value)| (&**key, &**value)).collect()
    }
}

#[test]
fn a_server_has_the_latest_entries_of_a_device() {
    let (mut pair, mut published) = (NodePair::<200>::new(), StatePublisher::default());
    pair.publish(&mut published, &[("temperature", b"21"), ("battery", b"97")]);
    pair.run_for_secs(5);
    assert_eq!(pair.device_entries(), [("battery", &b"97"[..]), ("temperature", b"21")]);
    // Publish many more updates than the device's log can hold.
    for temperature in 0..100 {
        pair.publish(&mut published, &[("temperature", &[temperature])]);
        pair.run_for_secs(1);
        assert_eq!(pair.device_entries(), [("temperature", &[temperature][..])]);
    }
}

#[test]
fn a_device_reads_the_entries_that_fit_and_reports_others_once() {
    let mut pair = NodePair::<200>::new();
    let entry = |key, value| [EntryUpdate { key, value: Some(value) }];
    pair.server.1.update(&entry("leader", b"db-1"), pair.now).unwrap();
    pair.run_for_secs(5);
    assert_eq!(pair.read, [("leader".to_owned(), Some(b"db-1".to_vec()))]);
    pair.server.1.update(&entry("plan", &[7; 300]), pair.now).unwrap();
    pair.run_for_secs(300);
    assert_eq!((pair.read.len(), pair.missed), (1, 1));
}

/// Calls `write` 20 times a second at an RTT of 300 ms. It returns the last turn that arrived.
fn follow_busy_writer<const LEN: usize>(mut write: impl FnMut(&mut NodePair<LEN>, u8) -> u8) {
    let mut pair = NodePair::new();
    pair.latency = Duration::from_millis(150);
    pair.run_for_secs(10);
    for turn in 0..=u8::MAX {
        let seen = write(&mut pair, turn);
        assert!(turn - seen <= 60, "{seen} in turn {turn}, with {LEN} bytes");
        pair.run_for(Duration::from_millis(50));
    }
    assert_eq!(pair.missed, 0, "with {LEN} bytes");
}

#[test]
fn a_distant_server_follows_a_busy_device_that_has_no_room_for_old_states() {
    fn follow<const LEN: usize>() {
        let mut published = StatePublisher::default();
        follow_busy_writer::<LEN>(|pair, turn| {
            pair.publish(&mut published, &[("load", &vec![turn; LEN / 2 - 40])]);
            pair.device_entries().first().map_or(0, |(_, value)| value[0])
        });
    }
    follow::<200>();
    follow::<16_000>();
}

#[test]
fn a_distant_device_with_room_for_only_the_compacted_log_follows_a_busy_server() {
    fn follow<const LEN: usize>(len: usize) {
        follow_busy_writer::<LEN>(|pair, turn| {
            let entry = EntryUpdate { key: "load", value: Some(&vec![turn; len]) };
            pair.server.1.update(&[entry], pair.now).unwrap();
            pair.read.last().map_or(0, |(_, value)| value.as_ref().unwrap()[0])
        });
    }
    follow::<400>(50);
    follow::<4_500>(2_000);
}
