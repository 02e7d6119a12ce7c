//! Each node's network interface and receive buffer, made of the queues of `bottleneck.rs`.

use core::time::Duration;

use super::bottleneck::{TailDropQueue, transmission_time};
use super::entry_or_default;

/// The bandwidth and receive queue limits that apply to every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BandwidthLimit {
    /// The bandwidth in each direction, in bits per second.
    pub bits_per_second: u64,
    /// The time that a node takes to read one packet.
    pub read_time: Duration,
    /// Maximum number of packets in the receive queue. Excess packets are dropped and counted as
    /// overflowed.
    pub max_queue_len: u32,
}

impl BandwidthLimit {
    /// Returns limits of 1 Gbit/s, 5 µs to read each packet, and a queue of 256 packets.
    pub const fn gigabit() -> Self {
        let (bits_per_second, max_queue_len) = (1_000_000_000, 256);
        Self { bits_per_second, read_time: Duration::from_micros(5), max_queue_len }
    }
}

/// The queues of all nodes.
#[derive(Clone, Debug)]
pub(crate) struct BandwidthTracker {
    limit: BandwidthLimit,
    interfaces: Vec<Interface>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Interface {
    outbound: TailDropQueue,
    inbound: TailDropQueue,
    socket: TailDropQueue,
}

impl BandwidthTracker {
    pub const fn new(limit: BandwidthLimit) -> Self {
        Self { limit, interfaces: Vec::new() }
    }

    /// Queues a packet for transmission, and returns the time until it has left the sender.
    pub fn enqueue_send(&mut self, from: usize, bytes: usize, now: Duration) -> Option<Duration> {
        let time = transmission_time(bytes, self.limit.bits_per_second);
        entry_or_default(&mut self.interfaces, from).outbound.push(time, Duration::MAX, now)
    }

    /// Queues a packet for reception, and returns the time until the receiver has read it. Returns
    /// `None` if the receive queue is full.
    pub fn enqueue_receive(&mut self, to: usize, bytes: usize, now: Duration) -> Option<Duration> {
        let BandwidthLimit { bits_per_second, read_time, max_queue_len } = self.limit;
        let time = transmission_time(bytes, bits_per_second);
        let interface = entry_or_default(&mut self.interfaces, to);
        let receiving = interface.inbound.push(time, Duration::MAX, now)?;
        let reading =
            interface.socket.push(read_time, read_time * max_queue_len, now + receiving)?;
        Some(receiving + reading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HEADERS_LEN;

    #[test]
    fn packets_are_transmitted_one_after_another() {
        let mut lines = BandwidthTracker::new(BandwidthLimit::gigabit());
        let now = Duration::from_secs(1);
        let micros = |lines: &mut BandwidthTracker, now| {
            lines.enqueue_send(0, 1_250 - HEADERS_LEN, now).unwrap().as_micros()
        };
        assert_eq!([1, 2, 3].map(|_| micros(&mut lines, now)), [10, 20, 30]);
        assert_eq!(micros(&mut lines, now.saturating_add(Duration::from_micros(25))), 15);
        assert_eq!(micros(&mut lines, Duration::from_secs(2)), 10);
    }

    #[test]
    fn a_full_queue_drops_packets_until_some_were_read() {
        let mut lines = BandwidthTracker::new(BandwidthLimit::gigabit());
        let now = Duration::from_secs(1);
        let taken = (0..1_000).take_while(|_| lines.enqueue_receive(0, 0, now).is_some()).count();
        // Each packet takes 224 ns to transmit and 5 µs to read.
        assert_eq!(taken, 256 * 5_000 / (5_000 - 224) + 1);
        assert!(lines.enqueue_receive(1, 0, now).is_some(), "each node has its own queue");
        assert!(
            lines.enqueue_receive(0, 0, now.saturating_add(Duration::from_millis(1))).is_some()
        );
    }
}
