//! The serde form of an ID in a snapshot. It is text, because JavaScript and TOML cannot hold every
//! 64-bit number.

use alloc::string::String;

use serde::{Deserialize, Deserializer, Serializer, de};

use crate::member::NodeId;

pub(super) fn serialize<S: Serializer>(id: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
    let text = String::deserialize(deserializer)?;
    u64::from_str_radix(&text, 16).map(NodeId::new).map_err(de::Error::custom)
}
