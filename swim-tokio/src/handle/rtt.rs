//! Round-trip time (RTT) estimates, and selection of the nearest members.

use std::time::Duration;

use swim_protocol::NodeId;

use super::{MemberInfo, Swim};
use crate::shared::{Closed, PAGE_LEN};

/// # Round-trip times
impl Swim {
    /// Returns the estimated round-trip time (RTT) to a member, as measured by the failure
    /// detector. Until the member has acked a ping, the estimate for its subnet is used. Returns
    /// `None` if neither estimate exists.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if this member has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it changes nothing.
    pub async fn rtt(&self, id: NodeId) -> Result<Option<Duration>, Closed> {
        self.call_node(move |node, _| node.rtt(id)).await
    }

    /// Returns up to `count` members that pass `filter`, sorted by ascending [RTT](Self::rtt). Like
    /// a [watch](Self::watch), the result contains only healthy members. The local member is
    /// excluded, and members without an RTT estimate come last.
    ///
    /// ```no_run
    /// # async fn nearest(swim: &swim_tokio::Swim) -> Result<(), swim_tokio::error::Closed> {
    /// for cache in swim.nearest(3, |member| member.tag("role") == Some("cache")).await? {
    ///     println!("{cache}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if this member has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it changes nothing.
    pub async fn nearest(
        &self,
        count: usize,
        filter: impl Fn(&MemberInfo) -> bool,
    ) -> Result<Vec<MemberInfo>, Closed> {
        let mut members = self.members();
        members.retain(|member| filter(member));
        // As in a watch, the local member counts toward the cap on excluding unstable members.
        MemberInfo::retain_healthy(&mut members, |member| member);
        members.retain(|member| member.id != self.id());
        let ids: Vec<_> = members.iter().map(|member| member.id).collect();
        let mut distances = Vec::with_capacity(ids.len());
        for page in ids.chunks(PAGE_LEN) {
            let page = page.to_vec();
            let rtts =
                self.call_node(|node, _| Vec::from_iter(page.into_iter().map(|id| node.rtt(id))));
            distances.extend(rtts.await?);
        }
        let mut near: Vec<_> = distances.into_iter().zip(members).collect();
        near.sort_by_key(|(distance, _)| distance.unwrap_or(Duration::MAX));
        Ok(near.into_iter().take(count).map(|(_, member)| member).collect())
    }
}
