//! `swim demo`: runs a cluster of five processes, kills and restarts one, and makes another leave.

mod agent_process;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use swim_cluster::{NodeId, Status};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::agent_event::AgentEvent;
use crate::cli_error::CliError;
use crate::commands::print;
use crate::runtime::single_threaded_runtime;
use crate::signals::ShutdownSignals;
use agent_process::{AgentProcess, AgentProcessEvent};

const NAMES: [&str; 5] = ["node-1", "node-2", "node-3", "node-4", "node-5"];
/// The index of the agent that all other agents join through.
const SEED_AGENT: usize = 0;
/// The index of the agent that is killed and restarted.
const KILLED_AGENT: usize = 1;
/// The index of the agent that leaves gracefully.
const LEAVING_AGENT: usize = 2;

/// The timeout for each step of the demo: ten times what a slow machine needs.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of queued events from the agents. When the queue is full, the agents' output
/// is blocked, but their protocol threads keep running.
const MAX_QUEUED_EVENTS: usize = 1_024;

/// Run five agents on this machine and show how they detect a crash.
///
/// The agents listen on free loopback ports and use `--profile local`. Once they all see each
/// other, one is killed (SIGKILL) and restarted under the same name, and another leaves. All agents
/// exit when the demo does.
#[derive(clap::Args)]
pub struct Args;

/// # Errors
///
/// Returns an error if a step times out, a running agent is declared dead, an agent exits
/// unexpectedly, or a signal interrupts the demo.
pub fn run() -> Result<(), CliError> {
    single_threaded_runtime()?.block_on(async { DemoCluster::new()?.run().await })
}

fn startup_error(error: io::Error) -> CliError {
    CliError::Runtime(format!("cannot start: {error}"))
}

/// One agent in the demo, and the statuses that it reports for the other agents.
#[derive(Default)]
struct DemoAgent {
    /// The agent's child process, or `None` before it is first started.
    process: Option<AgentProcess>,
    /// The agent's address, or `None` until it is listening.
    address: Option<SocketAddr>,
    /// The agent's actual status, or `None` before it is first started.
    status: Option<Status>,
    /// The status that this agent last reported for each agent.
    reported: [Option<Status>; NAMES.len()],
}

struct DemoCluster {
    agents: [DemoAgent; NAMES.len()],
    signals: ShutdownSignals,
    sender: mpsc::Sender<AgentProcessEvent>,
    messages: mpsc::Receiver<AgentProcessEvent>,
}

impl DemoCluster {
    fn new() -> Result<Self, CliError> {
        let (sender, messages) = mpsc::channel(MAX_QUEUED_EVENTS);
        Ok(Self {
            agents: Default::default(),
            signals: ShutdownSignals::listen().map_err(startup_error)?,
            sender,
            messages,
        })
    }

    async fn run(mut self) -> Result<(), CliError> {
        self.start_agent(SEED_AGENT)?;
        self.wait_until(|demo| demo.agents[SEED_AGENT].address.is_some()).await?;
        (SEED_AGENT + 1..NAMES.len()).try_for_each(|agent| self.start_agent(agent))?;
        self.measure_convergence("five agents start").await?;

        self.agents[KILLED_AGENT].status = Some(Status::Dead);
        // Dropping the process handle kills the agent.
        self.agents[KILLED_AGENT].process = None;
        self.measure_convergence(&format!("{} is killed", NAMES[KILLED_AGENT])).await?;

        self.start_agent(KILLED_AGENT)?;
        self.measure_convergence(&format!("{} starts again", NAMES[KILLED_AGENT])).await?;

        self.agents[LEAVING_AGENT].status = Some(Status::Left);
        self.agents[LEAVING_AGENT].process.as_mut().map(AgentProcess::request_leave);
        self.measure_convergence(&format!("{} leaves", NAMES[LEAVING_AGENT])).await
    }

    fn start_agent(&mut self, agent: usize) -> Result<(), CliError> {
        let seed = self.agents[SEED_AGENT].address;
        let process = AgentProcess::spawn(NAMES[agent], seed, self.sender.clone());
        let (process, status) = (Some(process.map_err(startup_error)?), Some(Status::Alive));
        self.agents[agent] = DemoAgent { process, status, ..DemoAgent::default() };
        Ok(())
    }

    /// Prints how long it takes for every running agent to learn the actual status of all other
    /// agents.
    async fn measure_convergence(&mut self, change: &str) -> Result<(), CliError> {
        let started = Instant::now();
        self.wait_until(|demo| (0..NAMES.len()).all(|agent| demo.knows_all_actual_statuses(agent)))
            .await?;
        let seconds = started.elapsed().as_secs_f32();
        print(&format!("{change:<20}known to all others after {seconds:.2} s"))
    }

    /// Returns whether `observer` reports the actual status of all other agents. Returns `true` if
    /// `observer` is not running.
    fn knows_all_actual_statuses(&self, observer: usize) -> bool {
        let DemoAgent { status, reported, .. } = &self.agents[observer];
        let mut others = self.agents.iter().zip(reported).enumerate();
        *status != Some(Status::Alive)
            || others.all(|(other, (agent, known))| other == observer || *known == agent.status)
    }

    /// Handles the agents' output until `done` returns `true`.
    async fn wait_until(&mut self, done: impl Fn(&Self) -> bool) -> Result<(), CliError> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while !done(self) {
            tokio::select! {
                Some(message) = self.messages.recv() => self.handle_agent_output(message).await?,
                signal = self.signals.next() => return Err(CliError::Interrupted(signal)),
                () = sleep_until(deadline) => {
                    let reason = format!("a step took more than {} s", STEP_TIMEOUT.as_secs());
                    return Err(CliError::Runtime(reason));
                }
            }
        }
        Ok(())
    }

    async fn handle_agent_output(
        &mut self,
        AgentProcessEvent { pid, event }: AgentProcessEvent,
    ) -> Result<(), CliError> {
        let is_sender = |agent: &DemoAgent| agent.process.as_ref().is_some_and(|it| it.pid == pid);
        // Ignore output that arrives from a process after it has been killed.
        let Some(observer) = self.agents.iter().position(is_sender) else { return Ok(()) };
        let agent = &mut self.agents[observer];
        match event {
            _ if agent.status != Some(Status::Alive) => Ok(()),
            Some(AgentEvent::Listening { address, .. }) => {
                agent.address = Some(address);
                Ok(())
            }
            Some(event) => match event.member_and_implied_status() {
                Some((member, status)) => self.record_reported_status(observer, &member.id, status),
                None => Ok(()),
            },
            None => {
                let Some(process) = agent.process.take() else { return Ok(()) };
                let end = process.wait_for_exit().await;
                Err(CliError::Runtime(format!("{} exited unexpectedly: {end}", NAMES[observer])))
            }
        }
    }

    /// Records the status that `observer` reports for the agent `id`. Fails if a running agent is
    /// reported as dead.
    fn record_reported_status(
        &mut self,
        observer: usize,
        id: &str,
        status: Status,
    ) -> Result<(), CliError> {
        let has_id = |name: &&str| NodeId::from_name(name).to_string() == id;
        let Some(member) = NAMES.iter().position(has_id) else { return Ok(()) };
        self.agents[observer].reported[member] = Some(status);
        let (by, name) = (NAMES[observer], NAMES[member]);
        if status == Status::Dead && self.agents[member].status == Some(Status::Alive) {
            let reason = format!("{by} declared {name} dead, although it is running");
            return Err(CliError::Runtime(reason));
        }
        Ok(())
    }
}
