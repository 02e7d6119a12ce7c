//! Lines of limited speed between nodes and the network, and limited receive queues.

use core::time::Duration;

use swim_protocol::Instant;

use super::network::entry;

/// Bytes of IP and UDP headers in a packet.
pub const HEADERS_LEN: usize = 28;

/// The line and the receive queue of every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line {
    /// Bits per second, in each direction.
    pub bits_per_second: u64,
    /// The time in which a node reads a packet.
    pub read_time: Duration,
    /// Maximum number of packets that wait to be read. Further ones are dropped and counted as
    /// overflowed.
    pub queue_len_max: u32,
}

impl Line {
    /// 1 Gbit/s, 5 us for each packet, and 256 packets in the queue.
    pub const fn gigabit() -> Self {
        let (bits_per_second, queue_len_max) = (1_000_000_000, 256);
        Self { bits_per_second, read_time: Duration::from_micros(5), queue_len_max }
    }

    fn time_for(&self, bytes: usize) -> Duration {
        time_on_line(bytes + HEADERS_LEN, self.bits_per_second)
    }
}

/// The time that a packet with headers takes on a line.
pub(super) fn time_on_line(packet_len: usize, bits_per_second: u64) -> Duration {
    Duration::from_nanos(packet_len as u64 * 8 * 1_000_000_000 / bits_per_second.max(1))
}

/// Until when the lines and readers of all nodes are busy. Packets take less than a microsecond, so
/// these times are finer than [`Instant`].
#[derive(Clone, Debug)]
pub(super) struct Lines {
    line: Line,
    ends: Vec<End>,
}

#[derive(Clone, Copy, Debug, Default)]
struct End {
    sends_until: Duration,
    receives_until: Duration,
    reads_until: Duration,
}

impl Lines {
    pub const fn new(line: Line) -> Self {
        Self { line, ends: Vec::new() }
    }

    /// The time until a packet has left its sender.
    pub fn send(&mut self, from: usize, bytes: usize, now: Instant) -> Duration {
        let (now, time) = (now.since(Instant::ZERO), self.line.time_for(bytes));
        let end = entry(&mut self.ends, from);
        end.sends_until = end.sends_until.max(now) + time;
        end.sends_until - now
    }

    /// The time until its receiver has read a packet. `None`: the queue is full.
    pub fn receive(&mut self, to: usize, bytes: usize, now: Instant) -> Option<Duration> {
        let Line { read_time, queue_len_max, .. } = self.line;
        let (now, time) = (now.since(Instant::ZERO), self.line.time_for(bytes));
        let end = entry(&mut self.ends, to);
        end.receives_until = end.receives_until.max(now) + time;
        let received = end.receives_until;
        if end.reads_until > received + read_time * queue_len_max {
            return None;
        }
        end.reads_until = end.reads_until.max(received) + read_time;
        Some(end.reads_until - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_follow_each_other_on_a_line() {
        let mut lines = Lines::new(Line::gigabit());
        let now = Instant::from_secs(1);
        let micros = |lines: &mut Lines, now| lines.send(0, 1_250 - HEADERS_LEN, now).as_micros();
        assert_eq!([1, 2, 3].map(|_| micros(&mut lines, now)), [10, 20, 30]);
        assert_eq!(micros(&mut lines, now.after(Duration::from_micros(25))), 15);
        assert_eq!(micros(&mut lines, Instant::from_secs(2)), 10);
    }

    #[test]
    fn a_full_queue_drops_packets_until_some_were_read() {
        let mut lines = Lines::new(Line::gigabit());
        let now = Instant::from_secs(1);
        let taken = (0..1_000).take_while(|_| lines.receive(0, 0, now).is_some()).count();
        // 224 ns for each packet on the line, 5 us to read it.
        assert_eq!(taken, 256 * 5_000 / (5_000 - 224) + 1);
        assert!(lines.receive(1, 0, now).is_some(), "each node has its own queue");
        assert!(lines.receive(0, 0, now.after(Duration::from_millis(1))).is_some());
    }
}
