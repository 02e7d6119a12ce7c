//! Models the limited bandwidth and the bounded receive queue of each node.

use core::time::Duration;

use swim_protocol::Instant;

use super::network::entry_or_default;

/// The combined size of a packet's IP and UDP headers, in bytes.
pub const HEADERS_LEN: usize = 28;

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

    fn transmission_time_for(&self, bytes: usize) -> Duration {
        transmission_time(bytes + HEADERS_LEN, self.bits_per_second)
    }
}

/// Returns the time needed to transmit `packet_len` bytes, including headers, at the given bit
/// rate.
pub(super) fn transmission_time(packet_len: usize, bits_per_second: u64) -> Duration {
    Duration::from_nanos(packet_len as u64 * 8 * 1_000_000_000 / bits_per_second.max(1))
}

/// Tracks how long each node remains busy sending, receiving and reading packets. A packet can take
/// less than a microsecond, so these times have a finer resolution than [`Instant`].
#[derive(Clone, Debug)]
pub(super) struct BandwidthTracker {
    limit: BandwidthLimit,
    interfaces: Vec<InterfaceBusyTimes>,
}

#[derive(Clone, Copy, Debug, Default)]
struct InterfaceBusyTimes {
    sends_until: Duration,
    receives_until: Duration,
    reads_until: Duration,
}

impl BandwidthTracker {
    pub const fn new(limit: BandwidthLimit) -> Self {
        Self { limit, interfaces: Vec::new() }
    }

    /// Queues a packet for transmission, and returns the time until it has left the sender.
    pub fn enqueue_send(&mut self, from: usize, bytes: usize, now: Instant) -> Duration {
        let (now, time) =
            (now.saturating_duration_since(Instant::ZERO), self.limit.transmission_time_for(bytes));
        let interface = entry_or_default(&mut self.interfaces, from);
        interface.sends_until = interface.sends_until.max(now) + time;
        interface.sends_until - now
    }

    /// Queues a packet for reception, and returns the time until the receiver has read it. Returns
    /// `None` if the receive queue is full.
    pub fn enqueue_receive(&mut self, to: usize, bytes: usize, now: Instant) -> Option<Duration> {
        let BandwidthLimit { read_time, max_queue_len, .. } = self.limit;
        let (now, time) =
            (now.saturating_duration_since(Instant::ZERO), self.limit.transmission_time_for(bytes));
        let interface = entry_or_default(&mut self.interfaces, to);
        interface.receives_until = interface.receives_until.max(now) + time;
        let received = interface.receives_until;
        if interface.reads_until > received + read_time * max_queue_len {
            return None;
        }
        interface.reads_until = interface.reads_until.max(received) + read_time;
        Some(interface.reads_until - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_transmitted_one_after_another() {
        let mut lines = BandwidthTracker::new(BandwidthLimit::gigabit());
        let now = Instant::from_secs(1);
        let micros = |lines: &mut BandwidthTracker, now| {
            lines.enqueue_send(0, 1_250 - HEADERS_LEN, now).as_micros()
        };
        assert_eq!([1, 2, 3].map(|_| micros(&mut lines, now)), [10, 20, 30]);
        assert_eq!(micros(&mut lines, now.saturating_add(Duration::from_micros(25))), 15);
        assert_eq!(micros(&mut lines, Instant::from_secs(2)), 10);
    }

    #[test]
    fn a_full_queue_drops_packets_until_some_were_read() {
        let mut lines = BandwidthTracker::new(BandwidthLimit::gigabit());
        let now = Instant::from_secs(1);
        let taken = (0..1_000).take_while(|_| lines.enqueue_receive(0, 0, now).is_some()).count();
        // Each packet takes 224 ns to transmit and 5 µs to read.
        assert_eq!(taken, 256 * 5_000 / (5_000 - 224) + 1);
        assert!(lines.enqueue_receive(1, 0, now).is_some(), "each node has its own queue");
        assert!(
            lines.enqueue_receive(0, 0, now.saturating_add(Duration::from_millis(1))).is_some()
        );
    }
}
