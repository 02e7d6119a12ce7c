//! Logging with `tracing`: to standard error, filtered by `-v` and `RUST_LOG`, and to a buffer that
//! `swim monitor` reads.

mod ring_buffer;

use std::{env, io};

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt;
use tracing_subscriber::prelude::*;

use crate::stderr;
use ring_buffer::BufferLayer;

pub use ring_buffer::{Lagged, Level, LogLine, LogSubscription, subscribe};

/// Installs the global subscriber. `verbosity` is the number of `-v` options.
pub fn init(verbosity: u8) {
    let level = match verbosity {
        0 => LevelFilter::WARN,
        1 => LevelFilter::INFO,
        _ => LevelFilter::DEBUG,
    };
    let directives = env::var_os("RUST_LOG").unwrap_or_default();
    let filter = parse_filter(level, &directives.to_string_lossy()).unwrap_or_else(|directive| {
        stderr::print_message(&format!(
            "ignoring RUST_LOG: invalid directive {directive:?}; expected LEVEL or TARGET=LEVEL, \
             as in RUST_LOG=info,swim_tokio=debug"
        ));
        default_filter(level)
    });
    let stderr = fmt::layer().with_ansi(false).with_writer(|| StderrWriter).with_filter(filter);
    // `swim monitor` can request debug lines at any time, regardless of the standard error filter.
    let buffer = BufferLayer.with_filter(default_filter(LevelFilter::DEBUG));
    tracing_subscriber::registry().with(stderr).with(buffer).init();
}

fn default_filter(level: LevelFilter) -> Targets {
    // Disable the logs of the libraries, because the agent already reports membership events and
    // the status of its votes.
    let libraries = ["swim_tokio", "swim_cluster"].map(|target| (target, LevelFilter::OFF));
    Targets::new().with_default(level).with_targets(libraries)
}

/// Applies comma-separated directives on top of the default filter, so that a directive for one
/// target does not silence the warnings of the others. On error, returns the first invalid
/// directive.
fn parse_filter(level: LevelFilter, directives: &str) -> Result<Targets, &str> {
    let mut filter = default_filter(level);
    for directive in directives.split(',').map(str::trim) {
        // `Targets` would read an empty directive as `error`.
        if directive.is_empty() {
            continue;
        }
        let parsed: Targets = directive.parse().map_err(|_| directive)?;
        // `Targets` would accept any string as a target name, even a misspelled log level.
        let is_target = directive.contains('=') || directive.starts_with("swim");
        match parsed.default_level() {
            Some(level) => filter = filter.with_default(level),
            None if is_target && !directive.ends_with('=') => filter = filter.with_targets(parsed),
            None => return Err(directive),
        }
    }
    Ok(filter)
}

/// Passes each log line to [`stderr::write_line`], which escapes control characters and, in an
/// agent, never blocks.
struct StderrWriter;

impl io::Write for StderrWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The formatter writes each event with a single call.
        let line = String::from_utf8_lossy(bytes);
        stderr::write_line(line.strip_suffix('\n').unwrap_or(&line));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    fn is_enabled(directives: &str, target: &str, level: Level) -> bool {
        parse_filter(LevelFilter::WARN, directives).unwrap().would_enable(target, &level)
    }

    #[test]
    fn directives_override_the_default_level_for_their_targets_only() {
        assert!(is_enabled("debug", "swim::daemon", Level::DEBUG));
        assert!(!is_enabled("off", "swim::daemon", Level::WARN));
        assert!(is_enabled("swim::control=debug, info", "swim::control::server", Level::DEBUG));
        assert!(!is_enabled("swim::control=debug, info", "swim::daemon", Level::DEBUG));
        for directives in ["", ",", "other=debug", "swim_tokio=info,"] {
            assert!(is_enabled(directives, "swim::daemon", Level::WARN), "{directives}");
            assert!(!is_enabled(directives, "swim::daemon", Level::INFO), "{directives}");
        }
    }

    #[test]
    fn library_events_are_logged_only_when_their_target_is_named() {
        for directives in ["", "trace", "swim=debug"] {
            assert!(!is_enabled(directives, "swim_tokio::runner", Level::WARN), "{directives}");
            assert!(!is_enabled(directives, "swim_cluster::views", Level::WARN), "{directives}");
        }
        for directives in ["swim_tokio", "swim_tokio=debug,info"] {
            assert!(is_enabled(directives, "swim_tokio::runner", Level::INFO), "{directives}");
        }
    }

    #[test]
    fn invalid_directives_are_rejected() {
        for directive in ["inof", "swim=loud", "swim=", "a=b=c"] {
            let directives = format!("info,{directive}");
            assert_eq!(parse_filter(LevelFilter::WARN, &directives), Err(directive));
        }
    }
}
