//! Console commands and output for application messages.

use core::fmt::Display;

use swim_embassy::Message;
use swim_embassy::swim_protocol::NodeId;

use crate::startup::Swim;
use crate::uart::console_println;

const GREETING: &str = "hello";
const QUERY_RESPONSE: &str = "fine";

/// Prints each incoming message on its own line, and responds to every query.
pub async fn print_incoming(swim: Swim) {
    let mut buffer = [0; 72];
    loop {
        match swim.receive(&mut buffer).await {
            Message::Bytes { from, bytes } => {
                console_println!("message from={from} bytes={}", utf8_or_placeholder(bytes))
            }
            Message::Event { from, name, payload } => {
                console_println!(
                    "message from={from} event={name} payload={}",
                    utf8_or_placeholder(payload)
                );
            }
            Message::Direct { from, name, .. } => {
                console_println!("message from={from} direct={name}")
            }
            Message::Query(query) => {
                console_println!("message from={} query={}", query.from, query.name);
                print_send_result("responded", swim.reply(&query, QUERY_RESPONSE).await);
            }
            Message::Missed { from, bytes } => {
                console_println!("missed from={from} bytes={bytes:?}")
            }
            _ => {}
        }
    }
}

/// Executes the console command `broadcast`, `event` or `send`. Returns `None` if its argument is
/// invalid.
pub async fn execute_send_command(swim: Swim, verb: &str, argument: &str) -> Option<()> {
    match verb {
        "broadcast" => print_send_result("sent", swim.broadcast(argument.as_bytes())),
        "event" => print_send_result("sent", swim.broadcast_event(argument, "")),
        _ => {
            let id = u64::from_str_radix(argument, 16).ok()?;
            print_send_result("sent", swim.send(NodeId::new(id), GREETING, "").await);
        }
    }
    Some(())
}

fn print_send_result(success_message: &str, outcome: Result<(), impl Display>) {
    match outcome {
        Ok(()) => console_println!("{success_message}"),
        Err(error) => console_println!("error send={error}"),
    }
}

fn utf8_or_placeholder(bytes: &[u8]) -> &str {
    core::str::from_utf8(bytes).unwrap_or("?")
}
