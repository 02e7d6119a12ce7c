//! What is sent: packets and streams, their layers, and the messages in them.

pub(crate) mod envelope;
pub(crate) mod key;
pub(crate) mod lzw;
pub(crate) mod memberlist;
pub(crate) mod msgpack;
pub(crate) mod serf;
pub(crate) mod stream;
pub(crate) mod table;
pub(crate) mod tags;
#[cfg(test)]
mod tests;
