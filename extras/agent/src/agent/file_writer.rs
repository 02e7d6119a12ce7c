//! Writes snapshots to one file in the background, so that no lock is held while the disk is slow.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::diagnostics;

/// The delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The handle of a writer task. At most one write is in progress, and only the newest snapshot
/// waits behind it, so a disk that hangs costs one thread and two snapshots.
pub struct FileWriter {
    queued: watch::Sender<Snapshot>,
    written: watch::Receiver<Outcome>,
}

#[derive(Clone, Default)]
struct Snapshot {
    version: u64,
    text: Arc<str>,
}

/// The result of the latest write.
#[derive(Default)]
struct Outcome {
    version: u64,
    error: Option<String>,
}

impl FileWriter {
    /// Spawns the task on the current runtime. `kind` names the contents in the log.
    pub fn start<F: Future<Output = io::Result<()>> + Send + 'static>(
        kind: &'static str,
        write: impl FnMut(Arc<str>) -> F + Send + 'static,
    ) -> Self {
        let (queued, snapshots) = watch::channel(Snapshot::default());
        let (outcomes, written) = watch::channel(Outcome::default());
        tokio::spawn(run(kind, write, snapshots, outcomes));
        Self { queued, written }
    }

    /// Queues the new contents of the file, unless they are unchanged.
    pub fn queue(&self, text: String) {
        self.queued.send_if_modified(|snapshot| {
            if *snapshot.text == *text {
                return false;
            }
            *snapshot = Snapshot { version: snapshot.version + 1, text: text.into() };
            true
        });
    }

    /// Waits until everything queued before this call is on disk.
    ///
    /// # Errors
    ///
    /// The write has failed, or has not finished within `time_max`. The task keeps trying.
    pub fn flush(&self, time_max: Duration) -> impl Future<Output = Result<(), String>> + use<> {
        // The cause of an earlier failure may be gone, so try again now.
        if self.written.borrow().error.is_some() {
            self.queued.send_modify(|snapshot| snapshot.version += 1);
        }
        let version = self.queued.borrow().version;
        let mut written = self.written.clone();
        async move {
            match timeout(time_max, written.wait_for(|it| it.version >= version)).await {
                Ok(Ok(outcome)) => outcome.error.clone().map_or(Ok(()), Err),
                Ok(Err(_)) => Err("the agent is shutting down".to_owned()),
                Err(_) => Err(format!("the disk has not responded for {time_max:?}")),
            }
        }
    }

    /// A writer whose disk hangs.
    #[cfg(test)]
    pub fn stalled() -> Self {
        Self::start("tests", |_| std::future::pending())
    }
}

async fn run<F: Future<Output = io::Result<()>>>(
    kind: &'static str,
    mut write: impl FnMut(Arc<str>) -> F,
    mut snapshots: watch::Receiver<Snapshot>,
    outcomes: watch::Sender<Outcome>,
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
        let Snapshot { version, text } = snapshots.borrow_and_update().clone();
        let error = write(text).await.err().map(|error| error.to_string());
        if let Some(reason) = &error
            && error != last_error
        {
            diagnostics::say(&format!(
                "cannot save the {kind}, so a restart undoes their latest changes: {reason}"
            ));
        }
        last_error.clone_from(&error);
        outcomes.send_replace(Outcome { version, error });
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    const TIME_MAX: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn only_the_newest_snapshot_follows_a_slow_write_and_a_failed_write_is_retried() {
        let (sender, mut writes) = mpsc::unbounded_channel();
        let writer = FileWriter::start("tests", move |text| {
            let (finish, finished) = oneshot::channel();
            sender.send((text, finish)).unwrap();
            async { finished.await.unwrap() }
        });
        writer.queue("a".into());
        let (_, finish) = writes.recv().await.unwrap();
        writer.queue("b".into());
        writer.queue("c".into());
        assert!(writer.flush(TIME_MAX).await.unwrap_err().contains("has not responded"));
        assert!(writes.is_empty());

        let flushed = writer.flush(TIME_MAX);
        finish.send(Ok(())).unwrap();
        let (text, finish) = writes.recv().await.unwrap();
        assert_eq!(&*text, "c");
        finish.send(Err(io::Error::other("full"))).unwrap();
        assert_eq!(flushed.await.unwrap_err(), "full");

        let (text, finish) = writes.recv().await.unwrap();
        assert_eq!(&*text, "c");
        finish.send(Ok(())).unwrap();
        tokio::time::sleep(TIME_MAX).await;
        writer.queue("c".into());
        assert_eq!(writer.flush(TIME_MAX).await, Ok(()));
        assert!(writes.is_empty());
    }
}
