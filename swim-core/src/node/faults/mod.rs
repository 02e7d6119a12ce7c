//! What SWIM does not tell apart: exits, pauses, sleep, long absences, flapping, isolation and mass
//! failures.

mod absence;
pub(super) mod flap_damping;
pub(super) mod isolation;
pub(super) mod own_death;
pub(super) mod port_unreachable;
pub(super) mod sleep;
pub(crate) mod sleep_state;
pub(super) mod stall_detection;
pub(super) mod sweep;
