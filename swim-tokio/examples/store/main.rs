//! A replicated key-value store whose data stays in place during rollouts and crashes. Each key has
//! three replicas, in different zones. Start with `store.rs`.
//!
//! ```sh
//! cargo build -p swim-tokio --example store
//! store=target/debug/examples/store  # NAME IP:PORT ZONE WEIGHT DIRECTORY [SEED]...
//! $store a 127.0.0.1:7001 east 1 data/a &
//! $store b 127.0.0.1:7002 west 1 data/b 127.0.0.1:7001 &
//! $store c 127.0.0.1:7003 west 2 data/c 127.0.0.1:7001 &
//! echo 'put color blue' | nc 127.0.0.1 7001
//! echo 'get color' | nc 127.0.0.1 7002 # or 'metrics'
//! ```
//!
//! A member keeps its keys for five minutes after SIGTERM, Ctrl-C or a crash, and its next process
//! needs no seed. If it stays away, the others copy its share. To scale down without that wait,
//! stop a member and send `remove NAME` to another one.
//!
//! This is not a database: the last write wins by the wall clock, nothing is ever deleted, a repair
//! lists all keys, and the TCP port has no authentication.

mod disk;
mod store;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use swim_tokio::{Builder, Config, NodeId, Swim};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, LocalSet};
use tokio::{signal, time};

use crate::disk::{Disk, Entry};
use crate::store::{Network, Request, Response, Store};

/// The longest time that a restart may take before the member's data is copied elsewhere.
const RESTART_TIME: Duration = Duration::from_secs(300);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONNECTIONS: usize = 256;
const MAX_LINE_LEN: u64 = 16 << 20;
/// The pause after a failed `accept`, which usually means that no file descriptor is left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

// The member runs on a worker thread, so the blocking disk on the main thread does not delay it.
#[tokio::main]
async fn main() -> Result {
    tracing_subscriber::fmt().init();
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [name, bind, zone, weight, directory, seeds @ ..] = &args[..] else {
        return Err("usage: store NAME IP:PORT ZONE WEIGHT DIRECTORY [SEED]...".into());
    };
    let listener = TcpListener::bind(bind).await?;
    let builder = Swim::builder(name).bind(listener.local_addr()?).seeds(seeds);
    let store = start(builder, zone, weight, directory.as_ref(), Tcp).await?;

    // The member keeps serving until the others know that it is away.
    let stop = async {
        termination().await?;
        store.swim.stop_for(RESTART_TIME).await?;
        Ok(())
    };
    let work = async { tokio::join!(serve(listener, &store), store.keep_repairing()) };
    let tasks = LocalSet::new();
    tokio::select! {
        result = stop => result,
        _ = tasks.run_until(work) => Ok(()),
    }
}

async fn start<N: Network>(
    builder: Builder,
    zone: &str,
    weight: &str,
    directory: &Path,
    network: N,
) -> Result<Rc<Store<N>>> {
    std::fs::create_dir_all(directory)?;
    // Load the data first, because a member gets requests as soon as it has joined.
    let disk = Disk::open(&directory.join("values.log"))?;
    // A crash gets as much time as a planned restart.
    let builder = builder.config(Config::lan().with_pause_tolerance(RESTART_TIME));
    let builder = builder.label("store").tag("zone", zone).tag("weight", weight);
    let swim = builder.state_file(directory.join("swim.json")).start().await?;
    Ok(Rc::new(Store::new(swim, disk, network)))
}

/// One request per connection, to the TCP port with the number of the member's UDP port.
struct Tcp;

impl Network for Tcp {
    async fn call(&self, to: SocketAddr, request: &Request) -> io::Result<Response> {
        let exchange = async {
            let mut stream = TcpStream::connect(to).await?;
            let line = format!("peer {}\n", serde_json::to_string(request)?);
            stream.write_all(line.as_bytes()).await?;
            Ok(serde_json::from_str(&read_line(&mut stream).await?)?)
        };
        time::timeout(CALL_TIMEOUT, exchange).await?
    }
}

async fn serve(listener: TcpListener, store: &Rc<Store<Tcp>>) {
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        let Ok((mut stream, _)) = listener.accept().await else {
            time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let store = Rc::clone(store);
        connections.spawn_local(time::timeout(CONNECTION_TIMEOUT, async move {
            let result = execute(&read_line(&mut stream).await?, &store).await;
            let reply = result.unwrap_or_else(|error| format!("error: {error}"));
            stream.write_all(format!("{reply}\n").as_bytes()).await
        }));
    }
}

async fn execute(line: &str, store: &Store<Tcp>) -> Result<String> {
    let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
    match (command, rest.split_once(' ')) {
        ("get", None) => Ok(store.get(rest).await?.ok_or("no such key")?),
        ("put", Some((key, value))) => {
            let version = UNIX_EPOCH.elapsed()?.as_micros().try_into()?;
            store.put(key, Entry { version, value: value.to_owned() }).await?;
            Ok("ok".to_owned())
        }
        ("remove", None) => {
            store.swim.force_leave(NodeId::from_name(rest)).await?;
            Ok("ok".to_owned())
        }
        ("metrics", _) => {
            let gauges = store.swim.gauges().described();
            let text: String =
                gauges.map(|(name, value, _)| format!("swim_{name} {value}\n")).collect();
            Ok(format!("{text}store_copied_total {}", store.copied.load(Ordering::Relaxed)))
        }
        ("peer", _) => Ok(serde_json::to_string(&store.respond(serde_json::from_str(rest)?)?)?),
        _ => Err("expected 'get KEY', 'put KEY VALUE', 'remove NAME' or 'metrics'".into()),
    }
}

async fn read_line(stream: &mut TcpStream) -> io::Result<String> {
    let line = BufReader::new(stream).take(MAX_LINE_LEN).lines().next_line().await?;
    line.ok_or(io::ErrorKind::UnexpectedEof.into())
}

#[cfg(unix)]
async fn termination() -> io::Result<()> {
    let mut sigterm = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    tokio::select! {
        _ = sigterm.recv() => Ok(()),
        result = signal::ctrl_c() => result,
    }
}

#[cfg(not(unix))]
async fn termination() -> io::Result<()> {
    signal::ctrl_c().await
}
