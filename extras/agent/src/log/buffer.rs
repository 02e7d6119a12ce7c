//! A `tracing` layer that keeps the latest log lines in a ring buffer for `swim monitor`.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use clap::ValueEnum;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::broadcast::{Receiver, Sender, channel};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::{Context, Layer};

use crate::clock::unix_ms;

/// Lines that the next reader gets first.
const KEPT_MAX: usize = 512;
/// Lines that wait for a slow reader. Further ones replace the oldest.
const WAITING_MAX: usize = 1_024;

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

/// Stores each event as a line for [`read`].
pub struct BufferLayer;

impl<S: Subscriber> Layer<S> for BufferLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = match *event.metadata().level() {
            tracing::Level::ERROR | tracing::Level::WARN => Level::Warn,
            tracing::Level::INFO => Level::Info,
            _ => Level::Debug,
        };
        let mut text = String::new();
        // Writing to a string fails only if a field's formatter does. Keep what was written.
        let _ = DefaultFields::new().format_fields(Writer::new(&mut text), event);
        LOG.write(LogLine { unix_ms: unix_ms(), level, text });
    }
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
