//! Service discovery on a SWIM cluster: register a service, and find its healthy instances.
//!
//! An instance is an [entry](swim_tokio::Entries) of its member, in the format of [`ServiceEntry`].
//! A [`Catalog`] indexes these entries by service:
//!
//! ```no_run
//! use swim_services::{Catalog, ServiceEntry};
//!
//! # async fn run(swim: swim_tokio::Swim) -> Result<(), Box<dyn std::error::Error>> {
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

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod admitted;
mod catalog;
mod entry;
mod index;
mod instance;
mod offered_by;
mod watch;

pub use catalog::{Catalog, RegisterError};
pub use entry::{CheckResult, CheckStatus, ServiceEntry, ServiceEntryError};
pub use instance::{Endpoint, Instance};
pub use offered_by::{OfferedBy, OfferedByError};
pub use watch::ServiceWatch;

/// The programs in the guides compile.
#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../README.md")]
    struct Package;
    #[doc = include_str!("../../../docs/discovery.md")]
    struct Discovery;
}
