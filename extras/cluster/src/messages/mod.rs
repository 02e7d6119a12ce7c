//! Messages between members. Start at [`Cluster::broadcast`], [`Cluster::request`] and
//! [`Cluster::messages`].
//!
//! [`Cluster::broadcast`]: crate::Cluster::broadcast
//! [`Cluster::messages`]: crate::Cluster::messages
//! [`Cluster::request`]: crate::Cluster::request

mod handle;

pub use handle::{MessageStats, Messages};
pub use swim_messages::{LamportTime, MIN_DATAGRAM_LEN};

pub use crate::drivers::query::Query;
pub use crate::shared::message::{IncomingQuery, Message, Response, SendError};
