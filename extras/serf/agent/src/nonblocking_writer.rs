//! Non-blocking line output to a stream whose reader may be slow, suspended or gone, and escaping
//! of text for terminals.
//!
//! A dedicated thread writes the lines, because a member that blocked on the reader would stop
//! responding to pings.

use std::io::{self, ErrorKind, Write};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::thread;
use std::time::Duration;

use crate::stderr_output;

/// The maximum number of lines that are queued for the reader. Further lines are dropped and
/// counted. The limit is high because the `members` command prints one line per member in a single
/// burst.
const MAX_QUEUED_LINES: usize = 16_384;
/// How long the process waits at exit for a slow reader to accept the queued lines.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before retrying a write that failed, for example on a full disk or a full non-blocking
/// pipe.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A bounded queue of lines, and the thread that writes them.
pub struct NonBlockingWriter {
    lines: SyncSender<String>,
    /// Disconnects when the writer thread exits.
    thread_exited: Receiver<()>,
    /// The number of lines dropped since a line was last queued.
    dropped: u64,
    /// Formats the notice that is written in place of a given number of dropped lines.
    drop_notice: Box<dyn Fn(u64) -> String>,
}

impl NonBlockingWriter {
    /// # Errors
    ///
    /// Returns an error if the writer thread cannot be spawned.
    pub fn start(
        stream: impl Write + Send + 'static,
        drop_notice: impl Fn(u64) -> String + 'static,
    ) -> io::Result<Self> {
        let (lines, queued) = sync_channel(MAX_QUEUED_LINES);
        let (running, thread_exited) = channel();
        thread::Builder::new().spawn(move || {
            write_lines(stream, queued);
            drop(running);
        })?;
        Ok(Self { lines, thread_exited, dropped: 0, drop_notice: Box::new(drop_notice) })
    }

    /// Queues a line, which must end with a newline, or drops it if the queue is full. Never
    /// blocks.
    pub fn write(&mut self, mut line: String) {
        if self.dropped > 0 {
            line.insert_str(0, &(self.drop_notice)(self.dropped));
        }
        if self.lines.try_send(line).is_ok() {
            self.dropped = 0;
            return;
        }
        if self.dropped == 0 {
            warn_output_blocked("it is not being read");
        }
        self.dropped += 1;
    }

    /// Waits up to [`CLOSE_TIMEOUT`] for the queued lines to be written.
    pub fn close(self) {
        drop(self.lines);
        let _ = self.thread_exited.recv_timeout(CLOSE_TIMEOUT);
    }
}

/// Replaces the characters that match [`needs_escaping`] with escapes such as `\u202e`, which are
/// also valid in JSON. Escaping is needed because names, tags and events come from other members.
pub fn escape_for_terminal(line: &str) -> String {
    let mut text = String::new();
    for c in line.chars() {
        if !needs_escaping(c) {
            text.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            text.push_str(&format!("\\u{unit:04x}"));
        }
    }
    text
}

/// Returns whether a character could reorder, hide or move other text, as control characters and
/// bidirectional overrides do.
pub fn needs_escaping(c: char) -> bool {
    if c.is_control() || matches!(c, '\u{2028}' | '\u{2029}') {
        return true;
    }
    // Put a letter before the character, because `escape_debug` escapes a combining accent at the
    // start of a string.
    c > '~' && !c.is_whitespace() && format!("a{c}").escape_debug().count() > 2
}

/// Writes the queued lines to `stream`. Partial writes are retried indefinitely, so that no line is
/// truncated.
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
            let is_transient =
                matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock);
            if !is_transient && !is_reported {
                warn_output_blocked(&error.to_string());
                is_reported = true;
            }
            thread::sleep(RETRY_DELAY);
        }
        // If the flush fails, the next write sends the data that is still buffered.
        let _ = stream.flush();
    }
}

fn warn_output_blocked(reason: &str) {
    stderr_output::print_prefixed_message(&format!(
        "cannot write to standard output: {reason}; dropping lines"
    ));
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_resumed_reader_gets_the_queued_lines_and_the_number_of_dropped_ones() {
        let (reader, writer) = io::pipe().unwrap();
        let mut output =
            NonBlockingWriter::start(writer, |lines| format!("{lines} lost\n")).unwrap();
        let mut written = 0;
        while output.dropped < 3 {
            output.write("line\n".into());
            written += 1;
        }
        // The writer thread may have freed a queue slot between two dropped lines.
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
    fn characters_that_reorder_or_hide_text_are_escaped() {
        assert_eq!(
            escape_for_terminal("a\u{202e}b\n\u{9b}\u{e0041}"),
            r"a\u202eb\u000a\u009b\udb40\udc41"
        );
        for harmless in ["db-1", "München", "e\u{301}", "北京\u{3000}", "a b"] {
            assert_eq!(escape_for_terminal(harmless), harmless);
        }
    }
}
