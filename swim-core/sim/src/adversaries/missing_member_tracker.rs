//! Measures how long live nodes are missing from member tables.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::cluster::Cluster;
use swim_protocol::Instant;

/// Measures how long running nodes are missing from other nodes' member tables. Call
/// [`sample`](Self::sample) frequently, because an absence is timed from the last sample in which
/// the node was still listed.
#[derive(Clone, Debug, Default)]
pub struct MissingMemberTracker {
    /// The start time of each ongoing absence, keyed by observer and missing member.
    missing_since: BTreeMap<(usize, usize), Instant>,
    checked_at: Instant,
    longest_absence: Duration,
    absence_count: u64,
}

impl MissingMemberTracker {
    /// Checks all member tables for missing members. Nodes in `except` are ignored, both as
    /// observers and as members.
    pub fn sample(&mut self, cluster: &Cluster, except: &[usize]) {
        let (missing_since, now) = (core::mem::take(&mut self.missing_since), cluster.now());
        let members: Vec<_> = cluster.live_nodes().filter(|node| !except.contains(node)).collect();
        for &observer in &members {
            for &member in &members {
                if cluster.status_seen_by(observer, member).is_some_and(|status| status.is_live()) {
                    continue;
                }
                let pair = (observer, member);
                self.absence_count += u64::from(!missing_since.contains_key(&pair));
                let since = missing_since.get(&pair).copied().unwrap_or(self.checked_at);
                self.missing_since.insert(pair, since);
                self.longest_absence =
                    self.longest_absence.max(now.saturating_duration_since(since));
            }
        }
        self.checked_at = now;
    }

    /// Returns the duration of the longest absence so far, including ongoing ones.
    pub fn longest_absence(&self) -> Duration {
        self.longest_absence
    }

    /// Returns the number of absences so far, counted per pair of observer and missing member.
    pub fn absence_count(&self) -> u64 {
        self.absence_count
    }

    /// Returns whether all member tables were complete in the last sample.
    pub fn all_tables_complete(&self) -> bool {
        self.missing_since.is_empty()
    }
}
