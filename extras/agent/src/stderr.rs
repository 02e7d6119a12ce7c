//! Writes error messages and log lines to standard error.
//!
//! By default, writes block if the reader of standard error is slow. [`make_nonblocking`] turns
//! this blocking off.

use std::io::{self, Write};
use std::sync::OnceLock;

use crate::nonblocking_writer::{CLOSE_TIMEOUT, NonBlockingWriter};
use crate::terminal::EscapedText;

static OUTPUT: OnceLock<NonBlockingWriter> = OnceLock::new();

/// Moves all further writes to standard error to a background thread, so that callers never block.
///
/// # Errors
///
/// Returns an error if the thread cannot be spawned.
pub fn make_nonblocking() -> io::Result<()> {
    // Dropped lines are reported on standard error itself, once it is writable again.
    let drop_notice = |lines| {
        format!("swim: dropped {lines} lines because standard error was not read in time\n").into()
    };
    let output = NonBlockingWriter::start("swim-stderr", io::stderr(), |_| {}, drop_notice)?;
    // `set` only fails if this function has been called before.
    let _ = OUTPUT.set(output);
    Ok(())
}

/// Writes a message for the user to standard error, prefixed with `swim: `.
pub fn print_message(line: &str) {
    write_line(&format!("swim: {line}"));
}

/// Flushes queued lines. Call this before the process exits, or the last lines may be lost.
pub fn flush_before_exit() {
    if let Some(output) = OUTPUT.get() {
        output.close(CLOSE_TIMEOUT);
    }
}

/// Writes one line to standard error, with control characters escaped.
pub fn write_line(line: &str) {
    let line = format!("{}\n", EscapedText::from(line.replace('\n', "\\n")));
    match OUTPUT.get() {
        Some(output) => output.write(line.into_bytes()),
        // There is nowhere to report a failed write to standard error.
        None => _ = io::stderr().write_all(line.as_bytes()),
    }
}
