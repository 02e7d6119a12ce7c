//! Checks which member a full table evicts.

use swim_protocol::unstable::RingPosition;
use swim_protocol::{Instant, NodeId, Status};

use super::reported::Reported;
use crate::process::Process;
use crate::rule;
use crate::scenario::{SimAddress, SimNode};
use crate::violation::{Violation, require};

/// A larger table compares a new member with only a sample of its rows.
const MAX_COMPARED_ROWS: usize = 48;

/// Checks the eviction of a member whose death was not withheld. `reported` lacks the events of the
/// packet that caused it.
pub(super) fn check_eviction(
    process: &Process,
    node: &SimNode,
    reported: &Reported,
    evicted: NodeId,
    now: Instant,
) -> Result<(), Violation> {
    let rule = rule::NEAREST_MEMBERS;
    require(rule, "only a full table evicts", node.members().count() == process.max_rows)?;
    let Some(address) = reported.address_if_alive(evicted) else {
        return require(rule, "a suspect is not evicted", false);
    };
    require(rule, "a seed is not evicted", !process.seeds.contains(&address))?;
    if process.max_rows > MAX_COMPARED_ROWS {
        return Ok(());
    }
    let peers = || node.members().filter(|it| it.id != node.id() && it.status.is_live());
    let offset = |id: &NodeId| id.sort_key().wrapping_sub(node.id().sort_key()) as u32;
    let ids = || peers().map(|it| it.id);
    let neighbors = [ids().min_by_key(offset), ids().max_by_key(offset)];
    for kept in node.members().filter(|it| !neighbors.contains(&Some(it.id))) {
        let Some(kept_address) = kept.address else { continue };
        let is_seed = |address: &SimAddress| process.seeds.contains(address);
        let may_be_seed = is_seed(&kept_address) || reported.may_have_been_seed(kept.id, is_seed);
        // The same packet may have moved a member, or refuted its suspicion, after the eviction.
        let was_evictable = node.gossiped_status(kept.id) == Some(Status::Alive)
            && reported.address_if_alive(kept.id) == kept.address
            && kept.since < now;
        if was_evictable && !may_be_seed {
            let is_nearer =
                distance(node, kept.id, kept_address) <= distance(node, evicted, address);
            require(rule, "the farthest member is evicted", is_nearer)?;
        }
    }
    Ok(())
}

/// Returns the shorter distance on the ring of hosts and the ring of IDs.
fn distance(node: &SimNode, id: NodeId, address: SimAddress) -> u32 {
    let own = RingPosition::new(node.id(), node.address());
    let offset = RingPosition::new(id, address).distance_from(own);
    // The members of one host form a ring of their own, in the low 40 bits.
    let by_host = if address.ip() == node.address().ip() { offset >> 8 } else { offset >> 32 };
    let by_id = id.sort_key().wrapping_sub(node.id().sort_key());
    (by_host as i32).unsigned_abs().min((by_id as i32).unsigned_abs())
}
