//! Writes error messages and log lines to standard error.

use std::io::{self, Write};

use crate::nonblocking_writer::escape_for_terminal;

/// Writes a message for the user to standard error, prefixed with `swim-serf: `.
pub fn print_prefixed_message(line: &str) {
    write_escaped_line(&format!("swim-serf: {line}"));
}

/// Writes one line to standard error, with control characters escaped.
pub fn write_escaped_line(line: &str) {
    // There is nowhere to report a failed write to standard error.
    let _ = io::stderr().write_all(format!("{}\n", escape_for_terminal(line)).as_bytes());
}
