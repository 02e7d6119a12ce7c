//! Non-blocking line output to a stream whose reader may be slow, suspended or gone. A dedicated
//! thread writes the lines, so that no other thread blocks on the reader.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of bytes that are queued for the reader. Further lines are dropped.
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// How long the process waits at exit for a slow reader to accept the queued lines.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before retrying a write that failed, for example on a full disk or a broken pipe.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay before retrying a write that returned `WouldBlock`.
const POLL_DELAY: Duration = Duration::from_millis(20);

const NOT_READ_REASON: &str = "it is not being read";

/// A bounded queue of lines, and the thread that writes them. Clones share the queue and the
/// thread.
#[derive(Clone)]
pub struct NonBlockingWriter {
    shared: Arc<SharedWriterState>,
}

struct SharedWriterState {
    state: Mutex<LineQueue>,
    changed: Condvar,
    /// Called with the reason when the stream stops accepting data. It is not called again until
    /// the queue has drained.
    on_blocked: Box<dyn Fn(&str) + Send + Sync>,
    /// Formats the notice that is written in place of a given number of dropped lines.
    drop_notice: Box<dyn Fn(u64) -> Vec<u8> + Send + Sync>,
}

#[derive(Default)]
struct LineQueue {
    pending: VecDeque<Vec<u8>>,
    pending_bytes: usize,
    /// The number of lines dropped since the queue filled up. New lines are also dropped until the
    /// writer thread has reported this count.
    dropped: u64,
    /// When the write in progress started.
    writing_since: Option<Instant>,
    /// Whether `on_blocked` has been called since the queue was last empty.
    is_reported: bool,
    /// Whether the output has been closed, so that no more lines will be queued.
    is_closed: bool,
    /// Whether the writer thread has exited.
    is_finished: bool,
}

impl NonBlockingWriter {
    /// Spawns the thread that writes to `stream`.
    ///
    /// `on_blocked` is called with the reason when the stream stops accepting data. `drop_notice`
    /// formats the notice that is written in place of a given number of dropped lines.
    ///
    /// # Errors
    ///
    /// Returns an error if the thread cannot be spawned.
    pub fn start(
        name: &str,
        stream: impl Write + Send + 'static,
        on_blocked: impl Fn(&str) + Send + Sync + 'static,
        drop_notice: impl Fn(u64) -> Vec<u8> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (state, changed) = (Mutex::default(), Condvar::new());
        let (on_blocked, drop_notice) = (Box::new(on_blocked), Box::new(drop_notice));
        let shared = Arc::new(SharedWriterState { state, changed, on_blocked, drop_notice });
        let writer = Arc::clone(&shared);
        thread::Builder::new().name(name.into()).spawn(move || writer.run_writer(stream))?;
        Ok(Self { shared })
    }

    /// Queues complete lines, or drops them if the queue is full. Never blocks.
    pub fn write(&self, lines: Vec<u8>) {
        let mut state = self.shared.lock();
        if state.dropped == 0 && state.pending_bytes < MAX_QUEUED_BYTES {
            state.pending_bytes += lines.len();
            state.pending.push_back(lines);
            self.shared.changed.notify_all();
        } else {
            state.dropped += 1;
            self.shared.report_blocked(state, NOT_READ_REASON);
        }
    }

    /// Calls `on_blocked` if the write in progress has been blocked for at least `time`. Call this
    /// method periodically, because the blocked writer thread cannot report the problem itself.
    pub fn report_if_blocked_for(&self, time: Duration) {
        let state = self.shared.lock();
        if state.writing_since.is_some_and(|since| since.elapsed() >= time) {
            self.shared.report_blocked(state, NOT_READ_REASON);
        }
    }

    /// Waits up to `timeout` for the queued lines to be written, but does not wait for a stream
    /// that returns errors. Lines that are written after this call are lost.
    pub fn close(&self, timeout: Duration) {
        let mut state = self.shared.lock();
        state.is_closed = true;
        self.shared.changed.notify_all();
        let is_writing = |state: &mut LineQueue| !state.is_finished;
        drop(self.shared.changed.wait_timeout_while(state, timeout, is_writing));
    }
}

impl SharedWriterState {
    fn lock(&self) -> MutexGuard<'_, LineQueue> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `on_blocked`, unless the blockage has already been reported.
    fn report_blocked(&self, mut state: MutexGuard<'_, LineQueue>, reason: &str) {
        if !mem::replace(&mut state.is_reported, true) {
            drop(state);
            (self.on_blocked)(reason);
        }
    }

    fn run_writer(&self, mut stream: impl Write) {
        while let Some(lines) = self.wait_for_next_chunk() {
            if !self.write_with_retry(&mut stream, &lines) {
                break;
            }
        }
        self.lock().is_finished = true;
        self.changed.notify_all();
    }

    /// Blocks until there are bytes to write. Returns `None` once the output is closed and drained.
    fn wait_for_next_chunk(&self) -> Option<Vec<u8>> {
        let mut state = self.lock();
        state.writing_since = None;
        if state.pending.is_empty() {
            state.is_reported = false;
        }
        let is_idle =
            |it: &mut LineQueue| it.pending.is_empty() && it.dropped == 0 && !it.is_closed;
        let state = self.changed.wait_while(state, is_idle);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        state.writing_since = Some(Instant::now());
        if let Some(lines) = state.pending.pop_front() {
            state.pending_bytes -= lines.len();
            return Some(lines);
        }
        let dropped = mem::take(&mut state.dropped);
        drop(state);
        (dropped > 0).then(|| (self.drop_notice)(dropped))
    }

    /// Writes all of `lines`, however long that takes, so that no line is truncated. Returns
    /// `false` if a write fails and the output has been closed.
    fn write_with_retry(&self, stream: &mut impl Write, lines: &[u8]) -> bool {
        let mut rest = lines;
        loop {
            let written = match rest {
                [] => stream.flush().map(|()| 0),
                rest => stream.write(rest),
            };
            match written {
                Ok(_) if rest.is_empty() => return true,
                Ok(len @ 1..) => rest = &rest[len..],
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(POLL_DELAY),
                Ok(0) if !self.wait_before_retry(&ErrorKind::WriteZero.into()) => return false,
                Err(error) if !self.wait_before_retry(&error) => return false,
                _ => {}
            }
        }
    }

    /// Reports a write error and waits before the next attempt. Returns `false` if the output has
    /// been closed.
    fn wait_before_retry(&self, error: &io::Error) -> bool {
        self.report_blocked(self.lock(), &error.to_string());
        let is_open = |state: &mut LineQueue| !state.is_closed;
        let state = self.changed.wait_timeout_while(self.lock(), RETRY_DELAY, is_open);
        !state.unwrap_or_else(PoisonError::into_inner).0.is_closed
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::time::Instant;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// A stream whose write results are supplied by the test, and that sends the written text back.
    struct ScriptedStream(Receiver<io::Result<usize>>, Sender<String>);

    impl Write for ScriptedStream {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let len = self.0.recv().unwrap_or(Ok(usize::MAX))?.min(bytes.len());
            let _ = self.1.send(String::from_utf8(bytes[..len].to_vec()).unwrap());
            Ok(len)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Setup {
        output: NonBlockingWriter,
        script: Sender<io::Result<usize>>,
        written: Receiver<String>,
        reports: Receiver<String>,
    }

    fn setup() -> Setup {
        let (script, scripted) = channel();
        let (writes, written) = channel();
        let (sender, reports) = channel();
        let report = move |reason: &str| sender.send(reason.to_owned()).unwrap();
        let drop_notice = |lines| format!("{lines} lost\n").into_bytes();
        let output =
            NonBlockingWriter::start("test", ScriptedStream(scripted, writes), report, drop_notice)
                .unwrap();
        Setup { output, script, written, reports }
    }

    #[test]
    fn a_resumed_reader_gets_the_queued_lines_and_the_number_of_dropped_ones() {
        let Setup { output, script, written, reports } = setup();
        output.write(b"first\n".to_vec());
        // The writer thread may or may not have dequeued the first line yet.
        let long = vec![b'x'; MAX_QUEUED_BYTES];
        output.write(long.clone());
        for _ in 0..3 {
            output.write(b"too much\n".to_vec());
        }
        assert_eq!(reports.recv_timeout(TIMEOUT).unwrap(), NOT_READ_REASON);
        drop(script);
        let [first, second, drop_notice] = [0; 3].map(|_| written.recv_timeout(TIMEOUT).unwrap());
        assert_eq!(
            (first.as_str(), second.len(), drop_notice.as_str()),
            ("first\n", long.len(), "3 lost\n")
        );
        output.write(b"last\n".to_vec());
        output.close(TIMEOUT);
        assert_eq!(written.recv_timeout(TIMEOUT).unwrap(), "last\n");
        assert!(reports.try_recv().is_err(), "reported once");
    }

    #[test]
    fn a_blocked_stream_is_reported_once_even_if_the_buffer_is_not_full() {
        let Setup { output, script, written, reports } = setup();
        output.report_if_blocked_for(Duration::ZERO);
        assert!(reports.try_recv().is_err(), "there is no line to write");
        output.write(b"line\n".to_vec());
        while output.shared.lock().writing_since.is_none() {
            thread::yield_now();
        }
        output.report_if_blocked_for(TIMEOUT);
        assert!(reports.try_recv().is_err(), "not for long enough");
        output.report_if_blocked_for(Duration::ZERO);
        output.report_if_blocked_for(Duration::ZERO);
        assert_eq!(reports.try_iter().collect::<Vec<_>>(), [NOT_READ_REASON]);
        drop(script);
        assert_eq!(written.recv_timeout(TIMEOUT).unwrap(), "line\n");
    }

    #[test]
    fn a_partly_written_line_is_completed_after_an_error() {
        let Setup { output, script, written, reports } = setup();
        let steps = [Ok(2), Err(ErrorKind::StorageFull), Err(ErrorKind::WouldBlock), Ok(9)];
        for step in steps {
            script.send(step.map_err(io::Error::from)).unwrap();
        }
        output.write(b"line\n".to_vec());
        let parts = [0; 2].map(|_| written.recv_timeout(TIMEOUT).unwrap());
        assert_eq!(parts, ["li", "ne\n"]);
        assert_eq!(reports.try_iter().count(), 1);
    }

    #[test]
    fn close_does_not_wait_for_a_failing_stream_and_times_out_on_a_blocked_one() {
        let failing = setup();
        failing.script.send(Err(ErrorKind::BrokenPipe.into())).unwrap();
        failing.output.write(b"line\n".to_vec());
        failing.reports.recv_timeout(TIMEOUT).unwrap();
        let begun = Instant::now();
        failing.output.close(TIMEOUT);
        assert!(begun.elapsed() < TIMEOUT);
        let blocked = setup();
        blocked.output.write(b"line\n".to_vec());
        blocked.output.close(Duration::from_millis(1));
    }
}
