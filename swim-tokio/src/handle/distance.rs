//! Round trips, and the members that are near.

use std::time::Duration;

use swim_protocol::NodeId;

use super::{MemberInfo, Swim};
use crate::shared::{Closed, Command, PAGE_LEN};

/// # Distances
impl Swim {
    /// The usual time from a ping to the answer of a member, as measured by failure detection: of
    /// the member itself, or until then of its subnet. `None` if neither has answered.
    ///
    /// # Errors
    ///
    /// The runner has ended.
    pub async fn round_trip(&self, id: NodeId) -> Result<Option<Duration>, Closed> {
        let round_trips = self.call(|reply| Command::RoundTrips(vec![id], reply)).await?;
        Ok(round_trips.first().copied().flatten())
    }

    /// The `count` nearest members that `filter` accepts, by [round trip](Self::round_trip), the
    /// nearest first. Only those that work, as in a [watch](Self::watch), and
    /// without this member. Those that were not measured yet come last.
    ///
    /// ```no_run
    /// # async fn nearest(swim: &swim_tokio::Swim) -> Result<(), swim_tokio::Closed> {
    /// for cache in swim.nearest(3, |member| member.tag("role") == Some("cache")).await? {
    ///     println!("{cache}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The runner has ended.
    pub async fn nearest(
        &self,
        count: usize,
        filter: impl Fn(&MemberInfo) -> bool,
    ) -> Result<Vec<MemberInfo>, Closed> {
        let mut members = self.members();
        members.retain(|member| member.id != self.id() && filter(member));
        self.shared.view.retain_healthy(&mut members, |member| member);
        let ids: Vec<_> = members.iter().map(|member| member.id).collect();
        let mut distances = Vec::with_capacity(ids.len());
        for page in ids.chunks(PAGE_LEN) {
            let round_trips = |reply| Command::RoundTrips(page.to_vec(), reply);
            distances.extend(self.call(round_trips).await?);
        }
        let mut near: Vec<_> = distances.into_iter().zip(members).collect();
        near.sort_by_key(|(distance, _)| distance.unwrap_or(Duration::MAX));
        Ok(near.into_iter().take(count).map(|(_, member)| member).collect())
    }
}
