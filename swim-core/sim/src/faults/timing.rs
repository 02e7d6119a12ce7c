//! Pauses processes, makes their clocks jump, and delays their packets.

use core::ops::Range;
use core::time::Duration;

use swim_protocol::Instant;

use crate::engine::cluster::Cluster;
use crate::engine::event_queue::ScheduledEvent;

/// Maximum backward jump of a node's clock. After such a jump, the node's timers do not fire until
/// the clock has caught up.
const MAX_BACKWARD_CLOCK_JUMP: Duration = Duration::from_secs(20);

impl Cluster {
    /// Freezes a process for `duration`. Incoming packets are queued, and the process reads them on
    /// resuming, before its timers fire.
    pub fn freeze(&mut self, node: usize, duration: Duration) {
        let until = self.now.saturating_add(duration);
        if self.processes[node].node.is_none() {
            return;
        }
        self.processes[node].freeze(until);
        self.queue.push(until, ScheduledEvent::Wake { process: node as u32 });
        self.checks.oracle.allow_false_deaths();
        self.recorder.log_process(self.now, node, "freezes");
    }

    /// Freezes a process with its radio off, so packets sent to it are lost. Other nodes may
    /// declare it dead if it stays off beyond its [announced wake-up time](Self::sleeps_until).
    #[doc(hidden)]
    pub fn power_off(&mut self, node: usize, until: Instant) {
        if self.processes[node].node.is_none() {
            return;
        }
        if self.sleeps_until(node).is_none_or(|announced| announced < until) {
            self.checks.oracle.allow_false_deaths();
        }
        self.processes[node].power_off(until);
        self.queue.push(until, ScheduledEvent::Wake { process: node as u32 });
        self.recorder.log_process(self.now, node, "freezes");
    }

    /// Makes a node's clock jump by `millis` milliseconds. Backward jumps are capped at 20 s. After
    /// a forward jump, the node's timers fire late. After a backward jump, the node sees a constant
    /// time until its clock has caught up.
    #[doc(hidden)]
    pub fn jump_clock(&mut self, node: usize, millis: i32) {
        let by = Duration::from_millis(millis.unsigned_abs().into());
        let process = &mut self.processes[node];
        if millis < 0 {
            let by = by.min(MAX_BACKWARD_CLOCK_JUMP);
            process.clock.jump_backward(by, self.now);
            if self.now < process.reconnected_by {
                process.reconnected_by += by;
            }
        } else {
            process.clock.jump_forward(by);
            self.checks.absences.record_clock_jump();
        }
        self.checks.placement.record_disturbance();
        self.checks.oracle.allow_false_deaths();
        self.checks.lists.record_node_fault(node, self.now);
        self.with_layered_node(node, |node, now| node.handle_timeout(now));
    }

    /// Delays each packet that a node reads by a random time in `read_delay`, which reorders
    /// packets. The range can be at most 71 minutes wide. The setting persists across restarts.
    #[doc(hidden)]
    pub fn delay_reads(&mut self, node: usize, read_delay: Range<Duration>) {
        self.processes[node].read_delay_range = Some((read_delay.start, read_delay.end));
        self.checks.oracle.allow_false_deaths();
    }

    /// Removes the delay set by [`delay_reads`](Self::delay_reads).
    #[doc(hidden)]
    pub fn clear_read_delay(&mut self, node: usize) {
        self.processes[node].read_delay_range = None;
    }

    /// Delivers one copy of the next packet after each of these delays, in milliseconds. If the
    /// list is empty, the packet is lost.
    #[doc(hidden)]
    pub fn delay_next_packet(&mut self, delays: &'static [u16]) {
        self.packet_delays = Some(delays);
    }
}
