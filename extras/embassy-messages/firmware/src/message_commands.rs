//! Console commands and output for application messages.

use core::fmt::Display;

use swim_embassy::swim_protocol::NodeId;
use swim_embassy_messages::Message;
use swim_firmware::startup::Swim;
use swim_firmware::{console, console_println};

use crate::Messenger;

const HELP: &str = "\
broadcast TEXT      broadcasts one word to all members
event NAME          sends an event to all members
send ID             sends a greeting to one member, prints whether it was delivered";

const GREETING: &str = "hello";
const QUERY_RESPONSE: &str = "fine";

/// Prints each incoming message on its own line, and responds to every query.
#[embassy_executor::task]
pub async fn print_incoming(messenger: Messenger) {
    let mut buffer = [0; 72];
    loop {
        match messenger.receive(&mut buffer).await {
            Message::Bytes { from, bytes, .. } => {
                console_println!("message from={from} bytes={}", utf8_or_placeholder(bytes))
            }
            Message::Event { from, name, payload, .. } => {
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
                print_send_result("responded", messenger.reply(&query, QUERY_RESPONSE).await);
            }
            Message::Missed { from, bytes } => {
                console_println!("missed from={from} bytes={bytes:?}")
            }
            _ => {}
        }
    }
}

/// Like [`console::execute`], with the commands for messages.
pub async fn execute(swim: Swim, messenger: Messenger, verb: &str, argument: &str) -> Option<()> {
    match verb {
        "help" => console_println!("{HELP}\n{}", console::HELP),
        "broadcast" => {
            print_send_result("sent", messenger.broadcast(argument.as_bytes()).map(drop))
        }
        "event" => print_send_result("sent", messenger.broadcast_event(argument, "").map(drop)),
        "send" => {
            let id = u64::from_str_radix(argument, 16).ok()?;
            print_send_result("sent", messenger.send(NodeId::new(id), GREETING, "").await);
        }
        _ => return console::execute(swim, verb, argument).await,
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
