//! The Raft transport: JSON lines over TCP, sent to each node's address in the swim member table.
//! TCP is used because responses would take eight times as long with `Cluster::request`.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::{AnyError, EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swim_tokio::{NodeId, Swim};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};

use crate::state_machine::ReplicatedState;
use crate::{Result, Types};

/// The maximum length in bytes of a client request or of any response.
const MAX_LINE_LEN: usize = 1 << 15;
/// The maximum length in bytes of a Raft request. A snapshot is sent as one request, so the whole
/// state must fit.
const MAX_RAFT_REQUEST_LEN: usize = 1 << 26;

#[derive(Serialize, Deserialize)]
pub enum RaftRequest {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, ReplicatedState),
}

pub struct PeerClientFactory(pub Swim);

impl RaftNetworkFactory<Types> for PeerClientFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, id: u64, _: &EmptyNode) -> PeerClient {
        PeerClient::new(&self.0, id)
    }
}

/// A client for another node, with a cached connection.
pub struct PeerClient {
    swim: Swim,
    id: NodeId,
    stream: Option<BufReader<TcpStream>>,
}

impl PeerClient {
    pub fn new(swim: &Swim, id: u64) -> Self {
        Self { swim: swim.clone(), id: NodeId::new(id), stream: None }
    }

    /// Sends a request line and returns the response line.
    pub async fn send_request_line(&mut self, line: &str) -> Result<String> {
        // Take the connection, so that a failed or canceled call does not leave it half-used.
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect().await?,
        };
        stream.write_all(format!("{line}\n").as_bytes()).await?;
        let response = read_line(&mut stream).await?.ok_or("the node has closed the connection")?;
        self.stream = Some(stream);
        Ok(String::from_utf8(response)?)
    }

    async fn connect(&self) -> Result<BufReader<TcpStream>> {
        let node = self.swim.member(self.id).and_then(|member| member.address);
        let node = node.ok_or("the node is unknown")?;
        let socket = if node.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // Connect from the IP address that swim uses, so that firewall rules affect Raft and swim
        // traffic alike.
        if let Some(local) = self.swim.member(self.swim.id()).and_then(|member| member.address) {
            socket.bind(SocketAddr::new(local.ip(), 0))?;
        }
        let stream = socket.connect(node).await;
        if stream.is_err() {
            // Probe the node now. Otherwise, swim would only notice the failure at the next regular
            // probe.
            self.swim.probe_now(self.id).await?;
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        Ok(BufReader::new(stream))
    }

    async fn send_rpc<T: DeserializeOwned>(
        &mut self,
        rpc: RaftRequest,
        time: Duration,
    ) -> Result<T, Unreachable<Types>> {
        let call = async {
            let response =
                self.send_request_line(&format!("raft {}", serde_json::to_string(&rpc)?)).await?;
            serde_json::from_str(&response).map_err(|_| response.into())
        };
        let response: Result<T> = match tokio::time::timeout(time, call).await {
            Ok(response) => response,
            Err(elapsed) => Err(elapsed.into()),
        };
        response.map_err(|error| Unreachable::new(&AnyError::error(error)))
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = ReplicatedState;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let response: StreamAppendResult<Types> =
            self.send_rpc(RaftRequest::Append(request), option.hard_ttl()).await?;
        Ok(response.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.send_rpc(RaftRequest::Vote(request), option.hard_ttl()).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.send_rpc(RaftRequest::PreVote(request), option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, ReplicatedState>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.send_rpc(RaftRequest::Snapshot(vote, snapshot.snapshot), option.hard_ttl()).await?)
    }
}

/// Reads a line and strips trailing whitespace. Returns `None` at the end of the stream.
///
/// # Errors
///
/// Returns an error if the connection fails, or `InvalidData` if the line is too long. In the
/// latter case, the rest of the line remains unread.
pub async fn read_line(stream: &mut BufReader<TcpStream>) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    stream.take(MAX_LINE_LEN as u64).read_until(b'\n', &mut line).await?;
    let is_raft = line.starts_with(b"raft ");
    if is_raft && !line.ends_with(b"\n") {
        let rest = MAX_RAFT_REQUEST_LEN - line.len();
        stream.take(rest as u64).read_until(b'\n', &mut line).await?;
    }
    let max_len = if is_raft { MAX_RAFT_REQUEST_LEN } else { MAX_LINE_LEN };
    if line.len() == max_len && !line.ends_with(b"\n") {
        let reason = format!("line exceeds {max_len} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    if line.is_empty() {
        return Ok(None);
    }
    line.truncate(line.trim_ascii_end().len());
    Ok(Some(line))
}

/// Discards input up to and including the next line feed.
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
