//! A φ-accrual failure detector for one member. Decision 50 has the reasons for its model.

use core::fmt;
use core::time::Duration;

use thiserror::Error;

use crate::layered::BaseNode;
use crate::member::NodeId;
use crate::node::Received;
use crate::node::pinging::{AckId, PingError};
use crate::time::{self, Instant};

/// Pings per interval while no ack arrives. At 5 % loss in each direction, one ping in ten is
/// unanswered, so the time between two of them is also the shortest step.
const PINGS_PER_INTERVAL: u32 = 4;
/// In a long silence, the time between two pings grows to the silence divided by this. Otherwise
/// they would fill the socket buffer of a paused process.
const BACKOFF_DIVISOR: u32 = 16;
/// The limit of that backoff, in microseconds.
const BACKOFF_MAX: u32 = 1_000_000;
/// The round-trip time that is assumed until the first ack, in microseconds (as in RFC 6298).
const INITIAL_RTT: u32 = 1_000_000;
/// Each ack shortens the step by one part in this many, and an ack that is more than
/// [`CALIBRATED_PHI`] steps late lengthens it. Both balance when about one ack in a thousand is
/// that late.
const DECAY_DIVISOR: u32 = 8_192;
const CALIBRATED_PHI: u32 = 3;
/// The shortest time between two probes that ICMP errors trigger. The errors may be forged.
const CHECK_INTERVAL: time::Duration = time::Duration::from_secs(1);

/// A φ-accrual failure detector: pings one member frequently, and reports how unusual its current
/// silence is as a suspicion level, [`Phi`].
///
/// Use it for the few members whose failure you must notice within a fraction of a second, such as
/// a primary or a leader. With an interval of 100 ms on a LAN, φ reaches 8 about 0.3 s after a
/// crash or a hang. Each reader chooses its own threshold. A high φ has no effect on the cluster,
/// and the monitored member needs no setup.
///
/// ```
/// use core::time::Duration;
/// use swim_protocol::storage::Fixed;
/// use swim_protocol::{Config, Identity, Instant, Monitor, Node, NodeId, Phi};
///
/// # fn receive() -> Option<(u16, &'static mut [u8])> { None }
/// let now = Instant::ZERO;
/// let identity = Identity::new(NodeId::from_name("db-2"), 2u16);
/// let mut node = Node::new(identity, Config::lan(), Fixed::<32, 16>::new(), 42, now)?;
/// let mut primary = Monitor::new(NodeId::from_name("db-1"), Duration::from_millis(100), now)?;
///
/// // In each round of the node's loop:
/// while let Some((from, datagram)) = receive() {
///     if let Ok(received) = node.handle_datagram(from, datagram, now) {
///         primary.handle_packet(&received, now);
///     }
/// }
/// node.handle_timeout(now);
/// primary.handle_timeout(&mut node, now);
/// // Then drain the node as usual, and wait no longer than `primary.poll_timeout()`.
///
/// assert!(primary.phi(now) >= Phi::new(8)); // this node has not joined, so db-1 is unknown
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # The model
///
/// Hayashibara, Défago, Yared and Katayama ("The φ Accrual Failure Detector", SRDS 2004, section 4)
/// define φ so that a healthy member is silent for this long with probability 10<sup>−φ</sup>. They
/// assume normally distributed arrival times, under which a single lost packet exceeds almost any
/// threshold. This monitor assumes an exponential tail instead:
///
/// φ = (time since the first unanswered ping − median round-trip time) / step
///
/// The step is at least a quarter of the interval, and grows if acks are often late. The monitor
/// pings every quarter interval until an ack arrives, and then rests for one interval.
///
/// # Limits
///
/// - **φ is overconfident about process pauses.** It is calibrated up to 3 and extrapolated beyond,
///   and no model foresees a garbage collection that is longer than all earlier ones. React to a
///   high φ with something that is cheap to undo.
/// - φ describes the direct path between two nodes. It also rises if this node is partitioned.
/// - A member that is dead, has left, sleeps or is unknown has [`Phi::MAX`] until it responds
///   again, and so does this node's own id. The monitor follows an id through restarts and address
///   changes.
/// - φ stands still while this node stalls, sleeps or has left, because it cannot observe then.
/// - Until the first ack, the round-trip time is assumed to be one second.
/// - **There is no φ for every member.** Without a monitor, a node hears from a given member about
///   once per rotation through the cluster, so a φ from that traffic would lag far behind the
///   member's status.
#[derive(Clone, Copy, Debug)]
pub struct Monitor {
    id: NodeId,
    /// From an ack to the next ping. All durations here are in microseconds.
    interval: u32,
    /// An estimate of the median time until an ack. `None` before the first ack.
    rtt: Option<u32>,
    /// The delay that raises φ by one.
    step: u32,
    ping_at: Instant,
    /// ICMP errors before this time trigger no probe.
    next_check_at: Instant,
    /// The pings that await an ack.
    round: Option<Round>,
    /// The member was not live at a ping, and has not responded since.
    is_gone: bool,
    /// The process of the member that `step` was learned from.
    generation: u16,
}

/// All pings between two acks. They share a number, so that the round trip may be longer than the
/// time between two of them.
#[derive(Clone, Copy, Debug)]
struct Round {
    started_at: Instant,
    ack: AckId,
    /// The silence before `pinged_at`, without the time in which this node did not observe.
    silence: u32,
    /// The time of the latest ping. `None` while this node sleeps or has left.
    pinged_at: Option<Instant>,
}

impl Monitor {
    /// The shortest interval. It limits a monitor to 200 pings per second.
    pub const INTERVAL_MIN: Duration = Duration::from_millis(20);
    /// The longest interval.
    pub const INTERVAL_MAX: Duration = Duration::from_secs(60);

    /// Creates a monitor of the member `id`, whose first ping is due at once. On a quiet network, φ
    /// reaches 8 about three intervals after a failure.
    ///
    /// # Errors
    ///
    /// `interval` is shorter than [`INTERVAL_MIN`](Self::INTERVAL_MIN) or longer than
    /// [`INTERVAL_MAX`](Self::INTERVAL_MAX).
    pub fn new(id: NodeId, interval: Duration, now: Instant) -> Result<Self, InvalidInterval> {
        if !(Self::INTERVAL_MIN..=Self::INTERVAL_MAX).contains(&interval) {
            return Err(InvalidInterval);
        }
        let interval = micros(interval.into());
        Ok(Self {
            id,
            interval,
            rtt: None,
            step: interval / PINGS_PER_INTERVAL,
            ping_at: now,
            next_check_at: now,
            round: None,
            is_gone: false,
            generation: 0,
        })
    }

    /// The monitored member.
    pub const fn id(&self) -> NodeId {
        self.id
    }

    /// The time from an ack to the next ping.
    pub fn interval(&self) -> Duration {
        Duration::from_micros(self.interval.into())
    }

    /// The suspicion level at `now`. It rises during a silence, and only an ack resets it to zero.
    pub fn phi(&self, now: Instant) -> Phi {
        if self.is_gone {
            return Phi::MAX;
        }
        let delay = self.silence(now).saturating_sub(self.rtt.unwrap_or(INITIAL_RTT));
        Phi::from_hundredths(delay.checked_div(self.step / 100).unwrap_or(u32::MAX))
    }

    /// How long a ping must be unanswered until φ reaches `phi`: the timeout that this threshold
    /// currently stands for.
    pub fn timeout(&self, phi: Phi) -> Duration {
        let delay = (self.step / 100).saturating_mul(phi.hundredths());
        Duration::from_micros(delay.saturating_add(self.rtt.unwrap_or(INITIAL_RTT)).into())
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next.
    pub const fn poll_timeout(&self) -> Instant {
        self.ping_at
    }

    /// Queues a ping in `node` if one is due, and returns whether it was due. Call it after all
    /// waiting datagrams were handled, and drain the node afterwards. With a
    /// [`Layered`](crate::Layered), pass its field `node`.
    pub fn handle_timeout(&mut self, node: &mut impl BaseNode, now: Instant) -> bool {
        if now < self.ping_at {
            return false;
        }
        // The pauses of a former process say nothing about its successor.
        if let Some(member) = node.node().member(self.id)
            && member.generation != self.generation
        {
            self.generation = member.generation;
            self.step = self.interval / PINGS_PER_INTERVAL;
        }
        let silence = self.silence(now);
        let started_at = self.round.map_or(now, |round| round.started_at);
        let mut delay = self.interval;
        match node.ping(self.id, started_at, now) {
            Ok(ack) => {
                self.round = Some(Round { started_at, ack, silence, pinged_at: Some(now) });
                if !self.is_gone {
                    let backoff = (silence / BACKOFF_DIVISOR).min(BACKOFF_MAX);
                    delay = backoff.max(self.interval / PINGS_PER_INTERVAL);
                }
            }
            Err(PingError::NoSuchMember) => {
                self.round = None;
                self.is_gone = true;
            }
            // An application that leaves gracefully must not conclude that its primary has failed.
            Err(PingError::Inactive) => {
                self.round = self.round.map(|round| Round { silence, pinged_at: None, ..round });
            }
        }
        self.ping_at = now.after(time::Duration::from_micros(delay.into()));
        true
    }

    /// Handles a packet that the node has accepted. Returns whether it was the awaited ack.
    pub fn handle_packet(&mut self, received: &Received<'_>, now: Instant) -> bool {
        received.ack().is_some_and(|ack| self.handle_ack(ack, now))
    }

    /// Like [`handle_packet`](Self::handle_packet), for a driver that cannot keep the packet.
    pub fn handle_ack(&mut self, ack: AckId, now: Instant) -> bool {
        if self.awaited_ack() != Some(ack) {
            return false;
        }
        // An outage that ended in a death says nothing about the delays of a healthy member.
        if !self.is_gone {
            self.learn(self.silence(now));
        }
        self.round = None;
        self.is_gone = false;
        self.ping_at = now.after(time::Duration::from_micros(self.interval.into()));
        true
    }

    /// The ack that would reset φ. `None` if no ping is unanswered.
    pub fn awaited_ack(&self) -> Option<AckId> {
        self.round.map(|round| round.ack)
    }

    /// Handles a "port unreachable" error for `address`. A driver that passes these errors to the
    /// node must pass them here too, after the node. Returns whether it started a probe.
    ///
    /// Linux sends a peer six such errors, and then one per second. The monitor's pings would use
    /// up those that the node's next probe needs, and delay the death of a killed process by
    /// seconds. So the first error starts that probe at once. φ does not change.
    pub fn handle_port_unreachable<N: BaseNode>(
        &mut self,
        node: &mut N,
        address: N::Address,
        now: Instant,
    ) -> bool {
        if self.round.is_none() || now < self.next_check_at {
            return false;
        }
        if node.node().member(self.id).and_then(|member| member.address) != Some(address) {
            return false;
        }
        let is_started = node.check(self.id, now);
        if is_started {
            self.next_check_at = now.after(CHECK_INTERVAL);
        }
        is_started
    }

    /// How long the member has been silent while this node was observing.
    fn silence(&self, now: Instant) -> u32 {
        let Some(round) = self.round else { return 0 };
        let Some(pinged_at) = round.pinged_at else { return round.silence };
        // If the next ping is overdue, this node has stalled, and the ack may be in its socket.
        let observed = now.min(self.ping_at).elapsed(pinged_at);
        round.silence.saturating_add(micros(observed))
    }

    /// Adapts the step and the round-trip time to an ack that ended a silence of this length.
    fn learn(&mut self, silence: u32) {
        // The first silence may be a pause, which would blind the monitor for many intervals.
        let rtt = self.rtt.unwrap_or(silence.min(INITIAL_RTT));
        // A single outage at most doubles the step. Recurring pauses raise it as far as they need.
        let needed =
            (silence.saturating_sub(rtt) / CALIBRATED_PHI).min(self.step.saturating_mul(2));
        let decayed = self.step.saturating_sub(self.step.div_ceil(DECAY_DIVISOR));
        self.step = needed.max(decayed).max(self.interval / PINGS_PER_INTERVAL);
        // Small moves towards each sample converge to the median, whatever the outliers are.
        let change = (rtt / 16).max(self.interval / 1_024);
        self.rtt = Some(silence.max(rtt.saturating_sub(change)).min(rtt.saturating_add(change)));
    }
}

/// A suspicion level of a [`Monitor`], from 0 to 100 in steps of 0.01. A healthy member reaches φ
/// after about one ping in 10<sup>φ</sup>. The customary threshold is 8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub struct Phi(u32);

impl Phi {
    /// The member responds as usual.
    pub const ZERO: Self = Self(0);
    /// 100, the highest level. A member that is not live has it too.
    pub const MAX: Self = Self(100 * 100);

    /// A whole level. Values above 100 give [`MAX`](Self::MAX).
    pub const fn new(phi: u32) -> Self {
        Self::from_hundredths(phi.saturating_mul(100))
    }

    /// A level in hundredths: 850 is 8.5. Values above 10 000 give [`MAX`](Self::MAX).
    pub const fn from_hundredths(hundredths: u32) -> Self {
        if hundredths < Self::MAX.0 { Self(hundredths) } else { Self::MAX }
    }

    /// The level in hundredths.
    pub const fn hundredths(self) -> u32 {
        self.0
    }
}

impl fmt::Display for Phi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:02}", self.0 / 100, self.0 % 100)
    }
}

/// The interval of a [`Monitor`] is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[error("the interval of a monitor must be from 20 ms to 60 s")]
pub struct InvalidInterval;

fn micros(duration: time::Duration) -> u32 {
    u32::try_from(duration.as_micros()).unwrap_or(u32::MAX)
}
