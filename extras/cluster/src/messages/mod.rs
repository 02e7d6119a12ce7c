//! Messages between members. Start at [`Swim::broadcast`], [`Swim::request`] and
//! [`Swim::messages`].
//!
//! [`Swim::broadcast`]: crate::Swim::broadcast
//! [`Swim::messages`]: crate::Swim::messages
//! [`Swim::request`]: crate::Swim::request

mod driver;
mod handle;
mod message;
mod query;

pub use handle::{MessageStats, Messages};
pub use message::{IncomingQuery, Message, SendError};
pub use query::{Query, Response};
pub use swim_messages::MIN_DATAGRAM_LEN;

pub(crate) use driver::MessageDriver;
pub(crate) use message::SharedMessaging;
