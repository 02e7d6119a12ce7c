//! The end of a schedule: all faults stop, and the member tables must converge without help.

use core::time::Duration;

use swim_protocol::SnapshotRecord;

use super::cluster::Cluster;
use super::link::Link;
use super::report::Failure;

/// Maximum time from the last fault until all member tables are equal.
pub const CONVERGENCE_TIME_MAX: Duration = Duration::from_secs(120);
/// Maximum time until freezes and sleeps have ended, and clocks that jumped back have caught up.
const RESUME_TIME_MAX: Duration = Duration::from_secs(3_600);
/// Packets that a fault has delayed arrive within this time.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// How often conditions on the whole cluster are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Ends all faults, and runs until all member tables are equal. From the end of the faults on,
    /// a new false death is a violation again.
    ///
    /// The nodes must find each other by themselves. Only a group that has no current address of
    /// the others, nor they of it, gets a seed, as it would from an operator.
    ///
    /// # Errors
    ///
    /// The tables differ after [`CONVERGENCE_TIME_MAX`], or an invariant was violated: a bug in the
    /// core.
    pub fn run_until_converged(&mut self) -> Result<(), Failure> {
        self.end_faults()?;
        if self.scenario.false_deaths_forbidden {
            self.oracle.forbid_new_false_deaths();
        }
        let start = self.now;
        // The last member cannot tell the failure of all others from that of its own network.
        while self.live_nodes().count() > 1 && !self.views_agree() {
            self.seed_unreachable_groups();
            let is_in_time = self.now.since(start) < CONVERGENCE_TIME_MAX;
            self.expect("convergence: all member tables are equal in time", is_in_time)?;
            self.run_for(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Runs until `condition` holds, which `expectation` describes.
    ///
    /// # Errors
    ///
    /// The limit has passed, or an invariant was violated.
    pub fn expect_within(
        &mut self,
        limit: Duration,
        expectation: &'static str,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<(), Failure> {
        let start = self.now;
        while !condition(self) {
            self.expect(expectation, self.now.since(start) < limit)?;
            self.run_for(POLL_INTERVAL)?;
        }
        Ok(())
    }

    fn end_faults(&mut self) -> Result<(), Failure> {
        self.network.heal();
        self.network.link = Link::lan();
        self.packet_delays = None;
        for node in 0..self.len() {
            self.end_read_delay(node);
        }
        self.run_for(DELAY_MAX)?;
        self.expect_within(RESUME_TIME_MAX, "all processes run again", |cluster| {
            let mut processes = cluster.processes.iter();
            cluster.is_awake() && !processes.any(|process| process.clock.is_behind(cluster.now))
        })
    }

    /// If some members have no path of known addresses to the first member, joins one of them
    /// through it.
    fn seed_unreachable_groups(&mut self) {
        let mut unreached: Vec<usize> = self.live_nodes().collect();
        let first = unreached.remove(0);
        let mut reached = vec![first];
        while let Some(node) = reached.pop() {
            reached.extend(unreached.extract_if(.., |&mut other| {
                self.knows_address(node, other) || self.knows_address(other, node)
            }));
        }
        if let Some(&node) = unreached.first() {
            self.join(node, first);
        }
    }

    /// Whether a node has the address of another one as a member, a lost or saved peer, or a seed
    /// that has not admitted it yet. An address that never replied may be spoofed, so a node does
    /// not keep it after the death of its member.
    fn knows_address(&self, node: usize, other: usize) -> bool {
        let (id, address) = (self.id(other), self.address(other));
        let process = &self.processes[node];
        let mut snapshot = process.node.iter().flat_map(|node| node.snapshot());
        process.seeds.contains(&address)
            || process.saved_peers.iter().any(|saved| saved == (id, address))
            || snapshot.any(|record| record == SnapshotRecord::Member { id, address })
    }
}
