//! Records all inputs of a member to a trace file. Enable it with
//! [`Options::trace`](crate::Options::trace).
//!
//! Replaying the inputs reproduces the member's packets byte for byte. `swim replay` replays a
//! trace and explains the decisions that the member made. To replay a trace in code, use
//! [`swim_trace`], which also documents the file format:
//!
//! ```no_run
//! use std::fs::File;
//! use std::io::BufReader;
//! use std::net::SocketAddr;
//!
//! use swim_trace::{Reader, Replay};
//! # use swim_tokio::swim_protocol;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut entries = Reader::new(BufReader::new(File::open("db-1.trace")?))?;
//! let mut replay = Replay::new(swim_tokio::trace::replay_options(Vec::new()));
//! while let Some(entry) = entries.next::<SocketAddr>()? {
//!     replay.step(&entry)?;
//! }
//! println!("{:?}", replay.counts());
//! # Ok(())
//! # }
//! ```
//!
//! A background thread writes the file, so the protocol never waits for the disk. Recording stops
//! if more than 4 MiB are queued, if the disk is full, or if the trace reaches its [maximum
//! length](crate::Options::max_trace_len). The member keeps running, and
//! [`Diagnostics::trace_progress`](crate::diagnostics::Diagnostics::trace_progress) reports why
//! recording stopped. If the process is killed, the buffered entries are lost: up to 8 KiB, or the
//! last 100 ms.
//!
//! Invalid packets are recorded too, so a packet flood can fill up the trace.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use swim_protocol::encryption::Key;
use swim_protocol::storage::Growable;
use swim_trace::{AddressKind, ReplayOptions, Trace, Traced};

pub(crate) use swim_trace::NodeRecorder;

use crate::blocking;
use crate::disk::private_file;
use crate::network::IpAllowList;
use crate::options::{BindError, Options};

/// The maximum number of bytes queued for the writer thread. Recording stops if this limit is
/// exceeded.
const MAX_QUEUED_LEN: usize = 4 << 20;
/// Buffered entries are flushed to the OS when no new entry has arrived for this long.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// How long closing a trace waits for the remaining entries to be written.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the options for replaying a trace that this crate recorded. `keys` are the member's
/// encryption keys, if it had any.
#[doc(hidden)]
pub fn replay_options(keys: Vec<Key>) -> ReplayOptions<SocketAddr, Growable> {
    let address_filter = |name: &str| IpAllowList::from_trace_string(name)?.predicate();
    ReplayOptions { storage: Growable::new, keys, address_filter }
}

/// The local node, wrapped so that its inputs can be recorded.
pub(crate) type Node = Traced<SocketAddr, Growable>;

/// A trace that a background thread writes to a file.
#[derive(Debug)]
pub(crate) struct TraceFile {
    pub trace: Trace,
    file: DeleteOnDrop,
}

impl TraceFile {
    /// Creates the file named by [`Options::trace`], or returns `None` if tracing is disabled.
    pub(crate) fn open(options: &Options) -> Result<Option<Self>, BindError> {
        let Some(path) = &options.trace else { return Ok(None) };
        let file = Self::create(path, options.max_trace_len);
        file.map(Some).map_err(|source| BindError::Trace { path: path.clone(), source })
    }

    /// Creates a trace file of at most `max_len` bytes that only its owner can read. Dropping the
    /// result deletes the file, unless [`keep_on_drop`](Self::keep_on_drop) was called.
    fn create(path: &Path, max_len: u64) -> io::Result<Self> {
        let to_disk = private_file::create(path)?;
        let file = DeleteOnDrop(Some(path.into()));
        let trace = Trace::new(BackgroundWriter::spawn(to_disk)?, AddressKind::Socket, max_len)?;
        Ok(Self { trace, file })
    }

    pub(crate) fn node_recorder(&self) -> NodeRecorder {
        NodeRecorder::new(self.trace.clone(), 0)
    }

    pub(crate) fn keep_on_drop(mut self) -> Self {
        self.file.0 = None;
        self
    }

    /// Finishes the trace and waits up to [`CLOSE_TIMEOUT`] for it to be written.
    pub(crate) async fn close(self) {
        let end = move || {
            drop(self);
            Ok(())
        };
        // If no thread is available, the trace file is dropped on this thread, which blocks the
        // runtime.
        let _ = blocking::run_on_thread(end).await;
    }
}

/// Errors on close are ignored here, because `Diagnostics::trace_progress` reports them.
impl Drop for TraceFile {
    fn drop(&mut self) {
        let _ = self.trace.close();
    }
}

/// A guard that deletes a file when dropped. [`TraceFile::keep_on_drop`] disarms it by clearing the
/// path.
#[derive(Debug)]
struct DeleteOnDrop(Option<PathBuf>);

impl Drop for DeleteOnDrop {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            let _ = fs::remove_file(path);
        }
    }
}

/// A writer that queues trace entries for the thread that writes them to disk.
struct BackgroundWriter {
    /// The sending half of the queue, or `None` once the trace is closed.
    entries: Option<Sender<Vec<u8>>>,
    /// The total size of the queued entries in bytes.
    queued_len: Arc<AtomicUsize>,
    /// Receives the result of the writer thread when the trace is closed or a write fails.
    outcome: Receiver<io::Result<()>>,
}

impl BackgroundWriter {
    /// Spawns the writer thread.
    fn spawn(file: impl Write + Send + 'static) -> io::Result<Self> {
        let (entries, received) = mpsc::channel();
        let (sender, outcome) = mpsc::channel();
        let queued_len = Arc::<AtomicUsize>::default();
        let written = Arc::clone(&queued_len);
        // Sending the result fails if the member is no longer waiting for it.
        let write = move || drop(sender.send(run_writer_thread(file, &received, &written)));
        thread::Builder::new().name("swim-trace".into()).spawn(write)?;
        Ok(Self { entries: Some(entries), queued_len, outcome })
    }

    /// Closes the queue and waits up to `timeout` for the thread to write the remaining entries.
    fn close(&mut self, timeout: Duration) -> io::Result<()> {
        self.entries = None;
        self.outcome.recv_timeout(timeout).unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}

/// Recording stops at the first write error.
impl Write for BackgroundWriter {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let queued_len = self.queued_len.fetch_add(entry.len(), Ordering::Relaxed);
        if queued_len + entry.len() > MAX_QUEUED_LEN {
            return Err(io::ErrorKind::TimedOut.into());
        }
        match self.entries.as_ref().map(|entries| entries.send(entry.to_vec())) {
            Some(Ok(())) => Ok(entry.len()),
            // The writer thread has exited, for example because the disk is full.
            _ => self.close(CLOSE_TIMEOUT).map(|()| 0),
        }
    }

    /// Closes the writer. The trace calls `flush` only once, when it finishes.
    fn flush(&mut self) -> io::Result<()> {
        self.close(CLOSE_TIMEOUT)
    }
}

/// Writes queued entries to `file` until the queue is closed or a write fails.
fn run_writer_thread(
    file: impl Write,
    entries: &Receiver<Vec<u8>>,
    queued_len: &AtomicUsize,
) -> io::Result<()> {
    let mut file = BufWriter::new(file);
    loop {
        match entries.recv_timeout(FLUSH_INTERVAL) {
            Ok(entry) => {
                file.write_all(&entry)?;
                queued_len.fetch_sub(entry.len(), Ordering::Relaxed);
            }
            Err(RecvTimeoutError::Timeout) => file.flush()?,
            Err(RecvTimeoutError::Disconnected) => return file.flush(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use swim_trace::StopReason;

    use super::*;

    struct Full;

    impl Write for Full {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::StorageFull.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Larger than the write buffer.
    const CHUNK_LEN: usize = 64 << 10;

    /// A disk that blocks all writes until the sender is dropped.
    struct Hanging(Receiver<()>);

    impl Write for Hanging {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.0.recv();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn kind<T>(result: io::Result<T>) -> Option<io::ErrorKind> {
        result.err().map(|error| error.kind())
    }

    #[test]
    fn a_disk_that_hangs_is_not_waited_for() {
        let (_disk, hanging) = mpsc::channel();
        let mut entries = BackgroundWriter::spawn(Hanging(hanging)).unwrap();
        assert_eq!(entries.write(&vec![7; MAX_QUEUED_LEN]).ok(), Some(MAX_QUEUED_LEN));
        assert_eq!(kind(entries.write(&[7])), Some(io::ErrorKind::TimedOut));
        assert_eq!(kind(entries.close(Duration::from_millis(1))), Some(io::ErrorKind::TimedOut));
    }

    #[test]
    fn a_disk_error_is_propagated() {
        let mut entries = BackgroundWriter::spawn(Full).unwrap();
        assert!(entries.write(&[7; CHUNK_LEN]).is_ok(), "nothing is known of the disk yet");
        let result = std::iter::repeat_with(|| {
            thread::sleep(Duration::from_millis(1));
            entries.write(&[7])
        });
        let result = result.take(MAX_QUEUED_LEN - CHUNK_LEN).find_map(kind);
        assert_eq!(result, Some(io::ErrorKind::StorageFull));
    }

    #[test]
    fn a_disk_error_on_close_is_reported_too() {
        let entries = BackgroundWriter::spawn(Full).unwrap();
        let trace = Trace::new(entries, AddressKind::Socket, 1 << 20).unwrap();
        assert_eq!(kind(trace.close()), Some(io::ErrorKind::StorageFull));
        assert_eq!(
            trace.progress().stopped,
            Some(StopReason::WriteFailed(io::ErrorKind::StorageFull))
        );
    }

    #[test]
    fn buffered_entries_are_flushed_when_idle() {
        let (reader, writer) = io::pipe().unwrap();
        let mut entries = BackgroundWriter::spawn(writer).unwrap();
        entries.write_all(b"last").unwrap();
        let mut file = [0; 4];
        (&reader).read_exact(&mut file).unwrap();
        assert_eq!(&file, b"last", "without another");
        entries.write_all(b" words").unwrap();
        entries.flush().unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), " words");
    }

    #[test]
    fn a_trace_file_that_is_not_kept_is_deleted() {
        let path = std::env::temp_dir().join(format!("swim-unused-{}.trace", std::process::id()));
        drop(TraceFile::create(&path, 1 << 20).unwrap());
        assert!(!path.exists());
        let kept = TraceFile::create(&path, 1 << 20).unwrap().keep_on_drop();
        drop(kept);
        assert!(path.exists());
        fs::remove_file(path).unwrap();
    }
}
