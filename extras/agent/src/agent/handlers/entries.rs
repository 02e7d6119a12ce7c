//! Changes of entries and of instances, as events for one handler.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{poll_fn, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;

use swim_services::{Catalog, Instance, ServiceEntry, ServiceWatch};
use swim_tokio::{Changes, Entry, EntryWatch, NodeId};

use super::backlog::{Backlog, Change};
use super::event::HandlerEvent;
use super::filter::{EventType, Handler};
use crate::agent::Feed;
use crate::terminal::is_hidden;

/// The entries that a handler is for. Of those below `service/`, only instances count: scripts
/// write them into the lists of load balancers, which must have what DNS has.
pub struct Entries {
    /// `None` if the handler is only for services.
    entries: Option<EntryWatch>,
    /// One for each service, or one for all.
    instances: Vec<ServiceWatch>,
    handler: Handler,
    /// The address and the value of each instance. The watch also reports other changes of its
    /// member, such as a suspicion, which are no events of entries.
    values: BTreeMap<(NodeId, Arc<str>), Value>,
    backlog: Backlog,
    /// Kept while the handler has entries of a member. Their removal must come under the same name,
    /// also if the member has changed it, or the agent has forgotten the member.
    names: BTreeMap<NodeId, String>,
    feed: Feed,
}

type Value = (SocketAddr, Arc<[u8]>);

impl Entries {
    /// `None` if the handler is not for entries.
    pub fn new(catalog: &Catalog, handler: &Handler, feed: Feed) -> Option<Self> {
        let prefixes = handler.prefixes(EventType::State);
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
        // A watch of all services reads all of them after each change.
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
            backlog: Backlog::default(),
            names: BTreeMap::new(),
            feed,
        })
    }

    /// The next event. `None` if there will be none. Cancel safe.
    pub async fn next(&mut self) -> Option<HandlerEvent> {
        loop {
            // A failure that has just arrived goes before what waits.
            let is_waiting = !self.backlog.is_empty();
            tokio::select! {
                biased;
                Some(changes) = next_instances(&mut self.instances) => self.push_instances(changes),
                Some(changes) = next_entries(&mut self.entries) => self.push_entries(changes),
                () = ready(()), if is_waiting => {}
                else => return None,
            }
            // Instances that change all the time must not keep the other entries out.
            if let Some(changes) = self.entries.as_mut().map(EntryWatch::take_changes) {
                self.push_entries(changes);
            }
            if let Some(event) = self.take() {
                return Some(event);
            }
        }
    }

    /// Takes over everything that has changed until now.
    pub fn catch_up(&mut self) {
        let all: Vec<_> = self.instances.iter_mut().map(|watch| watch.take_changes()).collect();
        for changes in all {
            self.push_instances(changes);
        }
        if let Some(changes) = self.entries.as_mut().map(EntryWatch::take_changes) {
            self.push_entries(changes);
        }
    }

    /// The next event of those that wait.
    pub fn take(&mut self) -> Option<HandlerEvent> {
        let (member, key, change) = self.backlog.pop()?;
        let name = if self.backlog.knows(member) {
            self.names.get(&member).cloned()
        } else {
            self.names.remove(&member)
        };
        Some(HandlerEvent::State { member: name?, key, value: change.into_value() })
    }

    /// The changes that wait.
    pub const fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    fn push_entries(&mut self, Changes { added, changed, removed, .. }: Changes<Entry>) {
        let removed = removed.into_iter().map(|it| (it.member, it.key, Change::Removed));
        let added = added.into_iter().map(|it| (it.member, it.key, Change::Added(it.value)));
        let changed = changed.into_iter().map(|it| (it.member, it.key, Change::Changed(it.value)));
        for (member, key, change) in removed.chain(added).chain(changed) {
            if !key.starts_with(ServiceEntry::PREFIX) {
                self.push(member, key, change);
            }
        }
    }

    fn push_instances(&mut self, Changes { added, changed, removed, .. }: Changes<Instance>) {
        for Instance { member, key, .. } in removed {
            self.values.remove(&(member.id, Arc::clone(&key)));
            self.push(member.id, key, Change::Removed);
        }
        for Instance { member, key, address, value, failing, .. } in
            added.into_iter().chain(changed)
        {
            let present = (address, Arc::clone(&value));
            let former = self.values.insert((member.id, Arc::clone(&key)), present.clone());
            let change = match former {
                None => Change::Added(one_line(&value)),
                Some(former) if former == present => continue,
                Some(_) if failing.is_some() => Change::Failed(one_line(&value)),
                Some(_) => Change::Changed(one_line(&value)),
            };
            self.push(member.id, key, change);
        }
    }

    fn push(&mut self, member: NodeId, key: Arc<str>, change: Change) {
        if !self.handler.matches(EventType::State, &key) {
            return;
        }
        self.backlog.push(member, key, change);
        if self.backlog.knows(member) {
            let feed = &self.feed;
            let name = self.names.entry(member);
            name.or_insert_with(|| feed.name_or_id(member));
        } else {
            self.names.remove(&member);
        }
    }
}

/// `None` if there will be none. Cancel safe.
async fn next_entries(entries: &mut Option<EntryWatch>) -> Option<Changes<Entry>> {
    entries.as_mut()?.changed().await.ok()
}

/// `None` if there will be none. Cancel safe.
async fn next_instances(watches: &mut [ServiceWatch]) -> Option<Changes<Instance>> {
    // So that one service that changes all the time does not hide the others.
    watches.rotate_left(watches.len().min(1));
    let mut waits: Vec<_> = watches.iter_mut().map(|watch| Box::pin(watch.changed())).collect();
    waits.first()?;
    poll_fn(|context| {
        let mut polls = waits.iter_mut().map(|wait| wait.as_mut().poll(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending).map(Result::ok)
    })
    .await
}

/// The value of an instance on one line: a line break would begin a line of its own in a list. It
/// has no escapes such as `\n` either, because `echo` of many shells makes line breaks of them.
fn one_line(value: &[u8]) -> Arc<[u8]> {
    let text = String::from_utf8_lossy(value);
    text.replace(|letter| letter == '\\' || is_hidden(letter), "?").into_bytes().into()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use swim_tokio::Swim;

    use super::*;

    #[tokio::test]
    async fn handlers_get_only_instances_and_each_on_one_line() {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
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
            let feed = Feed::new(swim.clone(), Instant::now());
            let mut entries = Entries::new(&Catalog::new(&swim), &handler, feed).unwrap();
            entries.catch_up();
            let mut lines = Vec::new();
            while let Some(HandlerEvent::State { key, value, .. }) = entries.take() {
                lines.push(format!("{key} {}", String::from_utf8_lossy(&value.unwrap())));
            }
            lines.sort_by_key(|line| (!line.starts_with("service"), line.clone()));
            assert_eq!(lines, expected, "{types}");
        }
    }
}
