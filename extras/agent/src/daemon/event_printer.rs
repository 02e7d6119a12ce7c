//! Prints the agent's events to standard output, one line per event.

use std::io;
use std::time::Duration;

use super::{Agent, EventFeed};
use crate::agent_event::AgentEvent;
use crate::nonblocking_writer::{CLOSE_TIMEOUT, NonBlockingWriter};
use crate::print::{OutputFormat, format_event_line};
use crate::stderr;

/// How long standard output may be blocked before a warning is printed to standard error.
const BLOCKED_WARNING_DELAY: Duration = Duration::from_secs(5);

/// Prints events to standard output.
pub struct EventPrinter {
    form: OutputFormat,
    feed: EventFeed,
    output: NonBlockingWriter,
}

impl EventPrinter {
    /// Starts the printer, which also publishes each event to control clients through the agent's
    /// feed. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    ///
    /// Returns an error if the OS cannot spawn the output thread.
    pub fn start(json: bool, agent: &Agent) -> io::Result<Self> {
        let (form, feed) = (OutputFormat::new(json), agent.feed.clone());
        let members = feed.clone();
        let gap = move |lines| {
            members.member_snapshot(lines).flat_map(|it| format_event_line(&it, form)).collect()
        };
        let output =
            NonBlockingWriter::start("swim-stdout", io::stdout(), report_write_error, gap)?;
        tokio::spawn(warn_if_stdout_blocked(output.clone()));
        Ok(Self { form, feed, output })
    }

    /// Publishes an event and queues its line for printing, without blocking.
    pub fn publish_and_print(&self, event: AgentEvent) {
        let report = self.feed.to_timestamped_report(event);
        self.feed.publish(&report);
        self.output.write(format_event_line(&report, self.form));
    }

    /// Waits up to [`CLOSE_TIMEOUT`] for the queued lines to be written.
    pub fn close(&self) {
        self.output.close(CLOSE_TIMEOUT);
    }
}

async fn warn_if_stdout_blocked(output: NonBlockingWriter) {
    loop {
        tokio::time::sleep(BLOCKED_WARNING_DELAY / 5).await;
        output.report_if_blocked_for(BLOCKED_WARNING_DELAY);
    }
}

fn report_write_error(reason: &str) {
    stderr::print_message(&format!(
        "cannot write to standard output: {reason}; the agent stays a member, and drops lines when \
         its buffer is full"
    ));
}
