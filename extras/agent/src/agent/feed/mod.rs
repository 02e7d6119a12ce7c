//! The events of an agent, for the clients of its control interface.

mod completeness;
pub mod history;
mod readiness;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use swim_tokio::mailbox::{Receiver, Sender, mailbox};
use swim_tokio::{Changes, Decision, Entry, Event, NodeId, Swim, Update};

use super::lock;
use crate::clock::{millis, unix_ms};
use crate::print::{events_of, name_of, unnamed};
use crate::report::{AgentEvent, Report, json_len};
use completeness::Completeness;
pub use completeness::START_TIME;

/// How long a request for values waits after the start, in case the agent is just catching up.
const CATCH_UP_TIME: std::time::Duration = std::time::Duration::from_millis(200);
use history::{History, HistoryEntry, Step};
use readiness::Readiness;

/// Events that wait for a slow client, of 16 MiB at most. Further ones replace the oldest. Clients
/// share them, so those that do not read need no more memory together than one alone.
const WAITING_MAX: usize = 1_024;
/// Below this number of names, those of forgotten members are kept.
const NAMES_MIN: usize = 256;

/// Passes events on, and remembers what they tell of members.
#[derive(Clone)]
pub struct Feed {
    swim: Swim,
    started: Instant,
    subscribers: Arc<Mutex<Vec<Sender<Arc<Report>>>>>,
    names: Arc<Mutex<Names>>,
    pub readiness: Arc<Readiness>,
    completeness: Arc<Completeness>,
    history: Arc<Mutex<History>>,
}

/// The names of members, also of those that are no longer in the table.
#[derive(Default)]
struct Names {
    by_member: BTreeMap<NodeId, String>,
    /// At this length, forgotten members are removed: [`NAMES_MIN`] or more.
    len_max: usize,
}

impl Feed {
    pub fn new(swim: Swim, started: Instant) -> Self {
        let (subscribers, names, readiness, completeness, history) = Default::default();
        Self { swim, started, subscribers, names, readiness, completeness, history }
    }

    /// An event with the current time.
    pub fn report(&self, event: AgentEvent) -> Report {
        Report { t_ms: millis(self.started.elapsed()), unix_ms: unix_ms(), event }
    }

    /// Replaces the events that a reader has missed: the present members.
    pub fn list(&self, missed: u64) -> impl Iterator<Item = Report> {
        let update = Update::Lagged { missed, members: self.swim.members() };
        events_of(&update).into_iter().map(|event| self.report(event))
    }

    /// An event of this Unix time.
    pub fn report_at(&self, unix_ms: u64, event: AgentEvent) -> Report {
        let now = self.report(event);
        let age_ms = now.unix_ms.saturating_sub(unix_ms);
        Report { t_ms: now.t_ms.saturating_sub(age_ms), unix_ms, ..now }
    }

    /// Passes an event to all subscribers. Does not wait for them.
    pub fn publish(&self, report: &Report) {
        self.readiness.note_own(&report.event);
        let mut subscribers = lock(&self.subscribers);
        subscribers.retain(|subscriber| !subscriber.is_abandoned());
        if !subscribers.is_empty() {
            let (report, len) = (Arc::new(report.clone()), json_len(report));
            subscribers.iter().for_each(|subscriber| subscriber.push(Arc::clone(&report), len));
        }
    }

    /// Remembers what an update tells of members.
    pub fn note(&self, update: &Update) {
        self.readiness.note(update);
        if let Some((id, generation, step)) = Step::of(update) {
            lock(&self.history).record(id, generation, step);
        }
        if let Update::Event { event, .. } = update {
            self.note_other_key(event);
        }
        let members = match update {
            Update::Event { member: Some(member), .. } => std::slice::from_ref(member),
            Update::Lagged { members, .. } => members,
            _ => return,
        };
        let mut names = lock(&self.names);
        let named = members.iter().filter(|member| member.tags().is_some());
        let named = named.map(|member| (member.id, name_of(member)));
        names.by_member.extend(named);
        if names.by_member.len() >= names.len_max.max(NAMES_MIN) {
            names.by_member.retain(|id, _| self.swim.member(*id).is_some());
            names.len_max = 2 * names.by_member.len();
        }
    }

    /// Remembers that a member uses another key.
    fn note_other_key(&self, event: &Event<SocketAddr>) {
        let (Event::UnknownKey { key_id, from } | Event::PacketsRejected { key_id, from }) = event
        else {
            return;
        };
        let members = self.swim.members();
        if let Some(member) = members.iter().find(|member| member.address == Some(*from)) {
            let step = Step::OtherKey(*key_id);
            lock(&self.history).record(member.id, member.generation, step);
        }
    }

    /// Remembers a decision about a member.
    pub fn note_decision(&self, id: NodeId, decision: Decision<SocketAddr>) {
        let generation = self.swim.member(id).map_or(0, |member| member.generation);
        lock(&self.history).record(id, generation, Step::Decision(decision));
    }

    /// All events from now on.
    pub fn subscribe(&self) -> Receiver<Arc<Report>> {
        let (subscriber, events) = mailbox(WAITING_MAX);
        lock(&self.subscribers).push(subscriber);
        events
    }

    /// What has happened to a member, oldest entry first.
    pub fn history(&self, id: NodeId) -> Vec<HistoryEntry> {
        lock(&self.history).of(id).copied().collect()
    }

    /// The start of this agent, in Unix time in milliseconds.
    pub fn started(&self) -> u64 {
        unix_ms().saturating_sub(millis(self.started.elapsed()))
    }

    /// Removed entries, and then those that were set: the name of the member, the key, and the
    /// value if there is one.
    pub fn named(
        &self,
        Changes { added, changed, removed, .. }: Changes<Entry>,
    ) -> impl Iterator<Item = (String, Arc<str>, Option<Arc<[u8]>>)> {
        let removed = removed.into_iter().map(|it| (it.member, it.key, None));
        let set = added.into_iter().chain(changed).map(|it| (it.member, it.key, Some(it.value)));
        removed.chain(set).map(|(member, key, value)| (self.name_or_id(member), key, value))
    }

    /// Ends the waits in [`complete`](Self::complete) and [`catalog_ready`](Self::catalog_ready)
    /// when it is time. Call this when the agent has its seeds.
    pub async fn follow_completeness(self) {
        self.completeness.follow(&self.swim).await;
    }

    /// Waits until the agent has everything that the others had when it joined. Cancel safe.
    pub async fn complete(&self) {
        self.completeness.complete.wait().await;
    }

    /// Waits until lists of what all members offer are right: as [`complete`](Self::complete), or
    /// until it seems that there are no others. Cancel safe.
    pub async fn catalog_ready(&self) {
        self.completeness.catalog_ready.wait().await;
    }

    /// Whether [`catalog_ready`](Self::catalog_ready) returns at once.
    pub fn is_catalog_ready(&self) -> bool {
        self.completeness.catalog_ready.initialized()
    }

    /// Waits until the agent may read and write values: it is synchronised, or has saved values and
    /// has searched for the others long enough. Cancel safe.
    pub async fn values_ready(&self) {
        if self.swim.values().has_saved_values() {
            self.catalog_ready().await;
        } else {
            self.complete().await;
        }
    }

    /// Whether [`values_ready`](Self::values_ready) returns at once.
    pub fn are_values_ready(&self) -> bool {
        self.completeness.complete.initialized()
            || (self.is_catalog_ready() && self.swim.values().has_saved_values())
    }

    /// Waits for [`values_ready`](Self::values_ready) while the agent is starting.
    ///
    /// # Errors
    ///
    /// The reason why the agent must not say that a key is missing, or accept a write.
    pub async fn check_values(&self) -> Result<(), String> {
        let patience = START_TIME.saturating_sub(self.started.elapsed()).max(CATCH_UP_TIME);
        let ready = tokio::time::timeout(patience, self.values_ready()).await;
        ready.map_err(|_| {
            format!("the agent lacks the values of the cluster: {}", self.why_incomplete())
        })
    }

    /// Why the agent is not synchronised, and what to do.
    pub fn why_incomplete(&self) -> String {
        if !self.swim.entries().awaits_bootstrap() {
            return "it is still loading them from other members; try again".to_owned();
        }
        let reason = self.readiness.check(&self.swim).err();
        let reason = reason.unwrap_or_else(|| "it has found no synchronised member".to_owned());
        format!(
            "{reason}; it waits for its seeds. If this is a new cluster, or the other agents are \
             gone for good, run `swim bootstrap`"
        )
    }

    /// The error for a request that needs the services of all members before they are here.
    pub fn not_ready(&self, swim: &Swim, lacked: &str) -> String {
        let reason = self.readiness.check(swim).err();
        let reason = reason.unwrap_or_else(|| "they are on their way".to_owned());
        format!(
            "the agent has just started, and lacks the {lacked} of other members: {reason}; try \
             again (if it finds no other member for 20 s, it answers with what it has)"
        )
    }

    /// As [`name_of`](Self::name_of). A member that the agent has forgotten is called by its id:
    /// a value can outlive all knowledge of its writer.
    pub fn name_or_id(&self, id: NodeId) -> String {
        self.name_of(id).unwrap_or_else(|| unnamed(id))
    }

    /// What a member is called, as by [`name_of`], also if it is no longer in the table. `None` if
    /// its name may still arrive.
    pub fn name_of(&self, id: NodeId) -> Option<String> {
        match self.swim.member(id) {
            // A row without an address has no metadata either: it is only the news of a death.
            Some(member) if member.address.is_some() => Some(name_of(&member)),
            _ => lock(&self.names).by_member.get(&id).cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use swim_tokio::{Event, Status, TagsBuf};

    use super::*;

    #[tokio::test]
    async fn a_member_that_was_removed_from_the_table_keeps_its_name() {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let feed = Feed::new(swim.clone(), Instant::now());
        let id = NodeId::from_name("b");
        assert_eq!(feed.name_of(id), None);
        let mut b = swim.member(swim.id()).unwrap();
        let tags: TagsBuf = TagsBuf::new("b").unwrap();
        (b.id, b.metadata) = (id, tags.as_bytes().into());
        let event = Event::MemberJoined(id);
        feed.note(&Update::Event { event, member: Some(b.clone()) });
        // The news of its death has no metadata.
        (b.metadata, b.status) = ([].into(), Status::Dead);
        feed.note(&Update::Event { event: Event::MemberDead(id), member: Some(b) });
        assert_eq!(feed.name_of(id).as_deref(), Some("b"));
    }

    #[tokio::test]
    async fn a_name_that_is_only_claimed_is_remembered_with_the_id() {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let feed = Feed::new(swim.clone(), Instant::now());
        let mut other = swim.member(swim.id()).unwrap();
        other.id = NodeId::new(5);
        feed.note(&Update::Event { event: Event::MemberJoined(other.id), member: Some(other) });
        assert_eq!(feed.name_of(NodeId::new(5)).as_deref(), Some("a@5"));
    }
}
