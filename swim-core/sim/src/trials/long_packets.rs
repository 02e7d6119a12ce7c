//! Checks that a layer's packets find the channel that works, although short ones pass on both.

use crate::engine::cluster::Cluster;
use crate::engine::failure::Failure;
use crate::name::Name;
use crate::network::second_channel::MAX_SHORT_LEN;
use crate::process::backlog::BACKLOG_PACKET_TIME;
use crate::rule;

/// The probe intervals within which the packets start to arrive.
const MAX_INTERVALS: u32 = 10;
/// How many packets are then sent, and how many must arrive in that time, as latencies vary.
const SENT_PACKETS: u32 = 80;
const MIN_ARRIVALS: usize = 72;

impl Cluster {
    /// Call this once the cluster has converged. It has no effect unless a firewall filters the
    /// packets between two members that have a fallback.
    pub(crate) fn check_long_packets(&mut self) -> Result<(), Failure> {
        let Some((from, to)) = self.filtered_pair() else { return Ok(()) };
        self.narrate(format!("a layer of {} sends long packets to {}", Name(from), Name(to)));
        let (receiver, wait) = (self.id(to), MAX_INTERVALS * self.limits.interval);
        self.queue_packets(from, u16::MAX);
        if let Some(backlog) = self.processes[from].backlog_mut() {
            backlog.long_packets_to = Some(receiver);
        }
        self.run_for(wait)?;
        let before = self.processes[to].long_packets_in;
        self.run_for(SENT_PACKETS * BACKLOG_PACKET_TIME)?;
        let have_arrived = self.processes[to].long_packets_in - before >= MIN_ARRIVALS;
        if let Some(backlog) = self.processes[from].backlog_mut() {
            backlog.len = 0;
        }
        self.expect_rule(rule::FALLBACK, "the long packets of a layer arrive", have_arrived)
    }

    fn filtered_pair(&self) -> Option<(usize, usize)> {
        let sends_long =
            |&node: &usize| usize::from(self.scenario.max_datagram_len(node)) > 2 * MAX_SHORT_LEN;
        // A process that shares its ID can lose it at any time, and then sends nothing.
        let owns_id = |&node: &usize| {
            (0..self.len())
                .all(|it| it == node || self.id(it) != self.id(node) || self.node(it).is_none())
        };
        let members = || self.live_nodes().filter(sends_long).filter(owns_id);
        let mut pairs = members().flat_map(|from| members().map(move |to| (from, to)));
        pairs.find(|&(from, to)| {
            from != to && self.network.second_channel.filter(from, to).is_some()
        })
    }
}
