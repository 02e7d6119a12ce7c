//! Events as lines of a log.

use core::fmt::{self, Display, Formatter};

use super::Event;

impl<A> Event<A> {
    /// The event in one line, with `member` in the place of the member's id:
    ///
    /// ```
    /// use swim_protocol::{Event, NodeId};
    ///
    /// let event = Event::<u16>::MemberJoined(NodeId::new(0xab));
    /// assert_eq!(event.describe("cache-2 at 10.0.0.2:7946").to_string(),
    ///     "cache-2 at 10.0.0.2:7946 joined");
    /// assert_eq!(event.to_string(), "ab joined");
    /// ```
    pub fn describe<M: Display>(&self, member: M) -> impl Display
    where
        A: Display,
    {
        Description { event: self, member }
    }
}

/// With the member's id. [`describe`](Event::describe) writes its name.
impl<A: Display> Display for Event<A> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.describe(self.member().unwrap_or_default()).fmt(f)
    }
}

struct Description<'a, A, M> {
    event: &'a Event<A>,
    member: M,
}

impl<A: Display, M: Display> Display for Description<'_, A, M> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let member = &self.member;
        match self.event {
            Event::Joined { .. } => write!(f, "{member} admitted this node to its cluster"),
            Event::MemberJoined(_) => write!(f, "{member} joined"),
            Event::MemberSuspected(_) => write!(f, "{member} is suspected to have failed"),
            Event::MemberRecovered(_) => write!(f, "{member} is alive: it refuted the suspicion"),
            Event::MemberDead(_) => write!(f, "{member} is dead"),
            Event::MemberLeft(_) => write!(f, "{member} left"),
            Event::MemberRestarted(_) => write!(f, "{member} restarted"),
            Event::MemberUpdated(_) => write!(f, "{member} changed"),
            Event::MemberForgotten(_) => {
                write!(f, "{member} was removed from the table to make room for another member")
            }
            Event::MemberConflict { rival, .. } => {
                write!(f, "the node at {rival} uses the id of {member}: not admitted")
            }
            Event::MemberUnreachable { announced, observed, .. } => write!(
                f,
                "{member} is not admitted: no answer at {announced}, which it announces; \
                 its packets come from {observed}"
            ),
            Event::ClockBehind { seconds, .. } => write!(
                f,
                "the clock of this node is {seconds} s behind the packets of {member}: \
                 one of the clocks is wrong"
            ),
            Event::JoinRejected { seed, reason } => {
                write!(f, "the node at {seed} rejected the join: {reason}")
            }
            Event::Conflict { rival, won: true } => {
                write!(f, "the node at {rival} uses the id of this node, which keeps it")
            }
            Event::Conflict { rival, won: false } => write!(
                f,
                "the node at {rival} has the id of this node, which is no longer a member: \
                 choose another name"
            ),
            Event::AddressUnreachable { announced, observed } => write!(
                f,
                "other nodes cannot reach this node at {announced}, which it announces; \
                 its packets come from {observed}"
            ),
            Event::UnknownKey { key_id, from } => {
                write!(f, "the node at {from} encrypts with key {key_id}, which this node lacks")
            }
            Event::PacketsRejected { key_id, from } => write!(
                f,
                "the node at {from} cannot read the packets of this node: it uses key {key_id}"
            ),
            Event::CleartextRejected { from } => {
                write!(f, "the node at {from} sends unencrypted packets, which are rejected")
            }
            Event::NoWitness => f.write_str(
                "no answer to several probes, neither from targets nor from relays: \
                 check the network of this node",
            ),
            Event::TableFull => {
                f.write_str("the table is full: this node knows a part of its cluster")
            }
            Event::Asleep => f.write_str("the other members know that this node sleeps"),
            Event::LeftCluster => f.write_str("this node left its cluster"),
            Event::Isolated => f.write_str(
                "this node is isolated: either its network or all other members have failed",
            ),
            Event::IsolationEnded => f.write_str("this node is no longer isolated"),
        }
    }
}
