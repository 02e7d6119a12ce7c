//! Since when services work or fail, as far as this agent has seen.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use swim_services::{Catalog, Instance, ServiceEntry};
use swim_tokio::NodeId;

use super::lock;
use crate::clock::unix_ms;

/// An entry of a member: its id and the key.
type EntryId = (NodeId, Arc<str>);

/// Follows the entries of services. Clones share it.
#[derive(Clone, Default)]
pub struct ServiceTimes(Arc<Mutex<BTreeMap<EntryId, Seen>>>);

/// The state of an instance.
struct Seen {
    value: Arc<[u8]>,
    /// `None` if the instance was in this state when the agent first heard of it.
    since_unix_ms: Option<u64>,
}

impl ServiceTimes {
    /// Runs until the agent ends.
    pub async fn follow(self, catalog: Catalog) {
        // The catalog has a memory budget, which a watch of all entries would not have.
        let instances = catalog.services().with_failing();
        let mut former: Arc<[Instance]> = Arc::default();
        let changes = instances.wait_for(|_| {
            let list = instances.list();
            if !Arc::ptr_eq(&list, &former) {
                self.note(list.iter().map(|it| (it.member.id, &it.key, &it.value)), unix_ms());
                former = list;
            }
            false
        });
        // An error when the agent has ended.
        let _ = changes.await;
    }

    /// `entries` are the member, the key and the value of each present instance.
    fn note<'e>(
        &self,
        entries: impl IntoIterator<Item = (NodeId, &'e Arc<str>, &'e Arc<[u8]>)>,
        now_unix_ms: u64,
    ) {
        let mut seen = lock(&self.0);
        let mut former = std::mem::take(&mut *seen);
        for (member, key, value) in entries {
            let id = (member, Arc::clone(key));
            let since_unix_ms = former.remove(&id).and_then(|before| {
                // Another reason or tag is no change of the state.
                let is_same =
                    before.value == *value || is_failing(&before.value) == is_failing(value);
                if is_same { before.since_unix_ms } else { Some(now_unix_ms) }
            });
            seen.insert(id, Seen { value: Arc::clone(value), since_unix_ms });
        }
    }

    /// Since when an instance works or fails, in Unix time. `None` if this agent has not seen the
    /// change.
    pub fn since(&self, member: NodeId, key: &Arc<str>) -> Option<u64> {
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

    fn since(times: &ServiceTimes) -> Option<u64> {
        times.since(MEMBER, &"service/web/80".into())
    }

    #[test]
    fn the_time_is_that_of_the_last_change_between_working_and_failing() {
        let times = ServiceTimes::default();
        let change = |value: &str, now| {
            times.note([(MEMBER, &"service/web/80".into(), &value.as_bytes().into())], now);
            since(&times)
        };
        assert_eq!(change("80 failing=timed out", 1), None);
        assert_eq!(change("80 failing=connection refused", 2), None);
        assert_eq!(change("80", 3), Some(3));
        assert_eq!(change("80 tag=blue", 4), Some(3));
        assert_eq!(change("80 tag=blue failing=timed out", 5), Some(5));
        times.note([], 6);
        assert_eq!(since(&times), None);
    }
}
