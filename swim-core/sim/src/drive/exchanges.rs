//! The invariants of requests and replies: sequence numbers, and no amplification.

use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::wire::{Ack, DigestResult, Message, Packet};
use swim_protocol::{ENCRYPTION_LEN, NodeId, Stats};

/// The pings of one probe have numbers that differ in these bits only.
const PING_BITS: u32 = 0b11;

/// A packet that the node receives.
pub(super) struct Inbound<'p> {
    pub from: u16,
    /// Its length on the wire.
    pub len: usize,
    pub is_encrypted: bool,
    /// Whether it has the id and the address of a member in the table.
    pub is_from_member: bool,
    pub packet: &'p Packet<'p, u16>,
}

/// All requests that the node has received and sent.
pub(super) struct Exchanges {
    local: NodeId,
    requests: Vec<Request>,
    /// The targets of the node's pings, by the number of the probe.
    pinged: BTreeMap<u32, BTreeSet<NodeId>>,
    /// The numbers of the probes for which the node has sent ping requests.
    relayed: BTreeSet<u32>,
    /// Numbers and cookies that the node has sent. A spoofer does not see them.
    secrets: BTreeSet<u32>,
    /// Addresses that have proved to know a secret or the key.
    verified: BTreeSet<u16>,
    /// The longest packet from each address, with the overhead of an encrypted reply.
    len_max: BTreeMap<u16, usize>,
    /// The node may have requests that the driver has not seen.
    has_missed_packets: bool,
    /// A fuzzer sees comparisons, so in raw bytes it can write secrets that were never sent.
    may_guess_secrets: bool,
}

struct Request {
    from: u16,
    message: Message<u16>,
    /// Maximum length of a reply, unless `from` is verified.
    len_max: usize,
    is_from_member: bool,
    /// For a ping request: its target has acked a ping of the node since.
    is_acked: bool,
}

impl Exchanges {
    pub fn new(local: NodeId) -> Self {
        Self {
            local,
            requests: Vec::new(),
            pinged: BTreeMap::new(),
            relayed: BTreeSet::new(),
            secrets: BTreeSet::new(),
            verified: BTreeSet::new(),
            len_max: BTreeMap::new(),
            has_missed_packets: false,
            may_guess_secrets: false,
        }
    }

    /// The driver has not polled all packets of the node.
    pub fn note_missed_packets(&mut self) {
        self.has_missed_packets = true;
    }

    /// The fuzzer has written a valid packet byte by byte.
    pub fn note_raw_packet(&mut self) {
        self.may_guess_secrets = true;
    }

    /// Records a packet before the node handles it. `has_keys`: replies may be encrypted.
    pub fn receive(&mut self, inbound: &Inbound<'_>, has_keys: bool) {
        let &Inbound { from, len, is_encrypted, is_from_member, packet } = inbound;
        let len_max = if has_keys && !is_encrypted { len + ENCRYPTION_LEN } else { len };
        let longest = self.len_max.entry(from).or_default();
        *longest = len_max.max(*longest);
        let Some(message) = packet.message else { return };
        let secret = match message {
            Message::Ack(ack) => Some(ack.number),
            Message::Pull(pull) => Some(pull.cookie),
            Message::Sync(sync) => Some(sync.cookie),
            _ => None,
        };
        if is_encrypted || secret.is_some_and(|secret| self.secrets.contains(&secret)) {
            self.verified.insert(from);
        }
        let sender = packet.header.sender;
        if let Message::Ack(ack) = message
            && (self.may_guess_secrets || self.has_pinged(ack.number, sender))
        {
            for request in &mut self.requests {
                request.is_acked |=
                    matches!(request.message, Message::PingRequest(it) if it.target == sender);
            }
        }
        self.requests.push(Request { from, message, len_max, is_from_member, is_acked: false });
    }

    /// Checks that a packet counted as an ack or a nack only if it has the number of a request.
    /// `before` and `after` are the counters of the node around the packet.
    pub fn check_effect(&self, packet: &Packet<'_, u16>, before: &Stats, after: &Stats) {
        if self.may_guess_secrets {
            return;
        }
        let acks = |stats: &Stats| stats.probes_acked + stats.acks_late + stats.suspicions_extended;
        let number = match packet.message {
            Some(Message::Ack(ack)) => Some(ack.number),
            Some(Message::Nack(nack)) => Some(nack.number),
            _ => None,
        };
        let probe = number.map(|number| number & !PING_BITS);
        let is_relayed = probe.is_some_and(|probe| self.relayed.contains(&probe));
        let is_known = is_relayed || probe.is_some_and(|probe| self.pinged.contains_key(&probe));
        // A ping request that the driver has not seen lets a relay reply to a known probe.
        let may_be_relayed = is_relayed || (is_known && self.has_missed_packets);
        let is_direct = number.is_some_and(|number| self.has_pinged(number, packet.header.sender));
        if acks(after) > acks(before) {
            let is_ack = matches!(packet.message, Some(Message::Ack(_)));
            assert!(is_ack && (is_direct || may_be_relayed), "{packet:?} counted as an ack");
        }
        if after.nacks_received > before.nacks_received {
            assert!(may_be_relayed, "{packet:?} counted as a nack");
        }
        if after.reconnects_answered > before.reconnects_answered {
            assert!(is_known, "{packet:?} counted as the ack of a lost member");
        }
    }

    /// Checks a packet of `len` bytes that the node sends.
    pub fn send(&mut self, to: u16, len: usize, packet: &Packet<'_, u16>) {
        let Some(message) = packet.message else { return };
        match message {
            Message::Ping(ping) => {
                self.pinged.entry(ping.number & !PING_BITS).or_default().insert(ping.target);
                self.secrets.insert(ping.number);
            }
            Message::PingRequest(request) => {
                self.relayed.insert(request.number & !PING_BITS);
            }
            Message::Join(_) | Message::Pull(_) | Message::Sync(_) => {}
            reply => {
                self.check_reply(to, len, &reply);
                self.secrets.extend(cookie(&reply));
            }
        }
    }

    /// Whether the program can know that `number` is that of a ping to `target`.
    pub fn may_have_pinged(&self, number: u32, target: NodeId) -> bool {
        self.may_guess_secrets || self.has_pinged(number, target)
    }

    fn check_reply(&self, to: u16, len: usize, reply: &Message<u16>) {
        let requests = self.requests.iter();
        let mut requests = requests.filter(|it| self.is_reply_to(it, to, reply)).peekable();
        assert!(requests.peek().is_some(), "{reply:?} to {to} is the reply to no request");
        if self.may_guess_secrets || self.verified.contains(&to) {
            return;
        }
        let is_short = requests.any(|request| match request.message {
            // The result of an indirect probe carries gossip to a member, as any probe does.
            Message::PingRequest(it) if request.is_from_member && it.target != self.local => true,
            // The reply waits for the validation, which the latest announcement has restarted.
            Message::Join(_) => self.len_max.get(&to).is_some_and(|&len_max| len <= len_max),
            _ => len <= request.len_max,
        });
        assert!(is_short, "amplification: {reply:?} in {len} bytes to the unverified address {to}");
    }

    /// Whether `reply` fits the kind and the number of a request, and goes to its source.
    fn is_reply_to(&self, request: &Request, to: u16, reply: &Message<u16>) -> bool {
        use Message::*;
        let (number, replied) = match (request.message, *reply) {
            (Ping(it), Ack(ack)) if it.target == self.local => (it.number, ack.number),
            (Ping(it), Nack(nack)) if it.target != self.local => (it.number, nack.number),
            (Ping(it), ObservedAddress(observed)) => (it.number, observed.number),
            (PingRequest(it), Ack(ack)) if it.target == self.local || request.is_acked => {
                (it.number, ack.number)
            }
            (PingRequest(it), Nack(nack)) if it.target != self.local => (it.number, nack.number),
            (Join(it), Welcome(welcome)) => (it.number, welcome.number),
            (Join(it), JoinReject(reject)) => (it.number, reject.number),
            (Join(it), ObservedAddress(observed)) => (it.number, observed.number),
            (Pull(it), Page(page)) => (it.number, page.number),
            (Pull(it), Cookie(cookie)) => (it.number, cookie.number),
            (Pull(it), Busy(busy)) => (it.number, busy.number),
            (Sync(it), SyncReply(reply)) => (it.number, reply.number),
            (Sync(it), Cookie(cookie)) => (it.number, cookie.number),
            (Sync(it), Busy(busy)) => (it.number, busy.number),
            _ => return false,
        };
        // A joining node may announce another address than its source, and get the reply there.
        number == replied && (request.from == to || matches!(request.message, Join(_)))
    }

    fn has_pinged(&self, number: u32, target: NodeId) -> bool {
        self.pinged.get(&(number & !PING_BITS)).is_some_and(|targets| targets.contains(&target))
    }
}

/// The cookie in a reply.
pub(super) fn cookie(reply: &Message<u16>) -> Option<u32> {
    match *reply {
        Message::Cookie(reply) => Some(reply.cookie),
        Message::Welcome(welcome) => Some(welcome.cookie),
        Message::Ack(Ack { digest_result: DigestResult::Differs { cookie, .. }, .. }) => {
            Some(cookie)
        }
        _ => None,
    }
}
