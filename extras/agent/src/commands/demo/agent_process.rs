//! Runs a demo agent as a child process.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;

use crate::agent_event::{AgentEvent, TimestampedEvent};

/// An agent running as a child process, which is killed on drop. If the demo itself is killed, the
/// agent leaves because its standard input is closed.
pub struct AgentProcess {
    pub pid: u32,
    child: Child,
    /// The agent's standard input. Closing it makes the agent leave.
    stdin: Option<ChildStdin>,
}

/// An event printed by an agent process.
pub struct AgentProcessEvent {
    pub pid: u32,
    /// The event, or `None` if the process has closed its standard output.
    pub event: Option<AgentEvent>,
}

impl AgentProcess {
    pub fn spawn(
        name: &str,
        seed: Option<SocketAddr>,
        messages: mpsc::Sender<AgentProcessEvent>,
    ) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        // The user's `SWIM_*` variables are meant for their real agent, not for the demo agents.
        let is_setting = |name: &OsString| name.as_encoded_bytes().starts_with(b"SWIM_");
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_setting(name)) {
            command.env_remove(name);
        }
        command.args(["agent", "--json", "--profile", "local", "--bind", "127.0.0.1:0"]);
        command.args(["--leave-on-stdin-close", "--no-control", "--name", name]);
        command.args(seed.iter().flat_map(|seed| ["--join".to_owned(), seed.to_string()]));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        // Ctrl-C must reach only the demo, which then stops its agents.
        #[cfg(unix)]
        command.process_group(0);
        let mut child = command.spawn()?;
        let pid = child.id().unwrap_or_default();
        if let Some(stdout) = child.stdout.take() {
            tokio::spawn(forward_events(pid, stdout, messages));
        }
        Ok(Self { pid, stdin: child.stdin.take(), child })
    }

    /// Makes the agent leave the cluster and exit.
    pub fn request_leave(&mut self) {
        self.stdin = None;
    }

    /// Waits for the agent to exit after it has closed its output, and returns its exit status and
    /// standard error as text.
    pub async fn wait_for_exit(self) -> String {
        match self.child.wait_with_output().await {
            Ok(output) => {
                let diagnostics = String::from_utf8_lossy(&output.stderr);
                format!("{}, {}", output.status, diagnostics.trim_end())
            }
            Err(error) => error.to_string(),
        }
    }
}

async fn forward_events(pid: u32, stdout: ChildStdout, messages: mpsc::Sender<AgentProcessEvent>) {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let Ok(TimestampedEvent { event, .. }) = serde_json::from_str(&line) else { continue };
        // Sending fails only while the demo is shutting down.
        let _ = messages.send(AgentProcessEvent { pid, event: Some(event) }).await;
    }
    let _ = messages.send(AgentProcessEvent { pid, event: None }).await;
}
