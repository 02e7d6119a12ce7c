//! An agent as a child process.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;

use crate::report::{AgentEvent, Report};

/// Killed when it is dropped. If the demo is killed, the agent leaves at the end of its standard
/// input.
pub struct Process {
    pub pid: u32,
    child: Child,
    /// The agent leaves when this is closed.
    stdin: Option<ChildStdin>,
}

/// What a process prints.
pub struct ProcessOutput {
    pub pid: u32,
    /// `None` if it has closed its output.
    pub event: Option<AgentEvent>,
}

impl Process {
    pub fn start(
        name: &str,
        seed: Option<SocketAddr>,
        messages: mpsc::Sender<ProcessOutput>,
    ) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        // The settings of this user's own agent do not apply to these agents.
        let is_setting = |name: &OsString| name.as_encoded_bytes().starts_with(b"SWIM_");
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_setting(name)) {
            command.env_remove(name);
        }
        command.args(["agent", "--json", "--profile", "local", "--bind", "127.0.0.1:0"]);
        command.args(["--leave-on-stdin-close", "--no-control", "--name", name]);
        command.args(seed.iter().flat_map(|seed| ["--join".to_owned(), seed.to_string()]));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        // Ctrl-C must reach only the demo, which then ends its agents.
        #[cfg(unix)]
        command.process_group(0);
        let mut child = command.spawn()?;
        let pid = child.id().unwrap_or_default();
        if let Some(stdout) = child.stdout.take() {
            tokio::spawn(forward(pid, stdout, messages));
        }
        Ok(Self { pid, stdin: child.stdin.take(), child })
    }

    /// Makes the agent leave and end.
    pub fn request_leave(&mut self) {
        self.stdin = None;
    }

    /// The exit status and the diagnostics of an agent that has closed its output.
    pub async fn end(self) -> String {
        match self.child.wait_with_output().await {
            Ok(output) => {
                let diagnostics = String::from_utf8_lossy(&output.stderr);
                format!("{}, {}", output.status, diagnostics.trim_end())
            }
            Err(error) => error.to_string(),
        }
    }
}

async fn forward(pid: u32, stdout: ChildStdout, messages: mpsc::Sender<ProcessOutput>) {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let Ok(Report { event, .. }) = serde_json::from_str(&line) else { continue };
        // Fails only while the demo is ending.
        let _ = messages.send(ProcessOutput { pid, event: Some(event) }).await;
    }
    let _ = messages.send(ProcessOutput { pid, event: None }).await;
}
