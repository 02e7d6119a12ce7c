//! A member in its own process: this test binary, started again with [`ADDRESSES`].

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};
use std::{env, panic};

use fastrand::Rng;
use swim_cluster::Cluster;
use swim_cluster::config::MessageOptions;
use swim_cluster::messages::{Message, SendError};
use swim_tokio::Swim;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// The environment variable that holds the member's own address and the address of a seed.
pub const ADDRESSES: &str = "SWIM_TEST_MEMBER";
/// The name of the test that serves as the member's entry point.
pub const PROGRAM: &str = "messages::member::program";

/// Enough memory for all pieces of a large file. A sender that needs the space drops the first
/// piece after 5 s, even if slow members are still fetching it.
const MEMORY: usize = 16 << 20;
/// The delay before retrying a message that did not fit in the send buffer.
const FULL_INTERVAL: Duration = Duration::from_millis(20);

/// Reads commands from standard input: `send COUNT LEN INTERVAL`, with an interval in microseconds,
/// and `counters`. Prints what happens.
#[test]
#[ignore = "not a test: other tests run it as a process"]
fn program() {
    let Ok(addresses) = env::var(ADDRESSES) else { return };
    // An unexpected line fails the test at once, instead of after its timeout.
    panic::set_hook(Box::new(|panic| println!("{panic}")));
    let (local_address, seed) = addresses.split_once(' ').expect("two addresses");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(run(local_address, seed));
}

async fn run(local_address: &str, seed: &str) {
    let messages = Some(MessageOptions::default().with_max_local_len(MEMORY));
    let builder = Swim::builder(local_address).bind(local_address).seed(seed);
    let builder = Cluster::builder(builder).message_options(messages);
    let swim = builder.start().await.expect("it starts");
    let (mut events, mut messages) = (swim.events(), swim.messages());
    // The test harness may have printed a partial line.
    println!("\nstarted {}", micros());
    let mut commands = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            Some(_) = events.next() => println!("members {}", swim.live_count()),
            Some(message) = messages.next() => print(&message),
            command = commands.next_line() => match command.expect("readable") {
                Some(command) if command == "counters" => print_counters(&swim).await,
                Some(command) => _ = tokio::spawn(send(swim.clone(), command)),
                None => return,
            },
        }
    }
}

async fn print_counters(swim: &Cluster) {
    let stats = swim.message_stats().await.expect("it runs");
    let stats = BTreeMap::from_iter(stats.iter());
    println!("counters {} {}", stats["bytes_sent"], stats["duplicate_bytes"]);
}

async fn send(swim: Cluster, command: String) {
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

/// Prints the sender, number and length of a message, when it was sent, and the current time.
fn print(message: &Message) {
    let Message::Bytes { from, bytes, .. } = message else { return println!("{message:?}") };
    let field = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
    let (number, sent) = (field(0), field(8));
    assert!(content(number, bytes.len(), sent) == **bytes, "other bytes than were sent");
    println!("message {} {number} {} {sent} {}", from.id, bytes.len(), micros());
}

/// Builds a payload from the number and the send time, followed by random bytes.
fn content(number: u64, len: usize, sent: u64) -> Vec<u8> {
    let mut content = vec![0; len];
    Rng::with_seed(number).fill(&mut content[16..]);
    content[..8].copy_from_slice(&number.to_le_bytes());
    content[8..16].copy_from_slice(&sent.to_le_bytes());
    content
}

/// Returns the time in microseconds, on a clock that all processes of a machine share.
fn micros() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_micros() as u64
}
