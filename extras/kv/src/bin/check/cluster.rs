//! Nodes as processes, and their clients.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, io, process};

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::SECOND;

/// The processes of the nodes. Dropping this value kills them.
pub struct Cluster {
    /// `None` for one that was killed.
    nodes: Vec<Option<Child>>,
    /// The number of nodes at the start.
    first_nodes: usize,
    directory: String,
}

impl Cluster {
    pub fn start(size: usize) -> Self {
        let directory = format!("{}/kv-{}", env::temp_dir().display(), process::id());
        let mut cluster = Self { nodes: Vec::new(), first_nodes: size, directory };
        (0..size).for_each(|_| cluster.add());
        cluster
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn address(&self, node: usize) -> String {
        format!("{}:7100", self.ip(node))
    }

    /// Each run of this program has addresses of its own.
    pub fn ip(&self, node: usize) -> String {
        let id = process::id();
        format!("127.{}.{}.{}", 1 + id / 250 % 250, id % 250, node + 1)
    }

    pub fn add(&mut self) {
        self.nodes.push(None);
        self.run(self.len() - 1);
    }

    /// Starts a node with what it has on its disk.
    pub fn run(&mut self, node: usize) {
        let kv = env::current_exe().expect("this program has a path").with_file_name("kv");
        let directory = format!("{}/{node}", self.directory);
        fs::create_dir_all(&directory).expect("the directory can be created");
        // A later node joins those before it: the first ones may be gone.
        let others = (0..self.first_nodes.max(node)).map(|node| self.address(node));
        let mut command = Command::new(kv);
        command.arg(self.address(node)).arg(directory).args(others).stderr(Stdio::null());
        self.nodes[node] = Some(command.spawn().expect("build the program kv first"));
    }

    pub fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].take() {
            child.kill().and_then(|()| child.wait()).expect("a child");
        }
    }

    pub fn signal(&self, node: usize, signal: &str) {
        let id = self.nodes[node].as_ref().expect("it runs").id().to_string();
        assert!(Command::new("kill").args([signal, &id]).status().expect("kill").success());
    }

    /// Waits until all nodes vote, and follow one of them. Returns that one.
    pub async fn settled(&self) -> usize {
        let start = Instant::now();
        loop {
            let mut all = Vec::new();
            for node in 0..self.len() {
                let status = Client::of(self.address(node)).ask("status", SECOND).await;
                all.push(numbers(&status.unwrap_or_default()));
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

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.len()).for_each(|node| self.kill(node));
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// The numbers in a status: the node, the leader, and how many voters there are.
fn numbers(status: &str) -> [u64; 3] {
    let mut numbers = status.split(|letter: char| !letter.is_ascii_digit());
    [(); 3].map(|()| numbers.find_map(|number| number.parse().ok()).unwrap_or(0))
}

/// A client of one node.
pub struct Client {
    address: String,
    stream: Option<BufReader<TcpStream>>,
}

impl Client {
    pub fn of(address: String) -> Self {
        Self { address, stream: None }
    }

    /// The answer of the node. An error if there is none in this time.
    pub async fn ask(&mut self, line: &str, time: Duration) -> io::Result<String> {
        // Not used again after a timeout: the next request would read the late answer.
        let stream = self.stream.take();
        let answer = async {
            let mut stream = match stream {
                Some(stream) => stream,
                None => BufReader::new(TcpStream::connect(&self.address).await?),
            };
            stream.write_all(format!("{line}\n").as_bytes()).await?;
            let mut answer = String::new();
            if stream.read_line(&mut answer).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            Ok::<_, io::Error>((stream, answer.trim_end().to_owned()))
        };
        let (stream, answer) = timeout(time, answer).await.map_err(io::Error::from)??;
        self.stream = Some(stream);
        if answer.starts_with("error") { Err(io::Error::other(answer)) } else { Ok(answer) }
    }
}
