//! Records a trace of one run to a file.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;

use swim_trace::{AddressKind, RecordingProgress, StopReason, Trace};

/// The maximum size of a trace, in bytes. When the trace is full, the run continues unrecorded.
const MAX_TRACE_LEN: u64 = 256 << 20;

/// Creates a trace file at `path`, passes the trace to `run`, and then reports its size on standard
/// error.
///
/// # Errors
///
/// Returns an error message if the file already exists or cannot be written.
pub(crate) fn with_trace_file<R>(path: &Path, run: impl FnOnce(Trace) -> R) -> Result<R, String> {
    let write_error =
        |error: io::Error| format!("cannot write the trace to {}: {error}", path.display());
    let file = BufWriter::new(File::create_new(path).map_err(write_error)?);
    let trace = Trace::new(file, AddressKind::SocketV4, MAX_TRACE_LEN).map_err(write_error)?;
    let result = run(trace.clone());
    let RecordingProgress { entries, len, stopped, .. } = trace.progress();
    trace.close().map_err(write_error)?;
    let full = match stopped {
        Some(StopReason::WriteFailed(kind)) => return Err(write_error(kind.into())),
        Some(_) => "; the end of the run is missing, because the trace is full",
        None => "",
    };
    eprintln!("recorded the first run in {}: {entries} entries, {len} bytes{full}", path.display());
    Ok(result)
}
