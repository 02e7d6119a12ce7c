//! Records one run in a file.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;

use swim_trace::{AddressKind, Progress, Stopped, Trace};

/// The maximum length of a trace. The run continues when the trace is full.
const TRACE_LEN_MAX: u64 = 256 << 20;

/// Calls `run` with a trace in a new file, and reports its size on standard error.
///
/// # Errors
///
/// The file exists already, or cannot be written.
pub(crate) fn recorded<R>(path: &Path, run: impl FnOnce(Trace) -> R) -> Result<R, String> {
    let cannot = |error: io::Error| format!("cannot record into {}: {error}", path.display());
    let file = BufWriter::new(File::create_new(path).map_err(cannot)?);
    let trace = Trace::new(file, AddressKind::SocketV4, TRACE_LEN_MAX).map_err(cannot)?;
    let result = run(trace.clone());
    let Progress { entries, len, stopped, .. } = trace.progress();
    trace.close().map_err(cannot)?;
    let full = match stopped {
        Some(Stopped::Failed(kind)) => return Err(cannot(kind.into())),
        Some(_) => "; the end of the run is missing, because the trace is full",
        None => "",
    };
    eprintln!("recorded the first run in {}: {entries} entries, {len} bytes{full}", path.display());
    Ok(result)
}
