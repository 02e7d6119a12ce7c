//! φ-accrual monitors: a suspicion level for a few important members.

use std::time::Duration;

use swim_protocol::{NodeId, Phi};
use thiserror::Error;
use tokio::sync::watch;

use super::Swim;
use crate::shared::{CallError, Clock, Closed, Command, MonitorError};

/// # Monitors
impl Swim {
    /// Starts a φ-accrual failure detector for one member, such as a primary or a leader.
    ///
    /// With an interval of 100 ms on a LAN, φ reaches 8 about 0.3 s after the member has crashed or
    /// hung. The member needs no setup, and a high φ has no effect on its status in the cluster.
    ///
    /// ```no_run
    /// # use {std::time::Duration, swim_tokio::{NodeId, Swim}};
    /// # async fn follow(swim: Swim) -> Result<(), Box<dyn std::error::Error>> {
    /// let id = NodeId::from_name("db-1");
    /// let mut primary = swim.monitor(id, Duration::from_millis(100)).await?;
    /// loop {
    ///     primary.above(8.0).await?;
    ///     println!("reading from a replica");
    ///     primary.below(1.0).await?;
    ///     println!("reading from the primary again");
    /// }
    /// # }
    /// ```
    ///
    /// `interval` is the time from an ack to the next ping, from 20 ms to 60 s. Calls with the same
    /// member and interval share one monitor. Another interval gets a monitor of its own, so one
    /// reader never changes the φ of another. The member need not be known yet.
    ///
    /// # Errors
    ///
    /// The interval is out of range, `id` is this member, [`MONITORS_MAX`](crate::MONITORS_MAX)
    /// monitors are running, or the runner has ended.
    pub async fn monitor(
        &self,
        id: NodeId,
        interval: Duration,
    ) -> Result<Monitor, CallError<MonitorError>> {
        let state = self.call(|reply| Command::Monitor(id, interval, reply)).await?;
        Ok(Monitor { state: state.map_err(CallError::Rejected)?, clock: self.shared.clock })
    }
}

/// The suspicion level φ of one member, from [`Swim::monitor`]. Clones read the same φ, each with
/// its own thresholds. The pings stop when the last clone is dropped.
///
/// A healthy member reaches φ after about one ping in 10<sup>φ</sup> (Hayashibara et al., "The φ
/// Accrual Failure Detector", SRDS 2004, section 4). **φ is overconfident about process pauses**,
/// so react to it with something that is cheap to undo. [`swim_protocol::Monitor`] describes the
/// model and its limits, and why there is no φ for every member.
#[derive(Clone, Debug)]
pub struct Monitor {
    state: watch::Receiver<swim_protocol::Monitor>,
    clock: Clock,
}

impl Monitor {
    /// The monitored member.
    pub fn id(&self) -> NodeId {
        self.state.borrow().id()
    }

    /// The current φ, from 0 to 100. It is 100 if the member is dead, has left, sleeps or is
    /// unknown. It stands still while this member stalls or sleeps, and once it has left or ended.
    pub fn phi(&self) -> f64 {
        f64::from(self.state.borrow().phi(self.clock.now()).hundredths()) / 100.0
    }

    /// How long a ping must currently be unanswered until φ reaches `threshold`.
    ///
    /// # Errors
    ///
    /// The threshold is out of range.
    pub fn timeout(&self, threshold: f64) -> Result<Duration, InvalidThreshold> {
        check(threshold)?;
        let threshold = Phi::from_hundredths((threshold * 100.0).round() as u32);
        Ok(self.state.borrow().timeout(threshold))
    }

    /// Waits until φ is at least `threshold`. Cancel safe.
    ///
    /// # Errors
    ///
    /// The threshold is out of range, or the runner has ended.
    pub async fn above(&mut self, threshold: f64) -> Result<(), CallError<InvalidThreshold>> {
        check(threshold).map_err(CallError::Rejected)?;
        Ok(self.until(|phi| phi >= threshold).await?)
    }

    /// Waits until φ is less than `threshold`. Cancel safe.
    ///
    /// # Errors
    ///
    /// The threshold is out of range, or the runner has ended.
    pub async fn below(&mut self, threshold: f64) -> Result<(), CallError<InvalidThreshold>> {
        check(threshold).map_err(CallError::Rejected)?;
        Ok(self.until(|phi| phi < threshold).await?)
    }

    /// Waits for the next ping or ack, and returns φ. Cancel safe.
    ///
    /// # Errors
    ///
    /// The runner has ended.
    pub async fn changed(&mut self) -> Result<f64, Closed> {
        self.state.changed().await.map_err(|_| Closed)?;
        Ok(self.phi())
    }

    async fn until(&mut self, is_reached: impl Fn(f64) -> bool) -> Result<(), Closed> {
        // The last φ of a runner that has ended says nothing about the member.
        self.state.has_changed().map_err(|_| Closed)?;
        let mut phi = self.phi();
        while !is_reached(phi) {
            phi = self.changed().await?;
        }
        Ok(())
    }
}

/// A threshold for φ is NaN, not positive, or above 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a threshold for phi must be greater than 0 and at most 100")]
pub struct InvalidThreshold;

/// φ never crosses any other threshold, so the caller might wait forever.
fn check(threshold: f64) -> Result<(), InvalidThreshold> {
    if threshold > 0.0 && threshold <= 100.0 { Ok(()) } else { Err(InvalidThreshold) }
}
