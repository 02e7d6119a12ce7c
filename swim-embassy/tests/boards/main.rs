//! The firmware on emulated boards, in one cluster with servers.
//!
//! Boards are processes of QEMU, the servers run in this one, which is also the network between
//! them: [`lan`]. Nothing here needs root. Time is real, and the machine may be slow, so what is
//! asserted is what happens, and hardly ever how soon.

#![cfg(target_os = "linux")]

mod board;
mod budgets;
mod cluster;
mod firmware;
mod frame;
mod gaps;
mod lan;
mod server;
mod watchdog;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{mem, thread};

use swim_embassy::swim_protocol::{Config, NodeId};

use board::{Board, value};
use cluster::Cluster;
use watchdog::Watchdog;

const SEED: u64 = 5;
/// Of a thousand frames.
const LOSS: u32 = 50;
/// Maximum time without a packet from a board, whichever members are dead.
const GAP_MAX: Duration = Duration::from_secs(2);
/// How long boards are watched while they ask for a dead one.
const WATCH: Duration = Duration::from_secs(8);
/// What the firmware ends with.
const EXIT_LEFT: i32 = 0;
const EXIT_PANIC: i32 = 102;
/// Longer than the detection of a member that is silent without an announcement.
const SLEEP: Duration = Duration::from_secs(9);
const SHORT_SLEEP: Duration = Duration::from_secs(3);
/// Enough to detect that a member did not return from its sleep, on a machine under load.
const MISSED_MAX: Duration = Duration::from_secs(30);
/// The network is there again a little before the board is.
const WAKING: Duration = Duration::from_secs(1);

#[test]
#[ignore = "boards run for a minute: .ci/run boards"]
fn boards_and_servers_are_one_cluster() {
    let image = firmware::image();
    let _watchdog = Watchdog::start();
    let mut cluster = Cluster::start(&image, SEED);
    cluster.wait_until_agreed();
    cluster.lan.lose(LOSS);
    exchange_messages(&mut cluster);
    let (one, other) = (cluster.boards[1].ip, cluster.boards[2].ip);
    cluster.lan.cut(one, other);
    let killed = kill_a_board(&mut cluster);
    assert_eq!(cluster.dead(), BTreeSet::from([killed]), "no other member was ever declared dead");
    join_a_dead_seed(&mut cluster);
    let mut dead = BTreeSet::from([kill_a_server(&mut cluster)]);
    assert_eq!(cluster.dead(), dead, "no other member was ever declared dead");
    dead.insert(cut_off_and_heal(&mut cluster));
    dead.insert(sleep_as_planned(&mut cluster));
    assert_eq!(cluster.dead(), dead, "no other member was ever declared dead");
    exchange_messages(&mut cluster);
    boards_end(cluster);
}

/// Each message of a server or board reaches all members once, and all members answer a question.
fn exchange_messages(cluster: &mut Cluster) {
    let (server, last) = (cluster.servers[0].id(), cluster.boards.len() - 1);
    let names = [format!("deploy-{last}"), format!("door-{last}"), format!("21C-{last}")];
    cluster.servers[0].send_event(&cluster.runtime, &names[0]);
    cluster.boards[0].tell(&format!("event {}", names[1]));
    cluster.boards[last].tell(&format!("broadcast {}", names[2]));
    let senders = [server, cluster.boards[0].id(), cluster.boards[last].id()];
    for (sender, name) in senders.into_iter().zip(&names) {
        cluster.wait_until_received(sender, name);
    }
    let answers = cluster.servers[0].ask(&cluster.runtime, "status");
    let others = cluster.ids().into_iter().filter(|id| *id != server);
    assert_eq!(answers.into_iter().collect::<BTreeSet<_>>(), others.collect());
    for to in [server, cluster.boards[last].id()] {
        cluster.boards[0].forget_what_it_said();
        cluster.boards[0].tell(&format!("send {to}"));
        cluster.boards[0].wait_for("sent");
    }
}

/// It is known to be dead.
fn kill_a_board(cluster: &mut Cluster) -> NodeId {
    let killed = cluster.boards.pop().expect("there are some");
    let id = killed.id();
    cluster.watch_gaps();
    killed.kill();
    cluster.wait_until_all_hold(id, "dead");
    assert_gaps(cluster);
    id
}

/// The boards request a hardware address again and again, in vain. This must not delay packets to
/// live members.
fn join_a_dead_seed(cluster: &mut Cluster) {
    let [a, b, c, _] = cluster.boards[0].ip.octets();
    cluster.tell_boards(&format!("join {a}.{b}.{c}.250:7946"));
    cluster.watch_gaps();
    thread::sleep(WATCH);
    assert_gaps(cluster);
    cluster.wait_until_agreed();
    cluster.forget_what_was_said();
}

fn kill_a_server(cluster: &mut Cluster) -> NodeId {
    let killed = cluster.servers.pop().expect("there are some");
    let id = killed.id();
    cluster.lan.unplug(*killed.address.ip());
    cluster.watch_gaps();
    killed.kill(&cluster.runtime);
    cluster.wait_until_all_hold(id, "dead");
    assert_gaps(cluster);
    id
}

fn assert_gaps(cluster: &Cluster) {
    let gaps = cluster.lan.gaps();
    for Board { name, ip, .. } in &cluster.boards {
        let gap = gaps.of(*ip);
        println!("{name} was mute for {gap:?}; this process paused for {:?}", gaps.pause());
        assert!(gap < GAP_MAX + gaps.pause(), "{name} was mute for {gap:?}");
    }
}

/// A board that is dead for the others, since nothing passes, is alive again when it does.
fn cut_off_and_heal(cluster: &mut Cluster) -> NodeId {
    let board = cluster.boards.remove(0);
    let id = board.id();
    cluster.pull_plug(board.ip);
    cluster.wait_until_all_hold(id, "dead");
    cluster.lan.heal();
    cluster.boards.push(board);
    cluster.wait_until_agreed();
    // It may have declared members dead meanwhile.
    cluster.boards.last_mut().expect("just pushed").forget_what_it_said();
    id
}

/// A member that announced its sleep is not suspected meanwhile; one that does not return is.
fn sleep_as_planned(cluster: &mut Cluster) -> NodeId {
    let (mut true_to_its_word, mut lost) = (cluster.boards.remove(0), cluster.boards.remove(0));
    let (id, lost_id) = (true_to_its_word.id(), lost.id());
    let suspected = cluster.suspected_of(id);
    // Before the board begins to count: what is late here must not let it find the network cut.
    let announced_at = Instant::now();
    true_to_its_word.tell(&format!("sleep {}", SLEEP.as_secs()));
    true_to_its_word.wait_for("asleep");
    cluster.pull_plug(true_to_its_word.ip);
    let lost_at = Instant::now();
    lost.tell(&format!("sleep {}", SHORT_SLEEP.as_secs()));
    lost.wait_for("asleep");
    lost.kill();
    let heals_at = announced_at + SLEEP - WAKING;
    thread::sleep(heals_at.saturating_duration_since(Instant::now()));
    cluster.lan.heal();
    true_to_its_word.wait_for("awake");
    cluster.boards.push(true_to_its_word);
    cluster.wait_until_all_hold(lost_id, "dead");
    let missed = lost_at.elapsed();
    let due = SHORT_SLEEP + Config::local().sleep_margin();
    assert!(due < missed && missed < due + MISSED_MAX, "{lost_id} was dead after {missed:?}");
    cluster.wait_until_agreed();
    assert_eq!(cluster.suspected_of(id), suspected, "{id} slept as announced");
    lost_id
}

/// Each with the code of what befell it.
fn boards_end(mut cluster: Cluster) {
    let mut faulty = cluster.boards.pop().expect("there are some");
    let id = faulty.id();
    faulty.tell("panic");
    let (code, _) = faulty.end();
    assert_eq!(code, EXIT_PANIC);
    cluster.wait_until_all_hold(id, "dead");
    let mut given_up = 0;
    for mut board in mem::take(&mut cluster.boards) {
        let (id, name) = (board.id(), board.name.clone());
        board.tell("leave");
        let (code, log) = board.end();
        assert_eq!(code, EXIT_LEFT, "{name}");
        let last =
            |what: &str| log.iter().rfind(|line| line.starts_with(what)).expect("a last one");
        println!("{name}: {}; {}", last("stack "), last("socket "));
        given_up += value(last("socket "), "flushes_timed_out").parse::<u32>().expect("a number");
        cluster.wait_until_all_hold(id, "left");
    }
    cluster.wait_until_agreed();
    assert!(given_up > 0, "datagrams to the dead waited in a socket, or nothing was shown");
}
