//! The token that clients send over TCP.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use ctutils::CtEq;
use swim_answers::key_editing;
use swim_tokio::key_file::{self, KeyFileError};
use zeroize::Zeroizing;

use crate::failure::Failure;

/// Shorter tokens could be guessed.
const TOKEN_LEN_MIN: usize = 16;
const TOKEN_LEN_MAX: usize = 1_024;
/// The scheme of the header `Authorization`.
const BEARER: &str = "Bearer";

/// The token of an agent, and the file that it is in. Clones share it.
#[derive(Clone)]
pub struct SharedToken(Arc<(PathBuf, RwLock<Token>)>);

impl SharedToken {
    pub fn new(file: &Path, token: Token) -> Self {
        Self(Arc::new((file.to_owned(), RwLock::new(token))))
    }

    /// The token is valid after every change.
    pub fn get(&self) -> Token {
        self.0.1.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads the file again. After an error, the former token stays.
    ///
    /// # Errors
    ///
    /// The file has no usable token, or others can read it.
    pub fn reload(&self) -> Result<(), Failure> {
        let token = Token::read(&self.0.0)?;
        *self.0.1.write().unwrap_or_else(PoisonError::into_inner) = token;
        Ok(())
    }
}

/// A secret that clients send with each request.
#[derive(Clone)]
pub struct Token(Zeroizing<String>);

impl Token {
    /// Reads a file that contains only the token.
    ///
    /// # Errors
    ///
    /// It cannot be read, other users can read it, or it has no usable token.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        Self::from_file(path, key_file::text_of(path))
    }

    /// The same for a command, which root can run with the token file of the agent.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub fn read_for_command(path: &Path) -> Result<Self, Failure> {
        Self::from_file(path, key_file::text_for_agent(path))
    }

    fn from_file(
        path: &Path,
        text: Result<Zeroizing<String>, KeyFileError>,
    ) -> Result<Self, Failure> {
        let failure = |reason: &str| {
            Failure::Runtime(format!("cannot use the token file {}: {reason}", path.display()))
        };
        let text = text.map_err(|error| failure(&error.to_string()))?;
        Self::new(text.trim()).ok_or_else(|| {
            failure(&format!(
                "expected one word of {TOKEN_LEN_MIN} to {TOKEN_LEN_MAX} ASCII characters"
            ))
        })
    }

    /// `None` if it cannot be a token.
    pub fn new(text: &str) -> Option<Self> {
        let is_valid = (TOKEN_LEN_MIN..=TOKEN_LEN_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then(|| Self(Zeroizing::new(text.to_owned())))
    }

    /// # Errors
    ///
    /// The random number generator of the system failed.
    pub fn random() -> io::Result<Self> {
        let (_, line) = key_editing::generate()?;
        let word = line.split_whitespace().next().and_then(Self::new);
        word.ok_or_else(|| io::Error::other("no token"))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The value of the header `Authorization`.
    pub fn header(&self) -> String {
        format!("{BEARER} {}", self.as_str())
    }

    /// Takes as long for any wrong token of this length.
    pub fn is_in(&self, headers: &HeaderMap) -> bool {
        let given = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let Some((scheme, given)) = given.and_then(|value| value.split_once(' ')) else {
            return false;
        };
        self.is_equal(given.trim_start().as_bytes()) && scheme.eq_ignore_ascii_case(BEARER)
    }

    /// The same for a token alone.
    pub fn is_equal(&self, given: &[u8]) -> bool {
        given.ct_eq(self.as_str().as_bytes()).to_bool()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authorization(value: &str) -> HeaderMap {
        [(AUTHORIZATION, value.parse().unwrap())].into_iter().collect()
    }

    #[test]
    fn only_the_whole_token_is_accepted() {
        let token = Token::new("0123456789abcdef").unwrap();
        for scheme in ["Bearer", "bearer", "BEARER "] {
            assert!(token.is_in(&authorization(&format!("{scheme} 0123456789abcdef"))));
        }
        for wrong in [
            "0123456789abcdef",
            "Basic 0123456789abcdef",
            "Bearer ",
            "Bearer 0123456789abcdeF",
            "Bearer 0123",
        ] {
            assert!(!token.is_in(&authorization(wrong)), "{wrong}");
        }
        assert!(!token.is_in(&HeaderMap::new()));
        for unusable in ["", "short", "with a space in it", &"x".repeat(TOKEN_LEN_MAX + 1)] {
            assert!(Token::new(unusable).is_none(), "{unusable}");
        }
    }
}
