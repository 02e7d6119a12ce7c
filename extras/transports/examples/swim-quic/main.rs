//! An example member that sends its packets as QUIC datagrams. Usage:
//! `swim-quic NAME ADDRESS [SEED...]`.
//!
//! The program reads a certificate for `localhost` from `cert.der` and its key from `key.der`, and
//! uses `members` as its data directory. It prints each event, preceded by the number of live
//! members, and leaves the cluster when it reads a line from standard input. `tests/cluster.py`
//! creates the certificate and runs six members.

mod quic;

use std::error::Error;
use std::net::SocketAddr;

use swim_cluster::Cluster;
use swim_tokio::net::{Inbox, Transport};
use swim_tokio::{Config, Swim};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use quic::QuicTransport;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [name, address, seeds @ ..] = &args[..] else {
        return Err("usage: swim-quic NAME ADDRESS [SEED...]".into());
    };
    let address: SocketAddr = address.parse()?;

    let inbox = Inbox::new();
    let quic = QuicTransport::listen(address, inbox.clone())?;
    let member = Swim::builder(name)
        .bind(address)
        .transport(Transport::new(inbox, move |packet, to| quic.send(packet, to)))
        .config(Config::wan().with_max_datagram_len(quic::MAX_PACKET_LEN))
        .join_all(seeds);
    let (swim, runner) = Cluster::builder(member).data_dir("members").build().await?;
    let mut events = swim.events();
    tokio::spawn(runner.run());

    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            Some(event) = events.next() => println!("{} {event}", swim.live_count()),
            Ok(Some(_)) = lines.next_line() => break,
        }
    }
    swim.leave().await?;
    Ok(())
}
