//! Recognizes members of another cluster that a gateway mirrors into this cluster.

use std::net::{IpAddr, SocketAddr};

use swim_cluster::{MemberInfo, NodeId, Swim};

/// The tag that marks a gateway and the members it mirrors. Its value is the gateway's name. Other
/// gateways skip members with this tag, because they would otherwise mirror each other's members
/// forever.
pub const GATEWAY_TAG: &str = "gateway";

/// The tag that holds a mirrored member's real address. The member table lists the gateway's
/// address for such a member.
pub const ADDRESS_TAG: &str = "address";

/// Returns the IP address at which applications can reach a member, or `None` if the address is
/// unknown, such as for a mirrored member without an [`ADDRESS_TAG`].
pub fn reachable_member_ip(swim: &Swim, member: &MemberInfo) -> Option<IpAddr> {
    if !is_mirrored(swim, member) {
        return member.address.map(|address| address.ip());
    }
    let address: SocketAddr = member.tag(ADDRESS_TAG)?.parse().ok()?;
    Some(address.ip())
}

/// Returns `true` if a gateway mirrors this member from another cluster. A mirrored member receives
/// no messages and uses the gateway's keys.
pub fn is_mirrored(swim: &Swim, member: &MemberInfo) -> bool {
    let Some(name) = member.tag(GATEWAY_TAG) else { return false };
    let gateway = swim.member(NodeId::from_name(name));
    gateway.is_some_and(|it| it.id != member.id && it.tag(GATEWAY_TAG) == Some(name))
}
