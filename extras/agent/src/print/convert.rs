//! Events of the library, converted to the events that the command prints.

use std::net::SocketAddr;

use swim_tokio::{DisplayName, Event, MemberInfo, NodeId, RejectReason, Swim, Tags, Update};

use crate::report::{AgentEvent, MemberRecord};

/// The first event of an agent.
pub fn listening(swim: &Swim) -> AgentEvent {
    let local = swim.member(swim.id());
    AgentEvent::Listening {
        id: swim.id().to_string(),
        name: local.as_ref().map(own_name).unwrap_or_default(),
        address: swim.local_addr(),
        advertised: swim.advertised(),
        generation: local.map_or(0, |local| local.generation),
        pid: std::process::id(),
    }
}

/// At most one event, except after a lag: then all members are listed.
pub fn events_of(update: &Update) -> Vec<AgentEvent> {
    match update {
        // `Sources` reports joins. The agent itself reports that it has left.
        Update::Event { event: Event::Joined { .. } | Event::LeftCluster, .. } => Vec::new(),
        Update::Event { event, member } => {
            let text = || AgentEvent::Notice { text: update.to_string() };
            vec![convert(event, member.as_ref()).unwrap_or_else(text)]
        }
        Update::SeedUnresponsive { seed } => {
            vec![AgentEvent::SeedUnresponsive { seed: seed.to_string() }]
        }
        Update::Lagged { missed, members } => {
            let known = members.iter().map(|member| AgentEvent::MemberKnown {
                status: member.status,
                member: record_of(member),
            });
            std::iter::once(AgentEvent::Lagged { missed: *missed }).chain(known).collect()
        }
        other => vec![AgentEvent::Notice { text: other.to_string() }],
    }
}

/// `None` for an event without fields or words of its own in the output.
fn convert(event: &Event<SocketAddr>, member: Option<&MemberInfo>) -> Option<AgentEvent> {
    let about = |id: &NodeId| match member {
        Some(member) => record_of(member),
        // It is no longer in the table.
        None => MemberRecord { id: id.to_string(), name: unnamed(*id), ..Default::default() },
    };
    Some(match event {
        Event::JoinRejected { seed, reason: RejectReason::Leaving } => {
            AgentEvent::SeedLeaving { seed: *seed }
        }
        Event::JoinRejected { seed, reason } => {
            let reason = match reason {
                RejectReason::IdInUse => {
                    "a live member has the name of this agent (upper and lower case count as \
                     equal): choose another --name"
                }
                reason => &reason.to_string(),
            };
            AgentEvent::JoinRejected { seed: *seed, reason: reason.to_owned() }
        }
        Event::MemberJoined(id) => AgentEvent::MemberJoined(about(id)),
        Event::MemberSuspected(id) => AgentEvent::MemberSuspected(about(id)),
        Event::MemberRecovered(id) => AgentEvent::MemberRecovered(about(id)),
        Event::MemberDead(id) => AgentEvent::MemberDead(about(id)),
        Event::MemberLeft(id) => AgentEvent::MemberLeft(about(id)),
        Event::MemberRestarted(id) => AgentEvent::MemberRestarted(about(id)),
        Event::MemberUpdated(id) => AgentEvent::MemberUpdated(about(id)),
        Event::MemberForgotten(id) => AgentEvent::MemberForgotten(about(id)),
        Event::MemberConflict { id, rival } => {
            AgentEvent::MemberConflict { member: about(id), rival: *rival }
        }
        Event::ClockBehind { seconds, id } => {
            AgentEvent::ClockBehind { seconds: *seconds, by: about(id).name }
        }
        Event::NoWitness => AgentEvent::NoWitness,
        Event::Isolated => AgentEvent::Isolated,
        Event::IsolationEnded => AgentEvent::IsolationEnded,
        Event::TableFull => AgentEvent::TableFull,
        other => return convert_address_event(other),
    })
}

/// Converts the events about nodes that are known by their address only. `Keys` adds the names of
/// members and the keys of this agent.
fn convert_address_event(event: &Event<SocketAddr>) -> Option<AgentEvent> {
    Some(match *event {
        Event::Conflict { rival, won } => AgentEvent::Conflict { rival, won },
        Event::MemberUnreachable { id, announced, observed } => {
            AgentEvent::MemberUnreachable { id: id.to_string(), announced, observed }
        }
        Event::AddressUnreachable { announced, observed } => {
            AgentEvent::AddressUnreachable { announced, observed }
        }
        Event::UnknownKey { key_id, from } => AgentEvent::UnknownKey {
            key_id: key_id.to_string(),
            from,
            name: None,
            own_keys: Vec::new(),
        },
        Event::PacketsRejected { key_id, from } => AgentEvent::PacketsRejected {
            key_id: key_id.to_string(),
            from,
            name: None,
            own_key: None,
        },
        Event::CleartextRejected { from } => AgentEvent::CleartextRejected { from, name: None },
        _ => return None,
    })
}

/// What a member is called in all output and for handlers: see [`DisplayName`].
pub fn name_of(member: &MemberInfo) -> String {
    member.display_name().to_string()
}

/// What a member is called of which only the id is known.
pub fn unnamed(id: NodeId) -> String {
    DisplayName::unnamed(id).to_string()
}

/// The name of this agent as in `--name`, which `--agent` takes too.
pub fn own_name(local: &MemberInfo) -> String {
    local.name().map_or_else(|| name_of(local), str::to_owned)
}

/// The member that is called `name`, as by [`name_of`]. The name also finds a member of which only
/// the id is known, because it had ended before this agent started.
pub fn member_named(swim: &Swim, name: &str) -> Option<MemberInfo> {
    swim.member(DisplayName::id_of(name))
}

/// A payload as text. Other bytes than UTF-8 are replaced by �.
pub fn text_of(payload: &[u8]) -> String {
    String::from_utf8_lossy(payload).into_owned()
}

/// A member, as it is printed.
pub fn record_of(member: &MemberInfo) -> MemberRecord {
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    MemberRecord {
        name: name_of(member),
        id: member.id.to_string(),
        address: member.address,
        incarnation: member.incarnation.number(),
        generation: member.generation,
        asleep: member.asleep,
        paused: member.paused,
        unstable: member.unstable,
        tags: member.tags().into_iter().flat_map(Tags::iter).map(owned).collect(),
    }
}
