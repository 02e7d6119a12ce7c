//! Output for a reader that may be slow, stopped or gone, and text that is safe for a terminal.
//!
//! A thread writes the lines. A member that waited for the reader would answer no pings.

use std::io::{self, ErrorKind, Write};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::thread;
use std::time::Duration;

use crate::diagnostics;

/// Lines that wait for the reader, at most. Further ones are dropped and counted. `members` prints
/// a line for each member at once.
const WAITING_MAX: usize = 16_384;
/// How long the end of the program waits for a slow reader.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time between two attempts to write: a full disk, a full pipe that does not block.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A queue of lines, and the thread that writes them.
pub struct Output {
    lines: SyncSender<String>,
    /// Disconnected when the thread has ended.
    end: Receiver<()>,
    /// Lines that were dropped after the last one in the queue.
    dropped: u64,
    /// The line that replaces so many dropped ones.
    gap: Box<dyn Fn(u64) -> String>,
}

impl Output {
    /// # Errors
    ///
    /// The system refuses another thread.
    pub fn start(
        stream: impl Write + Send + 'static,
        gap: impl Fn(u64) -> String + 'static,
    ) -> io::Result<Self> {
        let (lines, waiting) = sync_channel(WAITING_MAX);
        let (running, end) = channel();
        thread::Builder::new().spawn(move || {
            write_lines(stream, waiting);
            drop(running);
        })?;
        Ok(Self { lines, end, dropped: 0, gap: Box::new(gap) })
    }

    /// Queues a line with its line break. Never waits.
    pub fn write(&mut self, mut line: String) {
        if self.dropped > 0 {
            line.insert_str(0, &(self.gap)(self.dropped));
        }
        if self.lines.try_send(line).is_ok() {
            self.dropped = 0;
            return;
        }
        if self.dropped == 0 {
            report_loss("it is not being read");
        }
        self.dropped += 1;
    }

    /// Waits until all lines are written, for [`CLOSE_TIMEOUT`] at most.
    pub fn close(self) {
        drop(self.lines);
        let _ = self.end.recv_timeout(CLOSE_TIMEOUT);
    }
}

/// Escapes the characters for which [`is_hidden`] holds, as `\u202e`: valid in JSON too. Members
/// choose their names, tags and events.
pub fn visible(line: &str) -> String {
    let mut text = String::new();
    for letter in line.chars() {
        if !is_hidden(letter) {
            text.push(letter);
            continue;
        }
        for unit in letter.encode_utf16(&mut [0; 2]) {
            text.push_str(&format!("\\u{unit:04x}"));
        }
    }
    text
}

/// Whether a character turns, hides or moves other text, as control characters do.
pub fn is_hidden(letter: char) -> bool {
    if letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}') {
        return true;
    }
    // Accents are escaped only if no letter stands before them.
    letter > '~' && !letter.is_whitespace() && format!("a{letter}").escape_debug().count() > 2
}

/// Writes each line to its end, however long that takes, so that no line is cut.
fn write_lines(mut stream: impl Write, lines: Receiver<String>) {
    for line in lines {
        let mut rest = line.as_bytes();
        let mut is_reported = false;
        while !rest.is_empty() {
            let error = match stream.write(rest) {
                Ok(0) => ErrorKind::WriteZero.into(),
                Ok(len) => {
                    rest = &rest[len..];
                    continue;
                }
                Err(error) => error,
            };
            let is_brief = matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock);
            if !is_brief && !is_reported {
                report_loss(&error.to_string());
                is_reported = true;
            }
            thread::sleep(RETRY_INTERVAL);
        }
        // After an error, the next write sends what is left in the buffer.
        let _ = stream.flush();
    }
}

fn report_loss(reason: &str) {
    diagnostics::say(&format!("cannot write to standard output: {reason}; lines are dropped"));
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_reader_that_continues_gets_the_waiting_lines_and_the_number_of_dropped_ones() {
        let (reader, writer) = io::pipe().unwrap();
        let mut output = Output::start(writer, |lines| format!("{lines} lost\n")).unwrap();
        let mut written = 0;
        while output.dropped < 3 {
            output.write("line\n".into());
            written += 1;
        }
        // The thread may have made room between two lines that were dropped.
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let mut seen = 0;
        while seen < written - 3 {
            let line = lines.next().unwrap();
            seen += line.strip_suffix(" lost").map_or(1, |lost| lost.parse().unwrap());
        }
        output.write("last\n".into());
        output.close();
        assert_eq!(lines.collect::<Vec<_>>(), ["3 lost", "last"]);
    }

    #[test]
    fn characters_that_turn_or_hide_text_are_escaped() {
        assert_eq!(visible("a\u{202e}b\n\u{9b}\u{e0041}"), r"a\u202eb\u000a\u009b\udb40\udc41");
        for harmless in ["db-1", "München", "e\u{301}", "北京\u{3000}", "a b"] {
            assert_eq!(visible(harmless), harmless);
        }
    }
}
