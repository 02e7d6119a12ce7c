//! Reads commands from standard input, and formats and parses query IDs.

use std::io::{BufRead, BufReader, stdin};
use std::thread;

use swim_serf::QueryId;
use tokio::sync::mpsc;

use crate::cli_error::CliError;

/// The maximum number of queued lines. Reading from standard input pauses while the queue is full.
const MAX_QUEUED_LINES: usize = 64;

/// Formats a query ID as it appears in printed events, for example `12-3456`.
pub fn format_query_id(id: QueryId) -> String {
    format!("{}-{}", id.time, id.number)
}

pub fn parse_query_id(text: &str) -> Option<QueryId> {
    let (time, number) = text.split_once('-')?;
    Some(QueryId { time: time.parse().ok()?, number: number.parse().ok()? })
}

/// Spawns a thread that reads lines until standard input is closed. The thread is detached, because
/// a blocking read cannot be canceled.
pub fn spawn_stdin_reader() -> Result<mpsc::Receiver<String>, CliError> {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_LINES);
    let read = move || {
        let lines = BufReader::new(stdin()).lines().map_while(Result::ok);
        for line in lines.filter(|line| !line.trim().is_empty()) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    };
    thread::Builder::new().spawn(read).map_err(CliError::thread_spawn_failed)?;
    Ok(receiver)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_query_id_can_be_parsed() {
        let id = QueryId { time: 12, number: 3_456 };
        assert_eq!(parse_query_id(&format_query_id(id)), Some(id));
        assert_eq!(parse_query_id("x"), None);
    }
}
