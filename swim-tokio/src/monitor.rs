//! φ-accrual failure detectors, which give a continuous suspicion level for a few important
//! members.
//!
//! Each detector is the core's monitor, run as a layer. It lives in a watch channel, so a
//! [`Monitor`] handle computes φ without asking the runner, and wakes at every ping and ack.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::health::Phi;
use swim_protocol::layer::Layer;
use swim_protocol::storage::Growable;
use swim_protocol::{AcceptedPacket, Instant, NodeId, health};
use tokio::sync::watch;

use crate::clock::Clock;
use crate::error::{CallError, Closed, InvalidThreshold, MonitorError};
use crate::table::Context;

/// The maximum number of [monitors](crate::Swim::monitor) that a member can run concurrently.
pub const MAX_MONITORS: usize = 32;

/// A handle to the suspicion level φ of one member. Created by
/// [`Swim::monitor`](crate::Swim::monitor).
///
/// Clones read the same φ, but can wait for different thresholds. The monitor stops pinging when
/// the last clone is dropped.
///
/// With φ as the threshold, about one in 10<sup>φ</sup> pings to a healthy member raises a false
/// alarm (Hayashibara et al., "The φ Accrual Failure Detector", SRDS 2004, section 4). **φ
/// underestimates the likelihood of process pauses**, so only use it to trigger actions that are
/// cheap to undo. [`swim_protocol::health::Monitor`] describes the model and its limits, and
/// explains why φ is not computed for every member.
#[derive(Clone, Debug)]
pub struct Monitor {
    state: watch::Receiver<health::Monitor>,
    clock: Clock,
}

impl Monitor {
    /// Returns the ID of the monitored member.
    pub fn id(&self) -> NodeId {
        self.state.borrow().id()
    }

    /// Returns the current φ, from 0 to 100. φ is 100 if the monitored member is dead, has left, is
    /// asleep or is unknown. φ is frozen while the local member is stalled or asleep, and after it
    /// has left or stopped. These states take effect when the next ping is due, which can be a full
    /// interval later.
    pub fn phi(&self) -> f64 {
        f64::from(self.state.borrow().phi(self.clock.now()).hundredths()) / 100.0
    }

    /// Returns how long a ping would currently have to go without an ack for φ to reach
    /// `threshold`.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidThreshold`] unless `threshold` is greater than 0 and at most 100.
    pub fn timeout_for_threshold(&self, threshold: f64) -> Result<Duration, InvalidThreshold> {
        validate_threshold(threshold)?;
        let threshold = Phi::from_hundredths((threshold * 100.0).round() as u32);
        Ok(self.state.borrow().timeout_for_phi(threshold))
    }

    /// Waits until φ is at least `threshold`. φ is checked at each ping, so a peak between two
    /// pings is missed.
    ///
    /// # Errors
    ///
    /// Returns an error if `threshold` is out of range, or if the local member has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. A new call starts from the current φ.
    pub async fn above(&mut self, threshold: f64) -> Result<(), CallError<InvalidThreshold>> {
        validate_threshold(threshold).map_err(CallError::Rejected)?;
        Ok(self.wait_for_phi(|phi| phi >= threshold).await?)
    }

    /// Waits until φ is less than `threshold`.
    ///
    /// # Errors
    ///
    /// Returns an error if `threshold` is out of range, or if the local member has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. A new call starts from the current φ.
    pub async fn below(&mut self, threshold: f64) -> Result<(), CallError<InvalidThreshold>> {
        validate_threshold(threshold).map_err(CallError::Rejected)?;
        Ok(self.wait_for_phi(|phi| phi < threshold).await?)
    }

    /// Waits for the next ping or ack, and returns φ.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the local member has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. A canceled call marks no change as seen.
    pub async fn changed(&mut self) -> Result<f64, Closed> {
        self.state.changed().await.map_err(|_| Closed)?;
        Ok(self.phi())
    }

    async fn wait_for_phi(&mut self, is_reached: impl Fn(f64) -> bool) -> Result<(), Closed> {
        // Once the runner has stopped, the last φ is stale and must not be compared with the
        // threshold.
        self.state.has_changed().map_err(|_| Closed)?;
        let mut phi = self.phi();
        while !is_reached(phi) {
            phi = self.changed().await?;
        }
        Ok(())
    }
}

/// Rejects thresholds that φ can never cross, because a caller would wait forever for such a
/// threshold.
fn validate_threshold(threshold: f64) -> Result<(), InvalidThreshold> {
    if threshold > 0.0 && threshold <= 100.0 { Ok(()) } else { Err(InvalidThreshold) }
}

/// The running monitors, as one layer. Handles with the same member and interval share a monitor.
#[derive(Debug, Default)]
pub(crate) struct Monitors(Vec<watch::Sender<health::Monitor>>);

impl Monitors {
    /// Returns a handle to the monitor for `id` and `interval`, which is started if necessary.
    pub(crate) fn subscribe(
        &mut self,
        id: NodeId,
        interval: Duration,
        clock: Clock,
    ) -> Result<Monitor, MonitorError> {
        let new = health::Monitor::new(id, interval, clock.now())?;
        self.remove_unused();
        for sender in &self.0 {
            let running = *sender.borrow();
            if running.id() == id && running.interval() == new.interval() {
                return Ok(Monitor { state: sender.subscribe(), clock });
            }
        }
        if self.0.len() >= MAX_MONITORS {
            return Err(MonitorError::TooMany);
        }
        let (sender, state) = watch::channel(new);
        self.0.push(sender);
        Ok(Monitor { state, clock })
    }

    fn remove_unused(&mut self) {
        self.0.retain(|sender| !sender.is_closed());
    }

    /// Passes an input to every monitor, and wakes the handles of those that it has affected.
    fn update(&self, mut input: impl FnMut(&mut dyn Layer<SocketAddr, Growable>)) {
        for sender in &self.0 {
            sender.send_if_modified(|monitor| {
                // A monitor sets a new deadline at each ping and each ack, and at no other time.
                let deadline = monitor.next_ping_at();
                input(monitor);
                monitor.next_ping_at() != deadline
            });
        }
    }
}

impl Layer<SocketAddr, Growable> for Monitors {
    fn handle_packet(&mut self, cx: &mut Context<'_>, received: &AcceptedPacket<'_>) {
        self.update(|monitor| monitor.handle_packet(cx, received));
    }

    fn handle_timeout(&mut self, cx: &mut Context<'_>) {
        self.remove_unused();
        self.update(|monitor| monitor.handle_timeout(cx));
    }

    fn handle_port_unreachable(&mut self, cx: &mut Context<'_>, address: SocketAddr) {
        self.update(|monitor| monitor.handle_port_unreachable(cx, address));
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.0.iter().map(|sender| sender.borrow().next_ping_at()).min()
    }
}
