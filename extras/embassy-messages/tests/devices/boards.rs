//! Runs the firmware with messages in QEMU, in one cluster with `swim-cluster` servers.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex};

use swim_cluster::messages::{Message, Messages};
use swim_protocol::{Config, NodeId};
use swim_tokio::Swim;
use tokio::runtime::Runtime;

use crate::emulator::board::{Board, parse_id};
use crate::emulator::cluster::Cluster;
use crate::emulator::firmware;
use crate::emulator::footprint::{self, wait_until};
use crate::emulator::watchdog::Watchdog;

const SERVERS: [&str; 3] = ["server-0", "server-1", "server-2"];
const BOARDS: [&str; 6] = ["board-0", "board-1", "board-2", "board-3", "board-4", "board-5"];
/// Frame loss, per thousand frames.
const LOSS: u32 = 50;

/// The limits, in bytes.
const MAX_FLASH: usize = 186_000;
const MAX_STACK: usize = 4_000;
/// The subnet in `firmware/examples/echo.rs`.
const SUBNET: u8 = 201;

/// A received message: its sender, and the bytes of a broadcast or the name of an event.
type Heard = (NodeId, String);

#[test]
#[ignore = "boards run for half a minute"]
fn boards_and_servers_exchange_messages() {
    let image = firmware::image("board-with-messages");
    let _watchdog = Watchdog::start();
    let mut servers = Vec::new();
    let mut cluster =
        Cluster::start_with(&image, &SERVERS, &BOARDS, |runtime, name, at, config| {
            start_server(&mut servers, runtime, name, at, config)
        });
    cluster.wait_until_agreed();
    cluster.lan.set_loss(LOSS);
    exchange_messages(&mut cluster, &servers);

    // Repeat the exchange without one board, after another was declared dead and a third slept.
    cluster.boards.pop().expect("there are some").kill();
    let isolated = cluster.boards.remove(0);
    cluster.isolate(isolated.ip);
    cluster.wait_until_all_report(isolated.id(), "dead");
    cluster.lan.heal();
    cluster.boards.push(isolated);
    cluster.boards[0].send_command("sleep 3");
    cluster.boards[0].wait_for("awake");
    cluster.wait_until_agreed();
    exchange_messages(&mut cluster, &servers);
}

#[test]
#[ignore = "builds and runs a firmware"]
fn firmwares_fit_their_budgets() {
    let image = firmware::smallest_image("echo", "");
    let servers = RefCell::new(Vec::new());
    let used = footprint::measure(
        &image,
        SUBNET,
        |runtime, name, at| {
            start_server(&mut servers.borrow_mut(), runtime, name, at, Config::lan())
        },
        |runtime| wait_for_echo(runtime, &servers.borrow()),
    );
    println!("the firmware with messages, in bytes: {used:?}");
    assert!(used.flash <= MAX_FLASH, "too much flash");
    assert!(used.stack <= MAX_STACK, "too much stack");
}

fn wait_for_echo(runtime: &Runtime, servers: &[Server]) {
    runtime.block_on(servers[0].swim.broadcast_event("deploy", "")).expect("capacity");
    runtime.block_on(servers[0].swim.broadcast(b"hello")).expect("capacity");
    let echo = (NodeId::from_name(footprint::NAME), "heard".to_owned());
    wait_until("echoed", || servers[1].heard().contains(&echo));
}

/// Checks that each message from a server or board reaches every member once, and that all members
/// respond to a query.
fn exchange_messages(cluster: &mut Cluster, servers: &[Server]) {
    let server = &servers[0].swim;
    let last = cluster.boards.len() - 1;
    let names = [format!("deploy-{last}"), format!("door-{last}"), format!("21C-{last}")];
    cluster.runtime.block_on(server.broadcast_event(&names[0], "")).expect("capacity");
    cluster.boards[0].send_command(&format!("event {}", names[1]));
    cluster.boards[last].send_command(&format!("broadcast {}", names[2]));
    let senders = [server.id(), cluster.boards[0].id(), cluster.boards[last].id()];
    for message in senders.into_iter().zip(names) {
        wait_until_received(&mut cluster.boards, servers, &message);
    }

    let mut others = cluster.ids();
    others.remove(&server.id());
    assert_eq!(cluster.runtime.block_on(responders(server)), others);

    for to in [server.id(), cluster.boards[last].id()] {
        cluster.boards[0].clear_log();
        cluster.boards[0].send_command(&format!("send {to}"));
        cluster.boards[0].wait_for("sent");
    }
}

/// Waits until every member but the sender has received a message, and checks that none has
/// received it twice.
fn wait_until_received(boards: &mut [Board], servers: &[Server], message: &Heard) {
    wait_until(&format!("all have received {message:?}"), || {
        let boards = boards.iter_mut().map(|board| (board.id(), heard_by_board(board)));
        let servers = servers.iter().map(|server| (server.swim.id(), server.heard()));
        let mut is_everywhere = true;
        for (id, heard) in boards.chain(servers).filter(|(id, _)| *id != message.0) {
            let count = heard.iter().filter(|it| *it == message).count();
            assert!(count <= 1, "{id} has received {message:?} {count} times");
            is_everywhere &= count == 1;
        }
        is_everywhere
    });
}

/// Queries all members, and returns those that responded.
async fn responders(server: &swim_cluster::Cluster) -> BTreeSet<NodeId> {
    let mut query = server.query("", "status", "").await.expect("capacity");
    let mut members = BTreeSet::new();
    while let Some(response) = query.next().await {
        members.insert(response.from.id);
    }
    members
}

fn heard_by_board(board: &mut Board) -> Vec<Heard> {
    board.log().iter().filter_map(|line| parse_message(line)).collect()
}

/// Parses a line such as `message from=1f event=door payload=`.
fn parse_message(line: &str) -> Option<Heard> {
    let mut words = line.strip_prefix("message from=")?.split(' ');
    let from = parse_id(words.next()?)?;
    let (_, content) = words.next()?.split_once('=')?;
    Some((from, content.to_owned()))
}

/// A server that records its messages and responds to queries.
struct Server {
    swim: swim_cluster::Cluster,
    heard: Arc<Mutex<Vec<Heard>>>,
}

impl Server {
    fn heard(&self) -> Vec<Heard> {
        self.heard.lock().unwrap().clone()
    }
}

/// Adds a server to `servers`, and returns its membership handle for the harness.
fn start_server(
    servers: &mut Vec<Server>,
    runtime: &Runtime,
    name: &str,
    address: SocketAddrV4,
    config: Config,
) -> swim_tokio::Swim {
    let builder = Swim::builder(name).label(firmware::LABEL).bind(address).config(config);
    let swim = runtime
        .block_on(swim_cluster::Cluster::builder(builder).start())
        .expect("an address that was free");
    let heard = Arc::default();
    runtime.spawn(receive(swim.messages(), Arc::clone(&heard)));
    let membership = swim.swim().clone();
    servers.push(Server { swim, heard });
    membership
}

async fn receive(mut messages: Messages, heard: Arc<Mutex<Vec<Heard>>>) {
    while let Some(message) = messages.next().await {
        let message = match message {
            Message::Bytes { from, bytes, .. } => (from.id, String::from_utf8_lossy(&bytes).into()),
            Message::Event { from, name, .. } | Message::Direct { from, name, .. } => {
                (from.id, name.to_string())
            }
            Message::Query(query) => {
                query.reply("fine").await.expect("the asking member lives");
                continue;
            }
            other => panic!("{other:?}"),
        };
        heard.lock().unwrap().push(message);
    }
}
