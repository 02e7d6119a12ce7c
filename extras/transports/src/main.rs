//! A member whose packets travel in QUIC datagrams: `swim-quic NAME ADDRESS [SEED...]`.
//!
//! It reads a certificate for `localhost` from `cert.der` and its key from `key.der`, and saves its
//! members in `members/`. It prints the number of live members before each event, and leaves when
//! it reads a line. `tests/cluster.py` creates the certificate and runs six members.

mod quic;

use std::error::Error;
use std::net::SocketAddr;

use swim_tokio::{Config, Inbox, Swim, Transport};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use quic::Quic;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [name, address, seeds @ ..] = &args[..] else {
        return Err("usage: swim-quic NAME ADDRESS [SEED...]".into());
    };
    let address: SocketAddr = address.parse()?;

    let inbox = Inbox::new();
    let quic = Quic::listen(address, inbox.clone())?;
    let (swim, runner) = Swim::builder(name)
        .bind(address)
        .transport(Transport::new(inbox, move |packet, to| quic.send(packet, to)))
        .config(Config { datagram_len_max: quic::PACKET_LEN_MAX, ..Config::wan() })
        .data_dir("members")
        .join_all(seeds)
        .build()
        .await?;
    let mut events = swim.events();
    tokio::spawn(runner.run());

    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            Some(event) = events.next() => println!("{} {event}", swim.live_count()),
            Ok(Some(_)) = lines.next_line() => break,
        }
    }
    Ok(swim.leave().await?)
}
