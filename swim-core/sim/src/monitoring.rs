//! φ-accrual monitors of simulated nodes, and what they have reported.

use core::time::Duration;

use swim_protocol::{Instant, Monitor, Phi, Received};

use super::cluster::Cluster;
use super::process::LayeredNode;
use super::scenario::SimAddress;

/// The highest whole level, and so the last index of a histogram.
const LEVEL_MAX: usize = 100;

/// A monitor, and the history of its φ. Thresholds are whole levels from 1 to 100.
#[derive(Clone, Debug)]
pub struct MonitorLog {
    monitor: Monitor,
    /// For each level, the number of acks that found φ at this level.
    peaks: [u64; LEVEL_MAX + 1],
    /// When a ping first found φ at 1, 2, ... since the last ack.
    reached_at: Vec<Instant>,
}

impl MonitorLog {
    /// How often φ had reached `threshold`, and the member then responded after all.
    pub fn mistakes(&self, threshold: usize) -> u64 {
        self.peaks[threshold..].iter().sum()
    }

    /// When a reader learned that φ has reached `threshold` in the current silence, if it has.
    pub fn reached_at(&self, threshold: usize) -> Option<Instant> {
        self.reached_at.get(threshold - 1).copied()
    }

    /// The number of acks that the monitor has accepted.
    pub fn acks(&self) -> u64 {
        self.mistakes(0)
    }
}

impl Cluster {
    /// Lets `observer` monitor `subject` until the process of `observer` ends.
    ///
    /// # Panics
    ///
    /// `interval` is out of range.
    pub fn monitor(&mut self, observer: usize, subject: usize, interval: Duration) {
        let now = self.processes[observer].clock.local(self.now);
        let monitor = Monitor::new(self.id(subject), interval, now).expect("a valid interval");
        let log = MonitorLog { monitor, peaks: [0; LEVEL_MAX + 1], reached_at: Vec::new() };
        self.processes[observer].monitors.0.push(log);
        // An empty command schedules the new deadline.
        self.command(observer, |_, _| ());
    }

    /// The monitors of `observer`, in the order in which they were added.
    pub fn monitors(&self, observer: usize) -> &[MonitorLog] {
        &self.processes[observer].monitors.0
    }
}

/// The monitors of one process. `now` is the time on its clock.
#[derive(Debug, Default)]
pub(super) struct Monitors(Vec<MonitorLog>);

impl Monitors {
    pub fn deadline(&self) -> Option<Instant> {
        self.0.iter().map(|log| log.monitor.poll_timeout()).min()
    }

    /// `at` is the time of the simulation.
    pub fn handle_timeout(&mut self, node: &mut LayeredNode, now: Instant, at: Instant) {
        for log in &mut self.0 {
            if log.monitor.handle_timeout(&mut node.node, now) {
                log.reached_at.resize(level(log.monitor.phi(now)), at);
            }
        }
    }

    pub fn handle_packet(&mut self, received: &Received<'_>, now: Instant) {
        for log in &mut self.0 {
            let peak = log.monitor.phi(now);
            if log.monitor.handle_packet(received, now) {
                log.peaks[level(peak)] += 1;
                log.reached_at.clear();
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
            log.monitor.handle_port_unreachable(&mut node.node, at, now);
        }
    }
}

fn level(phi: Phi) -> usize {
    phi.hundredths() as usize / 100
}
