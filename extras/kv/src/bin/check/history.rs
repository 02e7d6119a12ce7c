//! Clients that read and write while nodes fail, and a check of what they have seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;
use tokio::time::sleep;

use super::SECOND;
use super::cluster::{Client, Cluster};

const CLIENTS: usize = 6;
/// Keys that are in use at the same time.
const KEYS: u64 = 5;
/// Operations until the clients use other keys: the checker needs long for more.
const OPERATIONS_MAX: u64 = 1_000;

/// Reads and writes while the leader is killed, paused for 6 s, and all nodes are restarted, in
/// turns. Then checks that what all clients have seen is linearizable.
///
/// # Panics
///
/// The answers are not linearizable, or the check misses a planted old value.
pub async fn check(cluster: &mut Cluster, time: Duration) {
    cluster.settled().await;
    let clients = Arc::new(Clients::default());
    let addresses: Vec<_> = (0..cluster.len()).map(|node| cluster.address(node)).collect();
    let client = |number| tokio::spawn(Arc::clone(&clients).run(number, addresses.clone()));
    let running: Vec<_> = (0..CLIENTS).map(client).collect();
    let start = Instant::now();
    for round in (0..3).cycle() {
        if start.elapsed() > time {
            break;
        }
        let leader = cluster.settled().await;
        sleep(2 * SECOND).await;
        fail(cluster, leader, round).await;
    }
    cluster.settled().await;
    sleep(2 * SECOND).await;
    clients.are_done.store(true, Ordering::Relaxed);
    for client in running {
        client.await.expect("a client has panicked");
    }
    let operations = std::mem::take(&mut *clients.operations.lock().unwrap());
    let unanswered = operations.iter().filter(|it| it.end.is_none()).count();
    let mut keys = by_key(operations.clone());
    let wrong: Vec<_> = keys.iter().filter(|(_, it)| !is_linearizable(it)).collect();
    println!("{} operations, {unanswered} writes without an answer", operations.len());
    assert!(wrong.is_empty(), "these keys are not linearizable: {wrong:#?}");
    let planted = keys.values_mut().find_map(|it| plant_old_value(it).then_some(it));
    assert!(!is_linearizable(planted.expect("there are enough operations")), "the check is blind");
    println!("{} keys are linearizable, and a planted old value is found", keys.len());
}

async fn fail(cluster: &mut Cluster, leader: usize, round: usize) {
    match round {
        0 => {
            cluster.kill(leader);
            sleep(2 * SECOND).await;
            cluster.run(leader);
        }
        1 => {
            cluster.signal(leader, "-STOP");
            sleep(6 * SECOND).await;
            cluster.signal(leader, "-CONT");
        }
        _ => {
            (0..cluster.len()).for_each(|node| cluster.kill(node));
            (0..cluster.len()).for_each(|node| cluster.run(node));
        }
    }
}

/// What clients have done.
#[derive(Default)]
struct Clients {
    operations: Mutex<Vec<Operation>>,
    are_done: AtomicBool,
    /// Each value is written once.
    next_value: AtomicU64,
}

#[derive(Clone, Debug)]
struct Operation {
    key: u64,
    kind: Kind,
    start: Instant,
    /// `None` for a write without an answer: it may have happened.
    end: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// 0 before the first write.
    Read(u64),
    Write(u64),
}

impl Clients {
    /// Asks a node until it fails, and then the next one.
    async fn run(self: Arc<Self>, number: usize, nodes: Vec<String>) {
        let (mut node, mut step) = (number % nodes.len(), number as u64);
        let mut client = Client::of(nodes[node].clone());
        while !self.are_done.load(Ordering::Relaxed) {
            step = step.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let value = self.next_value.fetch_add(1, Ordering::Relaxed) + 1;
            let key = value / OPERATIONS_MAX * KEYS + (step >> 33) % KEYS;
            let is_read = (step >> 40) % 2 == 0;
            let line = if is_read { format!("get {key}") } else { format!("set {key} {value}") };
            let start = Instant::now();
            let answer = client.ask(&line, SECOND).await;
            let end = answer.is_ok().then(Instant::now);
            let kind = match &answer {
                Ok(text) if is_read => Some(Kind::Read(text.parse().unwrap_or(0))),
                Err(_) if is_read => None,
                _ => Some(Kind::Write(value)),
            };
            let operation = kind.map(|kind| Operation { key, kind, start, end });
            self.operations.lock().unwrap().extend(operation);
            if end.is_none() {
                node = (node + 1) % nodes.len();
                client = Client::of(nodes[node].clone());
                sleep(SECOND / 5).await;
            }
            sleep(SECOND / 200).await;
        }
    }
}

/// The operations of each key. Leaves out writes that have no answer and that no client has read:
/// whether they happened makes no difference.
fn by_key(operations: Vec<Operation>) -> BTreeMap<u64, Vec<Operation>> {
    let read: BTreeSet<u64> = { operations.iter() }
        .filter_map(|it| if let Kind::Read(value) = it.kind { Some(value) } else { None })
        .collect();
    let matters = |it: &Operation| match it.kind {
        Kind::Write(value) => it.end.is_some() || read.contains(&value),
        Kind::Read(_) => true,
    };
    let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for operation in operations.into_iter().filter(matters) {
        keys.entry(operation.key).or_default().push(operation);
    }
    keys
}

struct Register;

impl Specification for Register {
    type State = u64;
    type Operation = Kind;

    fn init() -> u64 {
        0
    }

    fn apply(operation: &Kind, state: &u64) -> (bool, u64) {
        match *operation {
            Kind::Read(value) => (value == *state, *state),
            Kind::Write(value) => (true, value),
        }
    }
}

/// Whether the operations can have happened one after the other, each between its start and its
/// end.
fn is_linearizable(operations: &[Operation]) -> bool {
    let never = Instant::now();
    let mut events: Vec<_> = { operations.iter().enumerate() }
        .flat_map(|(number, it)| {
            let end = it.end.unwrap_or(never);
            [(it.start, number, Action::Call(it.kind)), (end, number, Action::Response(it.kind))]
        })
        .collect();
    events.sort_by_key(|(at, ..)| *at);
    let actions = events.into_iter().map(|(_, number, action)| (number, action)).collect();
    WGLChecker::<Register>::is_linearizable(History::from_actions(actions))
}

/// Has a client read a value that was overwritten before: what a node would answer that does not
/// know the latest writes. Returns false if there is no read for that.
fn plant_old_value(operations: &mut [Operation]) -> bool {
    let writes: Vec<_> = { operations.iter() }
        .filter_map(|it| match it.kind {
            Kind::Write(value) => Some((value, it.start, it.end?)),
            Kind::Read(_) => None,
        })
        .collect();
    let old_value = |it: &Operation| {
        let Kind::Read(value) = it.kind else { return None };
        let (_, start, _) = writes.iter().find(|write| write.0 == value && write.2 < it.start)?;
        writes.iter().find(|write| write.2 < *start).map(|write| write.0)
    };
    let found = operations.iter_mut().find_map(|it| old_value(it).map(|value| (it, value)));
    found.map(|(read, value)| read.kind = Kind::Read(value)).is_some()
}
