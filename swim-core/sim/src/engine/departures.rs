//! Leaves, sleeps and stops of simulated processes, from the request to what follows the result.

use core::time::Duration;

use swim_protocol::error::{LeaveError, SleepError};
use swim_protocol::{Instant, Lifecycle};

use super::cluster::{Cluster, view};
use crate::process::backlog::BACKLOG_PACKET_TIME;
use crate::process::layer::LayeredNode;
use crate::process::{AfterDeparture, Departure};
use crate::violation::Violation;

/// The time that `Node::sleep_until` allows for a link to come up.
const RECONNECT_TIME: Duration = Duration::from_secs(15);

impl Cluster {
    /// Makes a node send the pending data of its layer, and then leave the cluster. Its process
    /// keeps running until it is crashed.
    pub fn leave(&mut self, node: usize) {
        self.depart(node, AfterDeparture::KeepRunning, None, |node, now| {
            node.leave(now);
            Ok(())
        });
    }

    /// Makes a node announce a planned [sleep](swim_protocol::Node::sleep), and returns whether it
    /// accepted the command. After [`Event::Asleep`](swim_protocol::Event::Asleep), the node only
    /// responds to incoming packets until it is [powered off](Self::power_off).
    pub fn sleep(&mut self, node: usize, duration: Duration) -> bool {
        let then = AfterDeparture::KeepRunning;
        self.depart(node, then, Some(duration), |node, now| node.sleep(duration, now))
    }

    /// Stops a node for a restart that takes at most `duration`, as `Swim::stop_for` does. The node
    /// announces a sleep, and its process saves a snapshot and exits when that has ended. Returns
    /// whether the node accepted the command.
    pub fn stop_for(&mut self, node: usize, duration: Duration) -> bool {
        self.stop_with_host(node, duration, false)
    }

    pub(crate) fn stop_with_host(&mut self, node: usize, time: Duration, is_host_up: bool) -> bool {
        let then = AfterDeparture::Exit { is_host_up };
        self.depart(node, then, Some(time), |node, now| node.sleep(time, now))
    }

    /// Makes a device sleep with its radio off. Its timer and then its link are late by `percent`
    /// of what `Node::sleep_until` allows for.
    pub(crate) fn power_down(&mut self, node: usize, duration: Duration, percent: u8) {
        // The announcement can start late, and its allowance depends on the time that is left.
        let left = duration.saturating_sub(2 * self.scenario.config.leave_timeout);
        let until = self.now + duration + left / 10 * percent.into() / 100;
        let link_up_at = until + RECONNECT_TIME * percent.into() / 100;
        let then = AfterDeparture::PowerOff { until, link_up_at };
        let tolerated = Some(duration + left / 10 + RECONNECT_TIME);
        self.depart(node, then, tolerated, |node, now| node.sleep_until(now + duration, now));
    }

    /// Requests a departure. For a sleep, `absence` is how long the node may stay away.
    fn depart(
        &mut self,
        node: usize,
        then: AfterDeparture,
        absence: Option<Duration>,
        request: impl FnOnce(&mut LayeredNode, Instant) -> Result<(), SleepError>,
    ) -> bool {
        self.checks.lists.record_node_fault(node, self.now);
        let process = &mut self.processes[node];
        let now = process.clock.to_local_time(self.now);
        let is_responsive = process.is_responsive();
        let Some(layered) = process.node.as_mut().filter(|_| is_responsive) else { return false };
        let is_repeated = matches!(layered.lifecycle(), Lifecycle::Leaving | Lifecycle::Left);
        let was_asleep = layered.local().asleep;
        let is_accepted = request(layered, now).is_ok();
        if is_accepted && !is_repeated {
            process.departure = Some(Departure { id: layered.latest_departure(), then });
        }
        if let Some(absence) = absence.filter(|_| is_accepted) {
            self.checks.absences.record_request(&view!(self), node, absence, was_asleep);
        }
        self.with_layered_node(node, |_, _| {});
        is_accepted
    }

    /// Checks the result of a node's departure if there is one, and does what follows it.
    pub(super) fn finish_departure(&mut self, index: usize) -> Result<(), Violation> {
        let process = &mut self.processes[index];
        let Some((node, Departure { id, then })) = process.node.as_ref().zip(process.departure)
        else {
            return Ok(());
        };
        let Some(result) = node.departure_result(id) else { return Ok(()) };
        process.departure = None;
        self.checks.check_departure(&view!(self), index, result)?;
        if result == Err(LeaveError::Canceled) {
            return Ok(());
        }
        match then {
            AfterDeparture::KeepRunning => {}
            AfterDeparture::Exit { is_host_up } => self.after_input(index, move |cluster| {
                cluster.save_snapshot(index);
                let due = cluster.node(index).map(|node| cluster.checks.absences.due(node));
                cluster.processes[index].absent_until = due.unwrap_or_default();
                cluster.stop_process(index, is_host_up);
            }),
            AfterDeparture::PowerOff { until, link_up_at } => {
                // A clock that has jumped backward ends the sleep later.
                let end = self.view().sleeps_until(index).map_or(until, |end| end.max(until));
                let process = &mut self.processes[index];
                process.link_up_at = link_up_at;
                process.reconnected_by = end + RECONNECT_TIME + self.scenario.config.sleep_margin;
                self.after_input(index, move |it| it.power_off(index, until.max(it.now)));
            }
        }
        Ok(())
    }

    /// Runs `action` once the current input is handled, unless the process has restarted by then.
    fn after_input(&mut self, node: usize, action: impl FnOnce(&mut Self) + 'static) {
        let boots = self.processes[node].boots;
        let callback = move |cluster: &mut Self| {
            if cluster.processes[node].boots == boots && cluster.node(node).is_some() {
                action(cluster);
            }
        };
        self.queue.push_callback(self.now, node, Box::new(callback));
    }

    /// Gives a node `count` packets of a layer, which its link takes one by one. An application
    /// that has asked to depart queues nothing more.
    pub(crate) fn queue_packets(&mut self, node: usize, count: u16) {
        let process = &mut self.processes[node];
        let may_queue = process.is_running_member() && process.departure.is_none();
        let Some(layered) = process.node.as_mut().filter(|_| may_queue) else { return };
        let backlog = layered.layers.1.get_or_insert_default();
        if core::mem::replace(&mut backlog.len, count) == 0 {
            self.send_from_backlog(node);
        }
    }

    fn send_from_backlog(&mut self, node: usize) {
        let is_member = self.is_running_member(node);
        let Some(backlog) = self.processes[node].backlog_mut() else { return };
        backlog.is_link_busy = false;
        if backlog.len > 0 && is_member {
            let next = Box::new(move |cluster: &mut Self| cluster.send_from_backlog(node));
            self.queue.push_callback(self.now + BACKLOG_PACKET_TIME, node, next);
        } else if self.processes[node].departure.is_none()
            && let Some(layered) = &mut self.processes[node].node
        {
            layered.layers.1 = None;
        }
        if !self.processes[node].is_late() {
            self.with_layered_node(node, |_, _| {});
        }
    }
}
