//! Since when services work or fail, as far as this agent has seen.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use swim_tokio::{Changes, Entry, NodeId, ServiceEntry, Swim};

use super::{SERVICES, lock};
use crate::clock::unix_ms;

/// An entry of a member: its id and the key.
type EntryId = (NodeId, Arc<str>);

/// Follows the entries of services. Clones share it.
#[derive(Clone, Default)]
pub struct ServiceTimes(Arc<Mutex<BTreeMap<EntryId, Seen>>>);

/// The state of an instance.
struct Seen {
    is_failing: bool,
    /// `None` if the instance was in this state when the agent first heard of it.
    since_unix_ms: Option<u64>,
}

impl ServiceTimes {
    /// Runs until the agent ends.
    pub async fn follow(self, swim: Swim) {
        let mut entries = swim.entries().watch(SERVICES).with_suspected();
        while let Ok(changes) = entries.changed().await {
            self.note(changes, unix_ms());
        }
    }

    fn note(&self, changes: Changes<Entry>, now_unix_ms: u64) {
        let mut seen = lock(&self.0);
        for Entry { member, key, .. } in changes.removed {
            seen.remove(&(member, key));
        }
        for Entry { member, key, value, .. } in changes.added {
            let is_failing = is_failing(&value);
            seen.insert((member, key), Seen { is_failing, since_unix_ms: None });
        }
        for Entry { member, key, value, .. } in changes.changed {
            let is_failing = is_failing(&value);
            let before = seen.get(&(member, Arc::clone(&key)));
            // Another reason or tag is no change of the state.
            if before.is_none_or(|before| before.is_failing != is_failing) {
                let since_unix_ms = Some(now_unix_ms);
                seen.insert((member, key), Seen { is_failing, since_unix_ms });
            }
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

    /// A change of the one entry of these tests. `list` says of which kind.
    fn changes(list: fn(&mut Changes<Entry>) -> &mut Vec<Entry>, value: &str) -> Changes<Entry> {
        let mut changes = Changes::default();
        list(&mut changes).push(Entry::new(MEMBER, "service/web/80", value));
        changes
    }

    fn since(times: &ServiceTimes) -> Option<u64> {
        times.since(MEMBER, &"service/web/80".into())
    }

    #[test]
    fn the_time_is_that_of_the_last_change_between_working_and_failing() {
        let times = ServiceTimes::default();
        let change = |value, now| {
            times.note(changes(|it| &mut it.changed, value), now);
            since(&times)
        };
        times.note(changes(|it| &mut it.added, "80 failing=timed out"), 1);
        assert_eq!(since(&times), None);
        assert_eq!(change("80 failing=connection refused", 2), None);
        assert_eq!(change("80", 3), Some(3));
        assert_eq!(change("80 tag=blue", 4), Some(3));
        assert_eq!(change("80 tag=blue failing=timed out", 5), Some(5));
        times.note(changes(|it| &mut it.removed, ""), 6);
        assert_eq!(since(&times), None);
    }
}
