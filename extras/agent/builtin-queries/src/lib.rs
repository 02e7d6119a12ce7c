//! The built-in queries that every agent responds to, including the steps of a key rotation.
//!
//! `swim agent` and the gateways to other clusters share this code, because a node that handled key
//! rotation differently would be locked out of the cluster. This crate is internal to those
//! programs, and its API can change in any release. Applications should use `swim-cluster`.

#![forbid(unsafe_code)]

mod bind_address_parser;
pub mod key_file_editing;
mod key_rotation_lock;
pub mod key_store;
pub mod mirrored_members;
mod missed_key_recovery;
mod responder;

use std::error::Error;

pub use bind_address_parser::parse_bind_address;
pub use key_rotation_lock::KEYS_RESERVED_ERROR;
pub use key_store::{DepartedMember, KeyRequest, KeyRotationStep, KeyStore, parse_key_id};
pub use missed_key_recovery::fetch_missed_keys_on_rejoin;
pub use responder::{KEYS_QUERY, KeyResponse, RTT_QUERY, Responder, UNKNOWN_QUERY_RESPONSE};

/// Formats an error and its chain of sources on one line.
pub fn format_error_chain(error: &dyn Error) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        line = format!("{line}: {error}");
        cause = error.source();
    }
    line
}
