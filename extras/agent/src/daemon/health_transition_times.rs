//! Tracks when each service instance last became healthy or unhealthy, as observed by this agent.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use swim_cluster::services::{Catalog, Instance, ServiceEntry};
use swim_tokio::NodeId;

use super::lock;
use crate::unix_time::now_unix_ms;

/// Identifies a state entry by member ID and key.
type EntryId = (NodeId, Arc<str>);

/// The time of the last health transition of each service instance. Clones share the same state.
#[derive(Clone, Default)]
pub struct HealthTransitionTimes(Arc<Mutex<BTreeMap<EntryId, ObservedHealth>>>);

/// The last observed state of an instance.
struct ObservedHealth {
    value: Arc<[u8]>,
    /// The time of the last health transition, or `None` if the instance was already in this state
    /// when the agent first saw it.
    since_unix_ms: Option<u64>,
}

impl HealthTransitionTimes {
    /// Watches the catalog and records health transitions until the agent stops.
    pub async fn track(self, catalog: Catalog) {
        // Watch the catalog, because it has a memory budget and a watch on all entries does not.
        let instances = catalog.services().with_failing();
        let mut previous: Arc<[Instance]> = Arc::default();
        let changes = instances.wait_for(|_| {
            let list = instances.list();
            if !Arc::ptr_eq(&list, &previous) {
                self.record(
                    list.iter().map(|it| (it.member.id, &it.key, &it.value)),
                    now_unix_ms(),
                );
                previous = list;
            }
            false
        });
        // This returns an error once the agent has stopped.
        let _ = changes.await;
    }

    /// Records any health transitions. `entries` yields the member, key and value of every current
    /// instance.
    fn record<'e>(
        &self,
        entries: impl IntoIterator<Item = (NodeId, &'e Arc<str>, &'e Arc<[u8]>)>,
        now_unix_ms: u64,
    ) {
        let mut seen = lock(&self.0);
        let mut previous = std::mem::take(&mut *seen);
        for (member, key, value) in entries {
            let id = (member, Arc::clone(key));
            let since_unix_ms = previous.remove(&id).and_then(|before| {
                // A different failure reason or tag is not a health transition.
                let is_same =
                    before.value == *value || is_failing(&before.value) == is_failing(value);
                if is_same { before.since_unix_ms } else { Some(now_unix_ms) }
            });
            seen.insert(id, ObservedHealth { value: Arc::clone(value), since_unix_ms });
        }
    }

    /// Returns the Unix time in milliseconds at which an instance became healthy or unhealthy, or
    /// `None` if this agent did not observe the transition.
    pub fn last_transition_unix_ms(&self, member: NodeId, key: &Arc<str>) -> Option<u64> {
        lock(&self.0).get(&(member, Arc::clone(key)))?.since_unix_ms
    }
}

fn is_failing(value: &[u8]) -> bool {
    let entry = String::from_utf8_lossy(value).parse::<ServiceEntry>();
    entry.is_ok_and(|entry| entry.failing.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: NodeId = NodeId::new(1);

    fn since(times: &HealthTransitionTimes) -> Option<u64> {
        times.last_transition_unix_ms(MEMBER, &"service/web/80".into())
    }

    #[test]
    fn the_time_is_that_of_the_last_health_transition() {
        let times = HealthTransitionTimes::default();
        let change = |value: &str, now| {
            times.record([(MEMBER, &"service/web/80".into(), &value.as_bytes().into())], now);
            since(&times)
        };
        assert_eq!(change("80 failing=timed out", 1), None);
        assert_eq!(change("80 failing=connection refused", 2), None);
        assert_eq!(change("80", 3), Some(3));
        assert_eq!(change("80 tag=blue", 4), Some(3));
        assert_eq!(change("80 tag=blue failing=timed out", 5), Some(5));
        times.record([], 6);
        assert_eq!(since(&times), None);
    }
}
