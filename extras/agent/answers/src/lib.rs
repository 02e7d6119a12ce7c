//! What every agent answers by itself: the built-in queries, and the steps of a key change.
//!
//! `swim agent` and gateways to other clusters must answer in the same way, or a key change would
//! cut one of them off. This package exists for these programs only: any release can change its
//! interface. Applications use `swim-tokio`.

#![forbid(unsafe_code)]

mod answers;
mod bind;
pub mod key_editing;
pub mod key_store;
mod missed_keys;
mod reservation;
pub mod shown;

use std::error::Error;

pub use answers::{Answers, HeldKeys, KEYS, ROUND_TRIP, UNKNOWN};
pub use bind::parse_bind;
pub use key_store::{Absent, KeyRequest, KeyStep, KeyStore, id_of};
pub use missed_keys::fetch_after_returns;
pub use reservation::RESERVED;

/// An error and its causes, on one line.
pub fn with_causes(error: &dyn Error) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        line = format!("{line}: {error}");
        cause = error.source();
    }
    line
}
