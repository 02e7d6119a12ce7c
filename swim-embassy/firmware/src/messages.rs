//! Messages to and from other members.

use core::fmt::Display;

use swim_embassy::Message;
use swim_embassy::swim_protocol::NodeId;

use crate::member::Swim;
use crate::uart::say;

const GREETING: &str = "hello";
const ANSWER: &str = "fine";

/// Prints each message on a line, and answers all questions.
pub async fn receive(swim: Swim) {
    let mut buffer = [0; 72];
    loop {
        match swim.receive(&mut buffer).await {
            Message::Bytes { from, bytes } => say!("message from={from} bytes={}", text(bytes)),
            Message::Event { from, name, payload } => {
                say!("message from={from} event={name} payload={}", text(payload));
            }
            Message::Direct { from, name, .. } => say!("message from={from} direct={name}"),
            Message::Question(question) => {
                say!("message from={} question={}", question.from, question.name);
                report("answered", swim.reply(&question, ANSWER).await);
            }
            Message::Missed { from, bytes } => say!("missed from={from} bytes={bytes:?}"),
            _ => {}
        }
    }
}

/// Executes a command of the console. `None` if its argument is invalid.
pub async fn send(swim: Swim, verb: &str, word: &str) -> Option<()> {
    match verb {
        "broadcast" => report("sent", swim.broadcast(word.as_bytes())),
        "event" => report("sent", swim.broadcast_event(word, "")),
        _ => {
            let id = u64::from_str_radix(word, 16).ok()?;
            report("sent", swim.send(NodeId::new(id), GREETING, "").await);
        }
    }
    Some(())
}

fn report(done: &str, outcome: Result<(), impl Display>) {
    match outcome {
        Ok(()) => say!("{done}"),
        Err(error) => say!("error send={error}"),
    }
}

fn text(bytes: &[u8]) -> &str {
    core::str::from_utf8(bytes).unwrap_or("?")
}
