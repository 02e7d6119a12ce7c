//! Converts changes to state entries and service instances into events for one handler.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{poll_fn, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;

use swim_cluster::services::{Catalog, Instance, ServiceEntry, ServiceWatch};
use swim_cluster::state::{Entry, EntryWatch};
use swim_tokio::{Changes, NodeId};

use super::change_backlog::{ChangeBacklog, EntryChange};
use super::event_encoding::HandlerEvent;
use super::event_filter::{EventType, HandlerSpec};
use crate::daemon::EventFeed;
use crate::terminal::needs_escaping;

/// The state entry events for one handler. Under `service/`, only valid instances are reported,
/// because scripts copy them into load balancer configurations, which must match DNS.
pub struct StateEventSource {
    /// The watch for non-service entries, or `None` if the handler subscribes only to services.
    entries: Option<EntryWatch>,
    /// One watch per subscribed service, or a single watch for all services.
    instances: Vec<ServiceWatch>,
    handler: HandlerSpec,
    /// The last known address and value of each instance. The watch also reports changes to an
    /// instance's member, such as a suspicion. Comparing with the last known values filters those
    /// changes out.
    values: BTreeMap<(NodeId, Arc<str>), InstanceValue>,
    backlog: ChangeBacklog,
    /// The name of each member whose state entries have been reported to the handler. A removal
    /// must be reported under the original name, even if the member was renamed or the agent has
    /// forgotten it.
    names: BTreeMap<NodeId, String>,
    feed: EventFeed,
}

type InstanceValue = (SocketAddr, Arc<[u8]>);

impl StateEventSource {
    /// Creates the event source, or returns `None` if the handler does not subscribe to state
    /// entries.
    pub fn new(catalog: &Catalog, handler: &HandlerSpec, feed: EventFeed) -> Option<Self> {
        let prefixes = handler.subscribed_prefixes();
        prefixes.first()?;
        let mut names = BTreeSet::new();
        let mut has_all_services = false;
        let mut others = Vec::new();
        for prefix in prefixes {
            let Some(rest) = prefix.strip_prefix(ServiceEntry::PREFIX) else {
                has_all_services |= ServiceEntry::PREFIX.starts_with(prefix);
                others.push(prefix);
                continue;
            };
            match rest.split_once('/') {
                Some((name, _)) => _ = names.insert(name.to_ascii_lowercase()),
                None => has_all_services = true,
            }
        }
        // Prefer per-service watches, because a watch keeps a copy of its instances.
        let instances = if has_all_services {
            vec![catalog.services()]
        } else {
            names.iter().map(|name| catalog.service(name)).collect()
        };
        let common_prefix = if let [only] = others[..] { only } else { "" };
        Some(Self {
            entries: (!others.is_empty())
                .then(|| catalog.swim().entries().watch(common_prefix).with_suspected()),
            instances: instances.into_iter().map(ServiceWatch::with_failing).collect(),
            handler: handler.clone(),
            values: BTreeMap::new(),
            backlog: ChangeBacklog::default(),
            names: BTreeMap::new(),
            feed,
        })
    }

    /// Waits for the next event. Returns `None` if no more events will arrive. Cancel safe.
    pub async fn next(&mut self) -> Option<HandlerEvent> {
        loop {
            // Poll the watches first, so that a new failure overtakes the queued changes.
            let is_waiting = !self.backlog.is_empty();
            tokio::select! {
                biased;
                Some(changes) = next_instance_changes(&mut self.instances) => {
                    self.queue_instance_changes(changes);
                }
                Some(changes) = next_entry_changes(&mut self.entries) => {
                    self.queue_entry_changes(changes);
                }
                () = ready(()), if is_waiting => {}
                else => return None,
            }
            // Constantly changing instances must not starve the other entries.
            if let Some(changes) = self.entries.as_mut().map(EntryWatch::take_changes) {
                self.queue_entry_changes(changes);
            }
            if let Some(event) = self.try_next() {
                return Some(event);
            }
        }
    }

    /// Moves all changes that the watches have seen so far into the backlog.
    pub fn queue_pending_changes(&mut self) {
        let all: Vec<_> = self.instances.iter_mut().map(|watch| watch.take_changes()).collect();
        for changes in all {
            self.queue_instance_changes(changes);
        }
        if let Some(changes) = self.entries.as_mut().map(EntryWatch::take_changes) {
            self.queue_entry_changes(changes);
        }
    }

    /// Returns the next queued event without waiting.
    pub fn try_next(&mut self) -> Option<HandlerEvent> {
        let (member, key, change) = self.backlog.pop()?;
        let name = if self.backlog.contains_member(member) {
            self.names.get(&member).cloned()
        } else {
            self.names.remove(&member)
        };
        Some(HandlerEvent::State { member: name?, key, value: change.into_new_value() })
    }

    /// Returns the backlog of pending changes.
    pub const fn backlog(&self) -> &ChangeBacklog {
        &self.backlog
    }

    fn queue_entry_changes(&mut self, Changes { added, changed, removed, .. }: Changes<Entry>) {
        let removed = removed.into_iter().map(|it| (it.member, it.key, EntryChange::Removed));
        let added = added.into_iter().map(|it| (it.member, it.key, EntryChange::Added(it.value)));
        let changed =
            changed.into_iter().map(|it| (it.member, it.key, EntryChange::Changed(it.value)));
        for (member, key, change) in removed.chain(added).chain(changed) {
            if !key.starts_with(ServiceEntry::PREFIX) {
                self.push(member, key, change);
            }
        }
    }

    fn queue_instance_changes(
        &mut self,
        Changes { added, changed, removed, .. }: Changes<Instance>,
    ) {
        for Instance { member, key, .. } in removed {
            self.values.remove(&(member.id, Arc::clone(&key)));
            self.push(member.id, key, EntryChange::Removed);
        }
        for Instance { member, key, address, value, failing, .. } in
            added.into_iter().chain(changed)
        {
            let current = (address, Arc::clone(&value));
            let previous = self.values.insert((member.id, Arc::clone(&key)), current.clone());
            let change = match previous {
                None => EntryChange::Added(to_single_line(&value)),
                Some(previous) if previous == current => continue,
                Some(_) if failing.is_some() => EntryChange::Failed(to_single_line(&value)),
                Some(_) => EntryChange::Changed(to_single_line(&value)),
            };
            self.push(member.id, key, change);
        }
    }

    fn push(&mut self, member: NodeId, key: Arc<str>, change: EntryChange) {
        if !self.handler.matches(EventType::State, &key) {
            return;
        }
        self.backlog.push(member, key, change);
        if self.backlog.contains_member(member) {
            let feed = &self.feed;
            let name = self.names.entry(member);
            name.or_insert_with(|| feed.name_or_id(member));
        } else {
            self.names.remove(&member);
        }
    }
}

/// Waits for changes to entries. Returns `None` if no more changes will arrive. Cancel safe.
async fn next_entry_changes(entries: &mut Option<EntryWatch>) -> Option<Changes<Entry>> {
    entries.as_mut()?.changed().await.ok()
}

/// Waits for changes to any watched service. Returns `None` if no more changes will arrive. Cancel
/// safe.
async fn next_instance_changes(watches: &mut [ServiceWatch]) -> Option<Changes<Instance>> {
    // Rotate the watches, so that one constantly changing service cannot starve the others.
    watches.rotate_left(watches.len().min(1));
    let mut waits: Vec<_> = watches.iter_mut().map(|watch| Box::pin(watch.changed())).collect();
    waits.first()?;
    poll_fn(|context| {
        let mut polls = waits.iter_mut().map(|wait| wait.as_mut().poll(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending).map(Result::ok)
    })
    .await
}

/// Sanitizes an instance's value to a single line, because a line break would inject an extra line
/// into a generated list. Backslashes are replaced too, because `echo` in many shells turns `\n`
/// into a line break.
fn to_single_line(value: &[u8]) -> Arc<[u8]> {
    let text = String::from_utf8_lossy(value);
    text.replace(|c| c == '\\' || needs_escaping(c), "?").into_bytes().into()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    /// Attack: putting line breaks in service names, addresses or failure reasons.
    #[tokio::test]
    async fn handlers_get_only_instances_and_each_on_one_line() {
        let swim = crate::start_test_member().await;
        let entries = [
            ("load", "1\n2"),
            ("service/web/1", "1 failing=\n\u{1b}[2J\\n"),
            ("service/web/2", "2\n  http-request deny"),
            ("service/web/3\nserver evil 203.0.113.66:80 #", "3"),
            ("service/db/4", "4"),
        ];
        swim.entries().update(entries.map(|(key, value)| (key, Some(value)))).await.unwrap();
        let web = "service/web/1 1 failing=??[2J?n";
        for (types, expected) in [
            ("service:web", &[web][..]),
            ("service:web,service:db,service:WEB", &["service/db/4 4", web]),
            ("state:ser", &["service/db/4 4", web]),
            ("state", &["service/db/4 4", web, "load 1\n2"]),
        ] {
            let handler = format!("{types}=./run").parse().unwrap();
            let feed = EventFeed::new(swim.clone(), Instant::now());
            let mut entries = StateEventSource::new(&Catalog::new(&swim), &handler, feed).unwrap();
            entries.queue_pending_changes();
            let mut lines = Vec::new();
            while let Some(HandlerEvent::State { key, value, .. }) = entries.try_next() {
                lines.push(format!("{key} {}", String::from_utf8_lossy(&value.unwrap())));
            }
            lines.sort_by_key(|line| (!line.starts_with("service"), line.clone()));
            assert_eq!(lines, expected, "{types}");
        }
    }
}
