//! The copy of all entries and values, and what tells the watches that it has changed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swim_protocol::{Instant, NodeId, Received, Status};
use swim_state::{DamagedValues, Entry, Limits, UpdateError, ValueUpdateError, Values, WriteId};
use tokio::sync::watch;

use crate::random::random;

use super::{Feed, Node, Notices, View};

/// An entry that may have changed: its member and its key. Without a key, any entry of the member.
pub(crate) type ChangedEntry = (NodeId, Option<Arc<str>>);

/// The copy of all entries and values, shared by the runner and the handles.
pub(crate) struct Replica {
    pub state: swim_state::State,
    pub values: Values,
    /// The latest write for which an acknowledgement was requested.
    pub latest_write: WriteId,
    /// Whether a value was changed after that.
    has_later_writes: bool,
    /// The writes up to this one survive this process.
    durable: watch::Sender<WriteId>,
    /// Whether values were restored from disk.
    pub has_saved_values: bool,
    /// Whether the data directory has values that may belong to another cluster, and that is not
    /// decided yet.
    pub has_foreign_file: bool,
    /// Whether there is no live member that could make this one synchronised.
    pub awaits_bootstrap: bool,
    /// The own changes of values that no other member had confirmed when this one began to leave.
    pub unconfirmed_at_leave: usize,
    /// The revision of the values that the watches were told of.
    reported_revision: u64,
    /// Members that are back after their death, with their present run. The entries here are those
    /// of a former one, and do not count.
    returning: BTreeMap<NodeId, u16>,
    /// When own entries with a time to live end.
    ends: BTreeMap<String, Instant>,
    /// Sent before the lock is released, so that a reader sees all changes of one update or none.
    pub changes: Feed<ChangedEntry>,
    notices: Arc<Notices>,
}

impl Replica {
    pub(crate) fn new(limits: Limits, node: &Node, notices: Arc<Notices>, now: Instant) -> Self {
        let run = (node.id(), node.local().generation);
        let state = swim_state::State::new(limits, run, random(), now);
        Self {
            state,
            values: Values::new(now),
            latest_write: WriteId::default(),
            has_later_writes: false,
            durable: watch::Sender::default(),
            has_saved_values: false,
            has_foreign_file: false,
            awaits_bootstrap: false,
            unconfirmed_at_leave: 0,
            reported_revision: 0,
            returning: BTreeMap::new(),
            ends: BTreeMap::new(),
            changes: Feed::default(),
            notices,
        }
    }

    pub(crate) fn handle(&mut self, node: &mut Node, received: &Received<'_>, now: Instant) {
        self.state.handle(node.for_layers(), received, now);
        self.deliver(now);
        self.note_durable(self.state.acknowledged());
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let deadlines = self.state.poll_timeout().into_iter().chain(self.values.poll_timeout());
        self.ends.values().copied().chain(deadlines).min()
    }

    /// The entries of a member stay here as long as the `view` has it.
    pub(crate) fn handle_timeout(&mut self, node: &Node, view: &View, now: Instant) {
        self.remove_ended(now);
        if self.state.poll_timeout().is_some_and(|due| due <= now) {
            let is_listed = |id| view.status(id).is_some();
            self.state.handle_timeout_keeping(&**node, is_listed, now);
            self.deliver(now);
        }
        if self.values.poll_timeout().is_some_and(|due| due <= now) {
            self.values.handle_timeout(&mut self.state, &**node, unix_time(), now);
            self.report_values();
        }
    }

    /// The row of a member in the view has changed. `run` is the process that lives now, if there
    /// is one.
    pub(crate) fn note_member(&mut self, id: NodeId, was_live: bool, run: Option<u16>) {
        match run {
            Some(run) if !was_live || self.returning.contains_key(&id) => {
                self.returning.insert(id, run);
                self.readmit();
            }
            None if was_live => {
                self.returning.remove(&id);
                self.report((id, None));
            }
            _ => {}
        }
    }

    /// A member has joined, died, left, restarted or returned.
    pub(crate) fn note_run(&mut self, id: NodeId) {
        self.values.handle_member(&mut self.state, id);
    }

    /// Whether the entries of a member count: it lives, and they are not those of a former run that
    /// had died.
    pub(crate) fn counts(&self, view: &View, member: NodeId) -> bool {
        view.status(member).is_some_and(Status::is_live) && !self.returning.contains_key(&member)
    }

    /// Sets and removes entries of this member. With a `ttl`, they end after this time.
    pub(crate) fn update(
        &mut self,
        changes: &[(String, Option<Vec<u8>>)],
        ttl: Option<Duration>,
        now: Instant,
    ) -> Result<(), UpdateError> {
        let entries = changes.iter().map(|(key, value)| Entry { key, value: value.as_deref() });
        self.state.update(&entries.collect::<Vec<_>>(), now)?;
        self.deliver(now);
        for (key, _) in changes {
            match ttl {
                Some(ttl) => _ = self.ends.insert(key.clone(), now.after(ttl)),
                None => _ = self.ends.remove(key),
            }
        }
        Ok(())
    }

    /// Sets and removes values of the cluster.
    pub(crate) fn update_values(
        &mut self,
        changes: &[(String, Option<Vec<u8>>)],
        now: Instant,
    ) -> Result<(), ValueUpdateError> {
        let entries = changes.iter().map(|(key, value)| Entry { key, value: value.as_deref() });
        self.values.update(&mut self.state, &entries.collect::<Vec<_>>(), unix_time(), now)?;
        self.has_later_writes = true;
        self.report_values();
        Ok(())
    }

    /// Asks other members to acknowledge the writes so far.
    pub(crate) fn request_ack(&mut self, node: &Node, now: Instant) -> WriteId {
        self.latest_write = self.values.request_ack(&mut self.state, &**node, now);
        self.has_later_writes = false;
        self.latest_write
    }

    /// Whether another member has all writes of this one.
    pub(crate) fn are_writes_acknowledged(&self) -> bool {
        !self.has_later_writes && self.state.acknowledged() >= self.latest_write
    }

    /// Acknowledges the writes of other members that have arrived.
    pub(crate) fn send_acks(&mut self, now: Instant) {
        self.values.send_acks(&mut self.state, now);
    }

    pub(crate) fn note_durable(&self, write: WriteId) {
        self.durable.send_if_modified(|durable| {
            let is_later = write > *durable;
            *durable = write.max(*durable);
            is_later
        });
    }

    pub(crate) fn is_latest_write_durable(&self) -> bool {
        *self.durable.borrow() >= self.latest_write
    }

    pub(crate) fn durable_writes(&self) -> watch::Receiver<WriteId> {
        self.durable.subscribe()
    }

    pub(crate) fn save_values(&self) -> Vec<u8> {
        self.values.save(unix_time())
    }

    pub(crate) fn restore_values(
        &mut self,
        bytes: &[u8],
        now: Instant,
    ) -> Result<(), DamagedValues> {
        self.values.restore(&mut self.state, bytes, unix_time(), now)?;
        self.has_saved_values = true;
        self.report_values();
        Ok(())
    }

    /// Whether this member has the entries and values that the others had when it joined.
    pub(crate) fn is_complete(&self) -> bool {
        self.state.is_complete() && !self.values.is_deciding() && !self.has_foreign_file
    }

    /// Removes the own entries whose time to live is over.
    fn remove_ended(&mut self, now: Instant) {
        let ended = self.ends.iter().filter(|(_, end)| **end <= now);
        let removals: Vec<_> = ended.map(|(key, _)| (key.clone(), None)).collect();
        if !removals.is_empty() {
            // There is always room for a removal.
            let _ = self.update(&removals, None, now);
        }
    }

    fn deliver(&mut self, now: Instant) {
        while let Some(change) = self.state.poll_change() {
            if !self.values.handle_change(&mut self.state, &change, unix_time(), now) {
                self.report((change.member, Some(change.key)));
            }
        }
        self.readmit();
        self.report_values();
    }

    fn report_values(&mut self) {
        if self.reported_revision != self.values.revision() {
            self.reported_revision = self.values.revision();
            self.notices.send();
        }
    }

    /// The entries of members that are back count again, once they are those of the present run.
    fn readmit(&mut self) {
        let mut back = Vec::new();
        self.returning.retain(|id, run| {
            let is_back = self.state.is_current(*id, *run);
            back.extend(is_back.then_some(*id));
            !is_back
        });
        for id in back {
            self.report((id, None));
        }
    }

    /// Tells the watches.
    pub(super) fn report(&self, change: ChangedEntry) {
        self.changes.send(change);
        self.notices.send();
    }
}

/// The time since 1970 by the clock of this machine. Zero if the clock shows an earlier time.
fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").finish_non_exhaustive()
    }
}
