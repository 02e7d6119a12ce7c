//! A node's rate-limited uplink with a send buffer, as in a modem.

use core::time::Duration;

use swim_protocol::Instant;

use super::bandwidth::transmission_time;

/// A node's rate-limited uplink. Outgoing packets wait in its buffer, and are dropped if the buffer
/// is full.
#[derive(Clone, Debug)]
pub struct Uplink {
    bits_per_second: u64,
    max_wait: Duration,
    busy_until: Duration,
    /// Bytes sent, including IP and UDP headers.
    pub bytes_sent: u64,
    /// The longest time that a packet has waited in the buffer.
    pub longest_wait: Duration,
    /// Packets dropped because the buffer was full.
    pub dropped: u64,
}

impl Uplink {
    pub(super) const fn new(bits_per_second: u64, max_wait: Duration) -> Self {
        let (busy_until, longest_wait) = (Duration::ZERO, Duration::ZERO);
        Self { bits_per_second, max_wait, busy_until, bytes_sent: 0, longest_wait, dropped: 0 }
    }

    /// Queues a packet of `packet_len` bytes, including headers, and returns the time until it has
    /// left the node. Returns `None` if the packet is dropped.
    pub(super) fn enqueue_send(&mut self, packet_len: usize, now: Instant) -> Option<Duration> {
        let now = now.saturating_duration_since(Instant::ZERO);
        let wait = self.busy_until.saturating_sub(now);
        if wait > self.max_wait {
            self.dropped += 1;
            return None;
        }
        self.longest_wait = self.longest_wait.max(wait);
        self.bytes_sent += packet_len as u64;
        let sending_time = wait + transmission_time(packet_len, self.bits_per_second);
        self.busy_until = now + sending_time;
        Some(sending_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_queued_and_a_full_buffer_drops_them() {
        // 1 000 bytes take 8 ms.
        let mut uplink = Uplink::new(1_000_000, Duration::from_millis(100));
        let now = Instant::from_secs(1);
        let times: Vec<_> = (0..20).map_while(|_| uplink.enqueue_send(1_000, now)).collect();
        let expected: Vec<_> = (1..=13).map(|count| Duration::from_millis(8) * count).collect();
        assert_eq!(times, expected);
        assert_eq!((uplink.bytes_sent, uplink.dropped), (13_000, 1));
        assert_eq!(uplink.longest_wait, Duration::from_millis(96));
        let later = now.saturating_add(Duration::from_millis(4));
        assert_eq!(uplink.enqueue_send(1_000, later), Some(Duration::from_millis(108)));
        assert_eq!(
            uplink.enqueue_send(1_000, Instant::from_secs(2)),
            Some(Duration::from_millis(8))
        );
    }
}
