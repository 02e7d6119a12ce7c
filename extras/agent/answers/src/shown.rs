//! Members of another cluster that a gateway shows in this one.

use std::net::{IpAddr, SocketAddr};

use swim_tokio::{MemberInfo, NodeId, Swim};

/// The tag of a gateway and of the members that it shows. It has the name of the gateway. Other
/// gateways leave them out, or they would show each other's members for ever.
pub const GATEWAY_TAG: &str = "gateway";

/// The tag with the own address of a member that is shown: others reach only the gateway.
pub const ADDRESS_TAG: &str = "address";

/// Where programs reach a member. `None` if a gateway shows the member without its own address.
pub fn ip_address_of(swim: &Swim, member: &MemberInfo) -> Option<IpAddr> {
    if !is_shown(swim, member) {
        return member.address.map(|address| address.ip());
    }
    let address: SocketAddr = member.tag(ADDRESS_TAG)?.parse().ok()?;
    Some(address.ip())
}

/// Whether a gateway shows this member. It takes no messages, and has the keys of the gateway.
pub fn is_shown(swim: &Swim, member: &MemberInfo) -> bool {
    let Some(name) = member.tag(GATEWAY_TAG) else { return false };
    let gateway = swim.member(NodeId::from_name(name));
    gateway.is_some_and(|it| it.id != member.id && it.tag(GATEWAY_TAG) == Some(name))
}
