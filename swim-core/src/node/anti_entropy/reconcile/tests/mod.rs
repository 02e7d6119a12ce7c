//! Tests with two tables that exchange packets.

mod costs;
mod harness;
mod hostile;
mod replies;
mod termination;
