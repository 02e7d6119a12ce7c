//! Tracks when a service last touched its heartbeat file.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use swim_tokio::unstable::run_on_thread;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Measures the age of a heartbeat file with the monotonic clock. The modification time alone is
/// unreliable, because the system clock may have been adjusted or the file may be on another
/// machine.
#[derive(Default)]
pub struct HeartbeatFileTracker {
    last: Option<FileObservation>,
    /// A `stat` call that is still running after its check timed out.
    pending: Option<JoinHandle<io::Result<SystemTime>>>,
}

struct FileObservation {
    at: Instant,
    modified: SystemTime,
    /// The age of the file at the time of this observation.
    age: Duration,
}

impl HeartbeatFileTracker {
    /// Reads the file's modification time on another thread. If the disk hangs, later calls wait
    /// for the same thread instead of each leaking a new one.
    pub async fn read_mtime(&mut self, path: &Path) -> io::Result<SystemTime> {
        // Discard the result of an earlier call, because it is out of date.
        self.pending.take_if(|pending| pending.is_finished());
        let pending = self.pending.get_or_insert_with(|| {
            let path = path.to_owned();
            tokio::spawn(run_on_thread(move || path.metadata()?.modified()))
        });
        let modified = pending.await;
        self.pending = None;
        modified?
    }

    /// Returns the time since the file last changed, given its current modification time.
    pub fn age(&mut self, modified: SystemTime, wall_clock: SystemTime, now: Instant) -> Duration {
        // A modification time in the future is meaningless. On the first observation such a file
        // counts as fresh, so it must change within the next interval.
        let wall_clock_age = wall_clock.duration_since(modified).unwrap_or_default();
        let age = match &self.last {
            None => wall_clock_age,
            Some(last) if last.modified == modified => last.age + (now - last.at),
            Some(last) => wall_clock_age.min(now - last.at),
        };
        self.last = Some(FileObservation { at: now, modified, age });
        age
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_age_of_a_file_is_correct_from_the_first_observation() {
        let (wall_clock, now) = (SystemTime::now(), Instant::now());
        assert_eq!(HeartbeatFileTracker::default().age(wall_clock - HOUR, wall_clock, now), HOUR);
        assert_eq!(
            HeartbeatFileTracker::default().age(wall_clock - SECOND, wall_clock, now),
            SECOND
        );
    }

    #[test]
    fn a_file_from_the_future_grows_old() {
        let (wall_clock, now) = (SystemTime::now(), Instant::now());
        let mut heartbeat = HeartbeatFileTracker::default();
        let modified = wall_clock + HOUR;
        assert_eq!(heartbeat.age(modified, wall_clock, now), Duration::ZERO);
        for seconds in 1..5 {
            let passed = SECOND * seconds;
            assert_eq!(heartbeat.age(modified, wall_clock + passed, now + passed), passed);
        }
        // The file is touched after the clock was corrected.
        let passed = SECOND * 10;
        let touched = wall_clock + SECOND * 9;
        assert_eq!(heartbeat.age(touched, wall_clock + passed, now + passed), SECOND);
    }

    #[test]
    fn a_clock_jump_does_not_age_a_file() {
        let (wall_clock, now) = (SystemTime::now(), Instant::now());
        let mut heartbeat = HeartbeatFileTracker::default();
        heartbeat.age(wall_clock, wall_clock, now);
        assert_eq!(heartbeat.age(wall_clock, wall_clock + HOUR, now + SECOND), SECOND);
        let touched = wall_clock + SECOND;
        assert_eq!(heartbeat.age(touched, wall_clock + HOUR, now + SECOND * 2), SECOND);
    }
}
