//! Records the reads and writes of concurrent clients while nodes fail, and checks that this
//! history is linearizable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;
use tokio::time::sleep;

use super::SECOND;
use super::process_cluster::{KvClient, ProcessCluster};

const CLIENTS: usize = 6;
/// The number of keys that are in use at the same time.
const KEYS: u64 = 5;
/// The number of operations after which the clients move on to new keys, because the checker is
/// slow on longer histories.
const OPERATIONS_PER_KEY_SET: u64 = 1_000;

/// Runs clients while repeatedly killing the leader, pausing it for 6 s, and restarting all nodes.
/// Then checks that the history of all clients is linearizable.
///
/// # Panics
///
/// Panics if the history is not linearizable, or if the checker misses a deliberately injected
/// stale read.
pub async fn check_linearizable_under_faults(cluster: &mut ProcessCluster, time: Duration) {
    cluster.wait_for_leader().await;
    let clients = Arc::new(SharedClientState::default());
    let addresses: Vec<_> = (0..cluster.len()).map(|node| cluster.address(node)).collect();
    let client = |number| tokio::spawn(Arc::clone(&clients).run_client(number, addresses.clone()));
    let running: Vec<_> = (0..CLIENTS).map(client).collect();
    let start = Instant::now();
    for round in (0..3).cycle() {
        if start.elapsed() > time {
            break;
        }
        let leader = cluster.wait_for_leader().await;
        sleep(2 * SECOND).await;
        inject_fault(cluster, leader, round).await;
    }
    cluster.wait_for_leader().await;
    sleep(2 * SECOND).await;
    clients.should_stop.store(true, Ordering::Relaxed);
    for client in running {
        client.await.expect("a client has panicked");
    }
    let operations = std::mem::take(&mut *clients.operations.lock().unwrap());
    let unacked = operations.iter().filter(|it| it.end.is_none()).count();
    let mut keys = group_by_key(operations.clone());
    let wrong: Vec<_> = keys.iter().filter(|(_, it)| !is_linearizable(it)).collect();
    println!("{} operations, {unacked} unacknowledged writes", operations.len());
    assert!(wrong.is_empty(), "these keys are not linearizable: {wrong:#?}");
    let planted = keys.values_mut().find_map(|it| make_one_read_stale(it).then_some(it));
    assert!(!is_linearizable(planted.expect("there are enough operations")), "missed a stale read");
    println!("{} keys are linearizable, and an injected stale read was detected", keys.len());
}

async fn inject_fault(cluster: &mut ProcessCluster, leader: usize, round: usize) {
    match round {
        0 => {
            cluster.kill_node(leader);
            sleep(2 * SECOND).await;
            cluster.start_node(leader);
        }
        1 => {
            cluster.send_signal(leader, "-STOP");
            sleep(6 * SECOND).await;
            cluster.send_signal(leader, "-CONT");
        }
        _ => {
            (0..cluster.len()).for_each(|node| cluster.kill_node(node));
            (0..cluster.len()).for_each(|node| cluster.start_node(node));
        }
    }
}

/// The state that all clients share, including the history of their operations.
#[derive(Default)]
struct SharedClientState {
    operations: Mutex<Vec<RecordedOperation>>,
    should_stop: AtomicBool,
    /// A counter that makes every written value unique.
    next_value: AtomicU64,
}

#[derive(Clone, Debug)]
struct RecordedOperation {
    key: u64,
    kind: OperationKind,
    start: Instant,
    /// When the response arrived, or `None` for a write that got no response but may have been
    /// applied.
    end: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum OperationKind {
    /// A read and the value that it returned, which is 0 before the first write.
    Read(u64),
    Write(u64),
}

impl SharedClientState {
    /// Runs one client, which sends requests to one node until a request fails, and then moves to
    /// the next node.
    async fn run_client(self: Arc<Self>, number: usize, nodes: Vec<String>) {
        let mut node = number % nodes.len();
        let mut rng = fastrand::Rng::with_seed(number as u64);
        let mut client = KvClient::new(nodes[node].clone());
        while !self.should_stop.load(Ordering::Relaxed) {
            let value = self.next_value.fetch_add(1, Ordering::Relaxed) + 1;
            let key = value / OPERATIONS_PER_KEY_SET * KEYS + rng.u64(..KEYS);
            let is_read = rng.bool();
            let line = if is_read { format!("get {key}") } else { format!("set {key} {value}") };
            let start = Instant::now();
            let response = client.request(&line, SECOND).await;
            let end = response.is_ok().then(Instant::now);
            let kind = match &response {
                Ok(text) if is_read => Some(OperationKind::Read(text.parse().unwrap_or(0))),
                Err(_) if is_read => None,
                _ => Some(OperationKind::Write(value)),
            };
            let operation = kind.map(|kind| RecordedOperation { key, kind, start, end });
            self.operations.lock().unwrap().extend(operation);
            if end.is_none() {
                node = (node + 1) % nodes.len();
                client = KvClient::new(nodes[node].clone());
                sleep(SECOND / 5).await;
            }
            sleep(SECOND / 200).await;
        }
    }
}

/// Groups the operations by key. An unacknowledged write is omitted if no client has read its
/// value, because such a write cannot affect the result of the check.
fn group_by_key(operations: Vec<RecordedOperation>) -> BTreeMap<u64, Vec<RecordedOperation>> {
    let read: BTreeSet<u64> = { operations.iter() }
        .filter_map(|it| if let OperationKind::Read(value) = it.kind { Some(value) } else { None })
        .collect();
    let matters = |it: &RecordedOperation| match it.kind {
        OperationKind::Write(value) => it.end.is_some() || read.contains(&value),
        OperationKind::Read(_) => true,
    };
    let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for operation in operations.into_iter().filter(matters) {
        keys.entry(operation.key).or_default().push(operation);
    }
    keys
}

struct ReadWriteRegisterModel;

impl Specification for ReadWriteRegisterModel {
    type State = u64;
    type Operation = OperationKind;

    fn init() -> u64 {
        0
    }

    fn apply(operation: &OperationKind, state: &u64) -> (bool, u64) {
        match *operation {
            OperationKind::Read(value) => (value == *state, *state),
            OperationKind::Write(value) => (true, value),
        }
    }
}

/// Returns whether the operations are linearizable, that is, whether they have a valid sequential
/// order in which each operation takes effect between its start and end times.
fn is_linearizable(operations: &[RecordedOperation]) -> bool {
    let never = Instant::now();
    let mut events: Vec<_> = { operations.iter().enumerate() }
        .flat_map(|(number, it)| {
            let end = it.end.unwrap_or(never);
            [(it.start, number, Action::Call(it.kind)), (end, number, Action::Response(it.kind))]
        })
        .collect();
    events.sort_by_key(|(at, ..)| *at);
    let actions = events.into_iter().map(|(_, number, action)| (number, action)).collect();
    WGLChecker::<ReadWriteRegisterModel>::is_linearizable(History::from_actions(actions))
}

/// Changes one read to return an already overwritten value, as a node with stale data would.
/// Returns `false` if the history has no suitable read.
fn make_one_read_stale(operations: &mut [RecordedOperation]) -> bool {
    let writes: Vec<_> = { operations.iter() }
        .filter_map(|it| match it.kind {
            OperationKind::Write(value) => Some((value, it.start, it.end?)),
            OperationKind::Read(_) => None,
        })
        .collect();
    let old_value = |it: &RecordedOperation| {
        let OperationKind::Read(value) = it.kind else { return None };
        let (_, start, _) = writes.iter().find(|write| write.0 == value && write.2 < it.start)?;
        writes.iter().find(|write| write.2 < *start).map(|write| write.0)
    };
    let found = operations.iter_mut().find_map(|it| old_value(it).map(|value| (it, value)));
    found.map(|(read, value)| read.kind = OperationKind::Read(value)).is_some()
}
