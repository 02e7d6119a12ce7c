//! [`Watch`], a self-updating list of state entries or service instances.

pub(crate) mod change_tracking;
mod debouncer;
pub(crate) mod shared_tracker;

use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, vec};

use parking_lot::Mutex;
use swim_tokio::Changes;
use swim_tokio::error::Closed;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep_until, timeout};

use self::debouncer::ChangeDebouncer;
use self::shared_tracker::{Reader, SharedTracker, TrackedList};

/// The minimum delay between two polls for changes, as a multiple of the time that the previous
/// poll took. The delay prevents a member that constantly changes thousands of entries from keeping
/// the reader's thread busy.
const POLL_DELAY_FACTOR: u32 = 5;
/// The upper bound on the delay between polls. Without this bound, a process pause during one poll
/// would delay the next poll for a long time.
const MAX_POLL_DELAY: Duration = Duration::from_millis(500);

/// A self-updating list that can also wait for changes.
///
/// A watch lists the [state entries](crate::state::Entries::watch) or the
/// [service instances](crate::services::Catalog::service) of healthy members. For the members
/// themselves, use [`swim_tokio::Swim::watch`].
///
/// - [`list`](Self::list) returns the current items. It never waits, and stays up to date even if
///   no task calls `changed`, unless the watch is batched. Clones are cheap, so you can keep a
///   watch in a web server's state and use it from every handler.
/// - [`changed`](Self::changed) waits, and returns the items that were added, changed and removed
///   since the previous call. The first call on each clone reports all items as added. A slow
///   reader gets the net change, without the states in between. Use [`batched`](Self::batched) to
///   report correlated failures as a single change.
///
/// All watches follow the rules of [`swim_tokio::MemberWatch`] for which members are healthy.
pub struct Watch<T> {
    source: Arc<dyn WatchSource<T>>,
    /// The subscription to changes. It is created on first use, because most clones of a watch only
    /// read the list.
    reader: Option<WatchSubscription<T>>,
    batching: Option<Batching<T>>,
}

/// What the clones of a [batched](Watch::batched) watch share.
struct Batching<T> {
    /// The settings, stored as a debouncer with no pending changes.
    times: ChangeDebouncer,
    latest_report: LatestReport<T>,
}

/// The list as of the latest report to any clone. The reference is weak, so that the other clones
/// do not keep an outdated list forever after the reporting one is dropped.
type LatestReport<T> = Arc<Mutex<Weak<Arc<[T]>>>>;

/// How healthy a member must be to appear in a watch. Each variant includes all members of the
/// previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequiredHealth {
    /// The members that a [`Watch`] lists by default.
    Healthy,
    /// All live members, including suspected and sleeping ones.
    Live,
}

/// The source of a watch's items, shared by all clones of the watch.
pub(crate) trait WatchSource<T>: Send + Sync {
    /// Returns the current items.
    fn list(&self) -> Arc<[T]> {
        self.tracker().current().items()
    }
    /// Returns the number of current items.
    fn len(&self) -> usize {
        self.tracker().current().item_count()
    }
    /// Returns the tracker of the items.
    fn tracker(&self) -> &SharedTracker<T>;
    /// Returns a receiver that is notified of every change, including changes that do not affect
    /// this list.
    fn change_notifications(&self) -> Receiver<()>;
    /// Returns a copy of this source that also includes the members whose health falls within
    /// `scope`.
    fn with_required_health(&self, scope: RequiredHealth) -> Arc<dyn WatchSource<T>>;
}

struct WatchSubscription<T> {
    source: Arc<dyn WatchSource<T>>,
    reader: Reader,
    notifications: Receiver<()>,
    /// Whether a notification has arrived since the last poll.
    is_pending: bool,
    next_poll_at: Instant,
    batch: Option<PendingChangeBatch<T>>,
}

/// The changes that a batching watch has seen but not yet reported.
struct PendingChangeBatch<T> {
    /// The list as of the last report.
    reported: Arc<Arc<[T]>>,
    latest_report: LatestReport<T>,
    times: ChangeDebouncer,
    /// The reference instant from which the timestamps in `times` are measured.
    origin: Instant,
    /// The tracker's number of changes when `times` was last updated.
    change_count: u64,
}

impl<T> Watch<T> {
    pub(crate) fn new(source: impl WatchSource<T> + 'static) -> Self {
        Self { source: Arc::new(source), reader: None, batching: None }
    }

    /// Returns a watch that also includes the items of suspected and sleeping members. Use it
    /// when reacting to a change is expensive, such as moving data or replacing a Raft voter.
    #[must_use]
    pub fn with_suspected(self) -> Self {
        Self {
            source: self.source.with_required_health(RequiredHealth::Live),
            reader: None,
            batching: self.batching.map(|batching| Batching::new(batching.times)),
        }
    }

    /// Returns a watch that batches changes. Its [`changed`](Self::changed) method waits until the
    /// list has been stable for `quiet_period`, but no longer than `max_delay` after the first
    /// change. Use it when each change is expensive: a rack failure then causes one rebalancing
    /// instead of one per member.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn rebalance(swim: swim_cluster::Cluster) -> Result<(), swim_tokio::error::Closed> {
    /// let shards = swim.entries().watch("shard/");
    /// let mut shards = shards.batched(Duration::from_secs(2), Duration::from_secs(10));
    /// loop {
    ///     let changes = shards.changed().await?;
    ///     println!("{} are gone; rebalancing over {}", changes.removed.len(), shards.len());
    /// }
    /// # }
    /// ```
    ///
    /// Two probe intervals make a good quiet period. A member that drops out of the list and
    /// returns within one batch is not reported. The first call to `changed` is not delayed.
    ///
    /// From then on, [`list`](Self::list) returns the list that `changed` has reported, so the
    /// list changes only when the application is told. **Keep calling `changed`, or
    /// the list stays the same.** A clone that never calls it, such as one in a request handler,
    /// follows the latest report to any other clone, or the current list once that one is dropped.
    /// Therefore call `changed` and `take_changes` on only one clone.
    ///
    /// Batches are local, so other members may group the same changes differently. Changes that
    /// occur between two calls to `changed` are treated as if they occurred at the start of the
    /// second call.
    #[must_use]
    pub fn batched(self, quiet_period: Duration, max_delay: Duration) -> Self {
        let batching = Some(Batching::new(ChangeDebouncer::new(quiet_period, max_delay)));
        Self { source: self.source, reader: None, batching }
    }

    /// Returns the current items, sorted by member ID and then by key. This method does not wait,
    /// and only copies the list if it has changed. A [batched](Self::batched) watch returns the
    /// items as it has last reported them.
    pub fn list(&self) -> Arc<[T]> {
        self.reported_list().unwrap_or_else(|| self.source.list())
    }

    /// Returns an iterator over clones of the current items. You can also write
    /// `for item in &watch`.
    pub fn iter(&self) -> vec::IntoIter<T>
    where
        T: Clone,
    {
        Vec::from(&*self.list()).into_iter()
    }

    /// Returns the number of items in the [list](Self::list).
    pub fn len(&self) -> usize {
        self.reported_list().map_or_else(|| self.source.len(), |list| list.len())
    }

    /// Returns `true` if the list has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Waits until the list changes, and returns the changes. The first call returns immediately
    /// and reports every item as added. An item that stays in the list can change too, such as an
    /// entry with a new value. Cancel safe.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the local member has stopped, because the list can no longer change.
    pub async fn changed(&mut self) -> Result<Changes<T>, Closed> {
        let Some(reader) = &mut self.reader else { return Ok(self.take_changes()) };
        loop {
            match reader.batch {
                Some(_) => reader.wait_for_batch().await?,
                None => reader.wait_for_next_poll().await?,
            }
            let changes = reader.poll_changes();
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// Like [`changed`](Self::changed), but returns immediately. The result is empty if nothing has
    /// changed.
    pub fn take_changes(&mut self) -> Changes<T> {
        let reader = self.reader.get_or_insert_with(|| WatchSubscription {
            // Subscribe before reading the list, so that no later change is missed.
            notifications: self.source.change_notifications(),
            source: Arc::clone(&self.source),
            reader: Reader::default(),
            is_pending: false,
            next_poll_at: Instant::now(),
            batch: self.batching.clone().map(|Batching { times, latest_report }| {
                PendingChangeBatch {
                    reported: Arc::new([].into()),
                    latest_report,
                    times,
                    origin: Instant::now(),
                    change_count: 0,
                }
            }),
        });
        reader.poll_changes()
    }

    /// Waits until the list satisfies `condition`, and returns the list. This method does not
    /// affect what [`changed`](Self::changed) reports, and is not delayed by
    /// [batching](Self::batched), so [`list`](Self::list) may lag behind it. Cancel safe.
    ///
    /// ```no_run
    /// # async fn start(swim: swim_cluster::Cluster) -> Result<(), swim_tokio::error::Closed> {
    /// let databases = swim.entries().watch("database");
    /// let three = databases.wait_for(|databases| databases.len() >= 3).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the local member stops before the condition is met.
    pub async fn wait_for(
        &self,
        mut condition: impl FnMut(&[T]) -> bool,
    ) -> Result<Arc<[T]>, Closed> {
        let poll = || Some(self.source.list()).filter(|list| condition(list));
        poll_after_each_change(self.source.change_notifications(), poll).await
    }

    /// Returns the list that a batched watch has last reported.
    fn reported_list(&self) -> Option<Arc<[T]>> {
        if let Some(batch) = self.reader.as_ref().and_then(|reader| reader.batch.as_ref()) {
            return Some(Arc::clone(&*batch.reported));
        }
        self.batching.as_ref()?.latest_report.lock().upgrade().map(Arc::unwrap_or_clone)
    }
}

/// Calls `poll` now and after every notification, until it returns a value.
pub(crate) async fn poll_after_each_change<T>(
    mut notifications: Receiver<()>,
    mut poll: impl FnMut() -> Option<T>,
) -> Result<T, Closed> {
    loop {
        let started_at = Instant::now();
        if let Some(value) = poll() {
            return Ok(value);
        }
        let next_poll_at = next_poll_time(started_at);
        notifications.changed().await.map_err(|_| Closed)?;
        sleep_unless_past(next_poll_at).await;
    }
}

impl<T> WatchSubscription<T> {
    /// Waits until the next poll for changes is due. Cancel safe.
    async fn wait_for_next_poll(&mut self) -> Result<(), Closed> {
        if !self.is_pending {
            self.notifications.changed().await.map_err(|_| Closed)?;
            self.is_pending = true;
        }
        sleep_unless_past(self.next_poll_at).await;
        Ok(())
    }

    /// Collects changes until the batch is ready to be reported. Cancel safe.
    async fn wait_for_batch(&mut self) -> Result<(), Closed> {
        loop {
            let change_count = self.poll(|_, list| list.change_count());
            match self.batch.as_mut().and_then(|batch| batch.poll_batch_delay(change_count)) {
                None => self.wait_for_next_poll().await?,
                Some(Duration::ZERO) => return Ok(()),
                Some(time_left) => {
                    // When the member stops, report the last batch before returning the error.
                    if let Ok(Err(Closed)) = timeout(time_left, self.wait_for_next_poll()).await {
                        return Ok(());
                    }
                }
            }
        }
    }

    fn poll_changes(&mut self) -> Changes<T> {
        self.poll(|subscription, list| {
            if let Some(batch) = &mut subscription.batch {
                batch.times.clear();
                batch.change_count = list.change_count();
                batch.reported = Arc::new(list.items());
                *batch.latest_report.lock() = Arc::downgrade(&batch.reported);
            }
            list.take_changes(&mut subscription.reader)
        })
    }

    /// Reads the current list, and schedules the next poll.
    fn poll<R>(&mut self, read: impl FnOnce(&mut Self, &mut dyn TrackedList<T>) -> R) -> R {
        let (source, started_at) = (Arc::clone(&self.source), Instant::now());
        let result = read(self, &mut **source.tracker().current());
        self.is_pending = false;
        self.next_poll_at = next_poll_time(started_at);
        result
    }
}

impl<T> Batching<T> {
    fn new(times: ChangeDebouncer) -> Self {
        Self { times, latest_report: Arc::new(Mutex::new(Weak::new())) }
    }
}

impl<T> Clone for Batching<T> {
    fn clone(&self) -> Self {
        Self { times: self.times, latest_report: Arc::clone(&self.latest_report) }
    }
}

impl<T> PendingChangeBatch<T> {
    /// Adds any new changes to the batch, and returns the time until the batch is due. Returns
    /// `None` if the batch is empty.
    fn poll_batch_delay(&mut self, change_count: u64) -> Option<Duration> {
        let now = swim_protocol::Instant::ZERO.saturating_add(self.origin.elapsed());
        if std::mem::replace(&mut self.change_count, change_count) != change_count {
            self.times.record_change(now);
        }
        Some(self.times.poll_timeout()?.saturating_duration_since(now))
    }
}

fn next_poll_time(started_at: Instant) -> Instant {
    let delay = MAX_POLL_DELAY.min(started_at.elapsed() * POLL_DELAY_FACTOR);
    // Skip very short delays: timers have millisecond resolution, and most polls take microseconds.
    if delay < Duration::from_millis(1) { started_at } else { Instant::now() + delay }
}

/// Sleeps until `time`. Returns immediately if `time` has passed, whereas a tokio timer would still
/// wait for the next tick.
async fn sleep_unless_past(time: Instant) {
    if time > Instant::now() {
        sleep_until(time).await;
    }
}

impl<T> Clone for Watch<T> {
    fn clone(&self) -> Self {
        Self { source: Arc::clone(&self.source), reader: None, batching: self.batching.clone() }
    }
}

/// Iterates over clones of the items in the current [list](Watch::list).
impl<T: Clone> IntoIterator for &Watch<T> {
    type Item = T;
    type IntoIter = vec::IntoIter<T>;

    fn into_iter(self) -> vec::IntoIter<T> {
        self.iter()
    }
}

impl<T: fmt::Debug> fmt::Debug for Watch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watch").field(&self.list()).finish()
    }
}

#[cfg(test)]
mod tests;
