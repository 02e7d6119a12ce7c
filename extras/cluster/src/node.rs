//! The core's node type on a server.

pub(crate) type Node = swim_protocol::Node<std::net::SocketAddr, swim_protocol::storage::Growable>;
