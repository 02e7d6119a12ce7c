//! Runs a protocol of your own in a member's task, on the member's socket.
//!
//! Write the protocol as a sans-IO [`Layer`], and pass it to
//! [`Builder::add_layer`](crate::Builder::add_layer). The layer needs no code that is specific to
//! tokio. Use the returned [`LayerHandle`] to give it commands and to read its output:
//!
//! ```no_run
//! # use std::collections::VecDeque;
//! # use swim_tokio::swim_protocol::{Address, layer::Layer, storage::Storage};
//! use swim_tokio::{NodeId, Swim};
//!
//! #[derive(Default)]
//! struct LoadReports {
//!     outgoing: VecDeque<(NodeId, u32)>,
//!     received: VecDeque<(NodeId, u32)>,
//! }
//!
//! impl<A: Address, S: Storage> Layer<A, S> for LoadReports {
//!     // See `Layer` for the methods.
//! }
//!
//! # async fn start() -> Result<(), Box<dyn std::error::Error>> {
//! let mut builder = Swim::builder("db-1").join("db-2");
//! let reports = builder.add_layer(LoadReports::default());
//! builder.start().await?.wait_synchronized().await?;
//!
//! let db_2 = NodeId::from_name("db-2");
//! reports.call(move |layer, _| layer.outgoing.push_back((db_2, 7))).await?;
//! let (from, load) = reports.wait_for(|layer| layer.received.pop_front()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! `docs/embedding.md` in the repository has a complete layer. A member can run any number of
//! layers, as long as they use different frame kinds.
//!
//! Few layers need more than that. One that does its own I/O, such as saving to a disk, also
//! implements [`Extension`].
//!
//! [`Layer`]: swim_protocol::layer::Layer

pub use crate::blocking::run_on_thread;
pub use crate::runner::extension::{Closing, Context, Extension};
pub use crate::runner::layer_handle::LayerHandle;
pub use crate::shared::{Clock, Node};
