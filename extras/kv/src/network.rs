//! Raft's requests to other nodes: lines of JSON over TCP, at the address that swim knows. With
//! [`Swim::request`], answers would take eight times as long.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swim_tokio::{NodeId, Swim};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};

use crate::machine::State;
use crate::{Result, Types};

/// Maximum length of a line in bytes: a request of a client, or any answer.
const LINE_LEN_MAX: usize = 1 << 15;
/// Maximum length of a request of Raft in bytes. A snapshot is one, so the whole state must fit.
const RAFT_LEN_MAX: usize = 1 << 26;

#[derive(Serialize, Deserialize)]
pub enum Rpc {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, State),
}

pub struct Network(pub Swim);

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, _: &EmptyNode) -> Peer {
        Peer::new(&self.0, id)
    }
}

/// Another node, and the open connection to it.
pub struct Peer {
    swim: Swim,
    id: NodeId,
    stream: Option<BufReader<TcpStream>>,
}

impl Peer {
    pub fn new(swim: &Swim, id: u64) -> Self {
        Self { swim: swim.clone(), id: NodeId::new(id), stream: None }
    }

    /// Sends a line, and returns the answer.
    pub async fn call(&mut self, line: &str) -> Result<String> {
        // A call that fails or is dropped leaves no half-used connection behind.
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect().await?,
        };
        stream.write_all(format!("{line}\n").as_bytes()).await?;
        let answer = read_line(&mut stream).await?.ok_or("the node has closed the connection")?;
        self.stream = Some(stream);
        Ok(String::from_utf8(answer)?)
    }

    async fn connect(&self) -> Result<BufReader<TcpStream>> {
        let node = self.swim.member(self.id).and_then(|member| member.address);
        let node = node.ok_or("the node is unknown")?;
        let socket = if node.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // From the same address as swim's packets, so that a firewall treats both alike.
        if let Some(own) = self.swim.member(self.swim.id()).and_then(|member| member.address) {
            socket.bind(SocketAddr::new(own.ip(), 0))?;
        }
        let stream = socket.connect(node).await;
        if stream.is_err() {
            // Otherwise swim notices the failure only at a regular probe.
            self.swim.check(self.id).await?;
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        Ok(BufReader::new(stream))
    }

    async fn ask<T: DeserializeOwned>(
        &mut self,
        rpc: Rpc,
        time: Duration,
    ) -> Result<T, Unreachable<Types>> {
        let call = async {
            let answer = self.call(&format!("raft {}", serde_json::to_string(&rpc)?)).await?;
            serde_json::from_str(&answer).map_err(|_| answer.into())
        };
        let answer: Result<T> = match tokio::time::timeout(time, call).await {
            Ok(answer) => answer,
            Err(late) => Err(late.into()),
        };
        answer.map_err(|error| Unreachable::new(&AnyError::error(error)))
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = State;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        Ok(self.ask(Rpc::Append(request), option.hard_ttl()).await?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.ask(Rpc::Vote(request), option.hard_ttl()).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.ask(Rpc::PreVote(request), option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, State>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.ask(Rpc::Snapshot(vote, snapshot.snapshot), option.hard_ttl()).await?)
    }
}

/// Reads a line, without its end. `None` at the end of the connection.
///
/// # Errors
///
/// The connection has failed, or the line is too long: `InvalidData`. Then its rest is still to be
/// read.
pub async fn read_line(stream: &mut BufReader<TcpStream>) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    stream.take(LINE_LEN_MAX as u64).read_until(b'\n', &mut line).await?;
    let is_raft = line.starts_with(b"raft ");
    if is_raft && !line.ends_with(b"\n") {
        let rest = RAFT_LEN_MAX - line.len();
        stream.take(rest as u64).read_until(b'\n', &mut line).await?;
    }
    let len_max = if is_raft { RAFT_LEN_MAX } else { LINE_LEN_MAX };
    if line.len() == len_max && !line.ends_with(b"\n") {
        let reason = format!("a line has at most {len_max} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    if line.is_empty() {
        return Ok(None);
    }
    line.truncate(line.trim_ascii_end().len());
    Ok(Some(line))
}

/// Skips the rest of a line.
pub async fn skip_line(stream: &mut BufReader<TcpStream>) -> io::Result<()> {
    loop {
        let bytes = stream.fill_buf().await?;
        let (len, end) = (bytes.len(), bytes.iter().position(|byte| *byte == b'\n'));
        stream.consume(end.map_or(len, |end| end + 1));
        if len == 0 || end.is_some() {
            return Ok(());
        }
    }
}
