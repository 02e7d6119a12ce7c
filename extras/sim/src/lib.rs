//! Runs messages, replicated state and consistent views in the [simulator](swim_sim).
//!
//! [`Layers`] selects the layers of a cluster. The traits [`Messaging`], [`Replication`] and
//! [`ConsistentViews`] add their commands to [`Cluster`](swim_sim::Cluster). With views, an oracle
//! checks the guarantees of views and leases after every input.
//!
//! ```
//! use core::time::Duration;
//! use swim_extras_sim::{Layers, Messaging};
//! use swim_sim::{Failure, Scenario, storage};
//!
//! let scenario = Scenario::new("a_broadcast_arrives", 7, storage::server(16, 0));
//! let mut cluster = Layers::default().with_lan_messaging().cluster(scenario);
//! cluster.add_nodes(3);
//! cluster.join_all(0);
//! cluster.run_until_formed()?;
//! cluster.broadcast(0, b"hello").unwrap();
//! cluster.run_for(Duration::from_secs(1))?;
//! assert_eq!(cluster.take_message_events(2).len(), 1);
//! # Ok::<(), Failure>(())
//! ```

mod application;
mod delivery_tracker;
pub mod fuzz_targets;
mod layer_stack;
mod message_event;
mod messaging;
mod messaging_layer;
mod replication;
mod view_oracle;
mod views;
mod views_host;

pub use application::Layers;
pub use delivery_tracker::{DeliveryReport, DeliveryTracker};
pub use message_event::{MessageEvent, MessageEventKind};
pub use messaging::Messaging;
pub use messaging_layer::{MessagingConfigFn, MessagingLayer};
pub use replication::Replication;
pub use view_oracle::LeaseTarget;
pub use views::{ConsistentViews, ROLE, ViewHistoryStats, run_view_history};
pub use views_host::{DiskFault, ViewScenario};
