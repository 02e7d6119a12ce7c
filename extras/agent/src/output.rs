//! Output for a reader that may be slow, stopped or gone. Its own thread writes the lines, so that
//! no other thread waits for the reader.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Maximum number of bytes that wait for the reader. Further lines are dropped.
const WAITING_LEN_MAX: usize = 1 << 20;
/// How long the end of a program waits for a slow reader.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after a failed write: a full disk, a pipe without a reader.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay after a write to a full non-blocking stream.
const POLL_DELAY: Duration = Duration::from_millis(20);

const UNREAD: &str = "it is not being read";

/// A queue of lines and the thread that writes them. Clones share both.
#[derive(Clone)]
pub struct Output {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<Queue>,
    changed: Condvar,
    /// Reports that the stream accepts no lines, with the reason. Not called again until all
    /// waiting lines have been written.
    report_loss: Box<dyn Fn(&str) + Send + Sync>,
    /// The text that replaces so many dropped lines.
    gap: Box<dyn Fn(u64) -> Vec<u8> + Send + Sync>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Vec<u8>>,
    waiting_len: usize,
    /// Lines dropped after the waiting ones. Until they are reported, new lines are dropped too.
    dropped: u64,
    /// When the current write began.
    writing_since: Option<Instant>,
    /// Whether `report_loss` has been called.
    is_reported: bool,
    /// No more lines will be queued.
    is_closed: bool,
    /// The thread has ended.
    is_over: bool,
}

impl Output {
    /// Starts the thread that writes to `stream`. `report_loss` gets the reason why the stream
    /// accepts no lines, and `gap` returns the text that replaces so many dropped ones.
    ///
    /// # Errors
    ///
    /// The system refuses another thread.
    pub fn start(
        name: &str,
        stream: impl Write + Send + 'static,
        report_loss: impl Fn(&str) + Send + Sync + 'static,
        gap: impl Fn(u64) -> Vec<u8> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (state, changed) = (Mutex::default(), Condvar::new());
        let (report_loss, gap) = (Box::new(report_loss), Box::new(gap));
        let shared = Arc::new(Shared { state, changed, report_loss, gap });
        let writer = Arc::clone(&shared);
        thread::Builder::new().name(name.into()).spawn(move || writer.write_all(stream))?;
        Ok(Self { shared })
    }

    /// Queues whole lines. Never waits.
    pub fn write(&self, lines: Vec<u8>) {
        let mut state = self.shared.lock();
        if state.dropped == 0 && state.waiting_len < WAITING_LEN_MAX {
            state.waiting_len += lines.len();
            state.waiting.push_back(lines);
            self.shared.changed.notify_all();
        } else {
            state.dropped += 1;
            self.shared.report(state, UNREAD);
        }
    }

    /// Reports the stream if it has been blocked for `time`. Must be called regularly, because the
    /// blocked thread cannot report it.
    pub fn report_if_blocked_for(&self, time: Duration) {
        let state = self.shared.lock();
        if state.writing_since.is_some_and(|since| since.elapsed() >= time) {
            self.shared.report(state, UNREAD);
        }
    }

    /// Waits until all lines are written, for `timeout` at most. Does not wait for a stream that
    /// fails. Later lines are lost.
    pub fn close(&self, timeout: Duration) {
        let mut state = self.shared.lock();
        state.is_closed = true;
        self.shared.changed.notify_all();
        let is_writing = |state: &mut Queue| !state.is_over;
        drop(self.shared.changed.wait_timeout_while(state, timeout, is_writing));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports once that the stream accepts no lines.
    fn report(&self, mut state: MutexGuard<'_, Queue>, reason: &str) {
        if !mem::replace(&mut state.is_reported, true) {
            drop(state);
            (self.report_loss)(reason);
        }
    }

    fn write_all(&self, mut stream: impl Write) {
        while let Some(lines) = self.next() {
            if !self.write(&mut stream, &lines) {
                break;
            }
        }
        self.lock().is_over = true;
        self.changed.notify_all();
    }

    /// The next text to write. `None` once the output is closed and all lines are written.
    fn next(&self) -> Option<Vec<u8>> {
        let mut state = self.lock();
        state.writing_since = None;
        if state.waiting.is_empty() {
            state.is_reported = false;
        }
        let is_idle = |it: &mut Queue| it.waiting.is_empty() && it.dropped == 0 && !it.is_closed;
        let state = self.changed.wait_while(state, is_idle);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        state.writing_since = Some(Instant::now());
        if let Some(lines) = state.waiting.pop_front() {
            state.waiting_len -= lines.len();
            return Some(lines);
        }
        let dropped = mem::take(&mut state.dropped);
        drop(state);
        (dropped > 0).then(|| (self.gap)(dropped))
    }

    /// Writes all of `lines`, however long that takes, so that no line is cut. False if the stream
    /// fails and the output is closed.
    fn write(&self, stream: &mut impl Write, lines: &[u8]) -> bool {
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
                Ok(0) if !self.retry(&ErrorKind::WriteZero.into()) => return false,
                Err(error) if !self.retry(&error) => return false,
                _ => {}
            }
        }
    }

    /// Waits before the next attempt after an error. False if the output is closed.
    fn retry(&self, error: &io::Error) -> bool {
        self.report(self.lock(), &error.to_string());
        let is_open = |state: &mut Queue| !state.is_closed;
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

    /// Receives the result of each write, and sends the written text.
    struct Scripted(Receiver<io::Result<usize>>, Sender<String>);

    impl Write for Scripted {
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
        output: Output,
        script: Sender<io::Result<usize>>,
        written: Receiver<String>,
        reports: Receiver<String>,
    }

    fn setup() -> Setup {
        let (script, scripted) = channel();
        let (writes, written) = channel();
        let (sender, reports) = channel();
        let report = move |reason: &str| sender.send(reason.to_owned()).unwrap();
        let gap = |lines| format!("{lines} lost\n").into_bytes();
        let output = Output::start("test", Scripted(scripted, writes), report, gap).unwrap();
        Setup { output, script, written, reports }
    }

    #[test]
    fn a_reader_that_continues_gets_the_waiting_lines_and_the_number_of_dropped_ones() {
        let Setup { output, script, written, reports } = setup();
        output.write(b"first\n".to_vec());
        // The thread may have taken the first line, or not yet.
        let long = vec![b'x'; WAITING_LEN_MAX];
        output.write(long.clone());
        for _ in 0..3 {
            output.write(b"too much\n".to_vec());
        }
        assert_eq!(reports.recv_timeout(TIMEOUT).unwrap(), UNREAD);
        drop(script);
        let [first, second, gap] = [0; 3].map(|_| written.recv_timeout(TIMEOUT).unwrap());
        assert_eq!(
            (first.as_str(), second.len(), gap.as_str()),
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
        assert_eq!(reports.try_iter().collect::<Vec<_>>(), [UNREAD]);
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
