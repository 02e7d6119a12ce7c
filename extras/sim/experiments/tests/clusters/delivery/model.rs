//! The delivery guarantee, in terms of what applications see. It knows nothing about logs.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use swim_extras_sim::{MessageEvent, MessageEventKind};
use swim_protocol::internals::fnv1a;
use swim_protocol::{Instant, NodeId};

use super::Outcome;

pub const RETENTION: Duration = Duration::from_secs(120);
const TICK: Duration = Duration::from_millis(10);
const MAX_HOPS: u32 = 6;
const MAX_UNNOTICED_DELAY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Model {
    processes: Vec<Process>,
    /// The latest process of each node.
    current: BTreeMap<usize, usize>,
    broadcasts: Vec<Broadcast>,
    /// What each message is, by its hash.
    messages: BTreeMap<u64, Message>,
    message_count: u64,
    /// The requests that have got their response.
    responded: BTreeSet<u64>,
    /// For each sender and recipient, the direct messages that are delivered but not confirmed.
    unconfirmed: BTreeMap<(NodeId, NodeId), u32>,
    /// The longest time that a packet takes.
    pub max_delay: Duration,
}

struct Process {
    node: usize,
    id: NodeId,
    started_at: Instant,
    has_small_memory: bool,
    /// When it has delivered each message, by hash.
    delivered: BTreeMap<u64, Instant>,
    /// The latest broadcast that it has delivered from each process.
    latest: BTreeMap<usize, usize>,
    missed: Vec<(Instant, NodeId)>,
    /// When each of its faults ends, and whether other members share it.
    faults: Vec<(Instant, bool)>,
}

struct Broadcast {
    sender: usize,
    sent_at: Instant,
    hash: u64,
}

#[derive(Clone, Copy)]
enum Message {
    Broadcast(usize),
    Request,
    /// The response to the request with this hash.
    Response(u64),
}

/// What happens, with the checks that need no later events.
impl Model {
    pub fn record_start(&mut self, node: usize, id: NodeId, has_small_memory: bool, now: Instant) {
        self.current.insert(node, self.processes.len());
        self.processes.push(Process {
            node,
            id,
            started_at: now,
            has_small_memory,
            delivered: BTreeMap::new(),
            latest: BTreeMap::new(),
            missed: Vec::new(),
            faults: Vec::new(),
        });
    }

    pub fn record_fault(&mut self, node: usize, until: Instant, is_shared: bool) {
        self.processes[self.current[&node]].faults.push((until, is_shared));
    }

    /// Returns a message that differs from all others.
    pub fn new_message(&mut self, len: usize) -> Vec<u8> {
        self.message_count += 1;
        let mut message = self.message_count.to_le_bytes().to_vec();
        message.resize(len, 0);
        message
    }

    /// Returns the number of the broadcast.
    pub fn record_broadcast(&mut self, node: usize, message: &[u8], now: Instant) -> usize {
        let (number, hash) = (self.broadcasts.len(), fnv1a(message));
        self.messages.insert(hash, Message::Broadcast(number));
        self.broadcasts.push(Broadcast { sender: self.current[&node], sent_at: now, hash });
        number
    }

    /// Returns the hash of the request.
    pub fn record_request(&mut self, message: &[u8]) -> u64 {
        self.messages.insert(fnv1a(message), Message::Request);
        fnv1a(message)
    }

    /// Returns the response that the node must send, if the event is a request.
    pub fn record_event(
        &mut self,
        node: usize,
        event: MessageEvent,
    ) -> Result<Option<Vec<u8>>, String> {
        let path_delay = self.path_delay(event.at);
        let process = &mut self.processes[self.current[&node]];
        let hash = match event.kind {
            MessageEventKind::Message(_, hash) => hash,
            MessageEventKind::Missed(_) => {
                process.missed.push((event.at, event.from));
                return Ok(None);
            }
            MessageEventKind::Delivered => {
                let count = self.unconfirmed.entry((process.id, event.from)).or_default();
                *count = count.checked_sub(1).ok_or("a message is confirmed, but not delivered")?;
                return Ok(None);
            }
            MessageEventKind::TimedOut => return Ok(None),
        };
        if process.delivered.insert(hash, event.at).is_some() {
            return Err(format!("{node} delivers a message of {:?} twice", event.from));
        }
        let message = *self.messages.get(&hash).ok_or("a message is damaged")?;
        if !matches!(message, Message::Broadcast(_)) {
            *self.unconfirmed.entry((event.from, process.id)).or_default() += 1;
        }
        match message {
            Message::Broadcast(number) => {
                let broadcast = &self.broadcasts[number];
                if !process.may_get(broadcast, path_delay, event.at) {
                    return Err(format!("{node} delivers #{number} from before its start"));
                }
                if process.latest.insert(broadcast.sender, number) > Some(number) {
                    return Err(format!("{node} delivers #{number} out of order"));
                }
            }
            Message::Request => {
                let response = self.new_message(16);
                self.messages.insert(fnv1a(&response), Message::Response(hash));
                return Ok(Some(response));
            }
            Message::Response(request) => _ = self.responded.insert(request),
        }
        Ok(None)
    }
}

/// The checks that follow a time without faults.
impl Model {
    pub fn check_responded(&self, request: u64) -> Outcome {
        self.responded.contains(&request).then_some(()).ok_or("a request gets no response".into())
    }

    /// Checks that a member which has had at most one fault of its own has delivered every recent
    /// broadcast of which a member without any fault has a copy.
    pub fn check_recent_delivered(&self, members: &[usize], now: Instant) -> Outcome {
        for (number, broadcast) in self.broadcasts.iter().enumerate() {
            let is_recent = now < broadcast.sent_at.saturating_add(RETENTION);
            let mut holders = self.holders(broadcast, members);
            if !is_recent || !holders.any(|it| it.faults_since(broadcast.sent_at).count() == 0) {
                continue;
            }
            for reader in self.readers(broadcast, members) {
                let faults: Vec<_> = reader.faults_since(broadcast.sent_at).collect();
                if matches!(faults[..], [] | [false])
                    && !reader.delivered.contains_key(&broadcast.hash)
                {
                    return Err(format!("{} has not delivered #{number}", reader.node));
                }
            }
        }
        Ok(())
    }

    /// Checks that every broadcast is delivered or reported, and that every report has a reason.
    pub fn check_accounted_for(&self, members: &[usize]) -> Outcome {
        for (number, broadcast) in self.broadcasts.iter().enumerate() {
            let sender = &self.processes[broadcast.sender];
            let remembers = |it: &Process| std::ptr::eq(it, sender) || !it.has_small_memory;
            if !self.holders(broadcast, members).any(remembers) {
                continue;
            }
            for reader in self.readers(broadcast, members) {
                let is_report = |&(at, from): &(Instant, NodeId)| {
                    at >= broadcast.sent_at && (from == sender.id || reader.has_small_memory)
                };
                if !reader.delivered.contains_key(&broadcast.hash)
                    && !reader.missed.iter().any(is_report)
                {
                    return Err(format!("{} loses #{number} in silence", reader.node));
                }
            }
        }
        self.processes.iter().try_for_each(|process| self.check_reports(process))
    }

    fn check_reports(&self, process: &Process) -> Outcome {
        let is_eviction_possible = process.has_small_memory
            || (!process.faults.is_empty() && self.processes.iter().any(|it| it.has_small_memory));
        for &(at, from) in process.missed.iter().filter(|_| !is_eviction_possible) {
            let is_lost = |broadcast: &Broadcast| {
                self.processes[broadcast.sender].id == from
                    && broadcast.sent_at <= at
                    && process.may_get(broadcast, self.path_delay(at), at)
                    // After an absence beyond the retention, a report may be premature.
                    && process.delivered.get(&broadcast.hash).is_none_or(|&delivered_at| {
                        delivered_at >= at && at >= broadcast.sent_at.saturating_add(RETENTION)
                    })
            };
            if !self.broadcasts.iter().any(is_lost) {
                return Err(format!("{} reports a loss of {from:?} without one", process.node));
            }
        }
        Ok(())
    }

    /// Returns the part of the margin that depends on the hops. A relay that resumes from a short
    /// suspension has read delayed packets.
    fn path_delay(&self, now: Instant) -> Duration {
        let mut faults = self.processes.iter().flat_map(|process| &process.faults);
        let has_fault_ended = faults.any(|&(until, _)| until <= now);
        let suspension = if has_fault_ended { MAX_UNNOTICED_DELAY } else { Duration::ZERO };
        MAX_HOPS * (TICK + self.max_delay) + suspension
    }

    /// Returns the running processes that have sent or delivered a broadcast.
    fn holders(&self, broadcast: &Broadcast, members: &[usize]) -> impl Iterator<Item = &Process> {
        let processes = members.iter().map(|node| self.current[node]);
        let has_it = |&index: &usize| {
            index == broadcast.sender
                || self.processes[index].delivered.contains_key(&broadcast.hash)
        };
        processes.filter(has_it).map(|index| &self.processes[index])
    }

    /// Returns the running processes that a broadcast is meant for.
    fn readers(&self, broadcast: &Broadcast, members: &[usize]) -> impl Iterator<Item = &Process> {
        let sender = self.processes[broadcast.sender].id;
        let processes = members.iter().map(|node| &self.processes[self.current[node]]);
        processes.filter(move |it| it.started_at <= broadcast.sent_at && it.id != sender)
    }
}

impl Process {
    /// Returns whether a broadcast was sent after the start of this process, or within the margin.
    fn may_get(&self, broadcast: &Broadcast, path_delay: Duration, now: Instant) -> bool {
        // The layer allows for 0.1% of drift, and the clocks here have up to 0.04%.
        let drift = now.saturating_duration_since(broadcast.sent_at) / 700;
        let margin = TICK + path_delay + drift;
        self.started_at <= broadcast.sent_at.saturating_add(margin)
    }

    /// Returns for each fault that has affected this process since `time` whether it was shared.
    fn faults_since(&self, time: Instant) -> impl Iterator<Item = bool> {
        // Members take a while to find each other again.
        let is_since = move |until: Instant| until.saturating_add(Duration::from_secs(30)) >= time;
        self.faults.iter().filter(move |(until, _)| is_since(*until)).map(|(_, shared)| *shared)
    }
}
