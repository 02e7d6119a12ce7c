//! The end of every schedule: the faults stop, and an operator repairs and shuts down the cluster.

use std::time::Duration;

use swim_test_support::require;
use swim_test_support::schedules::{fail, has_failed};
use swim_tokio::{NodeId, Status};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::application::Application;
use super::environment::member_id;
use super::millis;
use super::process::Process;
use super::schedule::{Call, Host, MAX_HOSTS, Operation, Target};
use super::settings::{SUFFICIENT_LEAVE_TIMEOUT, Setting};
use super::settled::{Verdict, check_one_cluster, check_settled};
use super::world::World;

/// How long a cluster with the default settings may take to settle, without and with faults.
const SETTLE_LIMIT: Duration = Duration::from_secs(40);
const SETTLE_LIMIT_AFTER_FAULTS: Duration = Duration::from_secs(120);
/// The same for all other settings, some of which are much slower.
const SETTLE_LIMIT_WITH_SETTINGS: Duration = Duration::from_secs(500);
/// A cluster has settled once it passes this many checks in a row.
const SETTLED_CHECKS: u32 = 3;
const REMOVAL_LIMIT: Duration = Duration::from_secs(40);
/// The packets of an idle member: for each probe interval, and each second for a seed's address.
const MAX_PACKETS_PER_INTERVAL: f64 = 8.0;
const MAX_PACKETS_PER_SEED: f64 = 6.0;

impl World {
    pub async fn run_final_checks(&mut self) {
        self.end_faults().await;
        self.call_on_all(Call::WaitSynchronized).await;
        self.eventually(check_settled).await;
        self.call_on_all(Call::Layer).await;

        self.stop_duplicates();
        self.call_on_all(Call::Rejoin).await;
        self.eventually(check_settled).await;

        if let Some(&first) = self.processes.keys().next() {
            self.call_on_all(Call::Join(vec![Target::Address(first)])).await;
            if self.environment.has_small_tables.get() || !self.apps().all(Application::is_alive) {
                self.eventually(check_settled).await;
            } else {
                self.eventually(check_one_cluster).await;
                self.remove_dead_members(first).await;
                self.check_idle_traffic().await;
                self.leave_gracefully(first).await;
            }
        }

        self.call_on_all(Call::Shutdown).await;
        self.wait(Duration::from_secs(2)).await;
        let tasks = Handle::current().metrics().num_alive_tasks();
        require!(tasks == 0 && self.processes.is_empty(), "no task is left", "{tasks} tasks");
    }

    async fn end_faults(&mut self) {
        self.environment.log(format_args!("all faults end"));
        let network = &self.environment.network;
        network.heal();
        network.set_loss(0.0);
        network.set_delay(millis(1)..=millis(1));
        let resumed_at = self.processes.values().map(|process| process.paused_until.get()).max();
        let pause = resumed_at.map_or(Duration::ZERO, |at| at.duration_since(Instant::now()));
        self.wait(pause + millis(1)).await;
        self.check_interval = Duration::from_secs(1);

        let Some(keys) = self.apps().map(|app| app.requested.borrow().keys).max() else { return };
        for process in self.processes.values_mut() {
            if process.app.swim.address() != process.app.swim.local_addr() {
                process.call(&Call::SetAddress { is_reachable: true });
            }
            if process.app.requested.borrow().keys != keys {
                process.call(&Call::SetKeys(keys));
            }
        }
        self.call_on_all(Call::Wake).await;
    }

    fn stop_duplicates(&mut self) {
        let mut names = Vec::new();
        for process in self.processes.values_mut() {
            if names.contains(&process.app.name) {
                process.call(&Call::Shutdown);
            }
            names.push(process.app.name);
        }
    }

    async fn remove_dead_members(&mut self, operator: Host) {
        let Some(process) = self.processes.get(&operator) else { return };
        let mut removed = Vec::new();
        for id in (0..MAX_HOSTS).map(member_id) {
            // Such a call changes nothing, so it does not reach a member that has missed the leave.
            if process.app.swim.member(id).is_some_and(|member| member.status == Status::Left) {
                continue;
            }
            if process.app.swim.force_leave(id).await.is_ok()
                && !self.is_removal_outdated(process, id)
            {
                self.environment.log(format_args!("h{operator} removes {id}"));
                removed.push(id);
            }
        }
        if removed.is_empty() {
            return;
        }
        self.wait(REMOVAL_LIMIT).await;
        // Anti-entropy does not repair a tombstone that gossip has not delivered.
        if self.apps().any(|app| app.settings.contains(&Setting::LeastGossip)) {
            return;
        }
        for app in self.apps() {
            let snapshot = app.swim.snapshot().await.unwrap();
            let is_kept = snapshot.peers().any(|(id, _)| removed.contains(&id));
            app.require(!is_kept, "a removal reaches all members", &snapshot);
        }
    }

    /// Returns whether a member knows a later incarnation of `id` than the one that was removed.
    fn is_removal_outdated(&self, operator: &Process, id: NodeId) -> bool {
        let removed = if operator.incarnations.contains_key(&id) {
            operator.app.swim.member(id).expect("a removed member is listed").incarnation
        } else {
            // A peer that is known only from a snapshot is removed at the local incarnation.
            operator.app.local().incarnation
        };
        self.processes.values().any(|process| process.incarnations.get(&id) > Some(&removed))
    }

    async fn check_idle_traffic(&mut self) {
        let mut max_per_second = 0.0;
        for app in self.apps() {
            let interval = app.config.probe_interval.as_secs_f64().min(1.0);
            let seeds: usize = app.swim.seeds().iter().map(|seed| seed.addresses.len()).sum();
            max_per_second += MAX_PACKETS_PER_INTERVAL / interval;
            max_per_second += MAX_PACKETS_PER_SEED * seeds as f64;
        }
        let period = Duration::from_secs(10);
        let before = self.packets_sent();
        self.wait(period).await;
        let per_second = (self.packets_sent() - before) as f64 / period.as_secs_f64();
        require!(
            per_second <= max_per_second,
            "an idle cluster is quiet",
            "{per_second} packets/s"
        );
    }

    fn packets_sent(&self) -> u64 {
        self.apps().map(|app| app.swim.socket_stats().membership_packets_sent).sum()
    }

    async fn leave_gracefully(&mut self, host: Host) {
        if self.processes[&host].app.config.leave_timeout < SUFFICIENT_LEAVE_TIMEOUT {
            return;
        }
        self.apply(host, &Operation::LeaveAndExit).await;
        // The cluster was healthy, so no member may miss this leave.
        self.environment.has_faults.set(false);
        self.eventually(check_settled).await;
    }

    async fn call_on_all(&mut self, call: Call) {
        self.environment.log(format_args!("all <- {call:?}"));
        for process in self.processes.values_mut() {
            process.call(&call);
        }
        self.wait(millis(10)).await;
    }

    async fn eventually(&mut self, check: fn(&Self) -> Verdict) {
        let deadline = Instant::now() + self.settle_limit();
        let mut passed = 0;
        while passed < SETTLED_CHECKS && !has_failed() {
            self.wait(self.check_interval).await;
            match check(self) {
                Ok(()) => passed += 1,
                Err(_) if Instant::now() < deadline => passed = 0,
                Err(violation) => fail(&violation.rule, violation.detail),
            }
        }
    }

    fn settle_limit(&self) -> Duration {
        if self.apps().any(|app| !app.settings.is_empty()) {
            SETTLE_LIMIT_WITH_SETTINGS
        } else if self.environment.has_faults.get() {
            SETTLE_LIMIT_AFTER_FAULTS
        } else {
            SETTLE_LIMIT
        }
    }
}
