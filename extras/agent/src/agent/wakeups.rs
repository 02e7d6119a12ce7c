//! Notices that the process was stopped: by SIGSTOP, in a frozen container, or with its machine.
//! What it knows then is that of before, until the packets of the others have arrived.

use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep, sleep_until};

use crate::agent::lock;

/// Time between two looks at the clock.
const INTERVAL: Duration = Duration::from_millis(250);
/// Without a look for this time, the process was stopped.
const STOPPED_MIN: Duration = Duration::from_millis(750);
/// How long answers wait after that.
const CATCH_UP_TIME: Duration = Duration::from_millis(300);

pub struct Wakeups(Mutex<Times>);

struct Times {
    /// The time of day, because it goes on while a machine sleeps. If an operator sets it, answers
    /// wait once for nothing.
    seen_at: SystemTime,
    ready_at: Instant,
}

impl Wakeups {
    pub fn new() -> Self {
        Self(Mutex::new(Times { seen_at: SystemTime::now(), ready_at: Instant::now() }))
    }

    /// Looks at the clock until the agent ends.
    pub async fn watch(&self) {
        loop {
            sleep(INTERVAL).await;
            self.note(SystemTime::now(), Instant::now());
        }
    }

    /// Waits if the process was stopped until now. Cancel safe.
    pub async fn caught_up(&self) {
        let now = Instant::now();
        let ready_at = self.note(SystemTime::now(), now);
        if ready_at > now {
            sleep_until(ready_at).await;
        }
    }

    /// Returns when answers are right.
    fn note(&self, time: SystemTime, now: Instant) -> Instant {
        let mut times = lock(&self.0);
        if time.duration_since(times.seen_at).is_ok_and(|passed| passed >= STOPPED_MIN) {
            times.ready_at = now + CATCH_UP_TIME;
        }
        times.seen_at = time;
        times.ready_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_wait_after_a_stop_and_at_no_other_time() {
        let wakeups = Wakeups::new();
        let (time, now) = (SystemTime::now(), Instant::now());
        assert!(wakeups.note(time + INTERVAL, now) <= now);
        let stopped = INTERVAL + STOPPED_MIN;
        assert_eq!(wakeups.note(time + stopped, now), now + CATCH_UP_TIME);
        assert_eq!(wakeups.note(time + stopped + INTERVAL, now), now + CATCH_UP_TIME);
        // The clock was set back.
        assert_eq!(wakeups.note(time, now), now + CATCH_UP_TIME);
    }
}
