//! When a service has last touched its file.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use swim_tokio::blocking;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The last change of a file, by the monotonic clock. The time of the file alone can be wrong: the
/// clock of the machine may have been set since, or the file is on another machine.
#[derive(Default)]
pub struct Heartbeat {
    last: Option<Look>,
    /// A `stat` call that has outlasted its check.
    pending: Option<JoinHandle<io::Result<SystemTime>>>,
}

struct Look {
    at: Instant,
    modified: SystemTime,
    /// Time since the last change then.
    age: Duration,
}

impl Heartbeat {
    /// Reads the modification time on another thread. If the disk hangs, later calls wait for the
    /// same thread instead of leaking one each.
    pub async fn modified(&mut self, path: &Path) -> io::Result<SystemTime> {
        // The result of an earlier call is out of date.
        self.pending.take_if(|pending| pending.is_finished());
        let pending = self.pending.get_or_insert_with(|| {
            let path = path.to_owned();
            tokio::spawn(blocking::run(move || path.metadata()?.modified()))
        });
        let modified = pending.await;
        self.pending = None;
        modified?
    }

    /// Returns the time since the last change of a file that was `modified` at this time.
    pub fn age(&mut self, modified: SystemTime, wall_clock: SystemTime, now: Instant) -> Duration {
        // A time in the future says nothing. At the first look, the file then counts as new: it
        // must change within the next interval.
        let told = wall_clock.duration_since(modified).unwrap_or_default();
        let age = match &self.last {
            None => told,
            Some(last) if last.modified == modified => last.age + (now - last.at),
            Some(last) => told.min(now - last.at),
        };
        self.last = Some(Look { at: now, modified, age });
        age
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_age_of_a_file_is_right_from_the_first_look_on() {
        let (wall_clock, now) = (SystemTime::now(), Instant::now());
        assert_eq!(Heartbeat::default().age(wall_clock - HOUR, wall_clock, now), HOUR);
        assert_eq!(Heartbeat::default().age(wall_clock - SECOND, wall_clock, now), SECOND);
    }

    #[test]
    fn a_file_from_the_future_grows_old() {
        let (wall_clock, now) = (SystemTime::now(), Instant::now());
        let mut heartbeat = Heartbeat::default();
        let modified = wall_clock + HOUR;
        assert_eq!(heartbeat.age(modified, wall_clock, now), Duration::ZERO);
        for seconds in 1..5 {
            let passed = SECOND * seconds;
            assert_eq!(heartbeat.age(modified, wall_clock + passed, now + passed), passed);
        }
        // A touch after the clock was corrected.
        let passed = SECOND * 10;
        let touched = wall_clock + SECOND * 9;
        assert_eq!(heartbeat.age(touched, wall_clock + passed, now + passed), SECOND);
    }

    #[test]
    fn a_jump_of_the_clock_makes_no_file_old() {
        let (wall_clock, now) = (SystemTime::now(), Instant::now());
        let mut heartbeat = Heartbeat::default();
        heartbeat.age(wall_clock, wall_clock, now);
        assert_eq!(heartbeat.age(wall_clock, wall_clock + HOUR, now + SECOND), SECOND);
        let touched = wall_clock + SECOND;
        assert_eq!(heartbeat.age(touched, wall_clock + HOUR, now + SECOND * 2), SECOND);
    }
}
