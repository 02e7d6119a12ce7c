//! The memory of answers that clients have not read yet.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Bytes;
use axum::http::StatusCode;
use serde::Serialize;

use super::request::Problem;

/// While answers take more than this, no further list is made. Any user of the machine can ask for
/// long lists on thousands of connections, and read none.
const LEN_MAX: usize = 256 << 20;
/// Maximum length of one response. Each check repeats the tags of its service, so a list can be a
/// hundred times as long as the entries that it is made of.
const RESPONSE_LEN_MAX: usize = 32 << 20;
/// A response up to this length is never refused, because it fits the buffer of its socket.
const SHORT_LEN_MAX: usize = 16 << 10;

/// The length of all answers. One that several clients share counts once.
static LEN: AtomicUsize = AtomicUsize::new(0);

struct Counted(Vec<u8>);

/// A buffer that refuses to grow beyond a length.
struct Bounded {
    bytes: Vec<u8>,
    len_max: usize,
}

/// An answer that counts until its last client has read it, or is gone.
pub fn counted(mut answer: Vec<u8>) -> Bytes {
    answer.shrink_to_fit();
    LEN.fetch_add(answer.capacity(), Ordering::Relaxed);
    Bytes::from_owner(Counted(answer))
}

/// Serializes a list, and stops as soon as it is too long.
///
/// # Errors
///
/// The list exceeds the limit for one response, or the memory that unread responses have left.
pub fn bounded_json(list: &impl Serialize) -> Result<Bytes, Problem> {
    json_within(list, LEN_MAX.saturating_sub(LEN.load(Ordering::Relaxed)))
}

/// For a response that is already [`counted`].
///
/// # Errors
///
/// It is long, and unread responses have taken all memory.
pub fn admit(len: u64) -> Result<(), Problem> {
    if len > SHORT_LEN_MAX as u64 && LEN.load(Ordering::Relaxed) > LEN_MAX {
        return Err(full());
    }
    Ok(())
}

fn json_within(list: &impl Serialize, free: usize) -> Result<Bytes, Problem> {
    let len_max = free.clamp(SHORT_LEN_MAX, RESPONSE_LEN_MAX);
    let mut buffer = Bounded { bytes: Vec::new(), len_max };
    // All maps here have strings as keys, so only the buffer can fail.
    if serde_json::to_writer(&mut buffer, list).is_ok() {
        return Ok(counted(buffer.bytes));
    }
    if len_max < RESPONSE_LEN_MAX {
        return Err(full());
    }
    let reason = format!(
        "the response would exceed {} MiB; ask for one service or node, or filter by tag",
        RESPONSE_LEN_MAX >> 20
    );
    Err(Problem::new(StatusCode::INTERNAL_SERVER_ERROR, reason))
}

fn full() -> Problem {
    let reason = "too many clients do not read their answers; try again in 30 s";
    Problem::new(StatusCode::TOO_MANY_REQUESTS, reason)
}

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes.len() + bytes.len() > self.len_max {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        LEN.fetch_sub(self.0.capacity(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_until_its_last_client_has_it() {
        let first = counted(vec![0; LEN_MAX + 1]);
        let second = first.clone();
        drop(first);
        assert!(admit(1 << 20).is_err());
        assert!(admit(100).is_ok() && bounded_json(&true).is_ok());
        drop(second);
        assert!(admit(1 << 20).is_ok());
    }

    #[test]
    fn serialization_stops_at_the_limit() {
        struct Endless;
        impl Serialize for Endless {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq(std::iter::repeat("x".repeat(1_000)))
            }
        }
        let error = json_within(&Endless, 100_000).unwrap_err();
        assert!(format!("{error:?}").contains("do not read"), "{error:?}");
    }
}
