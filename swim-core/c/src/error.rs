//! `enum swim_node_error`, and its texts.

use core::ffi::{CStr, c_int};

use swim_protocol::{JoinError, NewError};

#[derive(Clone, Copy)]
pub enum Error {
    Invalid = -1,
    TooSmall = -2,
    BadTag = -3,
    BadAddress = -4,
    NotAlive = -5,
    Busy = -6,
    Rejected = -7,
    #[cfg(feature = "crypto")]
    BadKeys = -8,
}

/// The result of `call` as C has it.
pub fn code(call: impl FnOnce() -> Result<(), Error>) -> c_int {
    match call() {
        Ok(()) => 0,
        Err(error) => error as c_int,
    }
}

pub fn text(code: c_int) -> &'static CStr {
    match code {
        0 => c"no error",
        -1 => c"an argument or setting is missing or invalid, or the node was not started",
        -2 => c"the memory of the node is too small: see swim_node_size",
        -3 => c"the name or tag is empty, too long, or has control characters",
        -4 => c"the address is not IP:PORT of one machine, or the seed is this node",
        -5 => c"the node has left its cluster, or another node has its name",
        -6 => c"too many seeds are being contacted; retry later",
        -7 => c"the datagram is damaged, or from another cluster",
        -8 => c"the text is not one to four keys of `swim keygen`, one a line",
        // Only swim_udp.h returns it.
        -9 => c"a call of the system failed: see errno",
        _ => c"unknown error",
    }
}

impl From<NewError> for Error {
    fn from(error: NewError) -> Self {
        match error {
            NewError::Metadata(_) => Self::BadTag,
            NewError::Address(_) => Self::BadAddress,
            NewError::Storage => Self::TooSmall,
            _ => Self::Invalid,
        }
    }
}

impl From<JoinError> for Error {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::TooManySeeds => Self::Busy,
            JoinError::NotAlive => Self::NotAlive,
            _ => Self::BadAddress,
        }
    }
}
