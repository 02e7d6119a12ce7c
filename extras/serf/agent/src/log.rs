//! Logging with `tracing`: to standard error, filtered by `-v` and `RUST_LOG`.

use std::{env, io};

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt;
use tracing_subscriber::prelude::*;

use crate::stderr_output;

/// Installs the global subscriber. `verbosity` is the number of `-v` options.
pub fn init(verbosity: u8) {
    let level = match verbosity {
        0 => LevelFilter::WARN,
        1 => LevelFilter::INFO,
        _ => LevelFilter::DEBUG,
    };
    let directives = env::var_os("RUST_LOG").unwrap_or_default();
    let filter = parse_filter(level, &directives.to_string_lossy()).unwrap_or_else(|directive| {
        stderr_output::print_prefixed_message(&format!(
            "ignoring RUST_LOG: invalid directive {directive:?}; expected LEVEL or TARGET=LEVEL, \
             as in RUST_LOG=info,swim_tokio=debug"
        ));
        default_filter(level)
    });
    let stderr = fmt::layer().with_ansi(false).with_writer(|| StderrWriter).with_filter(filter);
    tracing_subscriber::registry().with(stderr).init();
}

fn default_filter(level: LevelFilter) -> Targets {
    // The libraries log every membership event in a gateway's swim cluster, so their logs are
    // opt-in.
    let libraries = ["swim_tokio", "swim_cluster"].map(|target| (target, LevelFilter::OFF));
    Targets::new().with_default(level).with_targets(libraries)
}

/// Applies comma-separated log directives on top of the default filter, so that a directive for one
/// target does not silence the warnings of other targets. On failure, returns the first invalid
/// directive.
fn parse_filter(level: LevelFilter, directives: &str) -> Result<Targets, &str> {
    let mut filter = default_filter(level);
    for directive in directives.split(',').map(str::trim) {
        // Skip empty directives, because `Targets` would parse one as the level `error`.
        if directive.is_empty() {
            continue;
        }
        let parsed: Targets = directive.parse().map_err(|_| directive)?;
        // Validate the directive here, because `Targets` would accept a misspelled level as a
        // target name.
        let is_target = directive.contains('=') || directive.starts_with("swim");
        match parsed.default_level() {
            Some(level) => filter = filter.with_default(level),
            None if is_target && !directive.ends_with('=') => filter = filter.with_targets(parsed),
            None => return Err(directive),
        }
    }
    Ok(filter)
}

/// Passes each log line to [`write_escaped_line`](stderr_output::write_escaped_line), which escapes
/// control characters.
struct StderrWriter;

impl io::Write for StderrWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The formatter writes each event with a single call.
        let line = String::from_utf8_lossy(bytes);
        stderr_output::write_escaped_line(line.strip_suffix('\n').unwrap_or(&line));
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

    #[test]
    fn directives_extend_the_default_filter_and_invalid_ones_are_rejected() {
        let filter = parse_filter(LevelFilter::WARN, "swim_tokio=info,").unwrap();
        assert!(filter.would_enable("swim_tokio::runner", &Level::INFO));
        assert!(!filter.would_enable("swim_cluster::views", &Level::WARN));
        assert!(filter.would_enable("swim_serf::member", &Level::WARN));
        assert!(!filter.would_enable("swim_serf::member", &Level::INFO));
        assert_eq!(parse_filter(LevelFilter::WARN, "inof"), Err("inof"));
    }
}
