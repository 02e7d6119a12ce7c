//! A round-robin executor, like the one on a microcontroller.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};

/// If tasks need more rounds than this at one instant of virtual time, one of them must be
/// spinning.
const MAX_TURNS: usize = 10_000;

#[derive(Default)]
pub struct Executor {
    /// The tasks, by the order in which they were spawned.
    tasks: BTreeMap<usize, Task>,
    spawned: usize,
    woken: Arc<Mutex<BTreeSet<usize>>>,
}

struct Task {
    /// The board that owns the task. Tasks of a halted board do not run.
    board: u8,
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
    waker: Waker,
}

struct TaskWaker {
    number: usize,
    woken: Arc<Mutex<BTreeSet<usize>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.woken.lock().unwrap().insert(self.number);
    }
}

impl Executor {
    pub fn spawn(&mut self, board: u8, future: impl Future<Output = ()> + 'static) {
        let (number, woken) = (self.spawned, Arc::clone(&self.woken));
        self.spawned += 1;
        let waker = Waker::from(Arc::new(TaskWaker { number, woken }));
        waker.wake_by_ref();
        self.tasks.insert(number, Task { board, future: Some(Box::pin(future)), waker });
    }

    /// Drops all tasks of a board.
    pub fn kill(&mut self, board: u8) {
        self.tasks.retain(|_, task| task.board != board);
    }

    /// Polls the tasks of all running boards until every task is waiting.
    pub fn run(&mut self, runs: impl Fn(u8) -> bool) {
        for _ in 0..MAX_TURNS {
            if !self.turn(&runs) {
                return;
            }
        }
        panic!("a task never waits");
    }

    /// Polls each woken task once, and returns `false` if there was none. The newest tasks go
    /// first, so that a member cannot rely on its network stack being polled before it.
    fn turn(&mut self, runs: impl Fn(u8) -> bool) -> bool {
        let mut has_polled = false;
        let woken = std::mem::take(&mut *self.woken.lock().unwrap());
        for number in woken.into_iter().rev() {
            match self.tasks.get_mut(&number) {
                Some(task) if runs(task.board) => {
                    task.poll();
                    has_polled = true;
                }
                Some(halted) => halted.waker.wake_by_ref(),
                None => {}
            }
        }
        has_polled
    }
}

impl Task {
    fn poll(&mut self) {
        let Some(future) = &mut self.future else { return };
        if future.as_mut().poll(&mut Context::from_waker(&self.waker)).is_ready() {
            self.future = None;
        }
    }
}
