//! A key-value store on several nodes. openraft agrees on the writes; swim finds the nodes and
//! notices when they fail. `members.rs` and `leader.rs` are the parts that connect both.
//!
//! ```sh
//! N='127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003'   # the first nodes, the same for all
//! cargo build
//! for n in $N; do ../../target/debug/kv $n /tmp/kv-${n#*:} $N & done
//! echo set color blue | nc -N 127.0.0.1 7001
//! echo get color | nc -N 127.0.0.1 7003
//! ```
//!
//! Further nodes start with a list of some that run, without being in it. A node that has lost its
//! directory needs a new address: it could vote twice.

mod leader;
mod log;
mod machine;
mod members;
mod network;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io, path::PathBuf};

use openraft::async_runtime::WatchReceiver;
use openraft::{Config, EmptyNode, ReadPolicy, SnapshotPolicy};
use swim_tokio::{NodeId, Swim};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use leader::HungLeader;
use machine::Machine;
use network::{Network, Peer, Rpc, read_line, skip_line};

// A write is the text "KEY VALUE". Raft stores no addresses: swim knows them.
openraft::declare_raft_types!(pub Types: D = String, R = String, Node = EmptyNode);
type Raft = openraft::Raft<Types, Machine>;
type Metrics = openraft::RaftMetrics<Types>;
/// The ids of members, which are those of nodes.
type Nodes = BTreeSet<u64>;
type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

/// Maximum time until the leader answers a request that another node has passed on.
const FORWARD_MAX: Duration = Duration::from_secs(5);
/// Maximum length of a key and its value in bytes. Raft sends up to 300 writes in a request, and
/// JSON can need six bytes for one.
const WRITE_LEN_MAX: usize = 1 << 14;

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    let [address, directory, first_nodes @ ..] = &args[..] else {
        return Err("usage: kv ADDRESS DIRECTORY FIRST_NODE...".into());
    };
    let directory = PathBuf::from(directory);
    std::fs::create_dir_all(&directory)?;
    let swim = Swim::builder(address).bind(address).data_dir(&directory).tag("role", "kv");
    let swim = swim.join_all(first_nodes).start().await?;

    let election_timeout = setting("ELECTION_MILLIS", 1_000);
    let config = Config {
        heartbeat_interval: election_timeout / 5,
        election_timeout_min: election_timeout,
        election_timeout_max: 2 * election_timeout,
        // Otherwise a node that restarts can depose a healthy leader.
        enable_pre_vote: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(10_000),
        ..Config::default()
    };
    let (id, config) = (swim.id().number(), Arc::new(config.validate()?));
    let (log, machine) = (log::Log::open(&directory)?, Machine::new(&directory));
    let raft = Raft::new(id, config, Network(swim.clone()), log, machine.clone()).await?;
    if first_nodes.contains(address) && !raft.is_initialized().await? {
        let id = |address: &String| (NodeId::from_name(address).number(), EmptyNode {});
        raft.initialize(first_nodes.iter().map(id).collect::<BTreeMap<_, _>>()).await?;
    }
    let hung = HungLeader::new(None);
    if setting("FOLLOW", 1) == 1 {
        tokio::spawn(members::follow(swim.clone(), raft.clone()));
        let replacing = leader::replace_if_hung(swim.clone(), raft.clone(), hung.clone());
        tokio::spawn(async {
            if let Err(error) = replacing.await {
                eprintln!("no longer monitoring the leader: {error}");
            }
        });
    }
    Node { swim, raft, machine, hung }.serve(TcpListener::bind(address).await?).await
}

/// A number from the environment.
fn setting(name: &str, default: u64) -> u64 {
    env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

#[derive(Clone)]
struct Node {
    swim: Swim,
    raft: Raft,
    machine: Machine,
    hung: HungLeader,
}

impl Node {
    async fn serve(self, listener: TcpListener) -> Result<()> {
        loop {
            let (stream, _) = listener.accept().await?;
            tokio::spawn(self.clone().serve_one(stream));
        }
    }

    async fn serve_one(self, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        loop {
            let line = match read_line(&mut stream).await {
                Ok(Some(line)) => line,
                Ok(None) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    stream.write_all(format!("error: {error}\n").as_bytes()).await?;
                    // If the connection were closed now, the client might not get the answer.
                    skip_line(&mut stream).await?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let answer = match std::str::from_utf8(&line) {
                Ok(line) => self.answer(line).await,
                Err(error) => Err(error.into()),
            };
            let answer = answer.unwrap_or_else(|error| format!("error: {error}"));
            stream.write_all(format!("{answer}\n").as_bytes()).await?;
        }
    }

    /// Answers a client, or another node.
    async fn answer(&self, line: &str) -> Result<String> {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "raft" => self.answer_raft(serde_json::from_str(rest)?).await,
            "status" => {
                let metrics = self.raft.metrics().borrow_watched().clone();
                let leader = metrics.current_leader.map_or("none".to_owned(), |it| it.to_string());
                let voters: Nodes = metrics.membership_config.voter_ids().collect();
                let (id, count) = (metrics.id, voters.len());
                let more = if voters.contains(&id) { "" } else { " without this node" };
                Ok(format!("node {id}, leader {leader}, {count} voters{more}"))
            }
            "hung" => Ok(self.hung.borrow().map_or("none".to_owned(), |id| id.to_string())),
            "term" => Ok(self.raft.metrics().borrow_watched().current_term.to_string()),
            "get" | "set" => match self.raft.current_leader().await {
                Some(leader) if leader != self.swim.id().number() => {
                    let (mut leader, line) =
                        (Peer::new(&self.swim, leader), format!("local {line}"));
                    timeout(FORWARD_MAX, leader.call(&line)).await?
                }
                Some(_) => self.execute(line).await,
                None => Err("there is no leader".into()),
            },
            "local" => self.execute(rest).await,
            _ => Err("expected: set KEY VALUE, get KEY, status, term".into()),
        }
    }

    /// Reads or writes if this node leads.
    async fn execute(&self, line: &str) -> Result<String> {
        match line.split_once(' ') {
            Some(("get", key)) => {
                // Never `LeaseRead`: the successor of a dead leader does not wait for its lease.
                self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
                Ok(self.machine.get(key).unwrap_or_default())
            }
            Some(("set", write)) if write.len() > WRITE_LEN_MAX => {
                Err(format!("a key and its value have at most {WRITE_LEN_MAX} bytes").into())
            }
            Some(("set", write)) => Ok(self.raft.client_write(write.into()).await?.data),
            _ => Err("expected: set KEY VALUE, get KEY".into()),
        }
    }

    async fn answer_raft(&self, rpc: Rpc) -> Result<String> {
        Ok(match rpc {
            Rpc::Append(request) => {
                serde_json::to_string(&self.raft.append_entries(request).await?)?
            }
            Rpc::Vote(request) => serde_json::to_string(&self.raft.vote(request).await?)?,
            Rpc::PreVote(request) => serde_json::to_string(&self.raft.pre_vote(request).await?)?,
            Rpc::Snapshot(vote, snapshot) => {
                let snapshot = snapshot.into_snapshot();
                serde_json::to_string(&self.raft.install_full_snapshot(vote, snapshot).await?)?
            }
        })
    }
}
