//! Consistent membership views, and leases with fencing tokens. **Experimental in 0.1:** the API,
//! the wire format and the saved state may change.
//!
//! **A lease cannot stop a paused process.** A leader can check its lease, pause for a minute, and
//! then write as if nothing had happened. The only protection is a store that checks the [fencing
//! token](Lease::token), as shown in `examples/fencing.rs`.
//!
//! Ordinary membership ([`swim_tokio::Swim::watch`]) is only eventually consistent, so
//! electing a leader from it yields two leaders during a partition. A [`View`] is a numbered member
//! list on which up to five voters have agreed. The cost is a quorum requirement: without a
//! majority of the voters, no leases are granted and no new views are created.
//!
//! ```no_run
//! use swim_cluster::views::Voting;
//! use swim_cluster::{Cluster, key_file};
//!
//! # async fn schedule_jobs(token: u64) {}
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let member = swim_tokio::Swim::builder("db-1")
//!     .label("production")
//!     .seeds(["db-1", "db-2", "db-3"])
//!     .keys(key_file::read("/etc/swim.keys".as_ref())?);
//! let builder = Cluster::builder(member).data_dir("/var/lib/scheduler");
//! let swim = builder.views(Voting::Voter).start().await?;
//! let candidate = swim.views()?.campaign("scheduler")?;
//! loop {
//!     let lease = candidate.lead().await?;
//!     tokio::select! {
//!         biased;
//!         () = lease.lost() => {}
//!         () = schedule_jobs(lease.token()) => return Ok(()),
//!     }
//! }
//! # }
//! ```
//!
//! A new cluster has no view until an operator [bootstraps](Views::bootstrap) it, which is needed
//! only once. **Never restore a voter's data directory from a backup**, because a voter that has
//! forgotten a vote can elect a second leader. See `extras/docs/consensus.md` in the repository for
//! operations, and [`swim_views`] for the protocol and its guarantees.

mod handle;
mod lease;

pub use swim_views::{
    BootstrapError, BootstrapMode, CampaignError, DiskStatus, RestoreOutcome, StartError, Stats,
    View, ViewsConfig,
};

pub use handle::{BootstrapFailure, ProbeReport, ViewWatch, Views, ViewsDisabled};
pub use lease::{Candidate, Lease};

/// Whether a member is eligible to vote. Passed to [`Builder::views`](crate::Builder::views).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Voting {
    /// The cluster may choose this member as one of its voters. Requires a data directory.
    Voter,
    /// This member never becomes a voter. It can still lead roles and own keys.
    NonVoter,
}
