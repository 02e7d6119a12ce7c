//! Runs a cluster of five processes on this machine, and shows who learns what, and when.
//!
//! ```text
//! cargo run -p swim-tokio --example cluster
//! ```
//!
//! Each process is this program, started again with a name. [`member`] is all that they run, and
//! all that your own service needs. The rest of the file starts and stops them.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use std::{env, thread};

use swim_tokio::{Config, Status, Swim, Update};
use tokio::task;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// How long one step may take before the demo gives up.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

fn main() -> Result {
    match env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [] => demo(),
        [name, seeds @ ..] => member(name, seeds),
    }
}

/// Joins the cluster, prints the status of each member that changes, and leaves once standard input
/// is closed.
#[tokio::main(flavor = "current_thread")]
async fn member(name: &str, seeds: &[String]) -> Result {
    let builder = Swim::builder(name).bind("127.0.0.1:0").config(Config::local());
    let (swim, runner) = builder.join_all(seeds).build().await?;
    let mut events = swim.events();
    tokio::spawn(runner.run());
    println!("{}", swim.local_addr());

    tokio::spawn(async move {
        while let Some(update) = events.next().await {
            if let Update::Event { member: Some(member), .. } = update {
                println!("{} {:?}", member.display_name(), member.status);
            }
        }
    });
    task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    Ok(swim.leave().await?)
}

fn demo() -> Result {
    let mut cluster = Cluster::new();
    let seed = cluster.start("node-1", None)?;
    cluster.step("four more members join node-1", |cluster| {
        let mut others = ["node-2", "node-3", "node-4", "node-5"].into_iter();
        others.try_for_each(|name| cluster.start(name, Some(&seed)).map(drop))
    })?;
    cluster
        .step("node-2 is killed", |cluster| Ok(cluster.stop("node-2", Status::Dead).kill()?))?;
    cluster
        .step("node-2 starts again", |cluster| cluster.start("node-2", Some(&seed)).map(drop))?;
    cluster.step("node-3 leaves", |cluster| {
        cluster.stop("node-3", Status::Left).stdin = None;
        Ok(())
    })
}

/// A member's process, which is killed when it is dropped.
struct Process {
    child: Child,
    /// The status that the other members should report for this one.
    status: Status,
    /// The status that this member has last reported for each of the others.
    reported: BTreeMap<String, String>,
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process is already gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

struct Cluster {
    processes: BTreeMap<&'static str, Process>,
    /// The lines that the members print, each with the ID of its process.
    lines: Receiver<(u32, String)>,
    sender: Sender<(u32, String)>,
}

impl Cluster {
    fn new() -> Self {
        let (sender, lines) = mpsc::channel();
        Self { processes: BTreeMap::new(), lines, sender }
    }

    /// Starts a member and returns its address.
    fn start(&mut self, name: &'static str, seed: Option<&str>) -> Result<String> {
        let mut command = Command::new(env::current_exe()?);
        command.arg(name).args(seed).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let mut lines = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
        let (id, sender) = (child.id(), self.sender.clone());
        let process = Process { child, status: Status::Alive, reported: BTreeMap::new() };
        self.processes.insert(name, process);
        let address = lines.next().ok_or("a member did not start")??;
        thread::spawn(move || {
            lines.map_while(io::Result::ok).try_for_each(|it| sender.send((id, it)))
        });
        Ok(address)
    }

    /// Expects a member to get `status`, and returns its process so that the caller can stop it.
    fn stop(&mut self, name: &str, status: Status) -> &mut Child {
        let process = self.processes.get_mut(name).expect("the member was started");
        process.status = status;
        &mut process.child
    }

    /// Makes a change, and prints when each running member knows the status of all the others.
    fn step(&mut self, title: &str, change: impl FnOnce(&mut Self) -> Result) -> Result {
        println!("{title}");
        let started_at = Instant::now();
        change(self)?;
        let running = self.processes.iter().filter(|(_, process)| process.status == Status::Alive);
        let mut waiting: Vec<_> = running.map(|(name, _)| *name).collect();
        loop {
            for name in waiting.extract_if(.., |name| self.knows_everything(name)) {
                println!("  {name} knows after {:.2} s", started_at.elapsed().as_secs_f32());
            }
            if waiting.is_empty() {
                return Ok(());
            }
            let line = self.lines.recv_timeout(STEP_TIMEOUT.saturating_sub(started_at.elapsed()));
            let (id, line) = line.map_err(|_| format!("{waiting:?} never found out"))?;
            // Lines from a process that has been replaced are ignored.
            let observer = self.processes.values_mut().find(|process| process.child.id() == id);
            if let (Some(observer), Some((name, status))) = (observer, line.split_once(' ')) {
                observer.reported.insert(name.to_owned(), status.to_owned());
            }
        }
    }

    fn knows_everything(&self, observer: &str) -> bool {
        let reported = &self.processes[observer].reported;
        let mut others = self.processes.iter().filter(|(name, _)| **name != observer);
        others.all(|(name, other)| reported.get(*name) == Some(&format!("{:?}", other.status)))
    }
}
