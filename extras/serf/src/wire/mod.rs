//! The wire format of memberlist and Serf: packets, streams, their envelopes, and the messages
//! inside them.

pub(crate) mod encryption_key;
pub(crate) mod envelope;
pub(crate) mod lzw;
pub(crate) mod memberlist;
pub(crate) mod msgpack;
pub(crate) mod push_pull_state;
pub(crate) mod serf;
pub(crate) mod stream;
pub(crate) mod tags;
#[cfg(test)]
mod tests;
