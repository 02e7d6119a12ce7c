//! An in-memory network for tests.

use std::ops::Deref;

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
        self.0.builder(name).into()
    }
}

impl Deref for TestNetwork {
    type Target = swim_tokio::testing::TestNetwork;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
