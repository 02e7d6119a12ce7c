//! Adds φ-accrual monitors to the nodes of a cluster.

use core::time::Duration;

use swim_protocol::Monitor;

use super::cluster::Cluster;
use crate::process::phi_monitor::RecordedPhiMonitor;

#[doc(hidden)]
impl Cluster {
    /// Makes `observer` monitor `subject` until the observer's process stops.
    ///
    /// # Panics
    ///
    /// Panics if `interval` is out of range.
    pub fn add_phi_monitor(&mut self, observer: usize, subject: usize, interval: Duration) {
        let now = self.processes[observer].clock.to_local_time(self.now);
        let monitor =
            Monitor::new(self.id(subject), interval, now).expect("the interval must be in range");
        self.processes[observer].monitors.add(monitor);
        // Run a no-op command so that the new deadline gets scheduled.
        self.with_node(observer, |_, _| ());
    }

    /// Returns the monitors of `observer`, in the order in which they were added.
    pub fn phi_monitors(&self, observer: usize) -> &[RecordedPhiMonitor] {
        self.processes[observer].monitors.all()
    }
}
