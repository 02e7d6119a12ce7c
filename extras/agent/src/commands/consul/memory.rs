//! The memory of answers that clients have not read yet.

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Bytes;

/// While answers take more than this, no further list is made. Any user of the machine can ask for
/// long lists on thousands of connections, and read none.
const LEN_MAX: usize = 256 << 20;

/// The length of all answers. One that several clients share counts once.
static LEN: AtomicUsize = AtomicUsize::new(0);

struct Counted(Vec<u8>);

/// An answer that counts until its last client has read it, or is gone.
pub fn counted(answer: Vec<u8>) -> Bytes {
    LEN.fetch_add(answer.capacity(), Ordering::Relaxed);
    Bytes::from_owner(Counted(answer))
}

pub fn is_full() -> bool {
    LEN.load(Ordering::Relaxed) > LEN_MAX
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
        let first = counted(Vec::with_capacity(LEN_MAX + 1));
        let second = first.clone();
        drop(first);
        assert!(is_full());
        drop(second);
        assert!(!is_full());
    }
}
