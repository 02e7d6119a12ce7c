//! Random bytes as a schedule of faults for a small cluster.

use core::time::Duration;

use crate::{Action, Cluster, Failure, Link, Scenario};
use swim_protocol::{Config, EncryptionMode, KEY_LEN, Key, KeyRing, Stats};

use super::Bytes;
use crate::storage::{self, SimStorage};

/// Maximum length of a schedule. The rest is ignored.
const ACTIONS_MAX: usize = 48;

/// With longer delays, round-trip estimates reach seconds, and need minutes to recover.
const READ_DELAY_MILLIS_MAX: u16 = 400;

/// Runs the schedule with three to six nodes, and the checks of the oracle. Afterwards, the cluster
/// must [behave like a new one](Cluster::check_guarantees).
///
/// # Panics
///
/// An invariant is violated.
pub fn cluster(bytes: &[u8]) {
    cluster_stats(bytes);
}

/// Like [`cluster`]. Returns the counters of all processes, which show the rules that were reached.
pub fn cluster_stats(bytes: &[u8]) -> Vec<Stats> {
    let mut bytes = Bytes::new(bytes);
    let (count, settings) = (3 + bytes.below(4), bytes.byte());
    let seed = bytes.word().into();
    let actions = actions(&mut bytes);
    let storage = match settings & 1 {
        0 => storage::server(16, 16),
        _ => storage::board(8, 8),
    };
    run(scenario(settings, seed, storage), count, &actions).unwrap_or_else(|failure| {
        panic!("{failure}\n{count} nodes, settings {settings:#04x}, seed {seed}: {actions:?}")
    })
}

fn run(scenario: Scenario, count: usize, actions: &[Action]) -> Result<Vec<Stats>, Failure> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_many(count);
    cluster.join_all(0);
    actions.iter().try_for_each(|action| cluster.apply(*action))?;
    cluster.check_guarantees()?;
    Ok(cluster.all_stats())
}

fn scenario(settings: u8, seed: u64, storage: SimStorage) -> Scenario {
    let is_set = |bit: u8| settings >> bit & 1 == 1;
    // `lan_fast` is for short round trips. With long ones, a member that has moved is dead before
    // its new address is validated.
    let (config, delay_millis_max) =
        if is_set(2) { (Config::lan_fast(), 50) } else { (Config::local(), 300) };
    let link = match is_set(1) {
        true => Link::lan().reordering(Duration::from_millis(delay_millis_max)),
        false => Link::lan(),
    };
    let drift_ppm_max = if is_set(3) { 500 } else { 0 };
    let keys = is_set(4).then_some(encrypted as fn(usize) -> _);
    let scenario = Scenario::new("fuzz target cluster", seed, storage);
    Scenario { link, config, drift_ppm_max, keys, ..scenario }
}

fn encrypted(_node: usize) -> (KeyRing, EncryptionMode) {
    (KeyRing::new(Key::new([1; KEY_LEN])), EncryptionMode::Require)
}

fn actions(bytes: &mut Bytes<'_>) -> Vec<Action> {
    let mut actions = Vec::new();
    while !bytes.is_empty() && actions.len() < ACTIONS_MAX {
        actions.push(action(bytes));
    }
    actions
}

/// The next action. Waiting is the most frequent one.
fn action(bytes: &mut Bytes<'_>) -> Action {
    let (kind, node) = (bytes.byte(), bytes.byte());
    match kind % 40 {
        0 => Action::Crash(node),
        1 => Action::Kill(node),
        2 | 3 => Action::Restart(node, bytes.byte()),
        4 => Action::RestartAtAnotherAddress(node, bytes.byte()),
        5 => Action::ChangeAddress(node),
        6 | 7 => Action::Freeze(node, bytes.word() % 30_000),
        8 => Action::DelayReads(node, bytes.word() % READ_DELAY_MILLIS_MAX),
        9 => Action::JumpClock(node, i32::from(bytes.word().cast_signed())),
        10 => Action::Leave(node),
        11 | 12 => Action::Rejoin(node),
        13 => Action::Sleep(node, bytes.byte()),
        14 => Action::Wake(node),
        15 | 16 => Action::SetMetadata(node, bytes.byte()),
        17 => Action::Forget(node, bytes.byte()),
        18 | 19 => Action::Block(node, bytes.byte()),
        20 => Action::Partition(node.into()),
        21 | 22 => Action::Heal,
        23 => Action::Lose(node),
        24 => Action::RestartOnAnotherPort(node, bytes.byte()),
        25 => Action::Save(node),
        26 => Action::Restore(node),
        27 => Action::ReuseAddress(node, bytes.byte(), bytes.byte()),
        28 => Action::Duplicate(node, bytes.byte()),
        29 => Action::Join(node, bytes.byte()),
        // From 10 ms to 10 s, in steps that grow.
        30.. => Action::Wait(10 * (1 + u16::from(node) * u16::from(node) / 65)),
    }
}
