//! Lines of standard input, and the ids in them.

use std::io::{BufRead, BufReader, stdin};
use std::thread;

use swim_serf::QueryId;
use tokio::sync::mpsc;

use crate::failure::Failure;

/// Lines that wait, at most. Then standard input is not read on.
const WAITING_MAX: usize = 64;

/// The id of a query, as events have it: `12-3456`.
pub fn id_text(id: QueryId) -> String {
    format!("{}-{}", id.time, id.number)
}

pub fn parse_id(text: &str) -> Option<QueryId> {
    let (time, number) = text.split_once('-')?;
    Some(QueryId { time: time.parse().ok()?, number: number.parse().ok()? })
}

/// Reads lines until standard input ends. The thread is detached, because a read cannot be
/// cancelled.
pub fn read_input() -> Result<mpsc::Receiver<String>, Failure> {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let read = move || {
        let lines = BufReader::new(stdin()).lines().map_while(Result::ok);
        for line in lines.filter(|line| !line.trim().is_empty()) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    };
    thread::Builder::new().spawn(read).map_err(Failure::no_thread)?;
    Ok(receiver)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_answered_by_the_id_that_was_printed() {
        let id = QueryId { time: 12, number: 3_456 };
        assert_eq!(parse_id(&id_text(id)), Some(id));
        assert_eq!(parse_id("x"), None);
    }
}
