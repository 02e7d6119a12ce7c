//! Ends all faults.

use core::time::Duration;

use swim_protocol::unstable::NodeExt;

use crate::engine::cluster::Cluster;
use crate::engine::failure::Failure;

/// Maximum time for all frozen or sleeping nodes to resume, and for clocks that jumped backward to
/// catch up.
const MAX_RESUME_TIME: Duration = Duration::from_secs(3_600);

impl Cluster {
    /// Ends all faults, and runs until no node is frozen, asleep or about to leave.
    pub(crate) fn clear_all_faults(&mut self) -> Result<(), Failure> {
        self.narrate("all faults end".to_owned());
        self.network.heal_partitions();
        self.network.stop_rejecting();
        self.network.link = self.healthy_link;
        self.packet_delays = None;
        for process in &mut self.processes {
            process.read_delay_range = None;
            process.metadata_interval = None;
            process.drops_nacks = false;
        }
        self.end_late_loops();
        // Packets that a fault has delayed are still on their way.
        self.run_for(self.limits.interval)?;
        self.expect_within(MAX_RESUME_TIME, "all processes run again", |cluster| {
            let mut processes = cluster.processes.iter();
            let mut nodes = processes.clone().filter_map(|process| process.node.as_ref());
            cluster.are_all_nodes_awake()
                && !nodes.any(|node| node.is_leave_pending())
                && !processes.any(|process| process.clock.is_catching_up(cluster.now))
        })
    }

    /// Lets every late event loop catch up, and run on time from then on.
    fn end_late_loops(&mut self) {
        for node in 0..self.len() {
            if self.processes[node].late_loop.take().is_some() {
                self.schedule_wake_up(node, self.now);
            }
        }
    }

    /// Returns whether no process is frozen and no member table lists a member as asleep.
    fn are_all_nodes_awake(&self) -> bool {
        self.processes.iter().all(|process| {
            // Only a member hears of a return, so the list of any other node keeps its absences.
            let node = process.node.iter().filter(|_| process.is_running_member());
            let mut members = node.flat_map(|node| node.members());
            !process.is_frozen() && !members.any(|member| member.asleep)
        })
    }
}
