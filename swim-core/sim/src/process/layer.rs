//! The layer that runs on top of a simulated node.

use core::any::Any;

use swim_protocol::Layered;
use swim_protocol::layer::{Context, Layer};

use super::backlog::Backlog;
use crate::scenario::{SimAddress, SimNode};
use crate::storage::SimStorage;

/// The [`Context`] of a layer on a simulated node. Its time is the node's local time.
pub type SimContext<'n> = Context<'n, SimAddress, SimStorage>;

/// A [`Layer`] that can run on a simulated node. Every suitable layer implements this trait.
pub trait SimLayer: Layer<SimAddress, SimStorage> + Any {}

impl<L: Layer<SimAddress, SimStorage> + Any> SimLayer for L {}

/// A node together with the layer of the application, and the packets that a schedule has queued.
pub(crate) type LayeredNode = Layered<SimNode, (Box<dyn SimLayer>, Option<Backlog>)>;
