//! φ-accrual monitors, which provide a continuous suspicion level for a few important members.
//!
//! A monitor is driven by the task that awaits it, and the runner only forwards acks. Firmware that
//! never creates a monitor therefore does not link any of the monitoring logic.

use core::cell::Cell;
use core::fmt;
use core::time::Duration;

use embassy_futures::select::select;
use embassy_sync::blocking_mutex::raw::NoopRawMutex;
use embassy_sync::signal::Signal;
use swim_protocol::health::{AckId, Phi};
use swim_protocol::{Address, Ipv4Endpoint, NodeId};

use crate::clock;
use crate::error::MonitorError;
use crate::shared_state::{MAX_MONITORS, SharedNodeState};
use crate::swim_handle::Swim;

impl<'d, const MEMBERS: usize, const METADATA: usize, A: Address> Swim<'d, MEMBERS, METADATA, A> {
    /// Creates a φ-accrual failure detector for one member, such as a controller. `interval` is the
    /// delay between an ack and the next ping, and must be between 20 ms and 60 s. On a quiet
    /// network, φ reaches 8 about three intervals after the member fails.
    ///
    /// ```no_run
    /// use core::time::Duration;
    /// use swim_embassy::swim_protocol::health::Phi;
    /// use swim_embassy::swim_protocol::NodeId;
    /// use swim_embassy::{MonitorError, Swim};
    ///
    /// async fn watchdog(swim: Swim<'_, 32, 16>, controller: NodeId) -> Result<(), MonitorError> {
    ///     let mut monitor = swim.monitor(controller, Duration::from_millis(100))?;
    ///     loop {
    ///         monitor.above(Phi::new(8)).await;
    ///         println!("stopping the pump");
    ///         monitor.below(Phi::new(1)).await;
    ///         println!("the controller is back");
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns a [`MonitorError`] if the interval is out of range, `id` is the local node's ID, or
    /// [`MAX_MONITORS`] monitors already exist.
    pub fn monitor(
        self,
        id: NodeId,
        interval: Duration,
    ) -> Result<Monitor<'d, MEMBERS, METADATA, A>, MonitorError> {
        let state = swim_protocol::health::Monitor::new(id, interval, clock::now())?;
        if id == self.id() {
            return Err(MonitorError::LocalId);
        }
        let signals = self.shared.signals;
        let inbox = signals.acks.get_or_init(MonitorAckInbox::new);
        let Some(slot) = inbox.slots.iter().find(|slot| !slot.is_in_use.get()) else {
            signals.increment_counter(|counters| &mut counters.monitors_rejected);
            return Err(MonitorError::TooMany);
        };
        slot.is_in_use.set(true);
        Ok(Monitor { shared: self.shared, slot, state })
    }
}

/// Tracks the suspicion level φ of one member. Created by [`Swim::monitor`].
///
/// **A monitor only sends pings while one of its `async` methods is being awaited**, so give it its
/// own task or a branch of a `select`. φ does not advance at other times, nor while the local node
/// is stalled, is asleep or has left. φ is [`Phi::MAX`] if the monitored member is dead, has left,
/// is asleep or is unknown. These states take effect when the next ping is due, which can be a full
/// interval later.
///
/// φ underestimates the probability that the monitored process has merely paused. See
/// [`swim_protocol::health::Monitor`] for the statistical model, its source and its limitations.
#[must_use = "a monitor pings only while it is awaited"]
pub struct Monitor<'d, const MEMBERS: usize, const METADATA: usize, A: Address = Ipv4Endpoint> {
    shared: SharedNodeState<'d, MEMBERS, METADATA, A>,
    slot: &'d AwaitedAckSlot,
    state: swim_protocol::health::Monitor,
}

impl<const MEMBERS: usize, const METADATA: usize, A: Address> Monitor<'_, MEMBERS, METADATA, A> {
    /// Waits until φ is at least `threshold`. φ is checked at each ping, so a peak between two
    /// pings is missed.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, but the monitor sends no pings until it is awaited again.
    pub async fn above(&mut self, threshold: Phi) {
        self.process_ack_or_timeout();
        while self.phi() < threshold {
            self.changed().await;
        }
    }

    /// Waits until φ is less than `threshold`, or zero.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, but the monitor sends no pings until it is awaited again.
    pub async fn below(&mut self, threshold: Phi) {
        self.process_ack_or_timeout();
        while self.phi() >= threshold.max(Phi::from_hundredths(1)) {
            self.changed().await;
        }
    }

    /// Waits for the next ping or ack, and returns φ. Use this method to watch several thresholds
    /// at once.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, but the monitor sends no pings until it is awaited again.
    pub async fn changed(&mut self) -> Phi {
        while !self.process_ack_or_timeout() {
            let timer = clock::sleep_until(Some(self.state.poll_timeout()));
            select(self.slot.acked.wait(), timer).await;
        }
        self.phi()
    }

    /// Returns how long a ping would currently have to go without an ack for φ to reach
    /// `threshold`.
    pub fn timeout_for_threshold(&self, threshold: Phi) -> Duration {
        self.state.timeout_for_phi(threshold)
    }

    fn phi(&self) -> Phi {
        self.state.phi(clock::now())
    }

    /// Processes a received ack or an expired timer. Returns `false` if there was nothing to do.
    fn process_ack_or_timeout(&mut self) -> bool {
        let now = clock::now();
        if let Some(ack) = self.state.awaited_ack()
            && self.slot.awaited.get().is_none()
        {
            return self.state.handle_ack(ack, now);
        }
        if now < self.state.poll_timeout() {
            return false;
        }
        self.shared.modify_node(|node| self.state.handle_timeout(node, now));
        self.slot.awaited.set(self.state.awaited_ack());
        true
    }
}

impl<const MEMBERS: usize, const METADATA: usize, A: Address> Drop
    for Monitor<'_, MEMBERS, METADATA, A>
{
    fn drop(&mut self) {
        self.slot.awaited.set(None);
        self.slot.is_in_use.set(false);
    }
}

impl<const MEMBERS: usize, const METADATA: usize, A: Address> fmt::Debug
    for Monitor<'_, MEMBERS, METADATA, A>
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").field("state", &self.state).finish_non_exhaustive()
    }
}

/// The inbox through which the runner passes ping acks to the φ-accrual monitors. It is created
/// together with the first monitor.
pub(crate) struct MonitorAckInbox {
    slots: [AwaitedAckSlot; MAX_MONITORS],
    /// Delivers an ack to the monitor that is waiting for it. This is a function pointer so that
    /// the code is only linked into firmware that creates a monitor.
    pub deliver: fn(&Self, Option<AckId>),
}

impl MonitorAckInbox {
    fn new() -> Self {
        Self { slots: Default::default(), deliver: Self::wake_monitors }
    }

    fn wake_monitors(&self, ack: Option<AckId>) {
        let Some(ack) = ack else { return };
        for slot in &self.slots {
            if slot.awaited.get() == Some(ack) {
                slot.awaited.set(None);
                slot.acked.signal(());
            }
        }
    }
}

/// Notifies one monitor that the ack it is waiting for has arrived.
#[derive(Default)]
struct AwaitedAckSlot {
    is_in_use: Cell<bool>,
    /// The ack that the monitor is waiting for. The monitor sets it, and the runner clears it when
    /// the ack arrives.
    awaited: Cell<Option<AckId>>,
    acked: Signal<NoopRawMutex, ()>,
}
