//! Messages between many processes on one machine.
//!
//! `cargo test --release -p swim-agent --test processes sixty_four -- --ignored --nocapture` prints
//! how long they take.

#![cfg(target_os = "linux")]

mod cluster;
mod member;

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use cluster::{Arrival, Cluster, Process, wait_for};

/// The length of a typical message.
const LEN: usize = 1_000;
/// The maximum message length with the default memory limit.
const MAX_LEN: usize = (4 << 20) - 8;
/// A process may receive messages that were sent shortly before it started, because members only
/// know the approximate age of a message, especially on a loaded machine.
const START_MARGIN: Duration = Duration::from_secs(2);

#[test]
fn eight_processes_get_all_messages_in_order_despite_losses_and_a_restart() {
    let Some(mut cluster) = Cluster::start(8) else { return };
    Burst { senders: 2, count: 50, len: LEN, interval: Duration::ZERO }.run(&mut cluster);
    cluster.lose_packets();
    let steady = Burst { senders: 2, count: 50, len: LEN, interval: Duration::from_millis(60) };
    steady.run_with_restart(&mut cluster);
}

#[test]
#[ignore = "slow"]
fn sixty_four_processes_get_all_messages_in_order_despite_losses_and_a_restart() {
    let Some(mut cluster) = Cluster::start(64) else { return };
    Burst { senders: 10, count: 100, len: LEN, interval: Duration::ZERO }.run(&mut cluster);
    // A message expires after two minutes, in which a busy machine may deliver only one of these.
    Burst { senders: 1, count: 1, len: MAX_LEN, interval: Duration::ZERO }.run(&mut cluster);
    cluster.lose_packets();
    let steady = Burst { senders: 10, count: 100, len: LEN, interval: Duration::from_millis(100) };
    steady.run_with_restart(&mut cluster);
}

/// A burst of messages, sent concurrently by the first `senders` processes.
#[derive(Clone, Copy, Debug)]
struct Burst {
    senders: usize,
    /// Messages per sender.
    count: usize,
    len: usize,
    /// The interval between two messages from one sender.
    interval: Duration,
}

impl Burst {
    /// Sends the burst, and checks that all processes get all messages.
    fn run(self, cluster: &mut Cluster) {
        let before = self.send(cluster);
        self.wait_for_latest(cluster);
        self.check(&cluster.processes);
        self.report(&mut cluster.processes, before);
    }

    /// The last process is killed and started again while others send.
    fn run_with_restart(self, cluster: &mut Cluster) {
        let before = self.send(cluster);
        let (last, duration) = (cluster.processes.len() - 1, self.interval * self.count as u32);
        thread::sleep(duration / 4);
        cluster.kill(last);
        thread::sleep(duration / 4);
        cluster.restart(last);
        self.wait_for_latest(cluster);
        let (restarted, others) = cluster.processes.split_last_mut().expect("processes");
        self.check(others);
        self.check_restarted(restarted, &others[self.senders]);
        self.report(others, before);
    }

    /// Starts sending, and returns the CPU time that each process had used before.
    fn send(self, cluster: &mut Cluster) -> Vec<Duration> {
        let Self { senders, count, len, interval } = self;
        let before = cluster.processes.iter().map(Process::cpu_time).collect();
        cluster.processes.iter().for_each(|process| process.log().arrivals.clear());
        for sender in &mut cluster.processes[..senders] {
            sender.command(&format!("send {count} {len} {}", interval.as_micros()));
        }
        before
    }

    fn wait_for_latest(self, cluster: &Cluster) {
        let has_latest = |(index, process): (usize, &Process)| {
            let log = process.log();
            // A message that has been reported as missed will never arrive.
            assert_eq!(log.others, [""; 0], "{}", process.name);
            let latest = log.arrivals.values().filter_map(|arrivals| arrivals.last());
            let complete = latest.filter(|latest| latest.number + 1 == self.count as u64).count();
            complete == self.senders - usize::from(index < self.senders)
        };
        let processes = &cluster.processes;
        wait_for("all have the latest", || processes.iter().enumerate().all(has_latest));
    }

    /// Checks that each message has arrived once, in the order of its sender.
    fn check(self, processes: &[Process]) {
        for process in processes {
            let log = process.log();
            assert_eq!(log.others, [""; 0], "{}", process.name);
            for (sender, arrivals) in &log.arrivals {
                let numbers = arrivals.iter().map(|arrival| arrival.number);
                assert!(numbers.eq(0..self.count as u64), "{} from {sender}", process.name);
                assert!(arrivals.iter().all(|arrival| arrival.len == self.len as u64));
            }
        }
    }

    /// Checks that the process got what was sent since its start, and nothing from before.
    fn check_restarted(self, restarted: &Process, other: &Process) {
        let (log, all) = (restarted.log(), other.log());
        assert_eq!(log.others, [""; 0]);
        let margin = START_MARGIN.as_micros() as u64;
        for (sender, arrivals) in &log.arrivals {
            let first = arrivals[0].number as usize;
            let numbers = Vec::from_iter(arrivals.iter().map(|arrival| arrival.number));
            assert_eq!(numbers, Vec::from_iter(first as u64..self.count as u64), "from {sender}");
            let (missed, received) = all.arrivals[sender].split_at(first);
            assert!(missed.iter().all(|message| message.sent < log.started + margin));
            assert!(received.iter().all(|message| message.sent + margin > log.started));
        }
    }

    /// Prints how long the messages took to reach all processes, and what they cost.
    fn report(self, processes: &mut [Process], before: Vec<Duration>) {
        let used = processes.iter().zip(before).map(|(it, before)| it.cpu_time() - before);
        let used = used.sum::<Duration>() / processes.len() as u32;
        let (sent, again) = counters(processes);
        let taken = delays(processes);
        let (median, slowest) = (taken[taken.len() / 2], taken[taken.len() - 1]);
        println!(
            "{self:?}: all {} processes have a message after {median:?} (median), {slowest:?} (the \
             slowest); processor time of each: {used:?}; since the start, {sent} bytes were sent, \
             {again} arrived again",
            processes.len(),
        );
    }
}

/// Returns the sorted times that the messages took to reach all processes.
fn delays(processes: &[Process]) -> Vec<Duration> {
    let mut delays: BTreeMap<(String, u64), Duration> = BTreeMap::new();
    for process in processes {
        for (sender, arrivals) in &process.log().arrivals {
            for Arrival { number, sent, arrived, .. } in arrivals {
                let delay = Duration::from_micros(arrived.saturating_sub(*sent));
                let slowest = delays.entry((sender.clone(), *number)).or_default();
                *slowest = delay.max(*slowest);
            }
        }
    }
    let mut delays: Vec<Duration> = delays.into_values().collect();
    delays.sort();
    delays
}

/// The sums of the counters of all processes.
fn counters(processes: &mut [Process]) -> (u64, u64) {
    for process in &mut *processes {
        process.log().counters = None;
        process.command("counters");
    }
    wait_for("all count", || processes.iter().all(|process| process.log().counters.is_some()));
    let counters = processes.iter().filter_map(|process| process.log().counters);
    counters.fold((0, 0), |(sent, again), counters| (sent + counters.0, again + counters.1))
}
