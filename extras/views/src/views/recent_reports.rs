//! A bounded table of what each peer has reported last.

use alloc::collections::BTreeMap;

use swim_protocol::{Instant, NodeId};

use crate::membership_view::MAX_SEATS;

/// The latest report of each of up to [`MAX_SEATS`] peers, and when it arrived.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentReports<T>(BTreeMap<NodeId, (T, Instant)>);

impl<T> RecentReports<T> {
    pub fn get(&self, id: NodeId) -> Option<&(T, Instant)> {
        self.0.get(&id)
    }

    /// Stores a report, and returns whether the oldest one had to be evicted for it.
    #[must_use]
    pub fn insert(&mut self, from: NodeId, report: T, now: Instant) -> bool {
        self.0.insert(from, (report, now));
        if self.0.len() > MAX_SEATS
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, (_, at))| *at)
        {
            self.0.remove(&oldest);
            return true;
        }
        false
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}
