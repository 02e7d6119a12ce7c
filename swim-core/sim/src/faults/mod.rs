//! Injects faults into a cluster, by hand or as the operations of a schedule. Faults of links are
//! settings of the [`Network`](crate::Network).

mod addresses;
mod apply;
mod crashes;
mod healing;
mod key_rotation;
mod lost_rows;
pub(crate) mod operation;
mod timing;
