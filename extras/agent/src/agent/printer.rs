//! Standard output of an agent: one line for each event.

use std::io;
use std::time::Duration;

use super::{Agent, Feed};
use crate::diagnostics;
use crate::output::{CLOSE_TIMEOUT, Output};
use crate::print::{Form, line_of};
use crate::report::AgentEvent;

/// After this time a reader that takes no lines is reported on standard error.
const BLOCKED_TIME: Duration = Duration::from_secs(5);

/// Prints events to standard output.
pub struct Printer {
    form: Form,
    feed: Feed,
    output: Output,
}

impl Printer {
    /// Clients of the control interface get the events from `feed`. Must be called inside a
    /// runtime.
    ///
    /// # Errors
    ///
    /// The system refuses another thread.
    pub fn start(json: bool, agent: &Agent) -> io::Result<Self> {
        let (form, feed) = (Form::new(json), agent.feed.clone());
        let members = feed.clone();
        let gap = move |lines| members.list(lines).flat_map(|it| line_of(&it, form)).collect();
        let output = Output::start("swim-stdout", io::stdout(), report_loss, gap)?;
        tokio::spawn(report_if_blocked(output.clone()));
        Ok(Self { form, feed, output })
    }

    /// Queues one line. Does not wait for the reader.
    pub fn print(&self, event: AgentEvent) {
        let report = self.feed.report(event);
        self.feed.publish(&report);
        self.output.write(line_of(&report, self.form));
    }

    /// Waits for the reader, for [`CLOSE_TIMEOUT`] at most.
    pub fn close(&self) {
        self.output.close(CLOSE_TIMEOUT);
    }
}

async fn report_if_blocked(output: Output) {
    loop {
        tokio::time::sleep(BLOCKED_TIME / 5).await;
        output.report_if_blocked_for(BLOCKED_TIME);
    }
}

fn report_loss(reason: &str) {
    diagnostics::say(&format!(
        "cannot write to standard output: {reason}; the agent stays a member, and drops lines when \
         its buffer is full"
    ));
}
