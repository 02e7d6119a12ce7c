//! The text of a key file.

use base64ct::{Base64, Encoding};
use thiserror::Error;
use zeroize::Zeroizing;

use super::{KEY_LEN, Key, KeyError, KeyRing};

/// The longest decoded line whose length is reported.
const DECODED_LEN_MAX: usize = 96;

impl KeyRing {
    /// The keys in the text of a key file, as `swim keygen` writes it: one key a line in Base64,
    /// the primary one first. `#` starts a comment. Overwrite the text when you no longer need it.
    ///
    /// ```
    /// use swim_protocol::{Key, KeyRing, KeyTextError};
    ///
    /// let keys = KeyRing::from_text("BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=  # prod\n")?;
    /// assert_eq!(keys.primary(), Key::new([7; 32]).id());
    /// # Ok::<(), KeyTextError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// A line is no key, or the text has no key, or more than [`KEYS_MAX`](crate::KEYS_MAX).
    pub fn from_text(text: &str) -> Result<Self, KeyTextError> {
        let mut ring: Option<Self> = None;
        for (line, content) in (1..=usize::MAX).zip(text.lines()) {
            let encoded = content.split('#').next().unwrap_or_default().trim();
            if encoded.is_empty() {
                continue;
            }
            let key = decode(encoded, line)?;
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

/// The text of a key file cannot be used. No error quotes a line: a mistyped key is a secret too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum KeyTextError {
    /// A line is not Base64, or much too long.
    #[error("line {line} is not {KEY_LEN} bytes in Base64, as `swim keygen` makes")]
    Malformed {
        /// Its number, from 1.
        line: usize,
    },
    /// A line is Base64, but not of 32 bytes.
    #[error("line {line}: {KEY_LEN} bytes are needed, this has {len}")]
    WrongLen {
        /// Its number, from 1.
        line: usize,
        /// Its length in bytes.
        len: usize,
    },
    /// The key in a line cannot be added to those before it.
    #[error("line {line}: {reason}")]
    Rejected {
        /// Its number, from 1.
        line: usize,
        /// The reason.
        reason: KeyError,
    },
    /// The text has only comments and empty lines.
    #[error("there is no key in it")]
    NoKey,
}

fn decode(encoded: &str, line: usize) -> Result<Key, KeyTextError> {
    let mut buffer = Zeroizing::new([0; DECODED_LEN_MAX]);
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
