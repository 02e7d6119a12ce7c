//! Limits the memory held by responses that clients have not read yet.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Bytes;
use axum::http::StatusCode;
use serde::Serialize;

use super::request::ConsulError;

/// Maximum total size of all unread responses, in bytes. Above this limit, no further long
/// responses are generated. Any local user could otherwise request long lists on thousands of
/// connections and never read them.
const MAX_TOTAL_LEN: usize = 256 << 20;
/// Maximum size of one response, in bytes. Every check repeats the tags of its service, so a
/// response can be a hundred times larger than the entries it is built from.
const MAX_RESPONSE_LEN: usize = 32 << 20;
/// A response up to this size is never rejected, because it fits in the socket's send buffer.
const MAX_SHORT_RESPONSE_LEN: usize = 16 << 10;

/// The total size of all unread responses. A body that several clients share is counted once.
static TOTAL_LEN: AtomicUsize = AtomicUsize::new(0);

struct MemoryTrackedBody(Vec<u8>);

/// A write buffer that fails instead of growing beyond a maximum length.
struct BoundedBuffer {
    bytes: Vec<u8>,
    max_len: usize,
}

/// Wraps a response body so that it counts toward the memory limit until its last client has read
/// it or disconnected.
pub fn track_response_memory(mut body: Vec<u8>) -> Bytes {
    body.shrink_to_fit();
    TOTAL_LEN.fetch_add(body.capacity(), Ordering::Relaxed);
    Bytes::from_owner(MemoryTrackedBody(body))
}

/// Serializes a list as JSON, and stops as soon as the output exceeds the size limit.
///
/// # Errors
///
/// Returns an error if the JSON exceeds the size limit for one response, or the remaining memory
/// budget for unread responses.
pub fn to_json_within_memory_limit(list: &impl Serialize) -> Result<Bytes, ConsulError> {
    to_json_with_limit(list, MAX_TOTAL_LEN.saturating_sub(TOTAL_LEN.load(Ordering::Relaxed)))
}

/// Checks the memory limit for a response that is already tracked by [`track_response_memory`].
///
/// # Errors
///
/// Returns a 429 error if the response is long and unread responses have exhausted the memory
/// budget.
pub fn check_memory_limit(len: u64) -> Result<(), ConsulError> {
    if len > MAX_SHORT_RESPONSE_LEN as u64 && TOTAL_LEN.load(Ordering::Relaxed) > MAX_TOTAL_LEN {
        return Err(memory_limit_error());
    }
    Ok(())
}

fn to_json_with_limit(list: &impl Serialize, free: usize) -> Result<Bytes, ConsulError> {
    let max_len = free.clamp(MAX_SHORT_RESPONSE_LEN, MAX_RESPONSE_LEN);
    let mut buffer = BoundedBuffer { bytes: Vec::new(), max_len };
    // All maps in these responses have string keys, so serialization fails only if the buffer is
    // full.
    if serde_json::to_writer(&mut buffer, list).is_ok() {
        return Ok(track_response_memory(buffer.bytes));
    }
    if max_len < MAX_RESPONSE_LEN {
        return Err(memory_limit_error());
    }
    let reason = format!(
        "the response would exceed {} MiB; ask for one service or node, or filter by tag",
        MAX_RESPONSE_LEN >> 20
    );
    Err(ConsulError::new(StatusCode::INTERNAL_SERVER_ERROR, reason))
}

fn memory_limit_error() -> ConsulError {
    let reason = "too many clients are not reading their responses; try again in 30 s";
    ConsulError::new(StatusCode::TOO_MANY_REQUESTS, reason)
}

impl io::Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes.len() + bytes.len() > self.max_len {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsRef<[u8]> for MemoryTrackedBody {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for MemoryTrackedBody {
    fn drop(&mut self) {
        TOTAL_LEN.fetch_sub(self.0.capacity(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Attack: requesting long lists without reading them. Such clients can hold 256 MiB. New lists
    /// larger than 16 KiB then fail, until those connections time out after 30 s. Changes still
    /// work.
    #[test]
    fn a_response_counts_until_its_last_client_has_read_it() {
        let first = track_response_memory(vec![0; MAX_TOTAL_LEN + 1]);
        let second = first.clone();
        drop(first);
        assert!(check_memory_limit(1 << 20).is_err());
        assert!(check_memory_limit(100).is_ok() && to_json_within_memory_limit(&true).is_ok());
        drop(second);
        assert!(check_memory_limit(1 << 20).is_ok());
    }

    #[test]
    fn serialization_stops_at_the_limit() {
        struct Endless;
        impl Serialize for Endless {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq(std::iter::repeat("x".repeat(1_000)))
            }
        }
        let error = to_json_with_limit(&Endless, 100_000).unwrap_err();
        assert!(format!("{error:?}").contains("not reading"), "{error:?}");
    }
}
