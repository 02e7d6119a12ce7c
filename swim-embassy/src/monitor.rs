//! φ-accrual monitors: a suspicion level for a few important members.
//!
//! The task that awaits a monitor also drives it, and the runner only forwards acks. So firmware
//! that has no monitor links none of its logic.

use core::cell::Cell;
use core::fmt;
use core::time::Duration;

use embassy_futures::select::select;
use embassy_sync::blocking_mutex::raw::NoopRawMutex;
use embassy_sync::signal::Signal;
use swim_protocol::storage::Bounds;
use swim_protocol::{AckId, NodeId, Phi};

use crate::clock;
use crate::error::MonitorError;
use crate::handle::Swim;
use crate::profile::{NoMessages, Profile};
use crate::shared::{MONITORS_MAX, Shared};

impl<'d, const MEMBERS: usize, const METADATA: usize, M: Profile> Swim<'d, MEMBERS, METADATA, M> {
    /// Creates a φ-accrual failure detector for one member, such as a controller. `interval` is the
    /// time from an ack to the next ping, from 20 ms to 60 s. On a quiet network, φ reaches 8 about
    /// three intervals after the member has failed.
    ///
    /// The [`Minimal`](crate::Minimal) member can be monitored, but has no monitors.
    ///
    /// ```no_run
    /// use core::time::Duration;
    /// use swim_embassy::swim_protocol::{NodeId, Phi};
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
    /// The interval is out of range, `id` is this member, or [`MONITORS_MAX`] monitors exist.
    pub fn monitor(
        self,
        id: NodeId,
        interval: Duration,
    ) -> Result<Monitor<'d, MEMBERS, METADATA, M>, MonitorError>
    where
        M::Bounds: Bounds<Counter = u32>,
    {
        let state = swim_protocol::Monitor::new(id, interval, clock::now())?;
        if id == self.id() {
            return Err(MonitorError::OwnId);
        }
        let notices = self.shared.notices;
        let inbox = notices.acks.get_or_init(AckInbox::new);
        let Some(slot) = inbox.slots.iter().find(|slot| !slot.is_taken.get()) else {
            notices.count(|counters| &mut counters.monitors_rejected);
            return Err(MonitorError::TooMany);
        };
        slot.is_taken.set(true);
        Ok(Monitor { shared: self.shared, slot, state })
    }
}

/// The suspicion level φ of one member, from [`Swim::monitor`].
///
/// **It pings only while one of its `async` methods is awaited**, so give it a task or a branch of
/// a `select`. At other times φ stands still, as it does while this member stalls, sleeps or has
/// left. φ is [`Phi::MAX`] if the monitored member is dead, has left, sleeps or is unknown.
///
/// φ is overconfident about process pauses. [`swim_protocol::Monitor`] describes the model, its
/// source and its limits.
#[must_use = "a monitor pings only while it is awaited"]
pub struct Monitor<'d, const MEMBERS: usize, const METADATA: usize, M: Profile = NoMessages> {
    shared: Shared<'d, MEMBERS, METADATA, M>,
    slot: &'d AckSlot,
    state: swim_protocol::Monitor,
}

impl<const MEMBERS: usize, const METADATA: usize, M: Profile> Monitor<'_, MEMBERS, METADATA, M> {
    /// Waits until φ is at least `threshold`. Cancel safe.
    pub async fn above(&mut self, threshold: Phi) {
        self.step();
        while self.phi() < threshold {
            self.changed().await;
        }
    }

    /// Waits until φ is less than `threshold`, or zero. Cancel safe.
    pub async fn below(&mut self, threshold: Phi) {
        self.step();
        while self.phi() >= threshold.max(Phi::from_hundredths(1)) {
            self.changed().await;
        }
    }

    /// Waits for the next ping or ack, and returns φ. Use it for several thresholds. Cancel safe.
    pub async fn changed(&mut self) -> Phi {
        while !self.step() {
            let timer = clock::sleep_until(Some(self.state.poll_timeout()));
            select(self.slot.acked.wait(), timer).await;
        }
        self.phi()
    }

    /// How long a ping must currently be unanswered until φ reaches `threshold`.
    pub fn timeout(&self, threshold: Phi) -> Duration {
        self.state.timeout(threshold)
    }

    fn phi(&self) -> Phi {
        self.state.phi(clock::now())
    }

    /// Handles the ack or the timer. Returns `false` if there was nothing to do.
    fn step(&mut self) -> bool {
        let now = clock::now();
        if let Some(ack) = self.state.awaited_ack()
            && self.slot.awaited.get().is_none()
        {
            return self.state.handle_ack(ack, now);
        }
        if now < self.state.poll_timeout() {
            return false;
        }
        self.shared.command(|node| self.state.handle_timeout(node, now));
        self.slot.awaited.set(self.state.awaited_ack());
        true
    }
}

impl<const MEMBERS: usize, const METADATA: usize, M: Profile> Drop
    for Monitor<'_, MEMBERS, METADATA, M>
{
    fn drop(&mut self) {
        self.slot.awaited.set(None);
        self.slot.is_taken.set(false);
    }
}

impl<const MEMBERS: usize, const METADATA: usize, M: Profile> fmt::Debug
    for Monitor<'_, MEMBERS, METADATA, M>
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").field("state", &self.state).finish_non_exhaustive()
    }
}

/// Where the runner puts the acks for monitors. The first monitor creates it.
pub(crate) struct AckInbox {
    slots: [AckSlot; MONITORS_MAX],
    /// A pointer, so that the function is linked only into firmware that creates a monitor.
    pub deliver: fn(&Self, Option<AckId>),
}

impl AckInbox {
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

/// Tells one monitor that its ack has arrived.
#[derive(Default)]
struct AckSlot {
    is_taken: Cell<bool>,
    /// Set by the monitor, and cleared by the runner when this ack arrives.
    awaited: Cell<Option<AckId>>,
    acked: Signal<NoopRawMutex, ()>,
}
