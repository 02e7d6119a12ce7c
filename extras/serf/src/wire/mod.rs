//! What is sent: packets and streams, their layers, and the messages in them.

pub(crate) mod envelope;
pub(crate) mod key;
pub(crate) mod lzw;
pub(crate) mod memberlist;
pub(crate) mod msgpack;
pub(crate) mod serf;
#[cfg(feature = "std")]
pub(crate) mod stream;
#[cfg(feature = "std")]
pub(crate) mod table;
pub(crate) mod tags;
#[cfg(test)]
mod tests;
