//! Standard error: messages for the user, and the log.

use std::io::{self, Write};

use crate::output::visible;

/// Writes a line for the user.
pub fn say(line: &str) {
    write(&format!("swim-serf: {line}"));
}

/// Writes a line, with control characters escaped.
pub fn write(line: &str) {
    // A failure of standard error cannot be reported.
    let _ = io::stderr().write_all(format!("{}\n", visible(line)).as_bytes());
}
