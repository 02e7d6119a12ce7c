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

use crate::unix_time::now_unix_ms;

/// The number of recent lines that are kept and replayed to each new reader.
const MAX_BACKLOG_LINES: usize = 512;
/// The number of lines that are queued for a slow reader. Beyond that, the oldest lines are
/// dropped.
const MAX_QUEUED_LINES: usize = 1_024;

/// The log buffer of this process.
static LOG: LazyLock<LogBuffer> = LazyLock::new(LogBuffer::new);

/// The most recent log lines, and a broadcast channel for new ones.
struct LogBuffer {
    backlog: Mutex<VecDeque<Arc<LogLine>>>,
    lines: Sender<Arc<LogLine>>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct LogLine {
    pub unix_ms: u64,
    pub level: Level,
    pub text: String,
}

/// A subscription to the log that yields the buffered lines first, then new lines as they are
/// logged.
pub struct LogSubscription {
    level: Level,
    backlog: VecDeque<Arc<LogLine>>,
    lines: Receiver<Arc<LogLine>>,
}

/// The number of lines that a reader skipped because it fell behind.
#[derive(Debug, PartialEq, Eq)]
pub struct Lagged(pub u64);

/// The severity of a log line. As a filter, each level also includes the more severe ones.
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

/// Stores each `tracing` event as a line that [`subscribe`] can return.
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
        LOG.write(LogLine { unix_ms: now_unix_ms(), level, text });
    }
}

/// Returns a reader for all lines at `level` or a more severe level.
pub fn subscribe(level: Level) -> LogSubscription {
    LOG.subscribe(level)
}

impl LogBuffer {
    fn new() -> Self {
        Self { backlog: Mutex::default(), lines: channel(MAX_QUEUED_LINES).0 }
    }

    fn write(&self, line: LogLine) {
        let line = Arc::new(line);
        let mut backlog = self.backlog.lock().unwrap_or_else(PoisonError::into_inner);
        if backlog.len() == MAX_BACKLOG_LINES {
            backlog.pop_front();
        }
        backlog.push_back(Arc::clone(&line));
        // Sending only fails if there are no readers.
        let _ = self.lines.send(line);
    }

    fn subscribe(&self, level: Level) -> LogSubscription {
        // Holding the lock blocks writers, so no line is lost or duplicated between the snapshot
        // and the subscription.
        let backlog = self.backlog.lock().unwrap_or_else(PoisonError::into_inner);
        LogSubscription { level, backlog: backlog.clone(), lines: self.lines.subscribe() }
    }
}

impl LogSubscription {
    /// Returns the next line. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Returns [`Lagged`] if the reader fell behind. The next call returns the first line after the
    /// gap.
    pub async fn next(&mut self) -> Result<Arc<LogLine>, Lagged> {
        loop {
            let line = match self.backlog.pop_front() {
                Some(line) => line,
                None => match self.lines.recv().await {
                    Ok(line) => line,
                    Err(RecvError::Lagged(missed)) => return Err(Lagged(missed)),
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
    async fn a_reader_gets_the_backlog_and_the_number_of_missed_lines() {
        let log = LogBuffer::new();
        (0..=MAX_BACKLOG_LINES).for_each(|number| log.write(line(number, Level::Info)));
        log.write(line(0, Level::Debug));
        let mut reader = log.subscribe(Level::Info);
        assert_eq!(reader.next().await.unwrap().text, "2", "the oldest two are gone");
        for _ in 3..=MAX_BACKLOG_LINES {
            reader.next().await.unwrap();
        }
        (0..MAX_QUEUED_LINES + 3).for_each(|number| log.write(line(number, Level::Info)));
        assert_eq!(reader.next().await, Err(Lagged(3)));
        assert_eq!(reader.next().await.unwrap().text, "3");
    }
}
