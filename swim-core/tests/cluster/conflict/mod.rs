//! Processes that compete for one ID or address.

mod admission;
mod histories;
mod operations;
