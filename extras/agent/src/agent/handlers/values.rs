//! Changes of the values of the cluster, as events for one handler.

use std::collections::BTreeMap;
use std::sync::Arc;

use swim_tokio::{Changes, NodeId, Swim, Value, ValueWatch};

use super::backlog::{Backlog, Change};
use super::event::HandlerEvent;
use super::filter::{EventType, Handler};
use crate::agent::Feed;

/// Values belong to no member, so all wait in one queue of the backlog.
const QUEUE: NodeId = NodeId::new(0);

/// The values that a handler is for.
pub struct Values {
    watch: ValueWatch,
    handler: Handler,
    /// The values as the watch has reported them.
    present: BTreeMap<Arc<str>, Value>,
    backlog: Backlog,
    swim: Swim,
    feed: Feed,
}

impl Values {
    /// `None` if the handler is not for values.
    pub fn new(swim: &Swim, handler: &Handler, feed: Feed) -> Option<Self> {
        let prefix = match handler.prefixes(EventType::Value)[..] {
            [] => return None,
            [only] => only,
            _ => "",
        };
        Some(Self {
            watch: swim.values().watch(prefix),
            handler: handler.clone(),
            present: BTreeMap::new(),
            backlog: Backlog::default(),
            swim: swim.clone(),
            feed,
        })
    }

    /// The next event. `None` if there will be none. Cancel safe.
    pub async fn next(&mut self) -> Option<HandlerEvent> {
        // Until then the values are those of the last run, and `swim values` refuses to list them.
        self.feed.values_ready().await;
        // The handler gets the latest value of a key that waits.
        if !self.backlog.is_empty() {
            self.catch_up();
        }
        while self.backlog.is_empty() {
            let changes = self.watch.changed().await.ok()?;
            self.push(changes);
        }
        self.take()
    }

    /// Takes over everything that has changed until now.
    pub fn catch_up(&mut self) {
        if self.feed.are_values_ready() {
            let changes = self.watch.take_changes();
            self.push(changes);
        }
    }

    /// The next event of those that wait.
    pub fn take(&mut self) -> Option<HandlerEvent> {
        let (_, key, change) = self.backlog.pop()?;
        let writer = match self.present.get(&key) {
            Some(value) => Some(value.writer),
            None => self.swim.values().removal(&key).map(|removal| removal.writer),
        };
        let writer = writer.map(|id| self.feed.name_or_id(id));
        Some(HandlerEvent::Value { key, value: change.into_value(), writer })
    }

    /// The changes that wait.
    pub const fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    fn push(&mut self, Changes { added, changed, removed, .. }: Changes<Value>) {
        for Value { key, .. } in removed {
            if self.present.remove(&key).is_some() {
                self.backlog.push(QUEUE, key, Change::Removed);
            }
        }
        for value in added.into_iter().chain(changed) {
            if !self.handler.matches(EventType::Value, &value.key) {
                continue;
            }
            let change = match self.present.insert(Arc::clone(&value.key), value.clone()) {
                None => Change::Added(value.value),
                // A tool that sets all its values again must not reload all services.
                Some(former) if former.value == value.value => continue,
                Some(_) => Change::Changed(value.value),
            };
            self.backlog.push(QUEUE, value.key, change);
        }
    }
}
