//! Converts changes in the KV store into events for one handler.

use std::collections::BTreeMap;
use std::sync::Arc;

use swim_cluster::state::{KvWatch, Value};
use swim_cluster::{Changes, NodeId, Swim};

use super::change_backlog::{ChangeBacklog, EntryChange};
use super::event_encoding::HandlerEvent;
use super::event_filter::{EventType, HandlerSpec};
use crate::daemon::EventFeed;

/// The placeholder member ID under which all KV changes are queued, because KV values do not belong
/// to a member.
const KV_QUEUE_ID: NodeId = NodeId::new(0);

/// The KV events for one handler.
pub struct KvEventSource {
    watch: KvWatch,
    handler: HandlerSpec,
    /// The current values, as last reported by the watch.
    current: BTreeMap<Arc<str>, Value>,
    backlog: ChangeBacklog,
    swim: Swim,
    feed: EventFeed,
}

impl KvEventSource {
    /// Creates the event source, or returns `None` if the handler does not subscribe to KV changes.
    pub fn new(swim: &Swim, handler: &HandlerSpec, feed: EventFeed) -> Option<Self> {
        let prefix = match handler.subscribed_prefixes(EventType::Kv)[..] {
            [] => return None,
            [only] => only,
            _ => "",
        };
        Some(Self {
            watch: swim.kv().watch(prefix),
            handler: handler.clone(),
            current: BTreeMap::new(),
            backlog: ChangeBacklog::default(),
            swim: swim.clone(),
            feed,
        })
    }

    /// Waits for the next event. Returns `None` if no more events will arrive. Cancel safe.
    pub async fn next(&mut self) -> Option<HandlerEvent> {
        // Until the store is ready, it holds stale values from the previous run, which `swim kv`
        // does not list either.
        self.feed.wait_kv_ready().await;
        // Refresh the backlog, so that the handler gets the latest value of a queued key.
        if !self.backlog.is_empty() {
            self.queue_pending_changes();
        }
        while self.backlog.is_empty() {
            let changes = self.watch.changed().await.ok()?;
            self.queue_changes(changes);
        }
        self.try_next()
    }

    /// Moves all changes that the watch has seen so far into the backlog.
    pub fn queue_pending_changes(&mut self) {
        if self.feed.is_kv_ready() {
            let changes = self.watch.take_changes();
            self.queue_changes(changes);
        }
    }

    /// Returns the next queued event without waiting.
    pub fn try_next(&mut self) -> Option<HandlerEvent> {
        let (_, key, change) = self.backlog.pop()?;
        let writer = match self.current.get(&key) {
            Some(value) => Some(value.writer),
            None => self.swim.kv().tombstone(&key).map(|tombstone| tombstone.writer),
        };
        let writer = writer.map(|id| self.feed.name_or_id(id));
        Some(HandlerEvent::Kv { key, value: change.into_new_value(), writer })
    }

    /// Returns the backlog of pending changes.
    pub const fn backlog(&self) -> &ChangeBacklog {
        &self.backlog
    }

    fn queue_changes(&mut self, Changes { added, changed, removed, .. }: Changes<Value>) {
        for Value { key, .. } in removed {
            if self.current.remove(&key).is_some() {
                self.backlog.push(KV_QUEUE_ID, key, EntryChange::Removed);
            }
        }
        for value in added.into_iter().chain(changed) {
            if !self.handler.matches(EventType::Kv, &value.key) {
                continue;
            }
            let change = match self.current.insert(Arc::clone(&value.key), value.clone()) {
                None => EntryChange::Added(value.value),
                // Skip unchanged values, so that a tool that rewrites all its keys does not reload
                // every service.
                Some(previous) if previous.value == value.value => continue,
                Some(_) => EntryChange::Changed(value.value),
            };
            self.backlog.push(KV_QUEUE_ID, value.key, change);
        }
    }
}
