//! `swim demo`: a cluster of five processes, in which one is killed and one leaves.

mod process;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::{NodeId, Status};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::commands::{print, runtime};
use crate::failure::Failure;
use crate::report::AgentEvent;
use crate::signals::Signals;
use process::{Process, ProcessOutput};

const NAMES: [&str; 5] = ["node-1", "node-2", "node-3", "node-4", "node-5"];
/// All other agents join through this one.
const SEED: usize = 0;
/// The agent that is killed and restarted.
const VICTIM: usize = 1;
/// The agent that leaves.
const LEAVER: usize = 2;

/// Maximum time of one step. Ten times what a slow machine takes.
const STEP_LIMIT: Duration = Duration::from_secs(60);
/// Maximum number of messages that wait to be handled. Agents that print more wait with their
/// output, not with their protocol.
const MESSAGES_MAX: usize = 1_024;

/// Run five agents on this machine, and show how they detect a crash.
///
/// The agents listen on free loopback ports, with `--profile local`. When all of them see each
/// other, one is killed (SIGKILL) and started again with the same name, and another one leaves. All
/// processes end with the demo.
#[derive(clap::Args)]
pub struct Args;

/// # Errors
///
/// A step timed out, a running agent was declared dead, a process ended unexpectedly, or a signal
/// ended the demo.
pub fn run() -> Result<(), Failure> {
    runtime()?.block_on(async { Demo::new()?.run().await })
}

fn cannot_start(error: io::Error) -> Failure {
    Failure::Runtime(format!("cannot start: {error}"))
}

/// An agent, and what it reports of the others.
#[derive(Default)]
struct Agent {
    /// `None` before the first start.
    process: Option<Process>,
    /// `None` until it listens.
    address: Option<SocketAddr>,
    /// The real status. `None` before the first start.
    status: Option<Status>,
    /// The reported status of each agent.
    reported: [Option<Status>; NAMES.len()],
}

struct Demo {
    agents: [Agent; NAMES.len()],
    signals: Signals,
    sender: mpsc::Sender<ProcessOutput>,
    messages: mpsc::Receiver<ProcessOutput>,
}

impl Demo {
    fn new() -> Result<Self, Failure> {
        let (sender, messages) = mpsc::channel(MESSAGES_MAX);
        Ok(Self {
            agents: Default::default(),
            signals: Signals::listen().map_err(cannot_start)?,
            sender,
            messages,
        })
    }

    async fn run(mut self) -> Result<(), Failure> {
        self.start(SEED)?;
        self.wait(|demo| demo.agents[SEED].address.is_some()).await?;
        (SEED + 1..NAMES.len()).try_for_each(|agent| self.start(agent))?;
        self.measure("five agents start").await?;

        self.agents[VICTIM].status = Some(Status::Dead);
        // The process ends when it is dropped.
        self.agents[VICTIM].process = None;
        self.measure(&format!("{} is killed", NAMES[VICTIM])).await?;

        self.start(VICTIM)?;
        self.measure(&format!("{} starts again", NAMES[VICTIM])).await?;

        self.agents[LEAVER].status = Some(Status::Left);
        self.agents[LEAVER].process.as_mut().map(Process::request_leave);
        self.measure(&format!("{} leaves", NAMES[LEAVER])).await
    }

    fn start(&mut self, agent: usize) -> Result<(), Failure> {
        let seed = self.agents[SEED].address;
        let process = Process::start(NAMES[agent], seed, self.sender.clone());
        let (process, status) = (Some(process.map_err(cannot_start)?), Some(Status::Alive));
        self.agents[agent] = Agent { process, status, ..Agent::default() };
        Ok(())
    }

    /// Prints how long it takes until every running agent knows the real status of all others.
    async fn measure(&mut self, change: &str) -> Result<(), Failure> {
        let begun = Instant::now();
        self.wait(|demo| (0..NAMES.len()).all(|agent| demo.knows_all(agent))).await?;
        let seconds = begun.elapsed().as_secs_f32();
        print(&format!("{change:<20}known to all others after {seconds:.2} s"))
    }

    /// Whether an agent reports the real status of all others, or does not run.
    fn knows_all(&self, observer: usize) -> bool {
        let Agent { status, reported, .. } = &self.agents[observer];
        let mut others = self.agents.iter().zip(reported).enumerate();
        *status != Some(Status::Alive)
            || others.all(|(other, (agent, known))| other == observer || *known == agent.status)
    }

    /// Handles messages until `done`.
    async fn wait(&mut self, done: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        let deadline = Instant::now() + STEP_LIMIT;
        while !done(self) {
            tokio::select! {
                Some(message) = self.messages.recv() => self.handle(message).await?,
                signal = self.signals.next() => return Err(Failure::Interrupted(signal)),
                () = sleep_until(deadline) => {
                    let reason = format!("a step took more than {} s", STEP_LIMIT.as_secs());
                    return Err(Failure::Runtime(reason));
                }
            }
        }
        Ok(())
    }

    async fn handle(&mut self, ProcessOutput { pid, event }: ProcessOutput) -> Result<(), Failure> {
        let is_sender = |agent: &Agent| agent.process.as_ref().is_some_and(|it| it.pid == pid);
        // The last lines of a killed process arrive after its end.
        let Some(observer) = self.agents.iter().position(is_sender) else { return Ok(()) };
        let agent = &mut self.agents[observer];
        match event {
            _ if agent.status != Some(Status::Alive) => Ok(()),
            Some(AgentEvent::Listening { address, .. }) => {
                agent.address = Some(address);
                Ok(())
            }
            Some(event) => match event.known_state() {
                Some((member, status)) => self.note(observer, &member.id, status),
                None => Ok(()),
            },
            None => {
                let Some(process) = agent.process.take() else { return Ok(()) };
                let end = process.end().await;
                Err(Failure::Runtime(format!("{} ended unexpectedly: {end}", NAMES[observer])))
            }
        }
    }

    /// An agent reports the status of another one.
    fn note(&mut self, observer: usize, id: &str, status: Status) -> Result<(), Failure> {
        let has_id = |name: &&str| NodeId::from_name(name).to_string() == id;
        let Some(member) = NAMES.iter().position(has_id) else { return Ok(()) };
        self.agents[observer].reported[member] = Some(status);
        let (by, name) = (NAMES[observer], NAMES[member]);
        if status == Status::Dead && self.agents[member].status == Some(Status::Alive) {
            let reason = format!("{by} declares {name} dead, which is running");
            return Err(Failure::Runtime(reason));
        }
        Ok(())
    }
}
