//! Generates random fault histories.

use swim_protocol::internals::Rng;

use super::super::fault_action::ClusterAction;
use super::FaultHistory;

/// XORed into the seed so that a history and its cluster use different random streams.
const RNG_STREAM: u64 = 0x4157_0129;
/// Maximum number of nodes, limited because [`ClusterAction`] stores node indices in one byte.
const MAX_NODES: usize = 250;
/// Maximum number of faults in a history. The limit is four times higher for one in eight generated
/// fault schedules.
const MAX_FAULTS: usize = 8;

/// A function that appends the actions for one kind of fault.
type FaultFn = fn(&mut HistoryGenerator);

/// The kinds of faults, each with its relative weight.
const WEIGHTED_FAULTS: [(usize, FaultFn); 21] = [
    (4, HistoryGenerator::join_new_node),
    (4, HistoryGenerator::crash_or_kill),
    (4, HistoryGenerator::restart),
    (4, HistoryGenerator::restart_at_new_address),
    (3, HistoryGenerator::restart_from_snapshot),
    (2, HistoryGenerator::save_snapshot),
    (2, HistoryGenerator::take_over_address),
    (3, HistoryGenerator::add_duplicate_id),
    (2, HistoryGenerator::change_address),
    (4, HistoryGenerator::freeze_random_node),
    (3, HistoryGenerator::sleep),
    (4, HistoryGenerator::leave),
    (2, HistoryGenerator::rejoin),
    (5, HistoryGenerator::partition),
    (2, HistoryGenerator::block_link),
    (3, HistoryGenerator::heal),
    (2, HistoryGenerator::set_packet_loss),
    (2, HistoryGenerator::delay_reads),
    (1, HistoryGenerator::set_metadata),
    (1, HistoryGenerator::forget_member),
    (3, HistoryGenerator::add_repeated_fault),
];

impl FaultHistory {
    /// Generates the history for `seed`. The cluster starts with up to `max_nodes` nodes, or up to
    /// three times as many in one history out of 64.
    pub fn generate(seed: u64, max_nodes: usize) -> Self {
        let rng = Rng::new(seed ^ RNG_STREAM);
        let mut generator =
            HistoryGenerator { rng, islands: vec![vec![0]], len: 1, actions: Vec::new() };
        generator.bootstrap_clusters(max_nodes);
        generator.warm_up();
        let fault_multiplier = if generator.one_in(8) { 4 } else { 1 };
        for _ in 0..generator.rng.below(MAX_FAULTS * fault_multiplier) {
            generator.add_random_fault();
            generator.wait_random_time();
        }
        match generator.islands.len() {
            1 => generator.add_random_fault(),
            _ => generator.merge_clusters(),
        }
        Self { seed, actions: generator.actions }
    }
}

/// Builds a random history, one fault at a time.
struct HistoryGenerator {
    rng: Rng,
    /// The nodes of each separate cluster that exists before the first fault.
    islands: Vec<Vec<u8>>,
    len: usize,
    actions: Vec<ClusterAction>,
}

impl HistoryGenerator {
    /// Appends the actions that bootstrap one cluster or several separate clusters.
    fn bootstrap_clusters(&mut self, max_nodes: usize) {
        let size = self.random_cluster_size(max_nodes);
        let islands = if self.one_in(3) { 2 + self.rng.below(3) } else { 1 };
        let islands = islands.min(size / 2).max(1);
        for number in 1..size {
            let node = self.add_node();
            if number < islands {
                self.islands.push(vec![node]);
                continue;
            }
            let island = self.rng.below(islands);
            for _ in 0..=usize::from(self.one_in(4)) {
                let seed = self.islands[island][self.rng.below(self.islands[island].len())];
                self.actions.push(ClusterAction::Join(node, seed));
            }
            self.islands[island].push(node);
            if self.one_in(3) {
                self.wait_up_to(1_000);
            }
        }
    }

    /// Picks the initial number of nodes. Small clusters are favored because they are fast to
    /// simulate.
    fn random_cluster_size(&mut self, max_nodes: usize) -> usize {
        let max = match self.rng.below(64) {
            0 => max_nodes * 3,
            1..8 => max_nodes,
            8..24 => max_nodes / 2,
            _ => max_nodes / 5,
        };
        (2 + self.rng.below(max.saturating_sub(1))).min(MAX_NODES)
    }

    fn add_random_fault(&mut self) {
        let total = WEIGHTED_FAULTS.iter().map(|(weight, _)| weight).sum();
        let mut drawn = self.rng.below(total);
        for (weight, fault) in WEIGHTED_FAULTS {
            if drawn < weight {
                return fault(self);
            }
            drawn -= weight;
        }
    }

    /// Appends the same kind of fault several times in a row, with no wait added between the
    /// repetitions.
    fn add_repeated_fault(&mut self) {
        let faults = [
            Self::join_new_node,
            Self::crash_or_kill,
            Self::restart,
            Self::restart_at_new_address,
            Self::restart_from_snapshot,
        ];
        let others = [
            Self::change_address,
            Self::freeze_random_node,
            Self::sleep,
            Self::rejoin,
            Self::set_packet_loss,
        ];
        let all = [faults, others].concat();
        let fault = all[self.rng.below(all.len())];
        for _ in 0..2 + self.rng.below(self.len) {
            fault(self);
        }
    }

    fn join_new_node(&mut self) {
        let node = self.add_node();
        self.join_random_seeds(node);
    }

    fn crash_or_kill(&mut self) {
        let node = self.random_node();
        let action =
            if self.one_in(2) { ClusterAction::Crash(node) } else { ClusterAction::Kill(node) };
        self.actions.push(action);
    }

    fn restart(&mut self) {
        let node = self.random_node();
        let seed = self.random_other_node(node);
        self.actions.push(ClusterAction::Restart(node, seed));
        self.join_random_seeds(node);
    }

    fn restart_at_new_address(&mut self) {
        let node = self.random_node();
        let seed = self.random_other_node(node);
        let replace = match self.one_in(3) {
            true => ClusterAction::RestartOnAnotherPort,
            false => ClusterAction::RestartAtAnotherAddress,
        };
        self.actions.push(replace(node, seed));
        self.join_random_seeds(node);
    }

    fn take_over_address(&mut self) {
        let (restarted, former) = (self.random_node(), self.random_node());
        let seed = self.random_other_node(restarted);
        self.actions.push(ClusterAction::ReuseAddress(restarted, former, seed));
        self.join_random_seeds(restarted);
    }

    /// Starts a second node with the same ID as an existing node, which may first be isolated or
    /// frozen.
    fn add_duplicate_id(&mut self) {
        if self.len >= MAX_NODES {
            return;
        }
        let node = self.random_node();
        match self.rng.below(3) {
            0 => self.actions.push(ClusterAction::Partition(1 << (node % 64))),
            1 => self.freeze_node(node),
            _ => {}
        }
        self.wait_random_time();
        let seed = self.random_other_node(node);
        self.actions.push(ClusterAction::AddDuplicateId(node, seed));
        self.len += 1;
        self.join_random_seeds((self.len - 1) as u8);
    }

    fn save_snapshot(&mut self) {
        let node = self.random_node();
        self.actions.push(ClusterAction::SaveSnapshot(node));
    }

    fn restart_from_snapshot(&mut self) {
        let node = self.random_node();
        self.actions.push(ClusterAction::SaveSnapshot(node));
        if self.one_in(2) {
            self.wait_random_time();
        }
        self.actions.push(ClusterAction::RestartFromSnapshot(node));
    }

    fn change_address(&mut self) {
        let node = self.random_node();
        self.actions.push(ClusterAction::ChangeAddress(node));
    }

    fn freeze_random_node(&mut self) {
        let node = self.random_node();
        self.freeze_node(node);
    }

    fn freeze_node(&mut self, node: u8) {
        let max = if self.one_in(3) { 60_000 } else { 10_000 };
        let millis = self.rng.below(max) as u16;
        self.actions.push(ClusterAction::Freeze(node, millis));
    }

    fn delay_reads(&mut self) {
        let (node, millis) = (self.random_node(), self.rng.below(400) as u16);
        self.actions.push(ClusterAction::DelayReads(node, millis));
    }

    fn sleep(&mut self) {
        let (node, seconds) = (self.random_node(), self.rng.below(30) as u8);
        self.actions.push(ClusterAction::Sleep(node, seconds));
        if self.one_in(3) {
            self.wait_random_time();
            self.actions.push(ClusterAction::Wake(node));
        }
    }

    fn leave(&mut self) {
        let node = self.random_node();
        self.actions.push(ClusterAction::Leave(node));
        self.wait_random_time();
        match self.rng.below(4) {
            0 => self.actions.push(ClusterAction::Rejoin(node)),
            1 => {
                let seed = self.random_other_node(node);
                self.actions.push(ClusterAction::Restart(node, seed));
                self.join_random_seeds(node);
            }
            2 => self.actions.push(ClusterAction::Crash(node)),
            _ => {}
        }
    }

    fn rejoin(&mut self) {
        let node = self.random_node();
        self.actions.push(ClusterAction::Rejoin(node));
    }

    /// Partitions off a single node, about a quarter of the nodes, or about half of the nodes.
    fn partition(&mut self) {
        let members = match self.rng.below(3) {
            0 => 1 << (self.random_node() % 64),
            1 => self.rng.next_u64(),
            _ => self.rng.next_u64() & self.rng.next_u64(),
        };
        self.actions.push(ClusterAction::Partition(members));
    }

    fn block_link(&mut self) {
        let (from, to) = (self.random_node(), self.random_node());
        self.actions.push(ClusterAction::Block(from, to));
    }

    fn heal(&mut self) {
        self.actions.push(ClusterAction::Heal);
    }

    fn set_packet_loss(&mut self) {
        let permille = self.rng.below(256) as u8;
        self.actions.push(ClusterAction::SetLoss(permille));
    }

    fn set_metadata(&mut self) {
        let (node, byte) = (self.random_node(), self.rng.below(256) as u8);
        self.actions.push(ClusterAction::SetMetadata(node, byte));
    }

    fn forget_member(&mut self) {
        let (node, other) = (self.random_node(), self.random_node());
        self.actions.push(ClusterAction::Forget(node, other));
    }

    /// Adds a node that joins through one member of each separate cluster, which merges the
    /// clusters.
    fn merge_clusters(&mut self) {
        let node = self.add_node();
        for island in 0..self.islands.len() {
            let seed = self.islands[island][self.rng.below(self.islands[island].len())];
            self.actions.push(ClusterAction::Join(node, seed));
        }
    }

    fn add_node(&mut self) -> u8 {
        if self.len >= MAX_NODES {
            return self.random_node();
        }
        self.actions.push(ClusterAction::AddNode);
        self.len += 1;
        (self.len - 1) as u8
    }

    /// Makes `node` join through one to three random seeds.
    fn join_random_seeds(&mut self, node: u8) {
        for _ in 0..=self.rng.below(3) {
            let seed = self.random_other_node(node);
            self.actions.push(ClusterAction::Join(node, seed));
        }
    }

    fn random_node(&mut self) -> u8 {
        self.rng.below(self.len) as u8
    }

    fn random_other_node(&mut self, node: u8) -> u8 {
        ((usize::from(node) + 1 + self.rng.below(self.len - 1)) % self.len) as u8
    }

    /// Appends a random wait, ranging from none at all to long enough for the cluster to converge.
    fn wait_random_time(&mut self) {
        match self.rng.below(4) {
            0 => {}
            1 => self.wait_up_to(1_000),
            2 => self.wait_up_to(8_000),
            _ => self.wait_up_to(25_000),
        }
    }

    /// Runs the clusters for a while before the first fault. Members compare their tables less
    /// often after the first few seconds, and faults should be tested in that state too.
    fn warm_up(&mut self) {
        let max = [1_000, 5_000, 20_000, 60_000][self.rng.below(4)];
        self.wait_up_to(max);
    }

    fn wait_up_to(&mut self, millis: usize) {
        let millis = 1 + self.rng.below(millis) as u16;
        self.actions.push(ClusterAction::Wait(millis));
    }

    /// Returns `true` with a probability of 1 in `count`.
    fn one_in(&mut self, count: usize) -> bool {
        self.rng.below(count) == 0
    }
}
