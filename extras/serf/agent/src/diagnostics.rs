//! Standard error: messages for the user, and the log.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use humantime::format_rfc3339_millis;

use crate::output::visible;

static IS_VERBOSE: AtomicBool = AtomicBool::new(false);

/// Whether [`inform`] writes its lines.
pub fn set_verbose(is_verbose: bool) {
    IS_VERBOSE.store(is_verbose, Ordering::Relaxed);
}

/// Writes a line for the user.
pub fn say(line: &str) {
    write(&format!("swim-serf: {line}"));
}

/// Logs a warning.
pub fn warn(text: &str) {
    log("warn", text);
}

/// Logs a line for `--verbose`.
pub fn inform(text: &str) {
    if IS_VERBOSE.load(Ordering::Relaxed) {
        log("info", text);
    }
}

fn log(level: &str, text: &str) {
    write(&format!("{} {level}: {text}", format_rfc3339_millis(SystemTime::now())));
}

fn write(line: &str) {
    // A failure of standard error cannot be reported.
    let _ = io::stderr().write_all(format!("{}\n", visible(line)).as_bytes());
}
