//! The queue of scheduled events.

use core::cmp::Ordering;
use std::collections::BinaryHeap;

use swim_protocol::Instant;

use super::scenario::{SimAddress, address};

/// A scheduled event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheduled {
    /// A packet arrives.
    Arrival(FlightId),
    /// A process reads a packet late.
    Reading(FlightId),
    /// A freeze or blocked I/O may end.
    Wake { process: u32 },
    /// The disk of a voter has finished a save.
    Save { process: u32 },
    /// An adversary sends its next packet.
    Attack { adversary: u32 },
    /// A deadline may be due.
    Deadline { process: u32 },
}

impl Scheduled {
    /// At the same time, packets precede deadlines, as in every adapter.
    const fn class(self) -> u64 {
        match self {
            Self::Arrival(_) | Self::Reading(_) => 0,
            Self::Wake { .. } | Self::Save { .. } | Self::Attack { .. } => 1,
            Self::Deadline { .. } => 2,
        }
    }
}

/// A packet in flight.
#[derive(Debug)]
pub(super) struct Flight {
    pub from: SimAddress,
    pub to: SimAddress,
    /// Whether this is a port unreachable message on its way to the sender.
    pub port_unreachable: bool,
    pub bytes: Vec<u8>,
}

/// The index of a flight. Small, because the heap copies its entries often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FlightId(u32);

impl FlightId {
    const fn index(self) -> usize {
        self.0 as usize
    }
}

/// All scheduled events and packets in flight.
#[derive(Debug, Default)]
pub(super) struct Queue {
    entries: BinaryHeap<Entry>,
    sequence: u64,
    flights: Vec<Flight>,
    /// Flights that have ended. Their memory is reused.
    ended: Vec<FlightId>,
}

impl Queue {
    /// Schedules an event.
    pub fn push(&mut self, at: Instant, what: Scheduled) {
        self.sequence += 1;
        let rank = what.class() << 60 | self.sequence;
        self.entries.push(Entry { at, rank, what });
    }

    /// Adds a packet. Its arrival must be [scheduled](Self::push).
    pub fn add_flight(&mut self, from: SimAddress, to: SimAddress, bytes: &[u8]) -> FlightId {
        let id = self.vacant();
        let flight = &mut self.flights[id.index()];
        (flight.from, flight.to) = (from, to);
        flight.bytes.extend_from_slice(bytes);
        id
    }

    /// Copies a packet.
    pub fn copy_flight(&mut self, id: FlightId) -> FlightId {
        let copy = self.vacant();
        let mut bytes = core::mem::take(&mut self.flights[copy.index()].bytes);
        let flight = &self.flights[id.index()];
        bytes.extend_from_slice(&flight.bytes);
        self.flights[copy.index()] = Flight { bytes, ..*flight };
        copy
    }

    /// Turns a packet into a port unreachable message for its sender.
    pub fn return_to_sender(&mut self, id: FlightId) {
        let flight = &mut self.flights[id.index()];
        core::mem::swap(&mut flight.from, &mut flight.to);
        flight.port_unreachable = true;
    }

    /// The next event, unless it is after `limit`.
    pub fn pop(&mut self, limit: Instant) -> Option<(Instant, Scheduled)> {
        let next = self.entries.peek()?;
        if next.at > limit {
            return None;
        }
        self.entries.pop().map(|entry| (entry.at, entry.what))
    }

    /// A packet in flight.
    pub fn flight(&self, id: FlightId) -> &Flight {
        &self.flights[id.index()]
    }

    /// Removes a packet.
    pub fn end_flight(&mut self, id: FlightId) {
        self.ended.push(id);
    }

    /// An empty flight. Reuses the memory of one that has ended.
    fn vacant(&mut self) -> FlightId {
        let Some(id) = self.ended.pop() else {
            let (from, to) = (address(0), address(0));
            let flight = Flight { from, to, port_unreachable: false, bytes: Vec::new() };
            self.flights.push(flight);
            return FlightId(self.flights.len() as u32 - 1);
        };
        let flight = &mut self.flights[id.index()];
        flight.port_unreachable = false;
        flight.bytes.clear();
        id
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    at: Instant,
    /// Class, then order of creation.
    rank: u64,
    what: Scheduled,
}

impl Ord for Entry {
    /// The earliest entry is the greatest, because the heap returns the greatest first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.rank).cmp(&(self.at, self.rank))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_precede_deadlines_at_the_same_time() {
        let mut queue = Queue::default();
        let noon = Instant::from_secs(12);
        queue.push(noon, Scheduled::Deadline { process: 1 });
        queue.push(noon, Scheduled::Wake { process: 2 });
        for bytes in [&b"first"[..], b"second"] {
            let flight = queue.add_flight(address(0), address(1), bytes);
            queue.push(noon, Scheduled::Arrival(flight));
        }
        queue.push(Instant::from_secs(11), Scheduled::Deadline { process: 3 });
        let mut order = Vec::new();
        while let Some((_, what)) = queue.pop(noon) {
            order.push(what);
        }
        let expected = [
            Scheduled::Deadline { process: 3 },
            Scheduled::Arrival(FlightId(0)),
            Scheduled::Arrival(FlightId(1)),
            Scheduled::Wake { process: 2 },
            Scheduled::Deadline { process: 1 },
        ];
        assert_eq!(order, expected);
        assert_eq!(queue.flight(FlightId(1)).bytes, b"second");
    }

    #[test]
    fn memory_of_delivered_packets_is_reused() {
        let mut queue = Queue::default();
        for _ in 0..100 {
            let id = queue.add_flight(address(0), address(1), &[7; 100]);
            assert_eq!(
                (queue.flight(id).port_unreachable, queue.flight(id).bytes.len()),
                (false, 100)
            );
            queue.return_to_sender(id);
            queue.end_flight(id);
        }
        assert_eq!(queue.flights.len(), 1);
    }

    #[test]
    fn a_copied_packet_is_equal_and_a_returned_one_goes_to_its_sender() {
        let mut queue = Queue::default();
        let id = queue.add_flight(address(3), address(4), b"words");
        let copy = queue.copy_flight(id);
        queue.return_to_sender(id);
        let seen = |id| {
            let Flight { from, to, port_unreachable, bytes } = queue.flight(id);
            (*from, *to, *port_unreachable, bytes.as_slice())
        };
        assert_eq!(seen(copy), (address(3), address(4), false, &b"words"[..]));
        assert_eq!(seen(id), (address(4), address(3), true, &b"words"[..]));
    }
}
