//! Writes snapshots to a file in the background, so that no lock is held while waiting for a slow
//! disk.
//!
//! A change hands over a snapshot of its map (`snapshot_map.rs`). Another thread serializes the new
//! values and replaces the whole file, because appending only the change would need a format in
//! which a torn write is harmless.

use std::io;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::data_dir::FileKind;
use crate::stderr;

/// The delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A handle to a background writer task. At most one write is in progress and only the newest
/// snapshot is queued behind it, so a hung disk costs one thread and two snapshots.
pub struct BackgroundFileWriter<T> {
    queued: watch::Sender<FileSnapshot<T>>,
    written: watch::Receiver<WriteResult>,
}

/// The contents of a file, which are cheap to clone and to compare.
pub trait Snapshot: Clone {
    /// Returns `true` if one is an unchanged clone of the other. Equal contents with different
    /// histories may count as different, which only costs a write.
    fn is_same_version(&self, other: &Self) -> bool;
}

struct FileSnapshot<T> {
    version: u64,
    contents: T,
}

/// The result of the latest write.
#[derive(Default)]
struct WriteResult {
    version: u64,
    error: Option<String>,
}

impl<T: Snapshot + Send + Sync + 'static> BackgroundFileWriter<T> {
    /// Spawns the writer task on the current runtime. `on_disk` is what the file has now.
    pub fn start<F: Future<Output = io::Result<()>> + Send + 'static>(
        kind: FileKind,
        on_disk: T,
        write: impl FnMut(T) -> F + Send + 'static,
    ) -> Self {
        let (queued, snapshots) = watch::channel(FileSnapshot { version: 0, contents: on_disk });
        let (outcomes, written) = watch::channel(WriteResult::default());
        tokio::spawn(run_write_loop(kind, write, snapshots, outcomes));
        Self { queued, written }
    }

    /// Queues the new contents of the file, unless they are unchanged.
    pub fn queue_write(&self, contents: &T) {
        self.queued.send_if_modified(|snapshot| {
            if snapshot.contents.is_same_version(contents) {
                return false;
            }
            *snapshot = FileSnapshot { version: snapshot.version + 1, contents: contents.clone() };
            true
        });
    }

    /// Waits until everything queued before this call is on disk.
    ///
    /// # Errors
    ///
    /// Returns an error message if the write failed or did not finish within `max_time`. The
    /// writer task keeps retrying.
    pub fn flush(&self, max_time: Duration) -> impl Future<Output = Result<(), String>> + use<T> {
        // The cause of an earlier failure may be gone, so try again now.
        if self.written.borrow().error.is_some() {
            self.queued.send_modify(|snapshot| snapshot.version += 1);
        }
        let version = self.queued.borrow().version;
        let mut written = self.written.clone();
        async move {
            match timeout(max_time, written.wait_for(|it| it.version >= version)).await {
                Ok(Ok(outcome)) => outcome.error.clone().map_or(Ok(()), Err),
                Ok(Err(_)) => Err("the agent is shutting down".to_owned()),
                Err(_) => Err(format!("the disk has not responded for {max_time:?}")),
            }
        }
    }

    /// Creates a writer that simulates a hung disk.
    #[cfg(test)]
    pub fn with_hung_disk(on_disk: T) -> Self {
        Self::start(FileKind::Tags, on_disk, |_| std::future::pending())
    }
}

async fn run_write_loop<T: Clone, F: Future<Output = io::Result<()>>>(
    kind: FileKind,
    mut write: impl FnMut(T) -> F,
    mut snapshots: watch::Receiver<FileSnapshot<T>>,
    outcomes: watch::Sender<WriteResult>,
) {
    let mut last_error = None;
    loop {
        let changed = if last_error.is_some() {
            timeout(RETRY_DELAY, snapshots.changed()).await.unwrap_or(Ok(()))
        } else {
            snapshots.changed().await
        };
        if changed.is_err() {
            return;
        }
        let (version, contents) = {
            let snapshot = snapshots.borrow_and_update();
            (snapshot.version, snapshot.contents.clone())
        };
        let error = write(contents).await.err().map(|error| error.to_string());
        if let Some(reason) = &error
            && error != last_error
        {
            stderr::print_message(&format!(
                "cannot save the {kind}, so the latest changes will be lost on restart: {reason}"
            ));
        }
        last_error.clone_from(&error);
        outcomes.send_replace(WriteResult { version, error });
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    const MAX_TIME: Duration = Duration::from_secs(1);

    impl Snapshot for &str {
        fn is_same_version(&self, other: &Self) -> bool {
            self == other
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_newest_snapshot_follows_a_slow_write_and_a_failed_write_is_retried() {
        let (sender, mut writes) = mpsc::unbounded_channel();
        let writer = BackgroundFileWriter::start(FileKind::Tags, "", move |text| {
            let (finish, finished) = oneshot::channel();
            sender.send((text, finish)).unwrap();
            async { finished.await.unwrap() }
        });
        writer.queue_write(&"a");
        let (_, finish) = writes.recv().await.unwrap();
        writer.queue_write(&"b");
        writer.queue_write(&"c");
        assert!(writer.flush(MAX_TIME).await.unwrap_err().contains("has not responded"));
        assert!(writes.is_empty());

        let flushed = writer.flush(MAX_TIME);
        finish.send(Ok(())).unwrap();
        let (text, finish) = writes.recv().await.unwrap();
        assert_eq!(text, "c");
        finish.send(Err(io::Error::other("full"))).unwrap();
        assert_eq!(flushed.await.unwrap_err(), "full");

        let (text, finish) = writes.recv().await.unwrap();
        assert_eq!(text, "c");
        finish.send(Ok(())).unwrap();
        tokio::time::sleep(MAX_TIME).await;
        writer.queue_write(&"c");
        assert_eq!(writer.flush(MAX_TIME).await, Ok(()));
        assert!(writes.is_empty());
    }
}
