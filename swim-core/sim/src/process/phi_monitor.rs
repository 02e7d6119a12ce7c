//! Runs φ-accrual monitors on simulated nodes, and records their φ values.

use swim_protocol::layer::{Context, Layer};
use swim_protocol::{AcceptedPacket, Instant, Monitor, Phi};

use super::layer::LayeredNode;
use crate::scenario::SimAddress;

/// The highest φ value that is tracked, which is also the last index of the φ histogram.
const MAX_LEVEL: usize = 100;

/// A φ-accrual monitor together with the history of its φ values. Thresholds are integers from 1
/// to 100.
#[derive(Clone, Debug)]
pub struct RecordedPhiMonitor {
    monitor: Monitor,
    /// A histogram of φ at the time each ack arrived, indexed by integer level.
    peaks: [u64; MAX_LEVEL + 1],
    /// The times at which φ was first seen at level 1, 2, ... since the last ack. φ is sampled
    /// whenever a ping is sent.
    threshold_reached_at: Vec<Instant>,
}

impl RecordedPhiMonitor {
    /// Returns the number of false positives: how often φ reached `threshold` but the member then
    /// responded.
    pub fn false_positives(&self, threshold: usize) -> u64 {
        self.peaks[threshold..].iter().sum()
    }

    /// Returns when φ was first seen to reach `threshold` since the last ack, or `None` if it has
    /// not.
    pub fn threshold_reached_at(&self, threshold: usize) -> Option<Instant> {
        self.threshold_reached_at.get(threshold - 1).copied()
    }

    /// Returns the number of acks that the monitor has accepted.
    pub fn ack_count(&self) -> u64 {
        self.false_positives(0)
    }
}

/// The monitors of one process. All `now` parameters are in the local time of that process.
#[derive(Debug, Default)]
pub(crate) struct PhiMonitors(Vec<RecordedPhiMonitor>);

impl PhiMonitors {
    pub fn add(&mut self, monitor: Monitor) {
        let peaks = [0; MAX_LEVEL + 1];
        self.0.push(RecordedPhiMonitor { monitor, peaks, threshold_reached_at: Vec::new() });
    }

    pub fn all(&self) -> &[RecordedPhiMonitor] {
        &self.0
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|log| log.monitor.next_ping_at()).min()
    }

    /// Runs the timers of all monitors. `at` is the simulation time.
    pub fn handle_timeout(&mut self, node: &mut LayeredNode, now: Instant, at: Instant) {
        for log in &mut self.0 {
            if log.monitor.next_ping_at() <= now {
                log.monitor.handle_timeout(&mut Context::new(&mut node.node, now));
                log.threshold_reached_at.resize(round_phi_down(log.monitor.phi(now)), at);
            }
        }
    }

    pub fn handle_packet(
        &mut self,
        node: &mut LayeredNode,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        for log in &mut self.0 {
            let peak = log.monitor.phi(now);
            let awaited = log.monitor.awaited_ack();
            log.monitor.handle_packet(&mut Context::new(&mut node.node, now), received);
            if log.monitor.awaited_ack() != awaited {
                log.peaks[round_phi_down(peak)] += 1;
                log.threshold_reached_at.clear();
            }
        }
    }

    pub fn handle_port_unreachable(
        &mut self,
        node: &mut LayeredNode,
        at: SimAddress,
        now: Instant,
    ) {
        for log in &mut self.0 {
            log.monitor.handle_port_unreachable(&mut Context::new(&mut node.node, now), at);
        }
    }
}

fn round_phi_down(phi: Phi) -> usize {
    phi.hundredths() as usize / 100
}
