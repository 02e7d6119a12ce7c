//! Anti-entropy, and recovery from partitions.

mod reconnect;
mod transfer;
