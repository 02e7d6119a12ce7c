//! Records the inputs of a member to a file: [`Options::trace`](crate::Options::trace).
//!
//! Replayed, they produce the same packets, byte for byte. `swim replay` does this, and explains
//! decisions of the member. [`swim_trace`] describes the file:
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
//! let mut replay = Replay::new(swim_tokio::trace::terms(Vec::new()));
//! while let Some(entry) = entries.next::<SocketAddr>()? {
//!     replay.step(&entry)?;
//! }
//! println!("{:?}", replay.counts());
//! # Ok(())
//! # }
//! ```
//!
//! A thread writes the file, so the protocol does not wait for the disk. The trace ends if more
//! than 4 MiB wait, if the disk is full, or at its [maximum length](crate::Options::trace_len_max).
//! The member goes on: [`Diagnostics::trace_progress`](crate::Diagnostics::trace_progress) has the
//! reason. If the process is killed, the last entries are missing: 8 KiB, or those of a tenth of a
//! second.
//!
//! Invalid packets are recorded too, so a flood fills the trace.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use swim_protocol::Key;
use swim_protocol::storage::Growable;
use swim_trace::{AddressKind, ReplayOptions, Trace, Traced};

pub(crate) use swim_trace::Recording;

use crate::blocking;
use crate::disk::private_file;
use crate::network::AllowList;
use crate::options::{BindError, Options};

/// Bytes that wait for the disk. If there are more, the trace ends.
const WAITING_LEN_MAX: usize = 4 << 20;
/// After this time without an entry, all bytes are handed to the system.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// How long the end of a trace waits for the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a replay needs besides the file: the keys of the member, if it had any.
pub fn terms(keys: Vec<Key>) -> ReplayOptions<SocketAddr, Growable> {
    let allow = |name: &str| AllowList::named(name)?.predicate();
    ReplayOptions { storage: Growable::new, keys, allow }
}

/// The node of this member. Its inputs can be recorded.
pub(crate) type Node = Traced<SocketAddr, Growable>;

/// A trace, written by a thread.
#[derive(Debug)]
pub(crate) struct TraceFile {
    pub trace: Trace,
    file: NewFile,
}

impl TraceFile {
    /// Creates the file of [`Options::trace`], if there is one.
    pub(crate) fn open(options: &Options) -> Result<Option<Self>, BindError> {
        let Some(path) = &options.trace else { return Ok(None) };
        let file = Self::create(path, options.trace_len_max);
        file.map(Some).map_err(|source| BindError::Trace { path: path.clone(), source })
    }

    /// Creates a file of at most `len_max` bytes that only its owner may read. It is removed again
    /// when this is dropped, unless it is [kept](Self::keep).
    fn create(path: &Path, len_max: u64) -> io::Result<Self> {
        let to_disk = private_file::create(path)?;
        let file = NewFile(Some(path.into()));
        let trace = Trace::new(Entries::start(to_disk)?, AddressKind::Socket, len_max)?;
        Ok(Self { trace, file })
    }

    pub(crate) fn recording(&self) -> Recording {
        Recording::new(self.trace.clone(), 0)
    }

    pub(crate) fn keep(mut self) -> Self {
        self.file.0 = None;
        self
    }

    /// Ends the trace, and waits until it is written, up to [`CLOSE_TIMEOUT`].
    pub(crate) async fn close(self) {
        let end = move || {
            drop(self);
            Ok(())
        };
        // Without a free thread, the file is dropped here, and the runtime waits.
        let _ = blocking::run(end).await;
    }
}

/// The progress of the trace has its errors.
impl Drop for TraceFile {
    fn drop(&mut self) {
        let _ = self.trace.close();
    }
}

/// A file that is removed again, unless it is [kept](TraceFile::keep): then its path is gone.
#[derive(Debug)]
struct NewFile(Option<PathBuf>);

impl Drop for NewFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            let _ = fs::remove_file(path);
        }
    }
}

/// Passes entries from the member to the thread that writes them.
struct Entries {
    /// `None` at the end.
    entries: Option<Sender<Vec<u8>>>,
    /// Their length.
    waiting: Arc<AtomicUsize>,
    /// Whether all entries were written: after the end, or an error.
    outcome: Receiver<io::Result<()>>,
}

impl Entries {
    /// Starts the thread.
    fn start(file: impl Write + Send + 'static) -> io::Result<Self> {
        let (entries, received) = mpsc::channel();
        let (sender, outcome) = mpsc::channel();
        let waiting = Arc::<AtomicUsize>::default();
        let written = Arc::clone(&waiting);
        // An error if the member does not wait any more.
        let write = move || drop(sender.send(write_all(file, &received, &written)));
        thread::Builder::new().name("swim-trace".into()).spawn(write)?;
        Ok(Self { entries: Some(entries), waiting, outcome })
    }

    /// Waits until everything is written.
    fn end(&mut self, timeout: Duration) -> io::Result<()> {
        self.entries = None;
        self.outcome.recv_timeout(timeout).unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}

/// The trace ends at the first error.
impl Write for Entries {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let waiting = self.waiting.fetch_add(entry.len(), Ordering::Relaxed);
        if waiting + entry.len() > WAITING_LEN_MAX {
            return Err(io::ErrorKind::TimedOut.into());
        }
        match self.entries.as_ref().map(|entries| entries.send(entry.to_vec())) {
            Some(Ok(())) => Ok(entry.len()),
            // The thread has ended: the disk is full.
            _ => self.end(CLOSE_TIMEOUT).map(|()| 0),
        }
    }

    /// Called once, at the end.
    fn flush(&mut self) -> io::Result<()> {
        self.end(CLOSE_TIMEOUT)
    }
}

/// Writes until the end, or an error.
fn write_all(
    file: impl Write,
    entries: &Receiver<Vec<u8>>,
    waiting: &AtomicUsize,
) -> io::Result<()> {
    let mut file = BufWriter::new(file);
    loop {
        match entries.recv_timeout(FLUSH_INTERVAL) {
            Ok(entry) => {
                file.write_all(&entry)?;
                waiting.fetch_sub(entry.len(), Ordering::Relaxed);
            }
            Err(RecvTimeoutError::Timeout) => file.flush()?,
            Err(RecvTimeoutError::Disconnected) => return file.flush(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use swim_trace::Stopped;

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

    /// More than one buffer.
    const CHUNK_LEN: usize = 64 << 10;

    /// A disk that writes nothing before this is dropped.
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

    fn kind<T>(refused: io::Result<T>) -> Option<io::ErrorKind> {
        refused.err().map(|error| error.kind())
    }

    #[test]
    fn a_disk_that_hangs_is_not_waited_for() {
        let (_disk, hanging) = mpsc::channel();
        let mut entries = Entries::start(Hanging(hanging)).unwrap();
        assert_eq!(entries.write(&vec![7; WAITING_LEN_MAX]).ok(), Some(WAITING_LEN_MAX));
        assert_eq!(kind(entries.write(&[7])), Some(io::ErrorKind::TimedOut));
        assert_eq!(kind(entries.end(Duration::from_millis(1))), Some(io::ErrorKind::TimedOut));
    }

    #[test]
    fn an_error_of_the_disk_is_passed_on() {
        let mut entries = Entries::start(Full).unwrap();
        assert!(entries.write(&[7; CHUNK_LEN]).is_ok(), "nothing is known of the disk yet");
        let refused = std::iter::repeat_with(|| {
            thread::sleep(Duration::from_millis(1));
            entries.write(&[7])
        });
        let refused = refused.take(WAITING_LEN_MAX - CHUNK_LEN).find_map(kind);
        assert_eq!(refused, Some(io::ErrorKind::StorageFull));
    }

    #[test]
    fn the_last_error_of_the_disk_is_reported_too() {
        let entries = Entries::start(Full).unwrap();
        let trace = Trace::new(entries, AddressKind::Socket, 1 << 20).unwrap();
        assert_eq!(kind(trace.close()), Some(io::ErrorKind::StorageFull));
        assert_eq!(trace.progress().stopped, Some(Stopped::Failed(io::ErrorKind::StorageFull)));
    }

    #[test]
    fn all_is_written_though_nothing_follows() {
        let (reader, writer) = io::pipe().unwrap();
        let mut entries = Entries::start(writer).unwrap();
        entries.write_all(b"last").unwrap();
        let mut file = [0; 4];
        (&reader).read_exact(&mut file).unwrap();
        assert_eq!(&file, b"last", "without another");
        entries.write_all(b" words").unwrap();
        entries.flush().unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), " words");
    }

    #[test]
    fn a_file_of_which_nothing_came_goes() {
        let path = std::env::temp_dir().join(format!("swim-unused-{}.trace", std::process::id()));
        drop(TraceFile::create(&path, 1 << 20).unwrap());
        assert!(!path.exists());
        let kept = TraceFile::create(&path, 1 << 20).unwrap().keep();
        drop(kept);
        assert!(path.exists());
        fs::remove_file(path).unwrap();
    }
}
