//! A stub that replaces the `trace` module when the `trace` feature is disabled. It records
//! nothing.

use std::io;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};

use swim_protocol::__private::BaseNode;
use swim_protocol::driver::{AddressPredicate, Discovery};
use swim_protocol::error::InitError;
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant};

use crate::options::{BindError, Options};

pub(crate) type NodeRecorder = ();

/// An uninhabited type, because a trace file cannot exist without the `trace` feature.
#[derive(Debug)]
pub(crate) enum TraceFile {}

impl TraceFile {
    pub(crate) fn open(options: &Options) -> Result<Option<Self>, BindError> {
        let Some(path) = options.trace.clone() else { return Ok(None) };
        let reason = "swim-tokio was built without the `trace` feature";
        Err(BindError::Trace { path, source: io::Error::new(io::ErrorKind::Unsupported, reason) })
    }

    pub(crate) fn node_recorder(&self) -> NodeRecorder {}

    pub(crate) fn keep_on_drop(self) -> Self {
        self
    }

    pub(crate) async fn close(self) {}
}

/// A plain node that offers the same methods as a traced node.
#[derive(Debug)]
pub(crate) struct Node(swim_protocol::Node<SocketAddr, Growable>, Discovery<SocketAddr>);

impl Node {
    pub(crate) fn new(
        identity: Identity<'_, SocketAddr>,
        config: Config,
        storage: Growable,
        secret: u128,
        now: Instant,
        _recording: Option<NodeRecorder>,
    ) -> Result<Self, InitError> {
        let node = swim_protocol::Node::new(identity, config, storage, secret, now)?;
        Ok(Self(node, Discovery::new(Instant::ZERO)))
    }

    pub(crate) fn set_address_filter(
        &mut self,
        predicate: AddressPredicate<SocketAddr>,
        _name: &str,
    ) {
        self.0.set_address_filter(predicate);
    }

    pub(crate) fn handle_broadcast(&mut self, datagram: &[u8], now: Instant) {
        self.1.handle_datagram(&mut self.0, datagram, now);
    }

    pub(crate) fn poll_broadcast(&mut self, now: Instant, buffer: &mut [u8]) -> Option<usize> {
        self.1.poll_transmit(&mut self.0, now, buffer)
    }

    pub(crate) fn poll_discovery_timeout(&self) -> Instant {
        self.1.poll_timeout(&self.0)
    }

    pub(crate) fn record_exit(self) {}
}

impl BaseNode for Node {
    type Address = SocketAddr;
    type Storage = Growable;

    fn node(&self) -> &swim_protocol::Node<SocketAddr, Growable> {
        &self.0
    }

    fn node_mut(&mut self) -> &mut swim_protocol::Node<SocketAddr, Growable> {
        &mut self.0
    }
}

impl Deref for Node {
    type Target = swim_protocol::Node<SocketAddr, Growable>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
