//! `--monitor NAME`: φ-accrual monitors that run as long as the agent, for metrics and handlers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swim_tokio::{DisplayName, Monitor, Swim, swim_protocol};
use tokio::sync::mpsc;

use super::Handlers;
use crate::duration::within;
use crate::failure::Failure;
use crate::print::record_of;
use crate::report::AgentEvent;

/// Half of the library's limit. The other half is left for `swim phi`.
const MONITORS_MAX: usize = swim_tokio::MONITORS_MAX / 2;

/// The options for monitors.
#[derive(clap::Args)]
pub struct MonitorArgs {
    /// Ping this member frequently, to notice within a fraction of a second when it hangs or fails
    /// (phi-accrual). Repeatable, up to 16 times. Adds the metric swim_phi, and the events
    /// member-unresponsive and member-responsive for --on. The agent's own name is ignored.
    #[arg(long, value_name = "NAME")]
    monitor: Vec<String>,

    /// The time from a response of a monitored member to the next ping. 20ms to 1m.
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = interval)]
    monitor_interval: Duration,

    /// The level of phi at which a monitored member is unresponsive, from 1 to 100. On a quiet
    /// network, 8 is reached after about three intervals.
    #[arg(long, value_name = "PHI", default_value_t = 8,
        value_parser = clap::value_parser!(u8).range(1..=100))]
    monitor_threshold: u8,
}

impl MonitorArgs {
    /// # Errors
    ///
    /// There are too many monitors.
    pub fn check(&self) -> Result<(), Failure> {
        if self.monitor.len() > MONITORS_MAX {
            let reason = format!("--monitor is given more than {MONITORS_MAX} times");
            return Err(Failure::Usage(reason));
        }
        Ok(())
    }
}

/// The running monitors, with the names that the options gave. Clones share them.
#[derive(Clone)]
pub struct Monitors(Arc<[(String, Monitor)]>);

impl Monitors {
    /// Starts the monitors. Their events go to `handlers`, and to `reports` to be printed.
    ///
    /// # Errors
    ///
    /// The node has ended.
    pub async fn start(
        args: &MonitorArgs,
        swim: &Swim,
        handlers: &Handlers,
        reports: &mpsc::Sender<AgentEvent>,
    ) -> Result<Self, Failure> {
        let mut names: BTreeMap<_, _> =
            args.monitor.iter().map(|name| (DisplayName::id_of(name), name)).collect();
        // All agents can then have the same configuration file.
        names.remove(&swim.id());
        let mut monitors = Vec::new();
        for (id, name) in names {
            let monitor = swim.monitor(id, args.monitor_interval).await;
            let monitor =
                monitor.map_err(|error| Failure::Runtime(format!("--monitor: {error}")))?;
            let reporter = Reporter {
                monitor: monitor.clone(),
                threshold: args.monitor_threshold.into(),
                swim: swim.clone(),
                handlers: handlers.clone(),
                reports: reports.clone(),
            };
            tokio::spawn(reporter.run());
            monitors.push((name.clone(), monitor));
        }
        Ok(Self(monitors.into()))
    }

    /// The name and the current φ of each monitored member.
    pub fn levels(&self) -> impl Iterator<Item = (&str, f64)> {
        self.0.iter().map(|(name, monitor)| (name.as_str(), monitor.phi()))
    }
}

/// Reports when φ of one member crosses the threshold.
struct Reporter {
    monitor: Monitor,
    threshold: f64,
    swim: Swim,
    handlers: Handlers,
    reports: mpsc::Sender<AgentEvent>,
}

impl Reporter {
    /// Returns when the agent ends.
    async fn run(mut self) -> Option<()> {
        // Every member is unknown until the agent has joined, which must not trigger a failover.
        let mut member = loop {
            let phi = self.monitor.changed().await.ok()?;
            match self.swim.member(self.monitor.id()) {
                Some(member) if phi < self.threshold => break member,
                _ => {}
            }
        };
        let mut is_responsive = true;
        loop {
            if is_responsive {
                self.monitor.above(self.threshold).await.ok()?;
            } else {
                self.monitor.below(self.threshold).await.ok()?;
            }
            is_responsive = !is_responsive;
            // A full table may have dropped the member.
            member = self.swim.member(member.id).unwrap_or(member);
            self.handlers.send_responsiveness(&member, is_responsive);
            let event = if is_responsive {
                AgentEvent::MemberResponsive(record_of(&member))
            } else {
                AgentEvent::MemberUnresponsive(record_of(&member))
            };
            // A blocked output loses this line, but must not delay the next handler.
            _ = self.reports.try_send(event);
        }
    }
}

fn interval(text: &str) -> Result<Duration, String> {
    within(text, swim_protocol::Monitor::INTERVAL_MIN..=swim_protocol::Monitor::INTERVAL_MAX)
}
