//! A round-robin executor, like the one on a microcontroller.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// If tasks need more rounds than this at one instant of virtual time, one of them must be
/// spinning.
const MAX_TURNS: usize = 10_000;

#[derive(Default)]
pub struct Executor {
    tasks: Vec<Task>,
}

struct Task {
    /// The board that owns the task. Tasks of a halted board do not run.
    board: u8,
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
    flag: Arc<Flag>,
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Executor {
    pub fn spawn(&mut self, board: u8, future: impl Future<Output = ()> + 'static) {
        let flag = Arc::new(Flag(AtomicBool::new(true)));
        self.tasks.push(Task { board, future: Some(Box::pin(future)), flag });
    }

    /// Drops all tasks of a board.
    pub fn kill(&mut self, board: u8) {
        self.tasks.retain(|task| task.board != board);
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
        let awake: Vec<usize> = (0..self.tasks.len())
            .rev()
            .filter(|&number| runs(self.tasks[number].board))
            .filter(|&number| self.tasks[number].flag.0.swap(false, Ordering::Relaxed))
            .collect();
        for &number in &awake {
            self.tasks[number].poll();
        }
        !awake.is_empty()
    }
}

impl Task {
    fn poll(&mut self) {
        let waker = Waker::from(Arc::clone(&self.flag));
        let Some(future) = &mut self.future else { return };
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            self.future = None;
        }
    }
}
