//! Applies operations to boards, and runs the boards in virtual time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Waker};

use embassy_futures::select::select;
use embassy_sync::signal::Signal;
use embassy_time::{Duration, Instant};
use fastrand::Rng;
use swim_embassy::swim_protocol::{Config, Identity, NodeId, TagsBuf};
use swim_embassy::{Resources, ValidatedConfig};
use swim_test_support::schedules::has_failed;

use super::board::{Board, MEMBERS, METADATA, Model, SleepDelay, log};
use super::link::{Link, Network, Port};
use super::schedule::{Command, Fault, Operation, Preset, Schedule};
use crate::clock;
use crate::executor::Executor;

const CHECK_INTERVAL_MICROS: u64 = 500_000;

pub struct Simulation {
    pub boards: BTreeMap<u8, Rc<Board>>,
    pub loss_percent: u8,
    had_faults: bool,
    rng: Rng,
    config: ValidatedConfig,
    is_encrypted: bool,
    executor: Executor,
    network: Rc<Network>,
    boots: u32,
}

impl Simulation {
    pub fn new(schedule: &Schedule) -> Self {
        clock::reset();
        let config = match schedule.preset {
            Preset::Lan => Config::lan(),
            Preset::LanFast => Config::lan_fast(),
            Preset::Local => Config::local(),
        };
        Self {
            boards: BTreeMap::new(),
            loss_percent: 0,
            had_faults: false,
            rng: Rng::with_seed(schedule.rng_seed),
            config: config.with_max_datagram_len(256).validate().unwrap(),
            is_encrypted: schedule.is_encrypted,
            executor: Executor::default(),
            network: Rc::default(),
            boots: 0,
        }
    }

    /// A board that is off or halted ignores everything but a boot.
    pub fn apply(&mut self, number: u8, operation: Operation) {
        if let Operation::Boot { id_of, saves_epoch } = operation {
            self.boot(number, id_of, saves_epoch);
        }
        let Some(board) = self.boards.get(&number).cloned() else { return };
        if board.is_halted() {
            return;
        }
        log(number, format_args!(">> {operation:?}"));
        // A leave or a sleep can restart the node's timers, and be over before the next check.
        board.model.borrow_mut().unplugged_since = None;
        board.model.borrow_mut().waiting_alone_since = None;
        match operation {
            Operation::Boot { .. } => {}
            Operation::Call(command) => {
                self.had_faults |=
                    matches!(command, Command::SetAddress | Command::SetAddressFilter(Some(_)));
                board.call(command);
            }
            Operation::Await(call) => {
                // The first poll comes at once, so that calls begin in the order of the schedule.
                let mut task = Box::pin(board.await_call(call));
                if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
                    self.executor.spawn(number, task);
                }
            }
            Operation::Inject(fault) => self.inject(&board, fault),
        }
    }

    pub fn run_for(&mut self, millis: u64) {
        let end = clock::now() + millis * 1_000;
        while clock::now() < end && !has_failed() {
            self.run_until(end.min(clock::now() + CHECK_INTERVAL_MICROS));
            self.boards.values().for_each(|board| board.check(&|id| self.may_die(id, board)));
        }
    }

    fn may_die(&self, id: NodeId, observer: &Board) -> bool {
        let explains_death = |board: &Rc<Board>| {
            (board.swim.id() == id && board.has_uninformed_peers.get())
                || (observer.has_rejoined.get()
                    && board.unwitnessed_sleepers.borrow().contains(&id))
        };
        self.had_faults || self.boards.values().any(explains_death)
    }

    fn boot(&mut self, number: u8, id_of: u8, saves_epoch: bool) {
        self.had_faults |= self.boards.contains_key(&number) || id_of != number;
        self.executor.kill(number);
        self.boots += 1;
        // The factor allows for the epochs that the previous run has reached.
        let epoch = if saves_epoch { 100 * self.boots } else { 0 };
        let metadata = TagsBuf::<METADATA>::new("n").unwrap().as_bytes().to_vec();
        let port = Rc::new(Port::new(number, Rc::clone(&self.network)));
        let id = NodeId::new(10 + u64::from(id_of));
        let identity =
            Identity::new(id, port.external_address()).with_epoch(epoch).with_metadata(&metadata);
        let resources = Box::leak(Box::new(Resources::<MEMBERS, METADATA, 1_400, u16>::new()));
        let link = Link(Rc::clone(&port));
        let (swim, runner) =
            swim_embassy::new(resources, link, identity, self.config, self.rng.u128(..)).unwrap();
        swim.keep_tags(if number.is_multiple_of(2) { &["role"] } else { &[] });
        let sleep_delay = SleepDelay(Rc::new(Cell::new(Instant::MIN)));
        let layer = sleep_delay.clone();
        let drop_runner = Rc::new(Signal::new());
        let signal = Rc::clone(&drop_runner);
        self.executor.spawn(number, async move {
            select(signal.wait(), runner.run_with(layer)).await;
        });
        let board = Board {
            swim,
            port,
            events: RefCell::new(swim.events().unwrap()),
            is_encrypted: self.is_encrypted,
            salt: self.rng.u64(..),
            halted_until: Cell::new(Instant::MIN),
            drop_runner,
            is_runner_dropped: Cell::new(false),
            sleep_delay,
            has_uninformed_peers: Cell::new(false),
            unwitnessed_sleepers: RefCell::default(),
            has_rejoined: Cell::new(false),
            calls: RefCell::default(),
            model: RefCell::new(Model { metadata, epoch, ..Model::default() }),
        };
        board.require(swim.id() == id, "the ID is as set");
        if self.is_encrypted {
            board.call(Command::SetKeys);
        }
        self.boards.insert(number, Rc::new(board));
    }

    fn inject(&mut self, board: &Board, fault: Fault) {
        self.had_faults = true;
        let port = &board.port;
        match fault {
            Fault::PowerOff => {
                self.executor.kill(port.board);
                self.boards.remove(&port.board);
            }
            Fault::Halt(millis) => {
                board.halted_until.set(Instant::now() + Duration::from_millis(millis));
            }
            Fault::NewAddress => self.network.change_address(port.board),
            Fault::LinkDown => port.is_down.set(true),
            Fault::LinkUp => port.is_down.set(false),
            Fault::SendTime(millis) => port.send_millis.set(millis),
            Fault::SendErrors => port.fails_sends.set(true),
            Fault::Loss(percent) => self.loss_percent = percent,
            Fault::DropRunner => {
                board.drop_runner.signal(());
                board.is_runner_dropped.set(true);
                self.run_until(clock::now());
            }
            Fault::HangSends(millis) => {
                let until = Some(Instant::now() + Duration::from_millis(millis));
                port.hangs_until.update(|earlier| earlier.max(until));
            }
        }
    }

    fn run_until(&mut self, end_micros: u64) {
        loop {
            self.executor.run(|number| !self.boards[&number].is_halted());
            if clock::now() >= end_micros {
                return;
            }
            let halted = self.boards.values().filter(|board| board.is_halted());
            let resumptions = halted.map(|board| board.halted_until.get());
            let arrival = self.network.in_flight.borrow().front().map(|it| it.arrives_at);
            let times = resumptions.chain(arrival).map(|at| at.as_micros());
            let next = times.chain(clock::next_alarm()).fold(end_micros, u64::min);
            clock::advance(next.max(clock::now()));
            while let Some(datagram) = self.network.pop_arrival() {
                for board in self.boards.values() {
                    if self.rng.u8(..100) >= self.loss_percent {
                        board.port.offer(&datagram);
                    }
                }
            }
        }
    }
}
