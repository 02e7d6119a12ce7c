//! Applies the operations of a schedule to its processes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use swim_test_support::require;
use swim_test_support::schedules::has_failed;
use swim_tokio::Snapshot;
use tokio::time::{Instant, sleep};

use super::application::Application;
use super::environment::{Environment, host_name};
use super::millis;
use super::process::Process;
use super::schedule::{Call, Fault, Host, Operation, Schedule, Start};
use super::settings::{KeyStage, Setting};

pub struct World {
    pub environment: Rc<Environment>,
    pub processes: BTreeMap<Host, Process>,
    /// The longest time between two checks of the invariants.
    pub check_interval: Duration,
    /// The keys and settings of the next process.
    keys: KeyStage,
    settings: Vec<Setting>,
}

impl World {
    pub fn new(schedule: &Schedule) -> Self {
        Self {
            environment: Rc::new(Environment::new(schedule)),
            processes: BTreeMap::new(),
            check_interval: millis(250),
            keys: schedule.keys,
            settings: schedule.settings.clone(),
        }
    }

    pub fn apps(&self) -> impl Iterator<Item = &Application> {
        self.processes.values().map(|process| &*process.app)
    }

    pub async fn wait(&mut self, mut time: Duration) {
        while !time.is_zero() && !has_failed() {
            sleep(time.min(self.check_interval)).await;
            time = time.saturating_sub(self.check_interval);
            self.processes.values_mut().for_each(Process::check_invariants);
            self.processes.retain(|_, process| !process.has_exited());
        }
    }

    pub async fn apply(&mut self, host: Host, operation: &Operation) {
        let environment = &self.environment;
        environment.log(format_args!("h{host} <- {operation:?}"));
        // Unlike `NextKeys`, this ignores the keys of the other members.
        if let Operation::Call(Call::SetKeys(_)) | Operation::Cancel(Call::SetKeys(_)) = operation {
            environment.has_faults.set(true);
        }
        match (operation, self.processes.get_mut(&host)) {
            (Operation::Start(start), _) => self.start(host, start.clone()).await,
            (Operation::SetRecords(hosts), _) => {
                environment.records.lock().unwrap().clone_from(hosts)
            }
            (Operation::Fault(fault), _) => self.inject(host, fault),
            (Operation::Heal, _) => environment.network.heal(),
            (_, None) => {}
            (Operation::Call(call), Some(process)) => process.call(call),
            (Operation::Cancel(call), Some(process)) => process.call_and_cancel(call),
            (Operation::NextKeys, Some(_)) => self.advance_keys(host),
            (Operation::LeaveAndExit, Some(process)) => {
                process.call(&Call::Leave);
                self.exit_after_leave(host).await;
            }
        }
    }

    async fn start(&mut self, host: Host, mut start: Start) {
        let environment = Rc::clone(&self.environment);
        if let Some(previous) = self.processes.remove(&host) {
            environment.has_faults.set(true);
            previous.runner.abort();
            previous.app.swim.closed().await;
        }
        if start.name != host {
            environment.has_faults.set(true);
        }
        start.settings = [&self.settings[..], &start.settings].concat();
        if start.settings.iter().any(|setting| matches!(setting, Setting::MaxMembers(_))) {
            environment.has_small_tables.set(true);
        }
        let disk = &environment.disks[start.name];
        let snapshot = if start.restores { disk.borrow().clone() } else { Snapshot::default() };
        let saved_peers = snapshot.peers().collect();
        let (app, runner) = Application::build(host, start, self.keys, snapshot, environment).await;
        let mut process = Process::spawn(app, runner);
        process.log.known_peers = saved_peers;
        self.processes.insert(host, process);
    }

    fn inject(&self, host: Host, fault: &Fault) {
        self.environment.has_faults.set(true);
        let network = &self.environment.network;
        match (fault, self.processes.get(&host)) {
            (Fault::Partition(side), _) => network.partition(side.iter().copied().map(host_name)),
            (Fault::BlockPacketsTo(to), _) => network.block(&host_name(host), &host_name(*to)),
            (Fault::LossPercent(percent), _) => network.set_loss(f64::from(*percent) / 100.0),
            (Fault::MaxDelayMs(ms), _) => network.set_delay(millis(1)..=millis(*ms)),
            (_, None) => {}
            (Fault::DropRunner, Some(process)) => process.runner.abort(),
            (Fault::PauseMs(ms), Some(process)) => {
                process.paused_until.update(|until| until.max(Instant::now() + millis(*ms)));
            }
        }
    }

    /// Moves `host` to the stage after the one that all members have reached.
    fn advance_keys(&mut self, host: Host) {
        self.keys = self.apps().map(|app| app.requested.borrow().keys).min().unwrap();
        self.processes.get_mut(&host).unwrap().call(&Call::SetKeys(self.keys.next()));
    }

    async fn exit_after_leave(&mut self, host: Host) {
        while self.processes.get(&host).is_some_and(|process| process.is_pending(&Call::Leave)) {
            if has_failed() {
                return;
            }
            self.wait(millis(20)).await;
        }
        let Some(process) = self.processes.remove(&host) else { return };
        // A member that has missed the leave reports a death.
        self.environment.has_faults.set(true);
        process.app.save_snapshot().await;
        let runner = process.runner.clone();
        drop(process);
        sleep(millis(1)).await;
        require!(runner.is_finished(), "a member that has left stops without handles", "h{host}");
    }
}
