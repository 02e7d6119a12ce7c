//! Bottlenecks: links with a limited rate and a tail-drop queue, which several nodes can share.

use core::time::Duration;
use std::collections::BTreeSet;

/// The combined size of a packet's IP and UDP headers, in bytes.
pub const HEADERS_LEN: usize = 28;

/// A link that transmits one packet at a time, and drops the packets that do not fit its queue.
///
/// By default it carries all packets, like a bus or a radio channel without collisions. Restrict
/// its senders to get an uplink, and its receivers too to get one direction of a link between two
/// sites. Every packet counts with 28 bytes of IP and UDP headers.
///
/// ```
/// use std::time::Duration;
/// use swim_sim::{Bottleneck, Cluster, Scenario, storage};
///
/// let mut cluster = Cluster::new(Scenario::new("vpn", 1, storage::server(8, 0)));
/// cluster.add_nodes(4);
/// let vpn = Bottleneck::new(64_000, Duration::from_secs(1));
/// let [outbound, _inbound] =
///     vpn.between(&[0, 1], &[2, 3]).map(|direction| cluster.network.add_bottleneck(direction));
/// cluster.join_all(0);
/// cluster.run_for(Duration::from_secs(10))?;
/// assert!(cluster.network.bottleneck(outbound).stats().bytes_sent > 0);
/// # Ok::<(), swim_sim::Failure>(())
/// ```
#[derive(Clone, Debug)]
pub struct Bottleneck {
    bits_per_second: u64,
    max_wait: Duration,
    latency: Duration,
    /// `None` stands for all nodes.
    senders: Option<BTreeSet<usize>>,
    receivers: Option<BTreeSet<usize>>,
    queue: TailDropQueue,
    stats: BottleneckStats,
}

/// Identifies a bottleneck of a [`Network`](crate::Network).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BottleneckId(pub(crate) usize);

/// The traffic of a [`Bottleneck`] so far. Byte counts include IP and UDP headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BottleneckStats {
    /// Bytes that have arrived at the queue, including those that it dropped.
    pub bytes_offered: u64,
    /// Bytes that the queue has accepted.
    pub bytes_sent: u64,
    /// Packets dropped because the queue was full.
    pub dropped: u64,
    /// The longest time that a packet has waited in the queue.
    pub longest_wait: Duration,
}

/// A queue that serves packets in order. A packet can take less than a microsecond, so times are
/// durations since the start of the run, which have a finer resolution than an `Instant`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TailDropQueue {
    busy_until: Duration,
}

impl Bottleneck {
    /// Creates a channel for all nodes. Its queue drops a packet that would wait for longer than
    /// `max_wait`.
    pub fn new(bits_per_second: u64, max_wait: Duration) -> Self {
        Self {
            bits_per_second,
            max_wait,
            latency: Duration::ZERO,
            senders: None,
            receivers: None,
            queue: TailDropQueue::default(),
            stats: BottleneckStats::default(),
        }
    }

    /// Carries only the packets from these nodes.
    #[must_use]
    pub fn with_senders(self, nodes: &[usize]) -> Self {
        Self { senders: Some(nodes.iter().copied().collect()), ..self }
    }

    /// Carries only the packets to these nodes.
    #[must_use]
    pub fn with_receivers(self, nodes: &[usize]) -> Self {
        Self { receivers: Some(nodes.iter().copied().collect()), ..self }
    }

    /// Adds a one-way propagation delay to that of the nodes' [`Link`](crate::Link).
    #[must_use]
    pub fn with_latency(self, latency: Duration) -> Self {
        Self { latency, ..self }
    }

    /// Returns the two directions of a full-duplex link, first the one from `one` to `other`.
    pub fn between(self, one: &[usize], other: &[usize]) -> [Self; 2] {
        [
            self.clone().with_senders(one).with_receivers(other),
            self.with_senders(other).with_receivers(one),
        ]
    }

    /// Changes the rate for the packets that arrive from now on.
    pub fn set_rate(&mut self, bits_per_second: u64) {
        self.bits_per_second = bits_per_second;
    }

    /// Returns the traffic so far.
    pub fn stats(&self) -> BottleneckStats {
        self.stats
    }

    pub(crate) fn carries(&self, from: usize, to: usize) -> bool {
        self.senders.as_ref().is_none_or(|senders| senders.contains(&from))
            && self.receivers.as_ref().is_none_or(|receivers| receivers.contains(&to))
    }

    /// Queues a datagram of `len` bytes, and returns the time until it reaches the other end.
    /// Returns `None` if it is dropped.
    pub(crate) fn transmit(&mut self, len: usize, now: Duration) -> Option<Duration> {
        let packet_len = (len + HEADERS_LEN) as u64;
        self.stats.bytes_offered += packet_len;
        let service_time = transmission_time(len, self.bits_per_second);
        let Some(delay) = self.queue.push(service_time, self.max_wait, now) else {
            self.stats.dropped += 1;
            return None;
        };
        self.stats.bytes_sent += packet_len;
        self.stats.longest_wait = self.stats.longest_wait.max(delay - service_time);
        Some(delay + self.latency)
    }
}

impl TailDropQueue {
    /// Adds a packet, and returns the time until it has been served. Drops it and returns `None` if
    /// the packets before it take longer than `max_wait`.
    pub fn push(
        &mut self,
        service_time: Duration,
        max_wait: Duration,
        now: Duration,
    ) -> Option<Duration> {
        let wait = self.busy_until.saturating_sub(now);
        if wait > max_wait {
            return None;
        }
        self.busy_until = now + wait + service_time;
        Some(wait + service_time)
    }
}

/// Returns the time to transmit a datagram of `len` bytes with its headers.
pub(crate) fn transmission_time(len: usize, bits_per_second: u64) -> Duration {
    Duration::from_nanos((len + HEADERS_LEN) as u64 * 8 * 1_000_000_000 / bits_per_second.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes 8 ms at 1 Mbit/s.
    const LEN: usize = 1_000 - HEADERS_LEN;
    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn packets_are_queued_and_a_full_queue_drops_them() {
        let mut link = Bottleneck::new(1_000_000, 100 * MILLISECOND);
        let times: Vec<_> = (0..20).map_while(|_| link.transmit(LEN, Duration::ZERO)).collect();
        let expected: Vec<_> = (1..=13).map(|count| 8 * count * MILLISECOND).collect();
        assert_eq!(times, expected);
        let BottleneckStats { bytes_offered, bytes_sent, dropped, longest_wait } = link.stats();
        assert_eq!((bytes_offered, bytes_sent, dropped), (14_000, 13_000, 1));
        assert_eq!(longest_wait, 96 * MILLISECOND);
        assert_eq!(link.transmit(LEN, 4 * MILLISECOND), Some(108 * MILLISECOND));
        assert_eq!(link.transmit(LEN, 1_000 * MILLISECOND), Some(8 * MILLISECOND));
    }

    #[test]
    fn latency_does_not_occupy_the_link() {
        let mut link = Bottleneck::new(1_000_000, Duration::ZERO).with_latency(50 * MILLISECOND);
        assert_eq!(link.transmit(LEN, Duration::ZERO), Some(58 * MILLISECOND));
        link.set_rate(500_000);
        assert_eq!(link.transmit(LEN, 8 * MILLISECOND), Some(66 * MILLISECOND));
    }

    #[test]
    fn a_link_between_sites_carries_only_the_packets_that_cross_it() {
        let channel = Bottleneck::new(1_000_000, Duration::ZERO);
        let [outbound, inbound] = channel.clone().between(&[0, 1], &[2, 3]);
        for (from, to, expected) in [
            (0, 1, [true, false, false]),
            (1, 2, [true, true, false]),
            (3, 0, [true, false, true]),
            (0, 4, [true, false, false]),
        ] {
            let carried = [&channel, &outbound, &inbound].map(|link| link.carries(from, to));
            assert_eq!(carried, expected, "{from} to {to}");
        }
    }
}
