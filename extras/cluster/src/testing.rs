//! An in-memory network for tests.

use std::ops::Deref;

use swim_tokio::NodeId;

use crate::builder::Builder;

/// A [`swim_tokio::testing::TestNetwork`] whose members run the layers.
#[derive(Clone, Debug)]
pub struct TestNetwork(swim_tokio::testing::TestNetwork);

impl TestNetwork {
    /// See [`swim_tokio::testing::TestNetwork::new`].
    pub fn new(seed: u64) -> Self {
        Self(swim_tokio::testing::TestNetwork::new(seed))
    }

    /// See [`swim_tokio::testing::TestNetwork::builder`].
    pub fn builder(&self, name: &str) -> Builder {
        Builder::new(self.0.builder(name), Some(NodeId::from_name(name)))
    }
}

impl Deref for TestNetwork {
    type Target = swim_tokio::testing::TestNetwork;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
