//! Checks the request/reply invariants: sequence numbers match, and amplification is limited.

use std::collections::{BTreeMap, BTreeSet};

use super::setup::Addr;
use swim_protocol::encryption::ENCRYPTION_OVERHEAD;
use swim_protocol::wire::{Ack, DigestComparison, Message, Packet, Pull, Sync};
use swim_protocol::{NodeId, Stats};

/// All pings that belong to the same probe have sequence numbers that differ only in these bits.
pub(super) const PING_BITS: u32 = 0b11;

/// A reply to an address that is not listed for the sender is at most this multiple of the request.
pub(super) const MAX_AMPLIFICATION: usize = 3;

/// A packet that the node receives.
pub(super) struct InboundPacket<'p> {
    pub from: Addr,
    /// The address that the node lists for the sender after it has handled the packet.
    pub listed: Option<Addr>,
    /// The packet's length on the wire.
    pub len: usize,
    pub is_encrypted: bool,
    /// Whether the packet's sender ID and source address match a member in the table.
    pub is_from_member: bool,
    pub packet: &'p Packet<'p, Addr>,
}

/// Tracks all requests that the node has received and sent, and checks replies against them.
pub(super) struct RequestTracker {
    local: NodeId,
    requests: Vec<ReceivedRequest>,
    /// The targets of the node's pings, keyed by the probe's sequence number.
    pinged: BTreeMap<u32, BTreeSet<NodeId>>,
    /// The sequence numbers of the probes for which the node has sent ping requests.
    relayed: BTreeSet<u32>,
    /// The cookies that the node has sent, with the address that each went to.
    cookies: BTreeSet<(Addr, u32)>,
    /// Whether the node may have outstanding requests that the driver has not seen.
    has_missed_packets: bool,
    /// Whether the fuzzer may have guessed sequence numbers or cookies that the node never sent.
    /// The fuzzer observes comparisons, so it can learn secrets and write them into raw packets.
    may_guess_secrets: bool,
}

struct ReceivedRequest {
    from: Addr,
    /// The only address to which rows of the table may be sent in response.
    table_destination: Option<Addr>,
    message: Message<Addr>,
    /// The maximum length of a reply.
    max_len: usize,
    /// Whether the request has returned a cookie that the node sent to its source address.
    has_cookie: bool,
    /// Whether the target of this ping-req has acked a ping from the node since the request
    /// arrived.
    is_acked: bool,
}

impl RequestTracker {
    pub fn new(local: NodeId) -> Self {
        Self {
            local,
            requests: Vec::new(),
            pinged: BTreeMap::new(),
            relayed: BTreeSet::new(),
            cookies: BTreeSet::new(),
            has_missed_packets: false,
            may_guess_secrets: false,
        }
    }

    /// Records that the driver has not polled all of the node's packets.
    pub fn mark_unpolled_packets(&mut self) {
        self.has_missed_packets = true;
    }

    /// Records that the fuzzer has produced a valid packet from raw bytes.
    pub fn allow_guessed_secrets(&mut self) {
        self.may_guess_secrets = true;
    }

    /// Records a packet that the node has received. `has_keys` indicates that replies may be
    /// encrypted.
    pub fn record_received(&mut self, inbound: &InboundPacket<'_>, has_keys: bool) {
        let &InboundPacket { from, listed, len, is_encrypted, is_from_member, packet } = inbound;
        let len = if has_keys && !is_encrypted { len + ENCRYPTION_OVERHEAD } else { len };
        let max_len = if is_from_member { usize::MAX } else { MAX_AMPLIFICATION * len };
        let Some(message) = packet.message else { return };
        let message = message.as_ping().map_or(message, Message::Ping);
        let has_cookie = match message {
            Message::Pull(Pull { cookie, .. }) | Message::Sync(Sync { cookie, .. }) => {
                self.may_guess_secrets || self.cookies.contains(&(from, cookie))
            }
            _ => false,
        };
        let sender = packet.header.sender;
        if let Message::Ack(ack) = message
            && (self.may_guess_secrets || self.has_pinged(ack.seq, sender))
        {
            for request in &mut self.requests {
                request.is_acked |=
                    matches!(request.message, Message::PingRequest(it) if it.target == sender);
            }
        }
        if matches!(message, Message::Ack(_) | Message::Nack(_)) {
            return;
        }
        let table_destination = if is_encrypted { listed } else { Some(from) };
        self.requests.push(ReceivedRequest {
            from,
            table_destination,
            message,
            max_len,
            has_cookie,
            is_acked: false,
        });
    }

    /// Checks that the node counted a packet as an ack or a nack only if its sequence number
    /// matches a request. `before` and `after` are the node's counters before and after it handled
    /// the packet.
    pub fn check_ack_counters(&self, packet: &Packet<'_, Addr>, before: &Stats, after: &Stats) {
        if self.may_guess_secrets {
            return;
        }
        let acks = |stats: &Stats| stats.probes_acked + stats.acks_late + stats.suspicions_extended;
        let seq = match packet.message {
            Some(Message::Ack(ack)) => Some(ack.seq),
            Some(Message::Nack(nack)) => Some(nack.seq),
            _ => None,
        };
        let probe = seq.map(|seq| seq & !PING_BITS);
        let is_relayed = probe.is_some_and(|probe| self.relayed.contains(&probe));
        let is_known = is_relayed || probe.is_some_and(|probe| self.pinged.contains_key(&probe));
        // If the fuzz driver did not see all of the node's packets, the node may have sent a ping
        // request for any known probe, so a relayed reply is legitimate.
        let may_be_relayed = is_relayed || (is_known && self.has_missed_packets);
        let is_direct = seq.is_some_and(|seq| self.has_pinged(seq, packet.header.sender));
        if acks(after) > acks(before) {
            let is_ack = matches!(packet.message, Some(Message::Ack(_)));
            assert!(is_ack && (is_direct || may_be_relayed), "{packet:?} counted as an ack");
        }
        if after.nacks_received > before.nacks_received {
            assert!(may_be_relayed, "{packet:?} counted as a nack");
        }
        if after.reconnects_acked > before.reconnects_acked {
            assert!(is_known, "{packet:?} counted as the ack of a lost member");
        }
    }

    /// Records and checks a packet of `len` bytes that the node sends.
    pub fn record_and_check_sent(&mut self, to: Addr, len: usize, packet: &Packet<'_, Addr>) {
        let Some(message) = packet.message else { return };
        match message.as_ping().map_or(message, Message::Ping) {
            Message::Ping(ping) => {
                self.pinged.entry(ping.seq & !PING_BITS).or_default().insert(ping.target);
            }
            Message::PingRequest(request) => {
                self.relayed.insert(request.seq & !PING_BITS);
            }
            Message::Join(_) | Message::Pull(_) | Message::Sync(_) | Message::IdQuery(_) => {}
            // This also responds to gossip, which has no message.
            Message::JoinRequired(_) => {}
            reply => {
                self.check_reply(to, len, &reply);
                self.cookies.extend(reply_cookie(&reply).map(|cookie| (to, cookie)));
            }
        }
    }

    /// Returns whether the fuzzer could know that `seq` is the sequence number of a ping to
    /// `target`.
    pub fn could_know_ping_seq(&self, seq: u32, target: NodeId) -> bool {
        self.may_guess_secrets || self.has_pinged(seq, target)
    }

    fn check_reply(&self, to: Addr, len: usize, reply: &Message<Addr>) {
        let requests = self.requests.iter();
        let mut requests = requests.filter(|it| self.is_reply_to(it, to, reply)).peekable();
        assert!(requests.peek().is_some(), "{reply:?} to {to:?} does not match any request");
        if let Message::Page(_) | Message::SyncReply(_) = reply {
            return assert!(
                requests.any(|it| it.has_cookie),
                "{reply:?} to {to:?} without a cookie"
            );
        }
        let is_short = requests.any(|request| len <= request.max_len || request.has_cookie);
        assert!(is_short, "amplification: {reply:?} in {len} bytes to the unlisted address {to:?}");
    }

    /// Returns whether `reply` matches the kind and sequence number of `request`, and is addressed
    /// as the protocol requires.
    fn is_reply_to(&self, request: &ReceivedRequest, to: Addr, reply: &Message<Addr>) -> bool {
        use Message::*;
        let (seq, reply_seq) = match (request.message, *reply) {
            (Ping(it), Ack(ack)) if it.target == self.local => (it.seq, ack.seq),
            (Ping(it), Nack(nack)) if it.target != self.local => (it.seq, nack.seq),
            (PingRequest(it), Ack(ack)) if it.target == self.local || request.is_acked => {
                (it.seq, ack.seq)
            }
            (PingRequest(it), Nack(nack)) if it.target != self.local => (it.seq, nack.seq),
            (IdQuery(it), IdStatus(status)) => (it.seq, status.seq),
            (Join(it), Welcome(welcome)) => (it.seq, welcome.seq),
            (Join(it), JoinReject(reject)) => (it.seq, reject.seq),
            (Join(it), ObservedAddress(report)) if it == report.join => (it.seq, it.seq),
            // A challenge goes to the address that the joining node advertises.
            (Join(it), Challenge(challenge)) => return it == challenge.join,
            (Challenge(it), JoinConfirm(response)) => (it.join.seq, response.seq),
            (JoinConfirm(it), Welcome(welcome)) => (it.seq, welcome.seq),
            (JoinConfirm(it), JoinReject(reject)) => (it.seq, reject.seq),
            (Pull(it), Page(page)) => (it.seq, page.seq),
            (Pull(it), Cookie(cookie)) => (it.seq, cookie.seq),
            (Pull(it), Busy(busy)) => (it.seq, busy.seq),
            (Sync(it), SyncReply(reply)) => (it.seq, reply.seq),
            (Sync(it), Cookie(cookie)) => (it.seq, cookie.seq),
            (Sync(it), Busy(busy)) => (it.seq, busy.seq),
            _ => return false,
        };
        let destination = match reply {
            Page(_) | SyncReply(_) => request.table_destination,
            _ => Some(request.from),
        };
        seq == reply_seq && destination == Some(to)
    }

    fn has_pinged(&self, seq: u32, target: NodeId) -> bool {
        self.pinged.get(&(seq & !PING_BITS)).is_some_and(|targets| targets.contains(&target))
    }
}

/// Returns the cookie in `reply`, if it has one.
pub(super) fn reply_cookie(reply: &Message<Addr>) -> Option<u32> {
    match *reply {
        Message::Cookie(reply) => Some(reply.cookie),
        Message::Welcome(welcome) => Some(welcome.cookie),
        Message::Ack(Ack { digest_result: DigestComparison::Differs { cookie, .. }, .. }) => {
            Some(cookie)
        }
        _ => None,
    }
}
