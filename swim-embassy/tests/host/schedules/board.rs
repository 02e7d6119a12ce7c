//! A running board, and what its application may expect after the calls that it has made.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use embassy_sync::blocking_mutex::raw::NoopRawMutex;
use embassy_sync::signal::Signal;
use embassy_time::{Duration, Instant};
use swim_embassy::swim_protocol::encryption::KeyId;
use swim_embassy::swim_protocol::layer::{Context, Layer};
use swim_embassy::swim_protocol::storage::Fixed;
use swim_embassy::swim_protocol::{self, Lifecycle, NodeId, Status};
use swim_embassy::{Events, Swim};
use swim_test_support::schedules::{fail, trace};

use super::futures::PendingCall;
use super::link::Port;

pub const MEMBERS: usize = 32;
pub const METADATA: usize = 16;

pub struct Board {
    pub swim: Swim<'static, MEMBERS, METADATA, u16>,
    pub port: Rc<Port>,
    pub events: RefCell<Events<'static, u16>>,
    pub is_encrypted: bool,
    pub salt: u64,
    pub halted_until: Cell<Instant>,
    pub drop_runner: Rc<Signal<NoopRawMutex, ()>>,
    pub is_runner_dropped: Cell<bool>,
    pub sleep_delay: SleepDelay,
    /// Whether a leave or a sleep has ended with `NoPeers`. Members that were asleep or had left
    /// may then report this board as dead.
    pub has_uninformed_peers: Cell<bool>,
    /// The members that were asleep at that time. No awake member is left to tell a board that
    /// rejoins of their sleep.
    pub unwitnessed_sleepers: RefCell<BTreeSet<NodeId>>,
    pub has_rejoined: Cell<bool>,
    pub calls: RefCell<Vec<Rc<PendingCall>>>,
    pub model: RefCell<Model>,
}

#[derive(Default)]
pub struct Model {
    pub metadata: Vec<u8>,
    pub key_ids: Vec<KeyId>,
    pub seeds: BTreeSet<u16>,
    pub filtered_board: Option<u8>,
    pub epoch: u32,
    pub wants_to_leave: bool,
    pub discovers: bool,
    pub broadcasts_at_stop: u32,
    pub start_alone_after: Option<Duration>,
    /// The live peers according to the events.
    pub peers: BTreeMap<NodeId, Status>,
    /// Whether a warning has explained the current wait for the member list.
    pub has_warned: bool,
    pub unplugged_since: Option<Instant>,
    pub waiting_alone_since: Option<Instant>,
}

/// A layer whose flush delays every sleep until this time.
#[derive(Clone)]
pub struct SleepDelay(pub Rc<Cell<Instant>>);

impl Layer<u16, Fixed<MEMBERS, METADATA>> for SleepDelay {
    fn flush(
        &mut self,
        cx: &mut Context<'_, u16, Fixed<MEMBERS, METADATA>>,
        _: swim_protocol::Instant,
    ) -> Option<swim_protocol::Instant> {
        let until = swim_protocol::Instant::from_micros(self.0.get().as_micros());
        (cx.is_active() && cx.now() < until).then_some(until)
    }
}

impl Board {
    pub fn is_halted(&self) -> bool {
        Instant::now() < self.halted_until.get()
    }

    pub fn is_alive(&self) -> bool {
        self.swim.lifecycle() == Lifecycle::Alive
    }

    /// Fails the run unless `rule` holds.
    pub fn require(&self, holds: bool, rule: &str) {
        if !holds {
            let members = Vec::from_iter(self.swim.members().map(|it| (it.address, it.status)));
            let lifecycle = self.swim.lifecycle();
            fail(
                rule,
                format!("board {} is {lifecycle:?}, and lists {members:?}", self.port.board),
            );
        }
    }
}

/// Adds a line to the report of a failure.
pub fn log(board: u8, line: fmt::Arguments<'_>) {
    trace(|| format!("{:8.3} board {board}: {line}", Instant::now().as_micros() as f64 / 1e6));
}
