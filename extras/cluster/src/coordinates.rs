//! Network coordinates, which estimate the round-trip time (RTT) between any two members.
//!
//! Each member with [`Builder::coordinates`](crate::Builder::coordinates) maintains its own
//! [`Coordinate`]. Those of other members are fetched on demand, with one datagram each way.
//! Estimates take a few minutes to settle after a cluster starts. For the RTT from this member,
//! prefer [`Swim::rtt`](swim_tokio::Swim::rtt), which is measured.

use std::collections::BTreeMap;
use std::time::Duration;

pub use swim_coordinates::Coordinate;
use swim_protocol::NodeId;
use swim_tokio::error::Closed;
use thiserror::Error;
use tokio::time::{sleep, timeout};

use crate::handle::Cluster;

/// How often a member is asked before it is left out of the result.
const MAX_ATTEMPTS: usize = 4;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// Lookups are paced, so that the responses cannot crowd probes out of the socket's buffer.
const BATCH_LEN: usize = 32;
const BATCH_INTERVAL: Duration = Duration::from_millis(5);

/// The error returned when coordinates are not available.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum CoordinateError {
    /// This member runs without coordinates.
    #[error("coordinates are disabled; enable them with `Builder::coordinates`")]
    Disabled,
    /// The member is not live, runs without coordinates, has no sample yet, or did not respond.
    #[error("no coordinate from member {0}; check that it is alive and has coordinates enabled")]
    Unavailable(NodeId),
    /// This member has stopped.
    #[error(transparent)]
    Closed(#[from] Closed),
}

/// # Network coordinates
impl Cluster {
    /// Estimates the RTT between any two members. To compare many members, fetch their
    /// [`coordinates`](Self::coordinates) once instead.
    ///
    /// ```no_run
    /// # async fn run(cluster: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let [web, db] = ["web-1", "db-1"].map(swim_tokio::NodeId::from_name);
    /// println!("{:?}", cluster.estimate_rtt(web, db).await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns a [`CoordinateError`] if either coordinate cannot be fetched.
    pub async fn estimate_rtt(&self, a: NodeId, b: NodeId) -> Result<Duration, CoordinateError> {
        let coordinates = self.coordinates([a, b]).await?;
        let from = coordinates.get(&a).ok_or(CoordinateError::Unavailable(a))?;
        let to = coordinates.get(&b).ok_or(CoordinateError::Unavailable(b))?;
        Ok(if a == b { Duration::ZERO } else { from.rtt_to(to) })
    }

    /// Fetches the current coordinates of `members`, and leaves out those that are
    /// [unavailable](CoordinateError::Unavailable). Waits about 2 s if a live member does not
    /// respond. Cancel safe.
    ///
    /// # Errors
    ///
    /// Returns [`CoordinateError::Disabled`] or [`CoordinateError::Closed`].
    pub async fn coordinates(
        &self,
        members: impl IntoIterator<Item = NodeId>,
    ) -> Result<BTreeMap<NodeId, Coordinate>, CoordinateError> {
        let driver = self.coordinate_driver.as_ref().ok_or(CoordinateError::Disabled)?;
        let members = Vec::from_iter(members);
        let since = self.shared.clock.now();
        let mut missing = members.clone();
        for _ in 0..MAX_ATTEMPTS {
            for batch in std::mem::take(&mut missing).chunks(BATCH_LEN) {
                if !missing.is_empty() {
                    sleep(BATCH_INTERVAL).await;
                }
                let batch = batch.to_vec();
                missing.extend(driver.call(move |it, cx| it.look_up(cx, batch, since)).await?);
            }
            let all_responded = driver.wait_for(|it| {
                while missing.pop_if(|id| it.has_responded(*id, since)).is_some() {}
                missing.is_empty().then_some(())
            });
            if timeout(ATTEMPT_TIMEOUT, all_responded).await.is_ok() {
                break;
            }
        }
        let found = driver.call(move |it, cx| {
            members.into_iter().filter_map(|id| Some((id, it.coordinate(cx, id, since)?))).collect()
        });
        Ok(found.await?)
    }
}
