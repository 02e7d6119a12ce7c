//! What a member knows of itself: for logs, metrics, and the search for faults.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use swim_protocol::Stats;

use super::Swim;
use super::events::Decisions;
use crate::disk::saved::DataError;
use crate::network::SocketStats;
use crate::shared::{Closed, Command};

/// Counters, errors and reasons of a member: [`Swim::diagnostics`].
#[derive(Clone, Copy, Debug)]
pub struct Diagnostics<'s>(pub(super) &'s Swim);

impl Diagnostics<'_> {
MOVED
}
