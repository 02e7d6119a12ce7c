//! Runs the firmware on emulated boards, in one cluster with servers.
//!
//! The boards are QEMU processes. The servers run in this process, which also emulates the network
//! between them (see [`emulator::lan`]). Root is not required. The tests run in real time on a
//! possibly slow machine, so they assert what happens but rarely how quickly.

#![cfg(target_os = "linux")]

mod budgets;
mod emulator;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{mem, thread};

use swim_embassy::swim_protocol::{Config, NodeId};

use emulator::board::{Board, value};
use emulator::cluster::Cluster;
use emulator::firmware;
use emulator::watchdog::Watchdog;

const SERVERS: [&str; 3] = ["server-0", "server-1", "server-2"];
const BOARDS: [&str; 6] = ["board-0", "board-1", "board-2", "board-3", "board-4", "board-5"];
/// Frame loss, per thousand frames.
const LOSS: u32 = 50;
/// Maximum time without a packet from a board, whichever members are dead.
const MAX_GAP: Duration = Duration::from_secs(2);
/// How long boards are observed while they try to reach a dead host.
const WATCH: Duration = Duration::from_secs(8);
/// The firmware's exit codes.
const EXIT_LEFT: i32 = 0;
const EXIT_PANIC: i32 = 102;
/// Longer than it takes to detect a member that goes silent without an announcement.
const SLEEP: Duration = Duration::from_secs(9);
const SHORT_SLEEP: Duration = Duration::from_secs(3);
/// How late `sleep_until` lets a board return from [`SHORT_SLEEP`]: a tenth of it, plus 15 s.
const ALLOWED_LATENESS: Duration = Duration::from_millis(15_300);
/// Enough to detect that a member did not return from its sleep, on a machine under load.
const MAX_MISSED: Duration = Duration::from_secs(30);
/// How long before the board wakes up its network is restored.
const WAKING: Duration = Duration::from_secs(1);

#[test]
#[ignore = "boards run for a minute: .ci/run boards"]
fn boards_and_servers_are_one_cluster() {
    let image = firmware::image("board");
    let _watchdog = Watchdog::start();
    let mut cluster = Cluster::start(&image, &SERVERS, &BOARDS);
    cluster.wait_until_agreed();
    cluster.lan.set_loss(LOSS);
    let (one, other) = (cluster.boards[1].ip, cluster.boards[2].ip);
    cluster.lan.partition(one, other);
    let killed = kill_a_board(&mut cluster);
    assert_eq!(cluster.dead(), BTreeSet::from([killed]), "no other member was ever declared dead");
    join_a_dead_seed(&mut cluster);
    let mut dead = BTreeSet::from([kill_a_server(&mut cluster)]);
    assert_eq!(cluster.dead(), dead, "no other member was ever declared dead");
    dead.insert(partition_and_heal(&mut cluster));
    dead.insert(sleep_as_planned(&mut cluster));
    assert_eq!(cluster.dead(), dead, "no other member was ever declared dead");
    check_exit_codes(cluster);
}

/// Kills a board and waits until it is declared dead.
fn kill_a_board(cluster: &mut Cluster) -> NodeId {
    let killed = cluster.boards.pop().expect("there are some");
    let id = killed.id();
    cluster.watch_gaps();
    killed.kill();
    let killed_at = Instant::now();
    cluster.wait_until_all_report(id, "dead");
    let elapsed = killed_at.elapsed();
    let limit = Config::lan().paused_process_timeout + cluster.lan.gaps().pause();
    assert!(elapsed < limit, "a power loss took as long to detect as a hung process: {elapsed:?}");
    assert_gaps(cluster);
    id
}

/// The boards repeatedly send ARP requests that get no reply. This must not delay packets to live
/// members.
fn join_a_dead_seed(cluster: &mut Cluster) {
    let [a, b, c, _] = cluster.boards[0].ip.octets();
    cluster.send_command_to_boards(&format!("join {a}.{b}.{c}.250:7946"));
    cluster.watch_gaps();
    thread::sleep(WATCH);
    assert_gaps(cluster);
    cluster.wait_until_agreed();
    cluster.clear_logs();
}

fn kill_a_server(cluster: &mut Cluster) -> NodeId {
    let killed = cluster.servers.pop().expect("there are some");
    let id = killed.id();
    cluster.lan.unplug(*killed.address.ip());
    cluster.watch_gaps();
    killed.kill(&cluster.runtime);
    cluster.wait_until_all_report(id, "dead");
    assert_gaps(cluster);
    id
}

fn assert_gaps(cluster: &Cluster) {
    let gaps = cluster.lan.gaps();
    for Board { name, ip, .. } in &cluster.boards {
        let gap = gaps.longest_gap(*ip);
        println!("{name} was mute for {gap:?}; this process paused for {:?}", gaps.pause());
        assert!(gap < MAX_GAP + gaps.pause(), "{name} was mute for {gap:?}");
    }
}

/// A board that was declared dead during a partition becomes alive again when the partition heals.
fn partition_and_heal(cluster: &mut Cluster) -> NodeId {
    let board = cluster.boards.remove(0);
    let id = board.id();
    cluster.isolate(board.ip);
    cluster.wait_until_all_report(id, "dead");
    cluster.lan.heal();
    cluster.boards.push(board);
    cluster.wait_until_agreed();
    // The board may have declared other members dead during the partition.
    cluster.boards.last_mut().expect("just pushed").clear_log();
    id
}

/// A member that announced its sleep is not suspected meanwhile; one that does not return is.
fn sleep_as_planned(cluster: &mut Cluster) -> NodeId {
    let (mut true_to_its_word, mut lost) = (cluster.boards.remove(0), cluster.boards.remove(0));
    let (id, lost_id) = (true_to_its_word.id(), lost.id());
    let suspected = cluster.suspicion_count(id);
    // Take the time before the board starts counting, so that a delay here cannot make it wake up
    // while still partitioned.
    let announced_at = Instant::now();
    true_to_its_word.send_command(&format!("sleep {}", SLEEP.as_secs()));
    true_to_its_word.wait_for("asleep");
    cluster.isolate(true_to_its_word.ip);
    let lost_at = Instant::now();
    lost.send_command(&format!("sleep {}", SHORT_SLEEP.as_secs()));
    lost.wait_for("asleep");
    lost.kill();
    let heals_at = announced_at + SLEEP - WAKING;
    thread::sleep(heals_at.saturating_duration_since(Instant::now()));
    cluster.lan.heal();
    true_to_its_word.wait_for("awake");
    cluster.boards.push(true_to_its_word);
    cluster.wait_until_all_report(lost_id, "dead");
    let missed = lost_at.elapsed();
    let due = SHORT_SLEEP + ALLOWED_LATENESS + 2 * Config::lan().sleep_margin;
    assert!(due < missed && missed < due + MAX_MISSED, "{lost_id} was dead after {missed:?}");
    cluster.wait_until_agreed();
    assert_eq!(cluster.suspicion_count(id), suspected, "{id} slept as announced");
    lost_id
}

/// Stops the boards in different ways and checks their exit codes.
fn check_exit_codes(mut cluster: Cluster) {
    let mut faulty = cluster.boards.pop().expect("there are some");
    let id = faulty.id();
    faulty.send_command("panic");
    let (code, _) = faulty.wait_for_exit();
    assert_eq!(code, EXIT_PANIC);
    cluster.wait_until_all_report(id, "dead");
    let mut given_up = 0;
    for mut board in mem::take(&mut cluster.boards) {
        let (id, name) = (board.id(), board.name.clone());
        board.send_command("leave");
        let (code, log) = board.wait_for_exit();
        assert_eq!(code, EXIT_LEFT, "{name}");
        let last =
            |what: &str| log.iter().rfind(|line| line.starts_with(what)).expect("a last one");
        println!("{name}: {}; {}", last("stack "), last("socket "));
        given_up += value(last("socket "), "sends_timed_out").parse::<u32>().expect("a number");
        cluster.wait_until_all_report(id, "left");
    }
    cluster.wait_until_agreed();
    assert!(given_up > 0, "datagrams to the dead waited in a socket, or nothing was shown");
}
