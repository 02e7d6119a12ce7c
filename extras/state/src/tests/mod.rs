//! Tests of per-node state, in virtual time.

mod entry_histories;
mod faults;
mod net;
mod synchronization;
