//! Random fault schedules that proptest can shrink.

use proptest::prelude::*;
use swim_sim::ClusterAction;

/// Returns a strategy that generates process and network faults. Waiting is the most frequent
/// action.
pub fn action() -> impl Strategy<Value = ClusterAction> {
    let node = any::<u8>();
    prop_oneof![
        6 => (1..15_000u16).prop_map(ClusterAction::Wait),
        2 => node.prop_map(ClusterAction::Crash),
        3 => (node, node).prop_map(|(node, seed)| ClusterAction::Restart(node, seed)),
        1 => (node, node)
            .prop_map(|(node, seed)| ClusterAction::RestartAtAnotherAddress(node, seed)),
        1 => node.prop_map(ClusterAction::ChangeAddress),
        2 => (node, 1..30_000u16).prop_map(|(node, millis)| ClusterAction::Freeze(node, millis)),
        1 => node.prop_map(ClusterAction::Leave),
        2 => node.prop_map(ClusterAction::Rejoin),
        2 => (node, node).prop_map(|(node, byte)| ClusterAction::SetMetadata(node, byte)),
        2 => (node, node).prop_map(|(from, to)| ClusterAction::Block(from, to)),
        1 => node.prop_map(|members| ClusterAction::Partition(members.into())),
        2 => Just(ClusterAction::Heal),
    ]
}
