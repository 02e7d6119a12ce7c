//! The state of the members: entries that each member has set, at every other member.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::NodeId;
use tokio::time;

use crate::shared::{Command, EntryError, MemberInfo};

use super::Swim;
use super::entry_watch::{ChangedMembers, EntryWatch, Selection};
use super::watch::Scope;

/// The time between two looks whether everything is here.
const LOADING_INTERVAL: Duration = Duration::from_millis(10);

/// The entries of all members, also called their state: [`Swim::entries`].
///
/// Every member has entries, keys with values of any bytes, and a copy of those of all others. Only
/// the member itself changes its entries.
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let swim = swim_tokio::Swim::builder("db-1").entry("grpc", "10.0.0.7:5000").start().await?;
/// let entries = swim.entries();
/// entries.set("load", "0.3").await?;
/// entries.complete().await?;
/// for (member, address) in entries.members_with("grpc") {
///     println!("{member}: {}", String::from_utf8_lossy(&address));
/// }
/// # Ok(())
/// # }
/// ```
///
/// When a member restarts, its new entries replace the former ones. Those of a member that died or
/// left do not count any more: [`members_with`](Self::members_with) and [`watch`](Self::watch)
/// leave them out. They can be read by its id while it is in the [table](Swim::members).
#[derive(Clone, Debug)]
pub struct Entries(Swim);

/// # Entries
impl Swim {
    /// The entries of all members: keys and values that each one publishes.
    pub fn entries(&self) -> Entries {
        Entries(self.clone())
    }
}

impl Entries {
    /// Sets an entry of this member. An equal value sends nothing. If a value changes several times
    /// within 50 ms, others may get only the latest one.
    ///
    /// # Errors
    ///
    /// The key is empty, longer than 255 bytes or begins with `=`, or the entries of this member
    /// exceed [`own_len_max`](crate::EntryOptions::own_len_max). Nothing has changed.
    pub async fn set(&self, key: &str, value: impl AsRef<[u8]>) -> Result<(), EntryError> {
        self.update([(key, Some(value))]).await
    }

    /// As [`set`](Self::set), but this member removes the entry after `ttl`. Each call begins the
    /// time anew; after [`set`](Self::set) the entry stays. It is no lock: if this member is paused
    /// or cut off, others still have the entry after `ttl`.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn run(swim: swim_tokio::Swim) -> Result<(), swim_tokio::EntryError> {
    /// swim.entries().set_with_ttl("draining", "until 12:30", Duration::from_secs(600)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`set`](Self::set).
    pub async fn set_with_ttl(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), EntryError> {
        self.change([(key, Some(value))], Some(ttl)).await
    }

    /// Removes an entry of this member.
    ///
    /// # Errors
    ///
    /// This member has ended.
    pub async fn remove(&self, key: &str) -> Result<(), EntryError> {
        self.update([(key, None::<&[u8]>)]).await
    }

    /// Sets and removes entries of this member. Others see either all of these changes or none.
    ///
    /// ```no_run
    /// # async fn run(entries: swim_tokio::Entries) -> Result<(), swim_tokio::EntryError> {
    /// entries.update([("primary", Some("db-2")), ("election", None)]).await?;
    /// entries.update([("a", None::<&str>), ("b", None)]).await?; // removals alone need a type
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`set`](Self::set).
    pub async fn update<K: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        changes: impl IntoIterator<Item = (K, Option<V>)>,
    ) -> Result<(), EntryError> {
        self.change(changes, None).await
    }

    async fn change<K: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        changes: impl IntoIterator<Item = (K, Option<V>)>,
        ttl: Option<Duration>,
    ) -> Result<(), EntryError> {
        let owned = |(key, value): (K, Option<V>)| {
            (key.as_ref().to_owned(), value.map(|value| value.as_ref().to_vec()))
        };
        let changes: Vec<_> = changes.into_iter().map(owned).collect();
        self.0.call(|reply| Command::UpdateState { changes, ttl, reply }).await?
    }

    /// The value of an entry. Does not wait.
    pub fn get(&self, member: NodeId, key: &str) -> Option<Arc<[u8]>> {
        self.0.shared.view.replica()?.state().get(member, key).cloned()
    }

    /// The entries of a member whose keys begin with `prefix`, in the order of the keys. Does not
    /// wait.
    pub fn of(&self, member: NodeId, prefix: &str) -> Vec<(Arc<str>, Arc<[u8]>)> {
        let Some(replica) = self.0.shared.view.replica() else { return Vec::new() };
        let entries = replica.state().entries(member, prefix);
        entries.map(|(key, value)| (Arc::clone(key), Arc::clone(value))).collect()
    }

    /// The members that [work](crate::Watch) and have an entry, with its value. This member is
    /// included if it has one. Does not wait.
    pub fn members_with(&self, key: &str) -> Vec<(MemberInfo, Arc<[u8]>)> {
        let view = &self.0.shared.view;
        let with_value = |member: MemberInfo| {
            let replica = view.replica()?;
            let value = replica.state().get(member.id, key)?;
            replica.counts(view, member.id).then(|| (member, Arc::clone(value)))
        };
        let mut members = self.0.members().into_iter().filter_map(with_value).collect();
        view.retain_healthy(&mut members, |(member, _)| member);
        members
    }

    /// The entries whose keys begin with `prefix` of all members that [work](crate::Watch), and
    /// notice when they change. This member is included.
    ///
    /// ```no_run
    /// # async fn watch(swim: swim_tokio::Swim) -> Result<(), swim_tokio::Closed> {
    /// let mut shards = swim.entries().watch("shard/");
    /// loop {
    ///     let changes = shards.changed().await?; // at first, all that is there
    ///     for entry in changes.added.iter().chain(&changes.changed) {
    ///         println!("{}: {} = {:?}", entry.member, entry.key, entry.value);
    ///     }
    ///     for entry in &changes.removed {
    ///         println!("{}: {} is gone", entry.member, entry.key);
    ///     }
    /// }
    /// # }
    /// ```
    pub fn watch(&self, prefix: &str) -> EntryWatch {
        let view = Arc::clone(&self.0.shared.view);
        Selection { view, prefix: prefix.into(), scope: Scope::Working }.watch()
    }

    /// Calls `visit` with each entry of a live member whose key begins with `prefix`, in the order
    /// of the keys and without a copy. Skips entries that a [watch](Self::watch) with suspected
    /// members would not list.
    ///
    /// The member waits for `visit`, so it must be quick, and must not call this `Swim`.
    pub fn for_each(
        &self,
        member: NodeId,
        prefix: &str,
        mut visit: impl FnMut(&Arc<str>, &Arc<[u8]>),
    ) {
        let view = &self.0.shared.view;
        if let Some(replica) = view.replica().filter(|replica| replica.counts(view, member)) {
            replica.state().entries(member, prefix).for_each(|(key, value)| visit(key, value));
        }
    }

    /// Tracks whose entries below `prefix` have changed. Unlike a [watch](Self::watch) it keeps no
    /// copy of them, so it suits an index with a memory budget of its own.
    pub fn changed_members(&self, prefix: &str) -> ChangedMembers {
        ChangedMembers::new(Arc::clone(&self.0.shared.view), prefix)
    }

    /// Waits until this member is synchronised: it has all entries and values of a member that is
    /// synchronised itself. Cancel safe.
    ///
    /// A new cluster has no such member, so one of them *bootstraps* it. This member does so when
    /// all live members have responded as unsynchronised, and one of these holds:
    ///
    /// - All its seeds are among them.
    /// - A majority of its seeds has been among them for 20 s.
    /// - It has no other seed than itself, and has run for
    ///   [3 s](crate::EntryOptions::bootstrap_delay). Members of its last run in
    ///   [`Options::data_dir`](crate::Options::data_dir) have 30 s to respond, or 4 s if none of
    ///   them was alive at its end.
    ///
    /// Otherwise it waits for as long as it takes, or until [`Swim::bootstrap`] is called. To go on
    /// without the others after some time, use a time limit:
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn start(swim: swim_tokio::Swim) {
    /// let entries = swim.entries();
    /// if tokio::time::timeout(Duration::from_secs(10), entries.complete()).await.is_err() {
    ///     eprintln!("no seed answers: serving with what is here");
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Entries are switched off, or this member has ended.
    pub async fn complete(&self) -> Result<(), EntryError> {
        if self.0.shared.view.replica().is_none() {
            return Err(EntryError::SwitchedOff);
        }
        while !self.0.call(Command::AwaitSynchronisation).await? {
            time::sleep(LOADING_INTERVAL).await;
        }
        Ok(())
    }

    /// Whether this member is not synchronised, and no live member can change that: it is alone, or
    /// all others wait too. It has their entries then. Does not wait.
    pub fn awaits_bootstrap(&self) -> bool {
        let replica = self.0.shared.view.replica();
        replica.is_some_and(|replica| replica.awaits_bootstrap())
    }

    /// The members whose entries are not here because they exceed the [room](crate::EntryOptions),
    /// with their length in bytes, as far as it is known.
    pub fn refused(&self) -> Vec<(NodeId, u64)> {
        let replica = self.0.shared.view.replica();
        replica.map_or_else(Vec::new, |replica| replica.state().refused().collect())
    }
}
