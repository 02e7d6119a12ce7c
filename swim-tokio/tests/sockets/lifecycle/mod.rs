//! Starting, running, restarting, leaving and stopping.

mod builder;
mod cluster;
mod conflict;
mod epochs;
mod hostile;
mod leaves;
mod lost_id;
#[cfg(target_os = "linux")]
mod port_unreachable;
mod shutdown;
mod snapshots;
