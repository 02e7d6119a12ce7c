//! A watchdog that terminates a hung test.

use std::process;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

/// Longer than any completed run has taken, even on a busy machine.
pub const MAX_TEST: Duration = Duration::from_secs(600);

/// Terminates the process after [`MAX_TEST`], unless it is dropped first.
pub struct Watchdog(
    #[expect(dead_code, reason = "held for the other end to see it go")] Sender<()>,
);

impl Watchdog {
    pub fn start() -> Self {
        let (sender, dropped) = mpsc::channel();
        thread::spawn(move || {
            if dropped.recv_timeout(MAX_TEST) == Err(RecvTimeoutError::Timeout) {
                eprintln!("the test has not ended after {MAX_TEST:?}");
                // A panic would not stop the thread that hangs.
                process::exit(1);
            }
        });
        Self(sender)
    }
}
