//! Tests of per-node state and the KV store, in virtual time.

mod durability;
mod entry_histories;
mod faults;
mod kv;
mod kv_attacks;
mod kv_histories;
mod net;
