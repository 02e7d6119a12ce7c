//! The simulated application, which starts the layers, reads their events and owns their disks.

use core::any::Any;

use swim_messages::{HeapMemory, LayerKind, MessagesConfig};
use swim_protocol::{Capabilities, Instant};
use swim_sim::{Application, Cluster, Host, Scenario, SimLayer, SimNode, Violation};
use swim_state::{Limits, Replica, ReplicaConfig};

use crate::layer_stack::{LayerStack, with_views};
use crate::message_event::MessageEvent;
use crate::messaging_layer::{MessagingConfigFn, MessagingLayer};
use crate::view_oracle::ViewOracle;
use crate::views_host::{DiskFault, ViewScenario, ViewsHost};

/// The layers that run on every node of a cluster. By default, there are none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Layers {
    messaging: Option<MessagingConfigFn>,
    state: Option<Limits>,
    views: Option<ViewScenario>,
}

impl Layers {
    /// Adds the messaging layer, with a configuration for each node.
    #[must_use]
    pub fn with_messaging(self, config: MessagingConfigFn) -> Self {
        Self { messaging: Some(config), ..self }
    }

    /// Adds the messaging layer with [`MessagesConfig::lan`].
    #[must_use]
    pub fn with_lan_messaging(self) -> Self {
        self.with_messaging(|_| (MessagesConfig::lan(), HeapMemory::default()))
    }

    /// Adds the messaging layer with [`MessagesConfig::embedded`].
    #[must_use]
    pub fn with_embedded_messaging(self) -> Self {
        self.with_messaging(|_| (MessagesConfig::embedded(), HeapMemory::default()))
    }

    /// Adds replicated state, with the default limits.
    #[must_use]
    pub fn with_state(self) -> Self {
        self.with_state_limits(Limits::default())
    }

    /// Adds replicated state, with the given limits.
    #[must_use]
    pub fn with_state_limits(self, limits: Limits) -> Self {
        Self { state: Some(limits), ..self }
    }

    /// Adds consistent views and leases, which require [keys](Scenario::keys).
    #[must_use]
    pub fn with_views(self, views: ViewScenario) -> Self {
        Self { views: Some(views), ..self }
    }

    /// Creates an empty cluster whose nodes run these layers.
    pub fn cluster(self, scenario: Scenario) -> Cluster {
        let mut cluster = Cluster::new(scenario);
        self.install(&mut cluster);
        cluster
    }

    /// Makes the nodes of `cluster` run these layers.
    ///
    /// # Panics
    ///
    /// Panics if a node has already been added.
    pub fn install(self, cluster: &mut Cluster) {
        cluster.set_application(LayerApplication {
            layers: self,
            machines: Vec::new(),
            view_oracle: ViewOracle::default(),
        });
    }
}

pub(crate) struct LayerApplication {
    layers: Layers,
    pub machines: Vec<Machine>,
    pub view_oracle: ViewOracle,
}

/// The state of one node that survives its crashes.
#[derive(Default)]
pub(crate) struct Machine {
    pub message_events: Vec<MessageEvent>,
    /// The bytes that the layers have sent.
    pub bytes_sent: u64,
    pub views: ViewsHost,
}

impl Application for LayerApplication {
    fn capabilities(&self) -> Capabilities {
        let messages =
            self.layers.messaging.map_or(Capabilities::NONE, |_| LayerKind::Messages.capability());
        let replica = self.layers.state.map_or(Capabilities::NONE, |_| Replica::CAPABILITY);
        let views = self.layers.views.map_or(Capabilities::NONE, |_| swim_views::CAPABILITY);
        messages | replica | views
    }

    fn start(&mut self, host: &mut Host<'_>, node: &SimNode) -> Box<dyn SimLayer> {
        if self.machines.len() <= host.index {
            self.machines.resize_with(host.index + 1, Machine::default);
        }
        let machine = &mut self.machines[host.index];
        let messages = self.layers.messaging.map(|config| MessagingLayer::new(config, host, node));
        let replica = self.layers.state.map(|limits| start_replica(limits, host, node));
        let views = self.layers.views.map(|scenario| machine.views.start(scenario, host, node));
        Box::new(LayerStack::new(messages, replica, views))
    }

    fn after_input(&mut self, host: &mut Host<'_>, layer: &mut dyn Any) -> Result<(), Violation> {
        let stack: &mut LayerStack = layer.downcast_mut().expect("`start` has created the layer");
        let node_count = self.machines.len();
        let machine = &mut self.machines[host.index];
        machine.message_events.extend(stack.take_message_events(host.now));
        machine.bytes_sent += stack.take_bytes_sent();

        let (Some(views), Some(scenario)) = (&mut stack.views, self.layers.views) else {
            return Ok(());
        };
        if let Some(bytes) = views.poll_save() {
            let due_at = machine.views.start_disk_write(bytes, scenario.max_save_time, host);
            schedule_disk_write(host, due_at);
        }
        self.view_oracle.check(views, &mut machine.views, host, node_count)
    }

    fn stop(&mut self, host: &mut Host<'_>) {
        self.machines[host.index].views.interrupt_disk_write(host.rng);
    }
}

/// Returns the state of the machine on which `node` runs.
pub(crate) fn machine(cluster: &Cluster, node: usize) -> &Machine {
    &cluster.application::<LayerApplication>().machines[node]
}

/// Runs `change` with the state of the machine on which `node` runs.
pub(crate) fn with_machine<R>(
    cluster: &mut Cluster,
    node: usize,
    change: impl FnOnce(&mut Machine, &mut Host<'_>) -> R,
) -> R {
    cluster.with_application(node, |application: &mut LayerApplication, host| {
        change(&mut application.machines[node], host)
    })
}

fn start_replica(limits: Limits, host: &mut Host<'_>, node: &SimNode) -> Replica {
    let config = ReplicaConfig::default().with_limits(limits);
    let now = host.clock.to_local_time(host.now);
    Replica::new(node, config, host.rng.next_u64(), now)
}

fn schedule_disk_write(host: &mut Host<'_>, due_at: Instant) {
    let node = host.index;
    host.schedule(due_at, move |cluster| complete_disk_write(cluster, node));
}

fn complete_disk_write(cluster: &mut Cluster, node: usize) {
    let views = &machine(cluster, node).views;
    // The write may belong to an earlier process.
    if !views.is_disk_write_due(cluster.now()) {
        return;
    }
    // A frozen process cannot learn the result.
    let fault = if cluster.is_responsive(node) { views.fault } else { DiskFault::Hung };
    match fault {
        DiskFault::None => {
            with_machine(cluster, node, |machine, _| machine.views.commit_disk_write());
            with_views(cluster, node, |views, cx, _| views.handle_save_result(cx, true));
        }
        DiskFault::Failing => {
            with_machine(cluster, node, |machine, host| {
                machine.views.interrupt_disk_write(host.rng)
            });
            with_views(cluster, node, |views, cx, _| views.handle_save_result(cx, false));
        }
        DiskFault::Hung => {
            with_machine(cluster, node, |machine, host| {
                if let Some(due_at) = machine.views.postpone_disk_write(host.now) {
                    schedule_disk_write(host, due_at);
                }
            });
        }
        DiskFault::CrashDuringSave => {
            with_machine(cluster, node, |machine, _| machine.views.fault = DiskFault::None);
            cluster.crash_host(node);
        }
    }
}
