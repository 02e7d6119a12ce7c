//! [`Update`], the item type of an event subscription.

use std::fmt;
use std::net::SocketAddr;

use swim_protocol::{DisplayName, Event};

use crate::network::PUBLIC_ADDRESS_HINT;
use crate::seeds::{JoinFailure, Seed};

use super::MemberInfo;

/// A membership event, or a notification about a seed, dropped packets or missed events.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    /// A membership event. Events are delivered in the order in which the local node observed them.
    Event {
        /// The event.
        event: Event<SocketAddr>,
        /// A snapshot of the affected member at the time of the event. `None` if the event does not
        /// concern a member, or if the member has been removed from the member table.
        member: Option<MemberInfo>,
    },
    /// A seed is not responding. The member keeps retrying, and reports [`Event::JoinAccepted`] if
    /// the seed admits it. This update is reported once per outage; use
    /// [`Swim::seeds`](crate::Swim::seeds) for the status of all seeds.
    SeedUnresponsive {
        /// The seed.
        seed: Seed,
    },
    /// This member cannot send join requests to a seed, for example because the name does not
    /// resolve or the host has no route. The member keeps retrying, and reports each reason once.
    SeedUnreachable {
        /// The seed.
        seed: Seed,
        /// Why it cannot be contacted.
        reason: JoinFailure,
    },
    /// This member does not contact some addresses of a seed name, because they are not
    /// [allowed](crate::Builder::allow) or have another IP version than its socket. Members that
    /// have only such addresses may form a separate cluster. Each reason is reported once per seed.
    SeedAddressSkipped {
        /// The seed.
        seed: Seed,
        /// The first address that was skipped for this reason.
        address: SocketAddr,
        /// Why it is skipped.
        reason: JoinFailure,
    },
    /// No peer from the [snapshot](crate::Builder::restore) has responded in the first three
    /// seconds, and neither has a seed. The member keeps trying.
    SavedPeersUnresponsive,
    /// A packet from a public address was dropped, because this member accepts cleartext and has no
    /// [allow list](crate::Builder::allow). This update is reported at most once a minute, and
    /// [`datagrams_denied`](crate::diagnostics::SocketStats::datagrams_denied) counts all packets.
    PublicPacketDropped {
        /// The source address of the packet.
        from: SocketAddr,
    },
    /// The subscriber fell behind, and its oldest events were dropped. The events that follow are
    /// either newer than the `members` snapshot or already reflected in it.
    Lagged {
        /// The number of events that were dropped.
        missed: u64,
        /// A snapshot of all current members.
        members: Vec<MemberInfo>,
    },
}

/// Formats the update as a log line, such as "cache-2 at 10.0.0.2:7946 joined".
impl fmt::Display for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event { event, member: Some(member) } => event.describe(member).fmt(f),
            Self::Event { event, member: None } => {
                event.describe(DisplayName::unnamed(event.member().unwrap_or_default())).fmt(f)
            }
            Self::SeedUnresponsive { seed } => {
                write!(f, "seed {seed} is not responding; check its address, key and firewall")
            }
            Self::SeedUnreachable { seed, reason } => {
                write!(f, "seed {seed} is unreachable: {reason}")
            }
            Self::SeedAddressSkipped { seed, address, reason: JoinFailure::Unresolved(_) } => {
                write!(
                    f,
                    "skipping {address} of seed {seed}: it has another IP version than the bind \
                 address; if that is a further member, bind to [::]"
                )
            }
            Self::SeedAddressSkipped { seed, address, reason } => {
                write!(f, "skipping {address} of seed {seed}: {reason}")
            }
            Self::SavedPeersUnresponsive => f.write_str(
                "no saved peer is responding; check that one runs with the same label and key",
            ),
            Self::PublicPacketDropped { from } => write!(
                f,
                "dropped a packet from the public address {from}, because cleartext is accepted; \
                 if that is a member, {PUBLIC_ADDRESS_HINT}"
            ),
            Self::Lagged { missed, members } => {
                write!(f, "{missed} events were missed; {} members are known", members.len())
            }
        }
    }
}
