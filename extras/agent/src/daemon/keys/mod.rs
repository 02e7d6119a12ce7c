//! The agent's encryption keys, and its part in a cluster-wide key rotation.

mod install_history;
mod key_rotation_lock;
mod key_store;
mod missed_key_recovery;

pub use key_rotation_lock::KEYS_RESERVED_ERROR;
pub use key_store::{
    DepartedMember, KEYS_QUERY, KeyRequest, KeyResponse, KeyRotationStep, KeyStore, parse_key_id,
    read_key_file,
};
pub use missed_key_recovery::fetch_missed_keys_on_rejoin;
