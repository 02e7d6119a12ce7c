//! Keys in a file: one a line in Base64, the one that encrypts first. `#` starts a comment.
//!
//! `swim keygen` writes such lines. Only the owner may read the file: the user of this process, or
//! root. If root owns the file, a group of this user may read it too, as for a Kubernetes secret
//! with `fsGroup`. A pipe is read to its end.
//!
//! To change the key of a running cluster, change the files of all members three times: append the
//! new key, move it to the first line, remove the old one. After each change, all members read
//! their files again ([`Swim::set_keys`](crate::Swim::set_keys); `swim agent` does so on SIGHUP).

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use swim_protocol::{KeyRing, KeyTextError};
use thiserror::Error;
use zeroize::Zeroizing;

/// The longest file, with comments.
const FILE_LEN_MAX: usize = 64 << 10;
/// How long to wait for the writer of a pipe.
const PIPE_WAIT_MAX: Duration = Duration::from_secs(5);
const PIPE_DELAY: Duration = Duration::from_millis(10);

/// Reads a file of keys.
///
/// # Errors
///
/// It cannot be read, other users may read or write it (on Unix), or a line is no key. Errors do
/// not quote a line: a mistyped key is a secret too.
pub fn read(path: &Path) -> Result<KeyRing, KeyFileError> {
    parse(&text_of(path)?)
}

/// The text of a file that has to be as private as a file of keys. For the command alone.
///
/// # Errors
///
/// As [`read`], for any text.
#[doc(hidden)]
pub fn text_of(path: &Path) -> Result<Zeroizing<String>, KeyFileError> {
    text_for(Reader::Own, path)
}

/// The same for a secret that a command sends to an agent. Root can use the file of the agent,
/// which may run as another user.
///
/// # Errors
///
/// As [`text_of`].
#[doc(hidden)]
pub fn text_for_agent(path: &Path) -> Result<Zeroizing<String>, KeyFileError> {
    text_for(Reader::Agent, path)
}

/// The process that uses a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    Own,
    Agent,
}

fn text_for(reader: Reader, path: &Path) -> Result<Zeroizing<String>, KeyFileError> {
    let mut file = open(path)?;
    refuse_exposed(&file, reader)?;
    let mut bytes = Zeroizing::new(vec![0; FILE_LEN_MAX + 1]);
    let len = fill(&mut file, &mut bytes)?;
    let bytes = bytes.get(..len).filter(|text| text.len() <= FILE_LEN_MAX);
    let text = std::str::from_utf8(bytes.ok_or(KeyFileError::TooLong)?);
    Ok(Zeroizing::new(text.map_err(|_| KeyFileError::NotText)?.to_owned()))
}

/// Does not wait until a pipe has a writer.
fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, nix::libc::O_NONBLOCK);
    options.open(path)
}

/// Reads until the end, or until `text` is full. The buffer is never moved, so that no copy of a
/// key remains. Returns the length.
fn fill(file: &mut File, text: &mut [u8]) -> io::Result<usize> {
    let begun = Instant::now();
    let mut len = 0;
    while let Some(rest) = text.get_mut(len..).filter(|rest| !rest.is_empty()) {
        match file.read(rest) {
            Ok(0) => break,
            Ok(count) => len += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if begun.elapsed() > PIPE_WAIT_MAX {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                thread::sleep(PIPE_DELAY);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(len)
}

fn parse(text: &str) -> Result<KeyRing, KeyFileError> {
    Ok(KeyRing::from_text(text)?)
}

#[cfg(unix)]
fn refuse_exposed(file: &File, reader: Reader) -> Result<(), KeyFileError> {
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    let metadata = file.metadata()?;
    if !metadata.is_file() && !metadata.file_type().is_fifo() {
        return Err(KeyFileError::NotAFile);
    }
    let user = user_of(reader, nix::unistd::geteuid().as_raw(), metadata.uid());
    check_access(metadata.uid(), user, metadata.mode() & 0o777)
}

/// The user that has to be able to trust a file of `owner`. Root could read the file as that user.
#[cfg(unix)]
fn user_of(reader: Reader, user: u32, owner: u32) -> u32 {
    /// For a file of root, any user whose group may read the file.
    const OF_A_SERVICE: u32 = u32::MAX;
    match (reader, user, owner) {
        (Reader::Agent, ROOT, ROOT) => OF_A_SERVICE,
        (Reader::Agent, ROOT, owner) => owner,
        _ => user,
    }
}

#[cfg(unix)]
const ROOT: u32 = 0;

/// Whether `user` may trust a file of `owner` with the permissions `mode`.
#[cfg(unix)]
fn check_access(owner: u32, user: u32, mode: u32) -> Result<(), KeyFileError> {
    /// Read and write permissions of the group and of all other users.
    const OTHERS: u32 = 0o066;
    const GROUP_READS: u32 = 0o040;
    let is_handed_out = owner == ROOT && user != ROOT;
    let forbidden = if is_handed_out { OTHERS & !GROUP_READS } else { OTHERS };
    if ![user, ROOT].contains(&owner) {
        Err(KeyFileError::Foreign { owner })
    } else if mode & forbidden != 0 {
        Err(KeyFileError::Exposed { mode })
    } else {
        Ok(())
    }
}

#[cfg(not(unix))]
fn refuse_exposed(file: &File, _reader: Reader) -> Result<(), KeyFileError> {
    if file.metadata()?.is_dir() { Err(KeyFileError::NotAFile) } else { Ok(()) }
}

/// A file of keys cannot be used. The text includes the cause.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum KeyFileError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The path is that of a directory or a device.
    #[error("it is not a file")]
    NotAFile,
    /// The file belongs to another user than that of this process or root.
    #[error("it belongs to user {owner}: this user or root must own it")]
    Foreign {
        /// The number of its owner.
        owner: u32,
    },
    /// Other users may read or write it.
    #[error("others may read or write it (mode {mode:03o}): chmod 600 is needed")]
    Exposed {
        /// Its permissions.
        mode: u32,
    },
    /// The file is longer than 64 KiB.
    #[error("it is longer than {FILE_LEN_MAX} bytes")]
    TooLong,
    /// The file is not UTF-8.
    #[error("it is no text")]
    NotText,
    /// A line is no key, or the file has no key, or too many.
    #[error(transparent)]
    Text(#[from] KeyTextError),
}

#[cfg(test)]
mod tests {
    use swim_protocol::{KeyError, KeyId};

    use super::*;

    /// The id and the line of a key that depends on `number`, which is below 26.
    fn key(number: usize) -> (KeyId, String) {
        let line =
            format!("{}A=  # a key\n", char::from(b'A' + number as u8).to_string().repeat(42));
        (parse(&line).unwrap().primary(), line)
    }

    fn ids(ring: &KeyRing) -> Vec<KeyId> {
        ring.ids().collect()
    }

    #[test]
    fn a_file_holds_the_primary_key_first_and_comments() {
        let [(one, first), (two, second)] = [0, 1].map(key);
        let text = format!("# of the cluster prod\n\n  {first}{second}");
        assert_eq!(ids(&parse(&text).unwrap()), [one, two]);
        assert_ne!(one, two);
    }

    #[test]
    fn an_invalid_key_is_reported_by_its_line_and_not_quoted() {
        let (_, good) = key(1);
        for bad in ["secret", &good[1..44], &"A".repeat(400)] {
            let error = parse(&format!("{good}{bad}\n")).unwrap_err();
            assert!(
                matches!(error, KeyFileError::Text(KeyTextError::Malformed { line: 2 })),
                "{bad}: {error}"
            );
            assert!(!format!("{error} {error:?}").contains(bad), "{error}");
        }
        for (bad, len) in [("AAAA", 3), ("//////////8=", 8), (&"A".repeat(32), 24)] {
            let error = parse(&format!("{good}{bad}\n")).unwrap_err();
            let expected = format!("line 2: 32 bytes are needed, this has {len}");
            assert_eq!(error.to_string(), expected);
        }
        assert!(matches!(parse("# nothing\n"), Err(KeyFileError::Text(KeyTextError::NoKey))));
    }

    #[test]
    fn more_keys_than_a_ring_holds_are_refused() {
        let text: String = (0..=swim_protocol::KEYS_MAX).map(|number| key(number).1).collect();
        let error = parse(&text).unwrap_err();
        assert!(
            matches!(
                error,
                KeyFileError::Text(KeyTextError::Rejected { line: 5, reason: KeyError::Full })
            ),
            "{error}"
        );
        assert_eq!(error.to_string(), "line 5: the key ring is full (4 keys); remove a key first");
    }

    #[cfg(unix)]
    #[test]
    fn a_group_may_read_what_root_hands_to_it() {
        const ME: u32 = 1_000;
        for (owner, user, mode) in [(ME, ME, 0o600), (0, ME, 0o440), (0, ME, 0o640), (0, 0, 0o400)]
        {
            assert!(check_access(owner, user, mode).is_ok(), "{owner} {user} {mode:o}");
        }
        for (owner, user, mode) in [(ME, ME, 0o640), (0, ME, 0o460), (0, ME, 0o444), (0, 0, 0o440)]
        {
            let result = check_access(owner, user, mode);
            assert!(matches!(result, Err(KeyFileError::Exposed { .. })), "{owner} {user} {mode:o}");
        }
        let foreign = check_access(ME, 0, 0o600);
        assert!(
            matches!(foreign, Err(KeyFileError::Foreign { owner: ME })),
            "root trusts only its own files"
        );
        assert!(matches!(check_access(7, ME, 0o600), Err(KeyFileError::Foreign { owner: 7 })));
    }

    #[cfg(unix)]
    #[test]
    fn commands_of_root_can_use_each_file_that_the_agent_can_use() {
        const SERVICE: u32 = 999;
        let check = |user, owner, mode| {
            check_access(owner, user_of(Reader::Agent, user, owner), mode).is_ok()
        };
        for (owner, mode) in [(SERVICE, 0o600), (ROOT, 0o640), (ROOT, 0o600)] {
            assert!(check(ROOT, owner, mode), "{owner} {mode:o}");
        }
        for (owner, mode) in [(SERVICE, 0o640), (SERVICE, 0o604), (ROOT, 0o644), (ROOT, 0o660)] {
            assert!(!check(ROOT, owner, mode), "{owner} {mode:o}");
        }
        assert!(!check(SERVICE, 7, 0o600), "only root can use files of others");
    }
}
