//! A member as a process of its own: this test binary, started again with [`ADDRESSES`].

use std::env;
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use swim_tokio::{Message, MessageOptions, SendError, Swim};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// The variable with the own address, and that of a seed.
pub const ADDRESSES: &str = "SWIM_TEST_MEMBER";
/// The name of the test that is the program.
pub const PROGRAM: &str = "messages::member::program";

/// Room for all pieces of a long file: a sender drops the first one after 5 s if it needs the room,
/// even if slow members still fetch it.
const MEMORY: usize = 16 << 20;
/// The interval before a message is sent again that had no room.
const FULL_INTERVAL: Duration = Duration::from_millis(20);

/// Reads commands from standard input: `send COUNT LEN INTERVAL`, with an interval in microseconds,
/// and `counters`. Prints what happens.
#[test]
#[ignore = "not a test: other tests run it as a process"]
fn program() {
    let Ok(addresses) = env::var(ADDRESSES) else { return };
    let (own, seed) = addresses.split_once(' ').expect("two addresses");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(run(own, seed));
}

async fn run(own: &str, seed: &str) {
    let messages = Some(MessageOptions { own_len_max: MEMORY, ..MessageOptions::default() });
    let builder = Swim::builder(own).bind(own).join(seed);
    let builder = builder.options(|options| options.messages = messages);
    let swim = builder.start().await.expect("it starts");
    let (mut events, mut messages) = (swim.events(), swim.messages());
    // The test harness may have begun a line.
    println!("\nstarted {}", micros());
    let mut commands = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
                    Some(_) = events.next() => println!("members {}", swim.live_count()),
                    Some(message) = messages.next() => print(&message),
                    command = commands.next_line() => match command.expect("readable") {
                        Some(command) if command == "counters" => {
                            let stats = swim.diagnostics().message_stats().await.expect("it runs");
                            let stats: std::collections::BTreeMap<_, _> = stats.iter().collect();
        println!("counters {} {}", stats["bytes_sent"], stats["duplicate_bytes"]);
                        }
                        Some(command) => _ = tokio::spawn(send(swim.clone(), command)),
                        None => return,
                    },
                }
    }
}

async fn send(swim: Swim, command: String) {
    let numbers = command.split(' ').skip(1).map(|number| number.parse().expect("a number"));
    let [count, len, interval] = numbers.collect::<Vec<u64>>()[..] else { panic!("{command}") };
    for number in 0..count {
        while let Err(error) = swim.broadcast(content(number, len as usize, micros())).await {
            assert_eq!(error, SendError::Full);
            tokio::time::sleep(FULL_INTERVAL).await;
        }
        // Even the shortest sleep takes some milliseconds.
        if interval > 0 {
            tokio::time::sleep(Duration::from_micros(interval)).await;
        }
    }
}

/// Prints the sender, number and length of a message, when it was sent, and the present time.
fn print(message: &Message) {
    let Message::Bytes { from, bytes } = message else { return println!("{message:?}") };
    let field = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
    let (number, sent) = (field(0), field(8));
    assert!(content(number, bytes.len(), sent) == **bytes, "other bytes than were sent");
    let from = from.name().expect("a name");
    println!("message {from} {number} {} {sent} {}", bytes.len(), micros());
}

/// The number and the time, and then random bytes.
fn content(number: u64, len: usize, sent: u64) -> Vec<u8> {
    let mut content = vec![0; len];
    Rng::with_seed(number).fill(&mut content[16..]);
    content[..8].copy_from_slice(&number.to_le_bytes());
    content[8..16].copy_from_slice(&sent.to_le_bytes());
    content
}

/// The time, which all processes of a machine share.
fn micros() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_micros() as u64
}
