//! What a failure's report says about a packet.

use swim_protocol::wire::{Message, Packet};
use swim_protocol::{NodeId, Status};

use crate::scenario::SimAddress;

/// What a report says about a packet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PacketSummary {
    pub kind: &'static str,
    /// The member that a ping-req asks about.
    pub target: Option<NodeId>,
    pub updates: [Option<(NodeId, Status)>; 3],
    pub has_more_updates: bool,
}

impl PacketSummary {
    /// An attacker's packet, or one that the oracle has not sampled.
    pub const UNKNOWN: Self = Self::of_kind("packet");
    pub const PORT_UNREACHABLE: Self = Self::of_kind("port unreachable");
    pub const HANDSHAKE: Self = Self::of_kind("handshake");

    const fn of_kind(kind: &'static str) -> Self {
        Self { kind, target: None, updates: [None; 3], has_more_updates: false }
    }

    pub fn new(packet: &Packet<'_, SimAddress>) -> Self {
        let mut summary = Self::of_kind(kind_of(packet));
        if let Some(Message::PingRequest(request)) = &packet.message {
            summary.target = Some(request.target);
        }
        for (slot, update) in summary.updates.iter_mut().zip(packet.updates()) {
            *slot = Some((update.id, update.state.status));
        }
        summary.has_more_updates = packet.update_count > summary.updates.len();
        summary
    }
}

fn kind_of(packet: &Packet<'_, SimAddress>) -> &'static str {
    match packet.message {
        None if packet.update_count > 0 => "gossip",
        None => "no message or update",
        Some(Message::Ping(_)) => "ping",
        Some(Message::Ack(_)) => "ack",
        Some(Message::PingRequest(_)) => "ping-req",
        Some(Message::Nack(_)) => "nack",
        Some(Message::Join(_)) => "join",
        Some(Message::Welcome(_)) => "welcome",
        Some(Message::JoinReject(_)) => "join reject",
        Some(Message::Pull(_)) => "pull",
        Some(Message::Page(_)) => "page",
        Some(Message::Sync(_)) => "sync",
        Some(Message::SyncReply(_)) => "sync reply",
        Some(Message::Cookie(_)) => "cookie",
        Some(Message::Busy(_)) => "busy",
        Some(Message::MonitorPing(_)) => "monitor ping",
        Some(Message::JoinRequired(_)) => "join required",
        Some(Message::Challenge(_)) => "challenge",
        Some(Message::JoinConfirm(_)) => "join confirm",
        Some(Message::ObservedAddress(_)) => "observed address",
        Some(Message::IdQuery(_)) => "ID query",
        Some(Message::IdStatus(_)) => "ID status",
    }
}
