//! A test cluster of `raft-kv` processes, and a client for its nodes.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, io, process};

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::SECOND;

/// A cluster of `raft-kv` processes, which are killed when this value is dropped.
pub struct ProcessCluster {
    /// The process of each node, or `None` if the node has been killed.
    nodes: Vec<Option<Child>>,
    /// The number of nodes that the cluster started with.
    initial_size: usize,
    directory: String,
}

impl ProcessCluster {
    pub fn start(size: usize) -> Self {
        let directory = format!("{}/kv-{}", env::temp_dir().display(), process::id());
        let mut cluster = Self { nodes: Vec::new(), initial_size: size, directory };
        (0..size).for_each(|_| cluster.add_node());
        cluster
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn address(&self, node: usize) -> String {
        format!("{}:7100", self.ip(node))
    }

    /// Returns a node's loopback IP address. The address is derived from the process ID, so that
    /// concurrent runs of this program do not conflict.
    pub fn ip(&self, node: usize) -> String {
        let id = process::id();
        format!("127.{}.{}.{}", 1 + id / 250 % 250, id % 250, node + 1)
    }

    pub fn add_node(&mut self) {
        self.nodes.push(None);
        self.start_node(self.len() - 1);
    }

    /// Starts or restarts a node, keeping any data that it has on disk.
    pub fn start_node(&mut self, node: usize) {
        let kv = env::current_exe().expect("this program has a path").with_file_name("raft-kv");
        let directory = format!("{}/{node}", self.directory);
        fs::create_dir_all(&directory).expect("the directory can be created");
        // A node that is added later uses all earlier nodes as seeds, because the initial nodes may
        // be gone.
        let others = (0..self.initial_size.max(node)).map(|node| self.address(node));
        let mut command = Command::new(kv);
        command.arg(self.address(node)).arg(directory).args(others).stderr(Stdio::null());
        self.nodes[node] = Some(command.spawn().expect("build the `raft-kv` binary first"));
    }

    pub fn kill_node(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].take() {
            child.kill().and_then(|()| child.wait()).expect("the node can be killed");
        }
    }

    pub fn send_signal(&self, node: usize, signal: &str) {
        let id = self.nodes[node].as_ref().expect("the node is running").id().to_string();
        assert!(Command::new("kill").args([signal, &id]).status().expect("kill").success());
    }

    /// Waits until all nodes are voters and agree on a leader. Returns the leader's index.
    pub async fn wait_for_leader(&self) -> usize {
        let start = Instant::now();
        loop {
            let mut all = Vec::new();
            for node in 0..self.len() {
                let status = KvClient::new(self.address(node)).request("status", SECOND).await;
                all.push(parse_status(&status.unwrap_or_default()));
            }
            if let [[_, leader, _], ..] = all[..]
                && all.iter().all(|it| it[1..] == [leader, self.len() as u64])
                && let Some(node) = all.iter().position(|it| it[0] == leader)
            {
                return node;
            }
            assert!(start.elapsed() < 60 * SECOND, "the nodes do not agree: {all:?}");
            sleep(SECOND / 5).await;
        }
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        (0..self.len()).for_each(|node| self.kill_node(node));
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Parses a status response into the node ID, the leader ID and the number of voters.
fn parse_status(status: &str) -> [u64; 3] {
    let mut numbers = status.split(|c: char| !c.is_ascii_digit());
    [(); 3].map(|()| numbers.find_map(|number| number.parse().ok()).unwrap_or(0))
}

/// A client for the line protocol of one node.
pub struct KvClient {
    address: String,
    stream: Option<BufReader<TcpStream>>,
}

impl KvClient {
    pub fn new(address: String) -> Self {
        Self { address, stream: None }
    }

    /// Sends a request and returns the node's response. Returns an error if the node reports one,
    /// or does not respond within `time`.
    pub async fn request(&mut self, line: &str, time: Duration) -> io::Result<String> {
        // Take the connection so that it is dropped on timeout. Otherwise, the next request would
        // read the late response.
        let stream = self.stream.take();
        let response = async {
            let mut stream = match stream {
                Some(stream) => stream,
                None => BufReader::new(TcpStream::connect(&self.address).await?),
            };
            stream.write_all(format!("{line}\n").as_bytes()).await?;
            let mut response = String::new();
            if stream.read_line(&mut response).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            Ok::<_, io::Error>((stream, response.trim_end().to_owned()))
        };
        let (stream, response) = timeout(time, response).await.map_err(io::Error::from)??;
        self.stream = Some(stream);
        if response.starts_with("error") { Err(io::Error::other(response)) } else { Ok(response) }
    }
}
