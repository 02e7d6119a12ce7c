//! Parser for the key file format.

use base64ct::{Base64, Encoding};
use thiserror::Error;
use zeroize::Zeroizing;

use super::{KEY_LEN, Key, KeyError, KeyRing};

/// Maximum decoded length of a line, in bytes. A longer line is reported as malformed instead of as
/// having the wrong length.
const MAX_DECODED_LEN: usize = 96;

impl KeyRing {
    /// Parses the contents of a key file. The file has one Base64-encoded key per line, starting
    /// with the primary key, and `#` starts a comment. `openssl rand -base64 32` prints a new key.
    /// Zeroize `text` once you no longer need it.
    ///
    /// ```
    /// use swim_protocol::encryption::{Key, KeyRing, KeyTextError};
    ///
    /// let keys = KeyRing::from_text("BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=  # prod\n")?;
    /// assert_eq!(keys.primary_id(), Key::new([7; 32]).id());
    /// # Ok::<(), KeyTextError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`KeyTextError`] if a line is not a valid key, or if `text` contains no keys or more
    /// than [`MAX_KEYS`](crate::encryption::MAX_KEYS).
    pub fn from_text(text: &str) -> Result<Self, KeyTextError> {
        let mut ring: Option<Self> = None;
        for (line, content) in (1..=usize::MAX).zip(text.lines()) {
            let encoded = content.split('#').next().unwrap_or_default().trim();
            if encoded.is_empty() {
                continue;
            }
            let key = decode_key(encoded, line)?;
            match &mut ring {
                None => ring = Some(Self::new(key)),
                Some(ring) => {
                    ring.add(key).map_err(|reason| KeyTextError::Rejected { line, reason })?;
                }
            }
        }
        ring.ok_or(KeyTextError::NoKey)
    }
}

/// An error from parsing a key file. Errors never quote the offending line, because even a mistyped
/// key is secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum KeyTextError {
    /// A line is not valid Base64, or is far too long.
    #[error(
        "line {line} is not {KEY_LEN} bytes in Base64; create a key with `openssl rand -base64 32`"
    )]
    Malformed {
        /// The line number, starting at 1.
        line: usize,
    },
    /// A line is valid Base64, but does not decode to 32 bytes.
    #[error("line {line}: expected a key of {KEY_LEN} bytes, found {len}")]
    WrongLen {
        /// The line number, starting at 1.
        line: usize,
        /// The decoded length in bytes.
        len: usize,
    },
    /// The key on a line could not be added to the key ring.
    #[error("line {line}: {reason}")]
    Rejected {
        /// The line number, starting at 1.
        line: usize,
        /// Why the key ring rejected the key.
        reason: KeyError,
    },
    /// The file contains only comments and blank lines.
    #[error("no key found")]
    NoKey,
}

fn decode_key(encoded: &str, line: usize) -> Result<Key, KeyTextError> {
    let mut buffer = Zeroizing::new([0; MAX_DECODED_LEN]);
    let decoded = Base64::decode(encoded, buffer.as_mut_slice());
    let decoded = decoded.map_err(|_| KeyTextError::Malformed { line })?;
    let wrong_len = KeyTextError::WrongLen { line, len: decoded.len() };
    let bytes = Zeroizing::new(<[u8; KEY_LEN]>::try_from(decoded).map_err(|_| wrong_len)?);
    Ok(Key::new(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(byte: u8) -> String {
        Base64::encode(&[byte; KEY_LEN], &mut [0; 44]).unwrap().to_owned()
    }

    #[test]
    fn the_first_key_is_the_primary_one_and_comments_are_skipped() {
        let text = format!("# prod\r\n\n  {} # new\r\n{}", line(2), line(1));
        let ring = KeyRing::from_text(&text).unwrap();
        assert!(ring.ids().eq([2, 1].map(|byte| Key::new([byte; KEY_LEN]).id())));
    }

    #[test]
    fn an_error_names_its_line() {
        let cases = [
            ("# nothing\n".to_owned(), KeyTextError::NoKey),
            (format!("{}\nsecret", line(1)), KeyTextError::Malformed { line: 2 }),
            ("A".repeat(400), KeyTextError::Malformed { line: 1 }),
            ("\n\nAAAA".to_owned(), KeyTextError::WrongLen { line: 3, len: 3 }),
            (
                [1, 2, 3, 4, 5].map(line).join("\n"),
                KeyTextError::Rejected { line: 5, reason: KeyError::Full },
            ),
        ];
        for (text, error) in cases {
            assert_eq!(KeyRing::from_text(&text).unwrap_err(), error);
        }
    }
}
