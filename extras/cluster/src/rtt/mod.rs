//! Pings the members whose round-trip time a caller needs.

pub(crate) mod measurements;
pub(crate) mod requests;
