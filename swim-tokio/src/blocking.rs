//! Runs blocking work on a separate thread, so that it does not stall the runner.

use std::io;
use std::thread;

use tokio::sync::oneshot;

/// Runs `work` on a new thread.
///
/// If the operating system cannot create another thread, this function returns an error, whereas
/// `tokio::task::spawn_blocking` would panic or wait forever.
///
/// # Errors
///
/// Returns an error if `work` fails or panics, or if the thread cannot be spawned.
///
/// # Cancel safety
///
/// This function is not cancel safe. Dropping the future does not stop the thread, and the result
/// of `work` is lost.
pub async fn run_on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, outcome) = oneshot::channel();
    let work = move || {
        // Sending fails only if the caller has dropped the future.
        let _ = sender.send(work());
    };
    let spawn_error =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot spawn a thread: {error}"));
    thread::Builder::new().name("swim-blocking".into()).spawn(work).map_err(spawn_error)?;
    outcome.await.map_err(|_| io::Error::other("the worker thread panicked"))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_result_of_the_work_is_returned() {
        assert_eq!(run_on_thread(|| Ok(7)).await.ok(), Some(7));
        let failed = run_on_thread::<()>(|| Err(io::ErrorKind::StorageFull.into())).await;
        assert_eq!(failed.err().map(|error| error.kind()), Some(io::ErrorKind::StorageFull));
    }
}
