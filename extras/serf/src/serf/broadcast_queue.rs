//! The queue of messages to gossip to random members, with memberlist's retransmit limit for
//! each member that the process represents.

use std::sync::Arc;

use crate::wire::envelope::COMPOUND_OVERHEAD;

/// The maximum number of queued broadcasts. When the queue is full, the most-transmitted broadcast
/// of the lowest priority is dropped.
const MAX_BROADCASTS: usize = 1_024;
/// The maximum length of a broadcast in bytes, chosen so that it fits in a packet with all headers.
/// Longer broadcasts are dropped, because they would stay in the queue forever.
const MAX_BROADCAST_LEN: usize = 1_100;
/// The retransmit multiplier (memberlist's `RetransmitMult`). Each broadcast is sent this many
/// times the number of decimal digits in the cluster size.
const RETRANSMIT_MULT: u32 = 4;
/// The maximum number of members on whose behalf a gateway retransmits a broadcast. This bounds the
/// traffic that one forged broadcast can cause.
const MAX_REPRESENTED: usize = 6;

/// What a broadcast is about. A new broadcast about a member's state, or about its join or leave
/// intent, replaces a queued broadcast with the same subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BroadcastSubject {
    /// An alive, suspect or dead message about the named member.
    Member(Arc<str>),
    /// A join or leave intent for the named member.
    Intent(Arc<str>),
    Query,
    UserEvent,
}

impl BroadcastSubject {
    /// Returns the send priority. Lower values are sent first, so membership updates take
    /// precedence.
    const fn priority(&self) -> u8 {
        match self {
            Self::Member(_) => 0,
            Self::Intent(_) => 1,
            Self::Query => 2,
            Self::UserEvent => 3,
        }
    }
}

#[derive(Debug)]
struct QueuedBroadcast {
    subject: BroadcastSubject,
    message: Vec<u8>,
    transmits: u32,
    /// Whether only gossip spreads the broadcast, because it was never urgent.
    relies_on_gossip: bool,
    /// Whether the broadcast still has to be sent directly to all members.
    is_urgent: bool,
}

impl QueuedBroadcast {
    /// Returns whether a process that represents `local` of the `members` has yet to send this
    /// broadcast often enough.
    ///
    /// A gateway receives the gossip for all its mirrored members, each of which the sender expects
    /// to pass it on. If it passed on only its own share, gossip would miss other members.
    fn is_due(&self, members: usize, local: usize) -> bool {
        let shares = if self.relies_on_gossip { local.clamp(1, MAX_REPRESENTED) } else { 1 };
        self.transmits < retransmit_limit(members).saturating_mul(shares as u32)
    }
}

/// The queue of broadcasts.
#[derive(Debug, Default)]
pub(super) struct BroadcastQueue {
    /// The queued broadcasts, oldest first.
    queue: Vec<QueuedBroadcast>,
}

impl BroadcastQueue {
    pub(super) fn push(&mut self, subject: BroadcastSubject, message: Vec<u8>) {
        self.enqueue(subject, message, false);
    }

    /// Queues a broadcast that should also be sent directly to all members. See
    /// [`take_urgent`](Self::take_urgent).
    pub(super) fn push_urgent(&mut self, subject: BroadcastSubject, message: Vec<u8>) {
        self.enqueue(subject, message, true);
    }

    fn enqueue(&mut self, subject: BroadcastSubject, message: Vec<u8>, is_urgent: bool) {
        if message.len() > MAX_BROADCAST_LEN {
            return;
        }
        if let BroadcastSubject::Member(_) | BroadcastSubject::Intent(_) = subject {
            self.queue.retain(|other| other.subject != subject);
        }
        if self.queue.len() >= MAX_BROADCASTS {
            let queue = self.queue.iter().enumerate().rev();
            let least = queue.max_by_key(|(_, it)| (it.subject.priority(), it.transmits));
            if let Some((index, _)) = least {
                self.queue.remove(index);
            }
        }
        self.queue.push(QueuedBroadcast {
            subject,
            message,
            transmits: 0,
            relies_on_gossip: !is_urgent,
            is_urgent,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns whether a broadcast about `subject` is still queued for transmission.
    pub(super) fn contains(&self, subject: &BroadcastSubject) -> bool {
        self.queue.iter().any(|it| it.subject == *subject)
    }

    /// Returns the messages that fit in `budget` bytes of a compound message, and counts them as
    /// transmitted. Membership updates come first; within a priority, the least-transmitted
    /// messages come first. This process represents `local` of the `members`.
    pub(super) fn select_for_packet(
        &mut self,
        mut budget: usize,
        members: usize,
        local: usize,
    ) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        let due = self.queue.iter_mut().rev().filter(|it| it.is_due(members, local));
        let mut order: Vec<_> = due.collect();
        order.sort_by_key(|it| (it.subject.priority(), it.transmits));
        for broadcast in order {
            let len = broadcast.message.len().saturating_add(COMPOUND_OVERHEAD);
            if let Some(rest) = budget.checked_sub(len) {
                budget = rest;
                broadcast.transmits = broadcast.transmits.saturating_add(1);
                messages.push(broadcast.message.clone());
            }
        }
        self.queue.retain(|it| it.is_due(members, local) || it.is_urgent);
        messages
    }

    /// Returns the urgent messages that fit in `budget` bytes of a compound message, newest first.
    /// The messages stay in the queue as ordinary broadcasts.
    pub(super) fn take_urgent(&mut self, mut budget: usize) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        for broadcast in self.queue.iter_mut().rev().filter(|it| it.is_urgent) {
            let len = broadcast.message.len().saturating_add(COMPOUND_OVERHEAD);
            let Some(rest) = budget.checked_sub(len) else { break };
            budget = rest;
            broadcast.is_urgent = false;
            messages.push(broadcast.message.clone());
        }
        messages
    }
}

/// Returns how many times a member sends each broadcast in a cluster of the given size.
fn retransmit_limit(members: usize) -> u32 {
    let digits = members.checked_ilog10().unwrap_or_default().saturating_add(1);
    digits.saturating_mul(RETRANSMIT_MULT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_events_does_not_displace_membership_updates() {
        let (mut broadcasts, death) =
            (BroadcastQueue::default(), BroadcastSubject::Member("s1".into()));
        broadcasts.push(death.clone(), vec![5]);
        broadcasts.select_for_packet(1_000, 10, 1);
        for _ in 0..2 * MAX_BROADCASTS {
            broadcasts.push(BroadcastSubject::UserEvent, vec![8]);
        }
        assert!(broadcasts.contains(&death));
        assert_eq!(broadcasts.queue.len(), MAX_BROADCASTS);
    }

    #[test]
    fn a_broadcast_is_sent_as_often_as_by_memberlist() {
        assert_eq!([1, 8, 9, 10, 99, 100].map(retransmit_limit), [4, 4, 4, 8, 8, 12]);
    }

    #[test]
    fn a_gateway_retransmits_for_at_most_six_members() {
        for (local, expected) in [(1, 12), (2, 24), (6, 72), (256, 72)] {
            let mut broadcasts = BroadcastQueue::default();
            broadcasts.push(BroadcastSubject::UserEvent, vec![8]);
            let sent = (0..100).flat_map(|_| broadcasts.select_for_packet(1_000, 300, local));
            assert_eq!(sent.count(), expected, "{local} local members");
        }
    }
}
