//! The recorder, which writes trace entries to a sink.

use core::fmt;
use std::boxed::Box;
use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::vec::Vec;

use swim_protocol::{Address, Instant};

use super::entry::{Entry, EntryKind};
use super::format::{AddressKind, encode_entry, encode_header};

/// Number of bytes reserved for the final entry that marks the trace as full.
const FULL_MARKER_RESERVE: u64 = 32;

/// A handle for writing a trace of one or more nodes. Clones write to the same trace.
#[derive(Clone)]
pub struct Trace(Arc<Mutex<TraceWriter>>);

/// How much of a trace has been written, and whether recording has stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordingProgress {
    /// Entries written.
    pub entries: u64,
    /// Bytes written.
    pub len: u64,
    /// Entries that were discarded because recording had stopped.
    pub entries_lost: u64,
    /// Why recording stopped, or `None` if it is still running.
    pub stopped: Option<StopReason>,
}

/// The reason why recording stopped. The trace can still be replayed up to that point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The trace has reached its maximum length.
    Full,
    /// Writing to the sink failed.
    WriteFailed(ErrorKind),
    /// An entry exceeded the limit of 128 KiB.
    EntryTooLong,
    /// The trace was [closed](Trace::close).
    Closed,
}

struct TraceWriter {
    /// The destination of the trace, or `None` after the trace was closed.
    sink: Option<Box<dyn Write + Send>>,
    /// A scratch buffer for encoding the current entry.
    buffer: Vec<u8>,
    max_len: u64,
    clock: Option<Instant>,
    progress: RecordingProgress,
}

impl Trace {
    /// Starts a trace of at most `max_len` bytes. Each entry is written to `sink` separately, so
    /// `sink` should be buffered. A write error stops the recording, but does not affect the node.
    ///
    /// # Errors
    ///
    /// Returns the error from `sink` if the trace header cannot be written.
    pub fn new(
        mut sink: impl Write + Send + 'static,
        addresses: AddressKind,
        max_len: u64,
    ) -> io::Result<Self> {
        let header = encode_header(addresses);
        sink.write_all(&header)?;
        let progress =
            RecordingProgress { len: header.len() as u64, ..RecordingProgress::default() };
        let sink: Box<dyn Write + Send> = Box::new(sink);
        let (sink, buffer) = (Some(sink), Vec::new());
        Ok(Self(Arc::new(Mutex::new(TraceWriter { sink, buffer, max_len, clock: None, progress }))))
    }

    /// Records the current time on the clock shared by all nodes in the trace. A trace of a single
    /// node does not need this.
    pub fn record_shared_clock<A: Address>(&self, now: Instant) {
        let mut recorder = self.lock();
        if recorder.clock.replace(now) != Some(now) {
            recorder.write(&Entry::<A> { node: 0, now, kind: EntryKind::Clock });
        }
    }

    /// Returns how much has been written, and whether recording has stopped.
    pub fn progress(&self) -> RecordingProgress {
        self.lock().progress
    }

    /// Stops the recording, then flushes and drops the sink.
    ///
    /// # Errors
    ///
    /// Returns the error from flushing the sink. [`progress`](Self::progress) reports the same
    /// failure afterwards.
    pub fn close(&self) -> io::Result<()> {
        let mut recorder = self.lock();
        recorder.progress.stopped.get_or_insert(StopReason::Closed);
        let sink = recorder.sink.take();
        // Release the lock first, because flushing can be slow.
        drop(recorder);
        let flushed = sink.map_or(Ok(()), |mut sink| sink.flush());
        if let Err(error) = &flushed {
            self.lock().progress.stopped = Some(StopReason::WriteFailed(error.kind()));
        }
        flushed
    }

    pub(super) fn write<A: Address>(&self, node: u32, now: Instant, kind: EntryKind<'_, A>) {
        self.lock().write(&Entry { node, now, kind });
    }

    fn lock(&self) -> MutexGuard<'_, TraceWriter> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Trace").field(&self.progress()).finish()
    }
}

impl TraceWriter {
    fn write<A: Address>(&mut self, entry: &Entry<'_, A>) {
        if self.progress.stopped.is_some() {
            self.progress.entries_lost = self.progress.entries_lost.saturating_add(1);
            return;
        }
        let Err(stopped) = self.try_write(entry) else { return };
        if stopped == StopReason::Full {
            let (node, now) = (entry.node, entry.now);
            // If this marker cannot be written, a reader will assume that the trace ended normally.
            let _ = self
                .write_within_limit(&Entry::<A> { node, now, kind: EntryKind::Full }, self.max_len);
        }
        self.progress.stopped = Some(stopped);
        self.progress.entries_lost = self.progress.entries_lost.saturating_add(1);
    }

    fn try_write<A: Address>(&mut self, entry: &Entry<'_, A>) -> Result<(), StopReason> {
        self.write_within_limit(entry, self.max_len.saturating_sub(FULL_MARKER_RESERVE))
    }

    fn write_within_limit<A: Address>(
        &mut self,
        entry: &Entry<'_, A>,
        max_len: u64,
    ) -> Result<(), StopReason> {
        let bytes = encode_entry(&mut self.buffer, entry).ok_or(StopReason::EntryTooLong)?;
        let len = self.progress.len.saturating_add(bytes.len() as u64);
        if len > max_len {
            return Err(StopReason::Full);
        }
        let sink = self.sink.as_mut().ok_or(StopReason::Closed)?;
        sink.write_all(bytes).map_err(|error| StopReason::WriteFailed(error.kind()))?;
        self.progress.len = len;
        self.progress.entries = self.progress.entries.saturating_add(1);
        Ok(())
    }
}

/// Writes the entries of one node to a trace.
#[derive(Clone, Debug)]
pub struct NodeRecorder {
    trace: Trace,
    node: u32,
    now: Instant,
}

impl NodeRecorder {
    /// Creates a recorder for the node with number `node`, which must be unique within the trace.
    pub const fn new(trace: Trace, node: u32) -> Self {
        Self { trace, node, now: Instant::ZERO }
    }

    /// Writes an entry stamped with `now`, or with the time of the previous entry if `now` is
    /// `None`.
    pub(super) fn write<A: Address>(&mut self, now: Option<Instant>, record: EntryKind<'_, A>) {
        self.now = now.unwrap_or(self.now);
        self.trace.write(self.node, self.now, record);
    }
}
