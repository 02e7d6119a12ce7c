//! Failures that last until an operator changes a setting or a certificate.

use std::error::Error;
use std::{fmt, io};

/// Why two members cannot connect. It travels inside an [`io::Error`].
#[derive(Clone, Debug)]
pub(crate) struct Mismatch {
    /// Has no variable part, so that the log can limit each cause separately.
    pub cause: &'static str,
    /// The words of the TLS library.
    pub detail: Option<String>,
}

impl Mismatch {
    pub(crate) const PEER_USES_TLS: Self =
        Self::new("the peer uses TLS, but this member does not; use TLS on all members or none");

    pub(crate) const fn new(cause: &'static str) -> Self {
        Self { cause, detail: None }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.cause)?;
        self.detail.iter().try_for_each(|detail| write!(f, " ({detail})"))
    }
}

impl Error for Mismatch {}

impl From<Mismatch> for io::Error {
    fn from(mismatch: Mismatch) -> Self {
        Self::new(io::ErrorKind::InvalidData, mismatch)
    }
}
