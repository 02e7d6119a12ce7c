//! The log: lines on standard error. The latest ones are kept for `swim monitor`.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use clap::ValueEnum;
use humantime::format_rfc3339_millis;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::broadcast::{Receiver, Sender, channel};

use crate::clock::{at_unix_ms, unix_ms};
use crate::diagnostics;

/// Lines that the next reader gets first.
const KEPT_MAX: usize = 512;
/// Lines that wait for a slow reader. Further ones replace the oldest.
const WAITING_MAX: usize = 1_024;

/// The [`Level`] up to which lines are written to standard error.
static PRINTED: AtomicU8 = AtomicU8::new(Level::Warn as u8);

/// The log of this process.
static LOG: LazyLock<Log> = LazyLock::new(Log::new);

/// The latest lines, and the readers of new ones.
struct Log {
    kept: Mutex<VecDeque<Arc<LogLine>>>,
    lines: Sender<Arc<LogLine>>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct LogLine {
    pub unix_ms: u64,
    pub level: Level,
    pub text: String,
}

/// Reads the kept lines, then new ones.
pub struct Reader {
    level: Level,
    kept: VecDeque<Arc<LogLine>>,
    lines: Receiver<Arc<LogLine>>,
}

/// This many lines are missing here, because they were not read in time.
#[derive(Debug, PartialEq, Eq)]
pub struct Missed(pub u64);

/// How important a line is. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Level {
    Warn,
    Info,
    Debug,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

/// From now on, lines with this level or a more important one are written to standard error.
pub fn set_level(level: Level) {
    PRINTED.store(level as u8, Ordering::Relaxed);
}

/// Adds a line.
pub fn write(level: Level, text: &str) {
    let line = LogLine { unix_ms: unix_ms(), level, text: text.to_owned() };
    if level as u8 <= PRINTED.load(Ordering::Relaxed) {
        let time = format_rfc3339_millis(at_unix_ms(line.unix_ms));
        diagnostics::write(&format!("{time} {level}: {text}"));
    }
    LOG.write(line);
}

/// All lines with this level or a more important one.
pub fn read(level: Level) -> Reader {
    LOG.read(level)
}

impl Log {
    fn new() -> Self {
        Self { kept: Mutex::default(), lines: channel(WAITING_MAX).0 }
    }

    fn write(&self, line: LogLine) {
        let line = Arc::new(line);
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.len() == KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back(Arc::clone(&line));
        // An error without readers.
        let _ = self.lines.send(line);
    }

    fn read(&self, level: Level) -> Reader {
        // While this is locked, no line is written.
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        Reader { level, kept: kept.clone(), lines: self.lines.subscribe() }
    }
}

impl Reader {
    /// The next line. Cancel safe.
    ///
    /// # Errors
    ///
    /// Lines are missing. The next call returns the line after them.
    pub async fn next(&mut self) -> Result<Arc<LogLine>, Missed> {
        loop {
            let line = match self.kept.pop_front() {
                Some(line) => line,
                None => match self.lines.recv().await {
                    Ok(line) => line,
                    Err(RecvError::Lagged(missed)) => return Err(Missed(missed)),
                    Err(RecvError::Closed) => std::future::pending().await,
                },
            };
            if line.level <= self.level {
                return Ok(line);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(number: usize, level: Level) -> LogLine {
        LogLine { unix_ms: 0, level, text: number.to_string() }
    }

    #[tokio::test]
    async fn a_reader_gets_the_last_lines_and_the_number_of_those_it_has_missed() {
        let log = Log::new();
        (0..=KEPT_MAX).for_each(|number| log.write(line(number, Level::Info)));
        log.write(line(0, Level::Debug));
        let mut reader = log.read(Level::Info);
        assert_eq!(reader.next().await.unwrap().text, "2", "the oldest two are gone");
        for _ in 3..=KEPT_MAX {
            reader.next().await.unwrap();
        }
        (0..WAITING_MAX + 3).for_each(|number| log.write(line(number, Level::Info)));
        assert_eq!(reader.next().await, Err(Missed(3)));
        assert_eq!(reader.next().await.unwrap().text, "3");
    }
}
