//! Obtaining and repairing the member table, where gossip is not enough.

pub(super) mod anti_entropy;
pub(super) mod digest_comparison;
pub(super) mod initial_sync;
pub(super) mod missing_members;
pub(super) mod partial_view;
