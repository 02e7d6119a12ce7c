//! Looks up the names of members for messages.

use swim_cluster::Cluster;
use swim_tokio::NodeId;

use super::event_conversion::{fallback_name, member_name};

/// Resolves member IDs to names.
pub trait NameResolver {
    /// Returns the member's name, or another identifier if the name is unknown.
    fn name(&self, id: NodeId) -> String;
}

impl NameResolver for Cluster {
    fn name(&self, id: NodeId) -> String {
        self.member(id).map_or_else(|| fallback_name(id), |member| member_name(&member))
    }
}
