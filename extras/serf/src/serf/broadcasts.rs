//! What is passed on to random members, as often as memberlist does it.

use std::sync::Arc;

use crate::wire::envelope::COMPOUND_LEN;

/// Maximum number of broadcasts that wait. Beyond it, one of the least important kind is dropped:
/// the one that was sent most often.
const BROADCASTS_MAX: usize = 1_024;
/// Maximum length of a broadcast in bytes, so that it fits into a packet with all layers. Longer
/// ones are dropped, or they would wait for ever.
const BROADCAST_LEN_MAX: usize = 1_100;
/// A broadcast is sent so many times for each digit of the number of members.
const TRANSMITS_PER_DIGIT: u32 = 4;

/// What a broadcast is about. A newer one replaces it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The state of a member.
    Member(Arc<str>),
    /// Whether a member leaves.
    Intent(Arc<str>),
    Query,
    UserEvent,
}

impl Subject {
    /// Changes of members come first.
    const fn rank(&self) -> u8 {
        match self {
            Self::Member(_) => 0,
            Self::Intent(_) => 1,
            Self::Query => 2,
            Self::UserEvent => 3,
        }
    }
}

#[derive(Debug)]
struct Broadcast {
    subject: Subject,
    message: Vec<u8>,
    transmits: u32,
    /// Whether it waits until all members are told at once.
    is_urgent: bool,
}

/// The queue of broadcasts.
#[derive(Debug, Default)]
pub(super) struct Broadcasts {
    /// The newest is the last.
    queue: Vec<Broadcast>,
}

impl Broadcasts {
    pub(super) fn push(&mut self, subject: Subject, message: Vec<u8>) {
        self.add(Broadcast { subject, message, transmits: 0, is_urgent: false });
    }

    /// Adds what all members should learn at once: see [`take_urgent`](Self::take_urgent).
    pub(super) fn push_urgent(&mut self, subject: Subject, message: Vec<u8>) {
        self.add(Broadcast { subject, message, transmits: 0, is_urgent: true });
    }

    fn add(&mut self, broadcast: Broadcast) {
        let Broadcast { subject, message, .. } = &broadcast;
        if message.len() > BROADCAST_LEN_MAX {
            return;
        }
        if let Subject::Member(_) | Subject::Intent(_) = subject {
            self.queue.retain(|other| other.subject != *subject);
        }
        if self.queue.len() >= BROADCASTS_MAX {
            let queue = self.queue.iter().enumerate().rev();
            let least = queue.max_by_key(|(_, it)| (it.subject.rank(), it.transmits));
            if let Some((index, _)) = least {
                self.queue.remove(index);
            }
        }
        self.queue.push(broadcast);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether a broadcast was not sent often enough yet.
    pub(super) fn has(&self, subject: &Subject) -> bool {
        self.queue.iter().any(|it| it.subject == *subject)
    }

    /// The messages that fit into `room` bytes of a compound: changes of members first, then what
    /// was sent least.
    pub(super) fn take(&mut self, mut room: usize, members: usize) -> Vec<Vec<u8>> {
        let (transmits_max, mut messages) = (transmits_max(members), Vec::new());
        let due = self.queue.iter_mut().rev().filter(|it| it.transmits < transmits_max);
        let mut order: Vec<_> = due.collect();
        order.sort_by_key(|it| (it.subject.rank(), it.transmits));
        for broadcast in order {
            let len = broadcast.message.len().saturating_add(COMPOUND_LEN);
            if let Some(rest) = room.checked_sub(len) {
                room = rest;
                broadcast.transmits = broadcast.transmits.saturating_add(1);
                messages.push(broadcast.message.clone());
            }
        }
        self.queue.retain(|it| it.transmits < transmits_max || it.is_urgent);
        messages
    }

    /// The urgent messages that fit into `room` bytes of a compound, the newest first. They stay in
    /// the queue as others do.
    pub(super) fn take_urgent(&mut self, mut room: usize) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        for broadcast in self.queue.iter_mut().rev().filter(|it| it.is_urgent) {
            let len = broadcast.message.len().saturating_add(COMPOUND_LEN);
            let Some(rest) = room.checked_sub(len) else { break };
            room = rest;
            broadcast.is_urgent = false;
            messages.push(broadcast.message.clone());
        }
        messages
    }
}

/// How often each broadcast is sent.
fn transmits_max(members: usize) -> u32 {
    let digits = members.checked_ilog10().unwrap_or_default().saturating_add(1);
    digits.saturating_mul(TRANSMITS_PER_DIGIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_events_does_not_displace_what_is_said_of_members() {
        let (mut broadcasts, death) = (Broadcasts::default(), Subject::Member("s1".into()));
        broadcasts.push(death.clone(), vec![5]);
        broadcasts.take(1_000, 10);
        (0..2 * BROADCASTS_MAX).for_each(|_| broadcasts.push(Subject::UserEvent, vec![8]));
        assert!(broadcasts.has(&death));
        assert_eq!(broadcasts.queue.len(), BROADCASTS_MAX);
    }

    #[test]
    fn a_broadcast_is_sent_as_often_as_by_memberlist() {
        assert_eq!([1, 8, 9, 10, 99, 100].map(transmits_max), [4, 4, 4, 8, 8, 12]);
    }
}
