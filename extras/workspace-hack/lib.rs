//! Makes `cargo run --bin swim` and `cargo test` enable the same features, so that the second
//! command does not compile tokio, swim-tokio and the agent again.
//!
//! Cargo unifies features across the selected packages, and nothing depends on this one. It
//! therefore has no effect on `cargo install` or `cargo build --package swim-agent`.
