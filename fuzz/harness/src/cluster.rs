//! Fuzzes a small simulated cluster with an arbitrary fault schedule.

use core::ops::Range;
use core::time::Duration;

use swim_protocol::encryption::{EncryptionMode, KeyRing};
use swim_protocol::{Config, Stats};
use swim_sim::{Cluster, ClusterAction, Failure, GUARANTEE_COUNT, Link, Scenario};

use super::key_fixtures::test_key;
use super::{Depth, FuzzInput};
use swim_sim::storage::{self, SimStorage};

/// Maximum number of actions in a schedule. The rest of the input is ignored.
const MAX_ACTIONS: usize = 48;

/// While searching, the schedule ends after the wait that exceeds this much virtual time.
const MAX_SEARCH_MILLIS: u32 = 60_000;

/// Maximum read delay. Longer delays would inflate the RTT estimates to seconds, and the estimates
/// would take minutes to recover.
const MAX_READ_DELAY_MILLIS: u16 = 400;

// The bits of the settings byte that `build_scenario` does not use.
const DISTANT_NODE: u8 = 1 << 5;
const MULTI_HOMED_NODE: u8 = 1 << 6;
const FAULTS_DURING_JOINS: u8 = 1 << 7;

/// Runs the fault schedule encoded in `bytes` on three to six nodes while the oracle checks
/// invariants. Afterward, the cluster must [behave like a new
/// one](Cluster::heal_and_check_guarantees).
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_cluster(bytes: &[u8]) {
    fuzz_cluster_with_stats(bytes);
}

/// Like [`fuzz_cluster`], but returns the counters of all processes, which show which protocol
/// rules were exercised.
pub fn fuzz_cluster_with_stats(bytes: &[u8]) -> Vec<Stats> {
    // The two runs diverge after the schedule, so a finding may show in only one of them.
    search_cluster(bytes);
    Schedule::decode(bytes, Depth::Replay).run_or_panic().all_process_stats()
}

/// Like [`fuzz_cluster`], but fast enough for a fuzzer's search. The cluster must converge, and the
/// input selects at most one further guarantee. Checking all of them takes minutes of virtual time,
/// and covers the same code whatever the input is, which hides the input's effect from the fuzzer.
pub fn search_cluster(bytes: &[u8]) {
    Schedule::decode(bytes, Depth::Search).run_or_panic();
}

/// Returns the schedule that [`search_cluster`] runs for an input.
pub fn describe_cluster_input(bytes: &[u8]) -> String {
    format!("{:?}", Schedule::decode(bytes, Depth::Search))
}

#[derive(Debug)]
struct Schedule {
    count: usize,
    settings: u8,
    seed: u64,
    actions: Vec<ClusterAction>,
    /// The guarantees to check after convergence.
    guarantees: Range<usize>,
}

impl Schedule {
    fn decode(bytes: &[u8], depth: Depth) -> Self {
        let mut bytes = FuzzInput::new(bytes);
        let (first, settings) = (usize::from(bytes.read_u8()), bytes.read_u8());
        let (count, seed) = (3 + first % 4, bytes.read_u16().into());
        let mut actions = decode_actions(&mut bytes);
        let mut guarantees = 0..GUARANTEE_COUNT;
        if depth == Depth::Search {
            let mut millis = 0;
            let within_budget = actions.iter().take_while(|&&action| {
                let starts_in_time = millis < MAX_SEARCH_MILLIS;
                millis += match action {
                    ClusterAction::Wait(millis) => millis.into(),
                    ClusterAction::OutlastTombstones => MAX_SEARCH_MILLIS / 2,
                    _ => 0,
                };
                starts_in_time
            });
            actions.truncate(within_budget.count());
            guarantees = match 63 - first / 4 {
                selected @ ..GUARANTEE_COUNT => selected..selected + 1,
                _ => 0..0,
            };
        }
        Self { count, settings, seed, actions, guarantees }
    }

    fn run_or_panic(&self) -> Cluster {
        self.run().unwrap_or_else(|failure| panic!("{failure}\n{self:?}"))
    }

    fn run(&self) -> Result<Cluster, Failure> {
        let &Self { count, settings, seed, .. } = self;
        let storage = match settings & 1 {
            0 => storage::server(16, 16),
            _ => storage::embedded(8, 8),
        };
        let scenario = build_scenario(settings, seed, storage);
        let mut cluster = Cluster::new(scenario);
        cluster.add_nodes(count);
        if settings & DISTANT_NODE != 0 {
            cluster.network.set_distant_node(1, scenario.config.probe_timeout * 9 / 10);
        }
        if settings & MULTI_HOMED_NODE != 0 {
            cluster.make_multi_homed(1);
        }
        cluster.join_all(0);
        if settings & FAULTS_DURING_JOINS == 0 {
            cluster.run_until_formed()?;
        }
        self.actions.iter().try_for_each(|action| cluster.apply_action(*action))?;
        match self.guarantees.is_empty() {
            true => cluster.heal_and_converge()?,
            false => cluster.heal_and_check(self.guarantees.clone())?,
        }
        Ok(cluster)
    }
}

fn build_scenario(settings: u8, seed: u64, storage: SimStorage) -> Scenario {
    let is_set = |bit: u8| settings >> bit & 1 == 1;
    // The suspicions of `lan_fast` are too short for RTTs above its `probe_timeout`.
    let (config, max_delay_millis) =
        if is_set(2) { (Config::lan_fast(), 50) } else { (Config::local(), 300) };
    // A short tombstone timeout lets schedules outlast it cheaply.
    let config = config.with_tombstone_timeout(Config::local().tombstone_timeout);
    let link = match is_set(1) {
        true => Link::lan().with_reordering(Duration::from_millis(max_delay_millis)),
        false => Link::lan(),
    };
    let max_drift_ppm = if is_set(3) { 500 } else { 0 };
    let keys = is_set(4).then_some(encryption_keys as fn(usize) -> _);
    let scenario = Scenario::new("fuzz target cluster", seed, storage);
    Scenario { link, config, max_drift_ppm, keys, checks_lists: true, ..scenario }
}

fn encryption_keys(_node: usize) -> (KeyRing, EncryptionMode) {
    (KeyRing::new(test_key(0)), EncryptionMode::Require)
}

fn decode_actions(bytes: &mut FuzzInput<'_>) -> Vec<ClusterAction> {
    let mut actions = Vec::new();
    while !bytes.is_empty() && actions.len() < MAX_ACTIONS {
        actions.push(decode_action(bytes));
    }
    actions
}

/// Decodes the next action. The most frequent action is to wait.
fn decode_action(bytes: &mut FuzzInput<'_>) -> ClusterAction {
    let (kind, node) = (bytes.read_u8(), bytes.read_u8());
    // The last four actions are drastic or slow, so each has only one byte value.
    let kind = if kind < 252 { kind % 40 } else { kind };
    match kind {
        0 => ClusterAction::Crash(node),
        1 => ClusterAction::Kill(node),
        2 | 3 => ClusterAction::Restart(node, bytes.read_u8()),
        4 => ClusterAction::RestartAtAnotherAddress(node, bytes.read_u8()),
        5 => ClusterAction::ChangeAddress(node),
        6 | 7 => ClusterAction::Freeze(node, bytes.read_u16() % 30_000),
        8 => ClusterAction::DelayReads(node, bytes.read_u16() % MAX_READ_DELAY_MILLIS),
        9 => ClusterAction::JumpClock(node, i32::from(bytes.read_u16().cast_signed())),
        10 => ClusterAction::Leave(node),
        11 | 12 => ClusterAction::Rejoin(node),
        13 => ClusterAction::Sleep(node, bytes.read_u8()),
        14 => ClusterAction::Wake(node),
        15 | 16 => ClusterAction::SetMetadata(node, bytes.read_u8()),
        17 => ClusterAction::Forget(node, bytes.read_u8()),
        18 | 19 => ClusterAction::Block(node, bytes.read_u8()),
        20 => ClusterAction::Partition(node.into()),
        21 | 22 => ClusterAction::Heal,
        23 => ClusterAction::SetLoss(node),
        24 => ClusterAction::RestartOnAnotherPort(node, bytes.read_u8()),
        25 => ClusterAction::SaveSnapshot(node),
        26 => ClusterAction::RestartFromSnapshot(node),
        27 => ClusterAction::ReuseAddress(node, bytes.read_u8(), bytes.read_u8()),
        28 => ClusterAction::AddDuplicateId(node, bytes.read_u8()),
        29 => ClusterAction::Join(node, bytes.read_u8()),
        252 => ClusterAction::CrashAllBut(node, bytes.read_u8()),
        253 => ClusterAction::LeaveAndExit(node),
        254 => ClusterAction::Mute(node),
        255 => ClusterAction::OutlastTombstones,
        // Wait between 10 ms and 10 s, on a quadratic scale.
        _ => ClusterAction::Wait(10 * (1 + u16::from(node) * u16::from(node) / 65)),
    }
}
