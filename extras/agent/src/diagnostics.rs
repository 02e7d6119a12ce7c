//! Standard error: the reason for a failure, and the log.
//!
//! Writes wait for the reader, until a command calls [`never_wait`].

use std::io::{self, Write};
use std::sync::OnceLock;

use crate::output::{CLOSE_TIMEOUT, Output};
use crate::terminal::Visible;

static OUTPUT: OnceLock<Output> = OnceLock::new();

/// From now on, writes to standard error do not wait for the reader.
///
/// # Errors
///
/// The system refuses another thread.
pub fn never_wait() -> io::Result<()> {
    // Lost lines are reported here too, once standard error accepts lines again.
    let gap = |lines| {
        format!("swim: {lines} lines were dropped here, because they were not read in time\n")
            .into()
    };
    let output = Output::start("swim-stderr", io::stderr(), |_| {}, gap)?;
    // Fails if it was called before.
    let _ = OUTPUT.set(output);
    Ok(())
}

/// Writes a line for the user.
pub fn say(line: &str) {
    write(&format!("swim: {line}"));
}

/// Must be called before the program ends. Otherwise its last lines can be lost.
pub fn close() {
    if let Some(output) = OUTPUT.get() {
        output.close(CLOSE_TIMEOUT);
    }
}

/// Writes a line.
pub fn write(line: &str) {
    let line = format!("{}\n", Visible::from(line.replace('\n', "\\n")));
    match OUTPUT.get() {
        Some(output) => output.write(line.into_bytes()),
        // A failure of standard error cannot be reported.
        None => _ = io::stderr().write_all(line.as_bytes()),
    }
}
