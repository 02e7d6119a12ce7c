//! The names by which schedules and failures refer to nodes.

use core::fmt;

use arbitrary::{Arbitrary, Unstructured};
use serde::{Deserialize, Serialize};

const LETTERS: usize = 26;

/// The index of a node, written as a name: `a` to `z` for the first 26, and then `n26`, `n27` and
/// so on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Arbitrary, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Name(#[arbitrary(with = one_byte)] pub usize);

fn one_byte(bytes: &mut Unstructured<'_>) -> arbitrary::Result<usize> {
    bytes.int_in_range(0..=255)
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            index @ ..LETTERS => write!(f, "{}", char::from(b'a' + index as u8)),
            index => write!(f, "n{index}"),
        }
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.to_string()
    }
}

impl TryFrom<String> for Name {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let index = match text.as_bytes() {
            [letter @ b'a'..=b'z'] => Some(usize::from(letter - b'a')),
            _ => text.strip_prefix('n').and_then(|number| number.parse().ok()),
        };
        index.map(Self).ok_or_else(|| format!("{text:?} is not a name such as \"c\" or \"n30\""))
    }
}
