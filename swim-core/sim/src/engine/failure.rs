//! The report of a failed run: what broke, what had happened, and how to replay it.

use core::any::Any;
use core::fmt;
use core::fmt::Write;

use swim_protocol::{Address, Event, Instant, NodeId};

use super::cluster::Cluster;
use super::run_report::RunSummary;
use crate::name::Name;
use crate::packet_summary::PacketSummary;
use crate::scenario::SimAddress;
use crate::violation::Violation;

/// How many of the last events a failure shows, and how many of the last packets.
const LINES_SHOWN: usize = 12;
/// The environment variable that makes a failure show this many lines instead, of all nodes.
const LINES_VARIABLE: &str = "SWIM_LINES";
/// The variables that select the cases of a property test.
const PROPTEST_VARIABLES: [&str; 2] = ["PROPTEST_RNG_SEED", "PROPTEST_CASES"];

/// A failed run. Both `Display` and `Debug` print a report that ends with the command that replays
/// it, so a test can simply return this error.
///
/// The report has the last events and packets of the node that failed. To see more, of all nodes,
/// set the environment variable `SWIM_LINES` to the number of lines.
#[derive(Clone)]
pub struct Failure {
    /// What went wrong.
    #[doc(hidden)]
    pub violation: Violation,
    /// The summary of the run up to the failure.
    #[doc(hidden)]
    pub report: Box<RunSummary>,
    text: String,
}

impl Failure {
    /// Returns the name that the broken guarantee or rule has in the documents. Returns `None` for
    /// other failures, such as a panic or an [expectation](Cluster::expect) of the test.
    pub fn rule(&self) -> Option<&'static str> {
        self.violation.rule()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl core::error::Error for Failure {}

/// Something that happened to a process, or that its node reported.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LoggedEvent {
    Process(&'static str),
    Reported(Event<SimAddress>),
}

/// A packet that a node has sent or is about to handle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoggedPacket {
    pub is_outgoing: bool,
    /// The address at the other end, and the node whose host had it at the time.
    pub peer: (SimAddress, Option<usize>),
    pub summary: PacketSummary,
}

impl Cluster {
    /// Returns the time and kind of the last packets that `node` has handled from `peer`'s host.
    #[doc(hidden)]
    pub fn last_arrivals(&self, node: usize, peer: usize) -> Vec<(Instant, &'static str)> {
        let packets = self.recorder.last_packets.iter();
        let arrivals = packets.filter(|(_, index, packet)| {
            *index == node && !packet.is_outgoing && packet.peer.1 == Some(peer)
        });
        arrivals.map(|(at, _, packet)| (*at, packet.summary.kind)).collect()
    }

    /// Returns the time, sender, receiver and kind of the last packets between nodes, oldest first.
    #[doc(hidden)]
    pub fn last_departures(&self) -> Vec<(Instant, usize, usize, &'static str)> {
        let sent = self.recorder.last_packets.iter().filter(|(_, _, packet)| packet.is_outgoing);
        sent.filter_map(|&(at, from, packet)| Some((at, from, packet.peer.1?, packet.summary.kind)))
            .collect()
    }

    /// Adds a line to the timeline in a failure report.
    pub(crate) fn narrate(&mut self, line: String) {
        self.recorder.timeline.push((self.now, line));
    }

    /// Returns the failure of `node`, or of the whole cluster.
    pub(crate) fn build_failure(&self, violation: Violation, node: Option<usize>) -> Failure {
        let problem = violation.describe(&|id| self.name_of(id));
        self.tell(violation, &problem, node)
    }

    pub(crate) fn failure_from_panic(&self, panic: &(dyn Any + Send)) -> Failure {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        self.tell(Violation::Panic, &format!("panic: {message}"), None)
    }

    fn tell(&self, violation: Violation, problem: &str, node: Option<usize>) -> Failure {
        let mut text = format!("at {} s", seconds(self.now));
        text.extend(node.map(|node| format!(", on {} (node {node})", Name(node))));
        text.extend([": ", problem]);
        text.extend(violation.rule().map(|rule| {
            format!("\nThis breaks \"{rule}\"; see swim-core/sim/CHECKS.md or PROTOCOL.md.")
        }));
        self.write_history(&mut text, node).expect("a string grows");
        Failure { violation, report: Box::new(self.run_summary()), text }
    }

    fn write_history(&self, out: &mut String, node: Option<usize>) -> fmt::Result {
        let asked = std::env::var(LINES_VARIABLE).ok().and_then(|text| text.parse().ok());
        let lines = asked.unwrap_or(LINES_SHOWN);
        let node = node.filter(|_| asked.is_none());
        writeln!(out)?;
        if !self.recorder.timeline.is_empty() {
            writeln!(out, "\nWhat happened:")?;
        }
        for (at, line) in &self.recorder.timeline {
            writeln!(out, "  at {} s, {line}", seconds(*at))?;
        }
        writeln!(out, "\nThe last events:")?;
        let events = self.recorder.last_events.iter();
        for &(at, index, event) in last(lines, events.filter(|it| node.is_none_or(|n| n == it.1))) {
            writeln!(out, "  {} s  {}: {}", seconds(at), Name(index), self.describe_event(event))?;
        }
        writeln!(out, "\nThe last packets:")?;
        let packets = self.recorder.last_packets.iter();
        for (at, index, packet) in last(lines, packets.filter(|it| node.is_none_or(|n| n == it.1)))
        {
            writeln!(
                out,
                "  {} s  {} {}",
                seconds(*at),
                Name(*index),
                self.describe_packet(packet)
            )?;
        }
        write!(out, "\nTo replay it:\n  {}\n", self.replay_command())
    }

    fn describe_event(&self, event: LoggedEvent) -> String {
        match event {
            LoggedEvent::Process(what) => what.to_owned(),
            LoggedEvent::Reported(Event::DeclaredDead { by }) => {
                format!("{} had declared this node dead", self.name_of(by))
            }
            LoggedEvent::Reported(event) => {
                let member = event.member().map(|id| self.name_of(id));
                event.describe(member.unwrap_or_default()).to_string()
            }
        }
    }

    fn describe_packet(&self, packet: &LoggedPacket) -> String {
        let PacketSummary { kind, target, updates, has_more_updates } = packet.summary;
        let peer = match packet.peer {
            (address, Some(node)) if address.closed_port() == Some(address) => {
                format!("{}'s host", Name(node))
            }
            (_, Some(node)) => Name(node).to_string(),
            (address, None) => address.to_string(),
        };
        let mut text = format!("{} {peer}: {kind}", if packet.is_outgoing { "->" } else { "<-" });
        text.extend(target.map(|id| format!(" for {}", self.name_of(id))));
        for (id, status) in updates.into_iter().flatten() {
            text += &format!(", {} is {status:?}", self.name_of(id));
        }
        text.extend(has_more_updates.then_some(", ..."));
        text
    }

    /// Returns the name of the first node with this ID.
    fn name_of(&self, id: NodeId) -> String {
        let node = self.processes.iter().position(|process| process.id == id);
        node.map_or_else(|| id.to_string(), |node| Name(node).to_string())
    }

    fn replay_command(&self) -> String {
        if let Some(command) = &self.replay_command {
            return command.clone();
        }
        let mut command = String::new();
        for name in PROPTEST_VARIABLES {
            command.extend(std::env::var(name).map(|value| format!("{name}={value} ")));
        }
        format!("{command}SWIM_SEED={} cargo test {}", self.scenario.seed, self.scenario.name)
    }
}

fn last<T>(count: usize, items: impl DoubleEndedIterator<Item = T>) -> Vec<T> {
    let mut last: Vec<_> = items.rev().take(count).collect();
    last.reverse();
    last
}

pub(crate) fn seconds(at: Instant) -> String {
    let millis = at.as_micros() / 1_000;
    format!("{}.{:03}", millis / 1_000, millis % 1_000)
}
