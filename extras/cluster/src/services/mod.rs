//! Service discovery for a SWIM cluster: register a service and find its healthy instances.
//!
//! Create a [`Catalog`], register the local node's services, and watch the services that you depend
//! on:
//!
//! ```no_run
//! use swim_cluster::services::{Catalog, ServiceEntry};
//!
//! # async fn run(swim: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
//! let catalog = Catalog::new(&swim);
//! catalog.register("web", &ServiceEntry::new(8080)).await?;
//!
//! let mut web = catalog.service("web");
//! let address = web.first(); // one of the nearest healthy instances
//! loop {
//!     web.changed().await?;
//!     println!("web is at {:?}", web.addresses());
//! }
//! # }
//! ```
//!
//! Each instance is one of the [state entries](crate::state::Entries) of the member that
//! registered it, encoded as a [`ServiceEntry`]. The catalog indexes these entries by service name.

mod catalog;
mod change_feed;
mod change_log;
mod instance;
mod instance_list;
mod memory_budget;
mod ranking;
mod registration_rules;
mod service_entry;
mod service_health;
mod service_index;
mod service_watch;
#[cfg(test)]
mod tests;

pub use catalog::{Catalog, RegisterError};
pub use change_feed::{CatalogChanges, ChangeFeed};
pub use change_log::{InstanceId, InstanceState};
pub use instance::{Instance, RankedEndpoint};
pub use ranking::Ranking;
pub use registration_rules::{AllowListError, ServiceAllowList};
pub use service_entry::{CheckResult, CheckStatus, ServiceEntry, ServiceEntryError};
pub use service_watch::ServiceWatch;
