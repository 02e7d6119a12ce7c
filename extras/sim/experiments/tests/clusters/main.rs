//! Messages, state and views in simulated clusters. Every run is determined by its seed.
//!
//! These tests and the fuzz targets check the guarantees in the documentation of `swim-messages`,
//! `swim-state` and `swim-views`. The oracle in `view_oracle.rs` treats the lease of a crashed
//! process as held until it expires. The tests also check these properties:
//!
//! - **Replays.** No message is delivered twice, even if an attacker replays packets.
//! - **Flush before leave.** A message that is sent just before a graceful leave is delivered, even
//!   at 10% packet loss.
//! - **Availability.** With the default settings, a role is not vacant for three leases during
//!   which a candidate and a majority of the latest view's voters run, have their votes and healthy
//!   disks, and are connected without loss. One of them must have heard who the voters are.
//! - **Recovery.** Once the faults stop, all members have the same view and every lease is held. If
//!   a majority of the voters have lost their disks, recovery needs a forced bootstrap.
//!
//! A random history (`views/fault_history.rs`) subjects two to nine members to crashes, leaves,
//! partitions, pauses, packet faults and disk faults. In addition, the tests of `swim-views` search
//! every ordering of the frames in one view change among three voters, and `planted_faults.py`
//! checks that breaking each safety rule makes a test fail. Only the random histories cover timing
//! and changes of voters, and none of this is a proof.

#[path = "../../../../../swim-core/tests/cluster/support/mod.rs"]
#[allow(dead_code, reason = "the membership tests use the rest")]
mod support;

mod congestion;
mod coordinates;
mod corpus;
mod delivery;
mod endurance;
mod experiments;
mod isolation;
mod layers;
mod lease_liveness;
mod leases;
mod lost_ids;
mod messages;
mod partial_views;
mod state;
