//! Messages between members. Start at [`Cluster::broadcast`], [`Cluster::request`] and
//! [`Cluster::messages`].
//!
//! [`Cluster::broadcast`]: crate::Cluster::broadcast
//! [`Cluster::messages`]: crate::Cluster::messages
//! [`Cluster::request`]: crate::Cluster::request

mod driver;
mod handle;
mod message;
mod query;

pub use handle::{MessageStats, Messages};
pub use message::{IncomingQuery, Message, SendError};
pub use query::{Query, Response};
pub use swim_messages::{LamportTime, MIN_DATAGRAM_LEN};

pub(crate) use driver::MessageDriver;
pub(crate) use message::SharedMessaging;
