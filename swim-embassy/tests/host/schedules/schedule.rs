//! What a schedule contains, and how it is generated and simplified. Times are in milliseconds.

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use swim_test_support::schedules::Case;

use super::simulation::Simulation;

pub const MAX_BOARDS: u8 = 6;

/// Long enough for most steps to end, so any other pause in a shrunk schedule matters.
const PLAIN_PAUSE: u64 = 5_000;

#[derive(Clone, Serialize, Deserialize)]
pub struct Schedule {
    pub rng_seed: u64,
    pub preset: Preset,
    pub is_encrypted: bool,
    pub steps: Vec<Step>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Preset {
    Lan,
    LanFast,
    Local,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Step {
    pub board: u8,
    pub operation: Operation,
    /// The time until the next step. If it is zero, no task runs in between.
    pub pause: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Starts or restarts the board, with the ID that belongs to the board `id_of`.
    Boot {
        id_of: u8,
        saves_epoch: bool,
    },
    Call(Command),
    Await(AsyncCall),
    Inject(Fault),
}

/// A call that returns at once. Seeds and filters refer to boards by their numbers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Command {
    AddSeed(u8),
    RemoveSeed(u8),
    StartDiscovery,
    StopDiscovery,
    StartAloneAfter(u64),
    /// Sets a filter that rejects one board, or none.
    SetAddressFilter(Option<u8>),
    /// Advertises the external address of a new NAT.
    SetAddress,
    /// Passes an address that is not unicast to each method that takes one.
    UseInvalidAddress,
    Rejoin,
    SetMetadata {
        len: usize,
        has_name: bool,
    },
    SetTag {
        len: usize,
    },
    RemoveTag,
    DelaySleep(u64),
    Wake,
    SetKeys,
    AddKey(u8),
    SetEncryptionMode,
    /// Takes all subscriptions that are left, and drops them.
    Subscribe,
    /// Drops the futures of all pending calls.
    DropFutures,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum AsyncCall {
    Leave,
    /// If the call succeeds and `halts` is set, no task runs for the rest of the sleep.
    Sleep {
        millis: u64,
        halts: bool,
    },
    WaitSynchronized,
    WaitEpochAbove,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Fault {
    PowerOff,
    Halt(u64),
    NewAddress,
    LinkDown,
    LinkUp,
    SendTime(u64),
    SendErrors,
    /// The percentage of datagrams that the whole network loses.
    Loss(u8),
    /// The runner's future is dropped, as by a `select`. The board's other tasks go on.
    DropRunner,
    /// Each `send` hangs until this time has passed.
    HangSends(u64),
}

impl Case for Schedule {
    const TEST: &str = "--test host boards_behave_as_documented_for_any_schedule";
    const DIRECTORY: &str = "embassy";

    fn from_seed(rng_seed: u64) -> Self {
        let rng = &mut Rng::with_seed(rng_seed);
        let boards = rng.u8(2..=MAX_BOARDS);
        let discovery_percent = rng.choice([0, 50, 100]).unwrap();
        let mut generator = Generator { rng: rng.fork(), boards, discovery_percent, steps: vec![] };
        for board in 0..boards {
            generator.boot(board, board);
        }
        // Few kinds of operations, often on the same board, make races likely (swarm testing).
        let kind_count = if rng.bool() { KINDS_WITHOUT_FAULTS } else { KINDS };
        let kinds = Vec::from_iter((0..rng.usize(3..12)).map(|_| rng.u8(..kind_count)));
        let same_board_percent = rng.u8(..90);
        let mut board = 0;
        for _ in 0..rng.usize(1..=24) {
            if rng.u8(..100) >= same_board_percent {
                board = rng.u8(..boards);
            }
            generator.draw(board, *rng.choice(&kinds).unwrap());
        }
        Self {
            rng_seed,
            preset: rng.choice([Preset::Lan, Preset::Lan, Preset::LanFast, Preset::Local]).unwrap(),
            is_encrypted: rng.u8(..5) == 0,
            steps: generator.steps,
        }
    }

    fn simplifications(&self) -> Vec<Self> {
        let mut simpler = Vec::new();
        for (index, step) in self.steps.iter().enumerate().rev() {
            let mut shorter = self.clone();
            shorter.steps.remove(index);
            simpler.push(shorter);
            if ![0, PLAIN_PAUSE].contains(&step.pause) {
                let mut plainer = self.clone();
                plainer.steps[index].pause = PLAIN_PAUSE;
                simpler.push(plainer);
            }
        }
        if self.is_encrypted {
            simpler.push(Self { is_encrypted: false, ..self.clone() });
        }
        if self.preset != Preset::Lan {
            simpler.push(Self { preset: Preset::Lan, ..self.clone() });
        }
        simpler
    }

    fn run(&self) {
        let mut simulation = Simulation::new(self);
        for step in &self.steps {
            simulation.apply(step.board, step.operation);
            simulation.run_for(step.pause);
        }
        simulation.check_convergence();
    }
}

/// The ranges of `kind` in [`Generator::draw`].
const KINDS_WITHOUT_FAULTS: u8 = 29;
const KINDS: u8 = 46;

struct Generator {
    rng: Rng,
    boards: u8,
    discovery_percent: u8,
    steps: Vec<Step>,
}

impl Generator {
    fn boot(&mut self, board: u8, id_of: u8) {
        let operation = Operation::Boot { id_of, saves_epoch: self.rng.bool() };
        self.steps.push(Step { board, operation, pause: 0 });
        let other = self.rng.u8(..self.boards);
        if other != board && self.rng.u8(..25) == 0 {
            let operation = Operation::Call(Command::SetAddressFilter(Some(other)));
            self.steps.push(Step { board, operation, pause: 0 });
        }
        let join = if self.rng.u8(..100) < self.discovery_percent {
            Command::StartDiscovery
        } else {
            Command::AddSeed(if self.rng.bool() { 0 } else { self.rng.u8(..self.boards) })
        };
        self.push(board, Operation::Call(join));
    }

    fn draw(&mut self, board: u8, kind: u8) {
        use Operation::{Await, Call, Inject};

        let other = self.rng.u8(..self.boards);
        let len = self.rng.usize(1..20);
        let operation = match kind {
            0..=2 => Await(AsyncCall::Leave),
            3..=6 => Await(AsyncCall::Sleep { millis: self.millis(), halts: self.rng.bool() }),
            7 => Await(AsyncCall::WaitSynchronized),
            8 => Await(AsyncCall::WaitEpochAbove),
            9 => return self.occupy_waiter_slots(board),
            10..=12 => Call(Command::Rejoin),
            13 => Call(Command::AddSeed(other)),
            14 => Call(Command::RemoveSeed(other)),
            15 => Call(Command::StartDiscovery),
            16 => Call(Command::StopDiscovery),
            17 => Call(Command::StartAloneAfter(self.millis())),
            18 => Call(Command::UseInvalidAddress),
            19 => Call(Command::SetMetadata { len, has_name: self.rng.bool() }),
            20 => Call(Command::SetTag { len }),
            21 => Call(Command::RemoveTag),
            22 => Call(Command::DelaySleep(self.millis())),
            23 => Call(Command::Wake),
            24 => Call(Command::SetKeys),
            25 => Call(Command::AddKey(other)),
            26 => Call(Command::SetEncryptionMode),
            27 => Call(Command::Subscribe),
            28 => Call(Command::DropFutures),
            29 | 30 => return self.boot(board, board),
            31 | 32 => return self.boot(board, other),
            33 => Call(Command::SetAddressFilter((other != board).then_some(other))),
            34 => Call(Command::SetAddress),
            35 => Inject(Fault::PowerOff),
            36 => Inject(Fault::Halt(self.millis())),
            37 => Inject(Fault::NewAddress),
            38 | 39 => Inject(Fault::LinkDown),
            40 => Inject(Fault::LinkUp),
            41 => Inject(Fault::SendTime(self.rng.choice([2, 30, 300]).unwrap())),
            42 => Inject(Fault::SendErrors),
            43 => Inject(Fault::Loss(self.rng.choice([5, 30, 100]).unwrap())),
            44 => Inject(Fault::DropRunner),
            45 => Inject(Fault::HangSends(self.rng.choice([1_000, 8_000, 30_000]).unwrap())),
            KINDS.. => unreachable!(),
        };
        self.push(board, operation);
    }

    /// Makes later calls fall back to polling, so that they can miss a brief state.
    fn occupy_waiter_slots(&mut self, board: u8) {
        let operation = Operation::Await(AsyncCall::WaitEpochAbove);
        self.steps.extend([Step { board, operation, pause: 0 }; crate::MAX_WAITERS]);
    }

    fn push(&mut self, board: u8, operation: Operation) {
        let pause = self.millis();
        self.steps.push(Step { board, operation, pause });
    }

    fn millis(&mut self) -> u64 {
        let max = self.rng.choice([0, 0, 5, 5, 300, 1_500, 1_500, 8_000, 8_000, 45_000, 200_000]);
        self.rng.u64(..=max.unwrap())
    }
}
