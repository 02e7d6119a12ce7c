//! Runs a layer on every simulated node, together with the code that drives and checks it.

use core::any::Any;

use swim_protocol::internals::Rng;
use swim_protocol::layer::Context;
use swim_protocol::{Capabilities, Instant};

use super::cluster::Cluster;
use super::event_queue::EventQueue;
use crate::process::Process;
use crate::process::drifting_clock::DriftingClock;
use crate::process::layer::{LayeredNode, SimContext, SimLayer};
use crate::scenario::SimNode;
use crate::storage::SimStorage;
use crate::violation::Violation;

const WRONG_LAYER_TYPE: &str = "the node's layer must have the requested type";
const WRONG_APPLICATION_TYPE: &str = "the cluster's application must have the requested type";

/// The simulated program around a layer. Implement this trait if
/// [a factory](Cluster::set_layer_factory) is not enough, for example to model a disk or to check
/// an invariant after every input.
///
/// A cluster has one application for all of its nodes. Whatever the application stores survives
/// their crashes, whereas a layer is dropped with its process.
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait Application: Any {
    /// Returns the capability bits with which every node starts. The layer's
    /// [own bits](swim_protocol::layer::Layer::capabilities) are announced in any case, but adding
    /// them to a node that has already started raises its incarnation.
    fn capabilities(&self) -> Capabilities {
        Capabilities::NONE
    }

    /// Creates the layer of a process that is starting or restarting.
    fn start(&mut self, host: &mut Host<'_>, node: &SimNode) -> Box<dyn SimLayer>;

    /// Called after each input or command, once the node's packets and events have been polled.
    /// `layer` is the value that [`start`](Self::start) returned.
    ///
    /// # Errors
    ///
    /// A [`Violation`] aborts the run.
    fn after_input(&mut self, host: &mut Host<'_>, layer: &mut dyn Any) -> Result<(), Violation> {
        Ok(())
    }

    /// Called when a running process crashes or is killed.
    fn stop(&mut self, host: &mut Host<'_>) {}
}

/// The machine of one node, as an [`Application`] sees it.
pub struct Host<'c> {
    /// The index of the node.
    pub index: usize,
    /// The simulation time.
    pub now: Instant,
    /// Converts between the simulation time and the local time of the node and its layer.
    pub clock: DriftingClock,
    /// The storage of the node.
    pub storage: SimStorage,
    /// The cluster's random number generator. A run is reproducible only without other randomness.
    pub rng: &'c mut Rng,
    queue: &'c mut EventQueue,
}

impl<'c> Host<'c> {
    pub(crate) fn new(
        index: usize,
        process: &Process,
        now: Instant,
        rng: &'c mut Rng,
        queue: &'c mut EventQueue,
    ) -> Self {
        Self { index, now, clock: process.clock, storage: process.storage, rng, queue }
    }

    /// Runs `callback` at the simulation time `at`, even if the process has stopped by then.
    pub fn schedule(&mut self, at: Instant, callback: impl FnOnce(&mut Cluster) + 'static) {
        self.queue.push_callback(at.max(self.now), self.index, Box::new(callback));
    }
}

/// An application that only creates layers.
pub(crate) struct LayerFactory<F>(pub F);

impl<L: SimLayer, F: FnMut(&SimNode, Instant) -> L + 'static> Application for LayerFactory<F> {
    fn start(&mut self, host: &mut Host<'_>, node: &SimNode) -> Box<dyn SimLayer> {
        Box::new((self.0)(node, host.clock.to_local_time(host.now)))
    }
}

/// # Layers
///
/// The accessors panic if the layer or the application is not of the requested type.
impl Cluster {
    /// Runs a layer on every node. `factory` is called with the node and its local time whenever a
    /// process starts. See the [example](crate#your-own-layer).
    ///
    /// # Panics
    ///
    /// Panics if a node has already been added.
    pub fn set_layer_factory<L: SimLayer>(
        &mut self,
        factory: impl FnMut(&SimNode, Instant) -> L + 'static,
    ) {
        self.set_application(LayerFactory(factory));
    }

    /// Returns the layer of a node, or `None` if its process is not running.
    pub fn layer<L: SimLayer>(&self, node: usize) -> Option<&L> {
        let layer: &dyn Any = self.processes[node].node.as_ref()?.layers.0.as_ref();
        Some(layer.downcast_ref().expect(WRONG_LAYER_TYPE))
    }

    /// Runs `command` with a node's layer and its context, and then polls their
    /// output. Returns `None` without running `command` if the process is down or frozen.
    pub fn with_layer<L: SimLayer, R>(
        &mut self,
        node: usize,
        command: impl FnOnce(&mut L, &mut SimContext<'_>) -> R,
    ) -> Option<R> {
        self.with_layered_node(node, |layered, now| {
            command(
                downcast_layer(&mut layered.layers.0),
                &mut Context::new(&mut layered.node, now),
            )
        })
    }

    /// Like [`with_layer`](Self::with_layer), but also runs the timers of the node and its layer
    /// before it polls their output.
    #[doc(hidden)]
    pub fn with_layer_and_timers<L: SimLayer, R>(
        &mut self,
        node: usize,
        command: impl FnOnce(&mut L, &mut SimContext<'_>) -> R,
    ) -> Option<R> {
        self.with_layered_node(node, |layered, now| {
            let result = command(
                downcast_layer(&mut layered.layers.0),
                &mut Context::new(&mut layered.node, now),
            );
            run_timers(layered, now);
            result
        })
    }

    /// Sets the application that creates and checks the layers of all nodes.
    ///
    /// # Panics
    ///
    /// Panics if a node has already been added.
    #[doc(hidden)]
    pub fn set_application(&mut self, application: impl Application) {
        assert!(self.is_empty(), "set the layer or application before adding nodes");
        self.application = Box::new(application);
        if let Some(observers) = &mut self.checks.observers {
            observers.record_layer();
        }
    }

    /// Returns the application.
    #[doc(hidden)]
    pub fn application<A: Application>(&self) -> &A {
        let application: &dyn Any = self.application.as_ref();
        application.downcast_ref().expect(WRONG_APPLICATION_TYPE)
    }

    /// Runs `change` with the application and the host of `node`, whose process may be down.
    #[doc(hidden)]
    pub fn with_application<A: Application, R>(
        &mut self,
        node: usize,
        change: impl FnOnce(&mut A, &mut Host<'_>) -> R,
    ) -> R {
        let (application, mut host) = self.application_and_host(node);
        let application: &mut dyn Any = application;
        change(application.downcast_mut().expect(WRONG_APPLICATION_TYPE), &mut host)
    }

    pub(crate) fn application_and_host(&mut self, node: usize) -> (&mut dyn Application, Host<'_>) {
        let host = Host::new(node, &self.processes[node], self.now, &mut self.rng, &mut self.queue);
        (self.application.as_mut(), host)
    }

    pub(crate) fn notify_application_of_input(&mut self, node: usize) -> Result<(), Violation> {
        let process = &mut self.processes[node];
        let mut host = Host::new(node, process, self.now, &mut self.rng, &mut self.queue);
        let Some(layered) = &mut process.node else { return Ok(()) };
        self.application.after_input(&mut host, layered.layers.0.as_mut())
    }
}

fn downcast_layer<L: SimLayer>(layer: &mut Box<dyn SimLayer>) -> &mut L {
    let layer: &mut dyn Any = layer.as_mut();
    layer.downcast_mut().expect(WRONG_LAYER_TYPE)
}

/// This function is not generic, so that the node's timers are compiled only in this crate.
#[inline(never)]
fn run_timers(layered: &mut LayeredNode, now: Instant) {
    layered.handle_timeout(now);
}
