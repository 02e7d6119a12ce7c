//! A stream lasts only as long as its token, and readers leave room for writers.

use std::io::{BufRead, Read};
use std::thread;
use std::time::Duration;

use super::{READ_TOKEN, Server, TOKEN, send, status, write_token};
use crate::launch::wait_until;
use crate::machine::{Machine, next};

/// Attack: reading on after a token was replaced, or crowding out writes with the read-only token.
#[test]
fn a_replaced_token_ends_its_streams_and_no_others() {
    for (file, replaced, kept) in [("full", TOKEN, READ_TOKEN), ("read", READ_TOKEN, TOKEN)] {
        let mut machine = Machine::new(&format!("revoked-{file}"));
        let a = Server::with_tokens(&mut machine, "a", &[]);
        let open = |path: &str, token| {
            let (status, stream) = send(&a.http, &format!("GET {path}"), token);
            assert_eq!(status, 200, "{path}");
            stream
        };
        let ended = ["/v1/events", "/v1/state-changes"].map(|path| open(path, replaced));
        let continued = open("/v1/state-changes", kept);
        write_token(&machine, file, "another-0123456789abcdef");
        machine.signal(0, "HUP");
        next(&a.events, "reloaded");
        machine.output(&["state", "set", "later=1"]);
        assert!(continued.lines().any(|line| line.unwrap().contains("later")));
        for stream in ended {
            // An open stream sends a comment when it has been idle.
            for line in stream.take(1 << 20).lines().map(Result::unwrap) {
                assert!(line != ":" && !line.contains("later"), "the stream continues: {line}");
            }
        }
    }
}

/// Attack: reading on after a token was replaced, or crowding out writes with the read-only token.
/// Readers get only half of the slots that writes use.
#[test]
fn streams_of_the_read_only_token_leave_room_for_the_full_token() {
    let mut machine = Machine::new("reader-quota");
    let a = Server::with_tokens(&mut machine, "a", &[]);
    let mut streams = Vec::new();
    for request in ["GET /v1/events", "GET /v1/state-changes"] {
        let responses = (0..200).map(|_| send(&a.http, request, READ_TOKEN));
        streams.extend(responses.take_while(|(status, _)| *status == 200));
        assert_eq!(status(&a.http, request, READ_TOKEN), 429);
    }
    let token = machine.runtime.join("full");
    machine.output(&["event", "x", "--control", &a.http, "--token-file", token.to_str().unwrap()]);
    assert_eq!(status(&a.http, "GET /v1/events", TOKEN), 200);
    assert_eq!(status(&a.http, "GET /v1/members", READ_TOKEN), 200);
    assert_eq!(streams.len(), 64);
    drop(streams);
    wait_until(|| status(&a.http, "GET /v1/state-changes", READ_TOKEN) == 200);
}

#[test]
fn a_blocking_query_tells_a_replaced_token_nothing() {
    let mut machine = Machine::new("revoked-query");
    let a = Server::with_tokens(&mut machine, "a", &[]);
    let mut lines = send(&a.consul, "GET /v1/catalog/services", READ_TOKEN).1.lines();
    let index = lines.find_map(|line| {
        Some(line.unwrap().to_lowercase().strip_prefix("x-consul-index: ")?.to_owned())
    });
    let request = format!("GET /v1/catalog/services?index={}", index.unwrap());
    let query = thread::spawn(move || status(&a.consul, &request, READ_TOKEN));
    // Nothing shows that the query has started to wait.
    thread::sleep(Duration::from_millis(500));
    write_token(&machine, "read", "another-0123456789abcdef");
    machine.signal(0, "HUP");
    next(&a.events, "reloaded");
    machine.output(&["service", "add", "web:1"]);
    assert_eq!(query.join().unwrap(), 403);
}
