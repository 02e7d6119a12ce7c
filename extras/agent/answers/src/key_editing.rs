//! Generates keys, and creates and changes key files. `swim_tokio::key_file` reads them.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use base64ct::{Base64, Encoding};
#[cfg(unix)]
use nix::fcntl::{Flock, FlockArg};
use swim_protocol::{KEY_LEN, Key, KeyError, KeyId, KeyRing, KeyTextError};
use swim_tokio::key_file::{KeyFileError, text_of};
use swim_tokio::private_file;
use thiserror::Error;
use zeroize::Zeroizing;

/// The length of a key in Base64.
const TEXT_LEN: usize = KEY_LEN.div_ceil(3) * 4;

/// How often the file can be replaced while this process waits for its lock.
#[cfg(unix)]
const LOCK_ATTEMPTS_MAX: usize = 1_024;

/// One step of a key change. Repeating a step changes nothing.
#[derive(Clone, Copy)]
pub enum KeyChange<'a> {
    /// Adds the key in this line, as [`generate`] returns it, as the last one.
    Add(&'a str),
    /// Moves a key to the front: members encrypt with it.
    Use(KeyId),
    /// Removes a key that is not the first one.
    Remove(KeyId),
}

/// The id of the key in a line of a file.
///
/// # Errors
///
/// The line has no key.
pub fn id(line: &str) -> Result<KeyId, KeyFileError> {
    key_id(without_comment(line), 1)
}

/// Generates a key. Returns its id, and a line for a file of keys with the id in a comment.
///
/// # Errors
///
/// The random number generator of the system failed.
pub fn generate() -> io::Result<(KeyId, KeyLine)> {
    let mut bytes = Zeroizing::new([0; KEY_LEN]);
    getrandom::fill(bytes.as_mut_slice()).map_err(io::Error::other)?;
    let id = Key::new(*bytes).id();
    let mut text = Zeroizing::new([0; TEXT_LEN]);
    let text = Base64::encode(bytes.as_slice(), text.as_mut_slice()).map_err(io::Error::other)?;
    let comment = format!("  # key {id}\n");
    let mut line = Zeroizing::new(String::with_capacity(text.len() + comment.len()));
    line.push_str(text);
    line.push_str(&comment);
    Ok((id, KeyLine(line)))
}

/// A line for a file of keys: made by [`generate`]. Its bytes are overwritten when it is dropped.
pub struct KeyLine(Zeroizing<String>);

impl std::ops::Deref for KeyLine {
    type Target = String;

    fn deref(&self) -> &String {
        &self.0
    }
}

/// Without the key.
impl std::fmt::Debug for KeyLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyLine").finish_non_exhaustive()
    }
}

/// Writes a new file that only its owner may read.
///
/// # Errors
///
/// The file exists, or cannot be written.
pub fn create(path: &Path, line: &str) -> io::Result<()> {
    let mut file = private_file::create(path)?;
    let written = file.write_all(line.as_bytes()).and_then(|()| file.sync_all());
    if written.is_err() {
        // The next try would find a file without a key.
        let _ = fs::remove_file(path);
    }
    written
}

/// Changes a file of keys, and returns the keys that it has now. Comments stay. After a crash the
/// file has either the old keys or the new ones.
///
/// # Errors
///
/// The file cannot be read or replaced, or the step is impossible. The file is unchanged.
pub fn change(path: &Path, change: KeyChange<'_>) -> Result<KeyRing, KeyChangeError> {
    // A link stays a link.
    let path = fs::canonicalize(path).map_err(KeyFileError::Io)?;
    let _lock = lock(&path).map_err(KeyFileError::Io)?;
    let text = text_of(&path)?;
    let changed = changed(&text, change)?;
    let ring = KeyRing::from_text(&changed).map_err(KeyFileError::Text)?;
    if *changed != *text {
        if !path.is_file() {
            return Err(KeyFileError::NotAFile.into());
        }
        private_file::replace(&path, &changed).map_err(KeyChangeError::NotWritten)?;
    }
    Ok(ring)
}

/// Lets agents that share the file change it one after another. Only users who may read the file
/// can hold this lock.
#[cfg(unix)]
fn lock(path: &Path) -> io::Result<Flock<fs::File>> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
    for _ in 0..LOCK_ATTEMPTS_MAX {
        // Opening a pipe would wait for its writer.
        let file = fs::File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path)?;
        let lock = Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| error)?;
        let (locked, current) = (lock.metadata()?, fs::metadata(path)?);
        if (locked.dev(), locked.ino()) == (current.dev(), current.ino()) {
            return Ok(lock);
        }
        // The former holder has replaced the file.
    }
    Err(io::Error::new(io::ErrorKind::ResourceBusy, "other processes replace it all the time"))
}

#[cfg(not(unix))]
fn lock(_path: &Path) -> io::Result<Option<fs::File>> {
    Ok(None)
}

fn changed(text: &str, change: KeyChange<'_>) -> Result<Zeroizing<String>, KeyChangeError> {
    let lines = (1..).zip(text.lines()).map(|(number, line)| Line::read(line, number));
    let mut lines = lines.collect::<Result<Vec<_>, _>>()?;
    let first = lines.iter().position(|line| line.key.is_some()).unwrap_or_default();
    let find = |id| lines.iter().position(|line| line.key == Some(id));
    match change {
        KeyChange::Add(line) => {
            let added = Line::read(line.trim_end(), 1).map_err(|_| KeyChangeError::NotOneKey)?;
            let id = added.key.filter(|_| !added.text.contains('\n'));
            if find(id.ok_or(KeyChangeError::NotOneKey)?).is_none() {
                lines.push(added);
            }
        }
        KeyChange::Use(id) => {
            let at = find(id).ok_or(KeyError::Unknown(id))?;
            let used = lines.remove(at);
            lines.insert(first, used);
        }
        KeyChange::Remove(id) => match find(id) {
            Some(at) if at == first => return Err(KeyError::Primary(id).into()),
            Some(at) => drop(lines.remove(at)),
            None => {}
        },
    }
    let len = text.len() + lines.last().map_or(0, |line| line.text.len()) + 2;
    let mut changed = Zeroizing::new(String::with_capacity(len));
    for line in lines {
        changed.push_str(line.text);
        changed.push('\n');
    }
    Ok(changed)
}

struct Line<'a> {
    text: &'a str,
    /// `None` for a comment.
    key: Option<KeyId>,
}

impl<'a> Line<'a> {
    fn read(text: &'a str, number: usize) -> Result<Self, KeyFileError> {
        let key = match without_comment(text) {
            "" => None,
            encoded => Some(key_id(encoded, number)?),
        };
        Ok(Self { text, key })
    }
}

fn without_comment(line: &str) -> &str {
    line.split('#').next().unwrap_or_default().trim()
}

/// The id of the one key in `text`, which is the line with the number `line`, without its comment.
fn key_id(text: &str, line: usize) -> Result<KeyId, KeyFileError> {
    match KeyRing::from_text(text) {
        Ok(ring) if !text.contains('\n') => Ok(ring.primary()),
        Err(KeyTextError::WrongLen { len, .. }) => Err(KeyTextError::WrongLen { line, len }.into()),
        Err(KeyTextError::NoKey) => Err(KeyTextError::WrongLen { line, len: 0 }.into()),
        _ => Err(KeyTextError::Malformed { line }.into()),
    }
}

/// A file of keys is unchanged.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum KeyChangeError {
    /// The file cannot be used, or the new key is malformed, or the file has no room for it.
    #[error(transparent)]
    File(#[from] KeyFileError),
    /// The file has no such key, or the first key was to be removed.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The text to add is not one line with a key.
    #[error("expected one line with a key, as `swim keygen` makes")]
    NotOneKey,
    /// The file cannot be replaced.
    #[error("it cannot be replaced: {0}")]
    NotWritten(io::Error),
}

#[cfg(test)]
mod tests {
    use swim_protocol::KEYS_MAX;

    use super::*;

    #[test]
    fn a_key_is_exchanged_in_three_steps_that_keep_comments() {
        let [(old, first), (new, second)] = [(); 2].map(|()| generate().unwrap());
        let step = |text: &str, change| (*changed(text, change).unwrap()).clone();
        let start = format!("# prod\n{}", *first);
        let added = step(&start, KeyChange::Add(&second));
        assert_eq!(added, format!("{start}{}", *second));
        assert_eq!(step(&added, KeyChange::Add(&second)), added);
        let used = step(&added, KeyChange::Use(new));
        assert_eq!(used, format!("# prod\n{}{}", *second, *first));
        assert_eq!(step(&used, KeyChange::Use(new)), used);
        let removed = step(&used, KeyChange::Remove(old));
        assert_eq!(removed, format!("# prod\n{}", *second));
        assert_eq!(step(&removed, KeyChange::Remove(old)), removed);
    }

    #[test]
    fn the_key_that_encrypts_is_not_removed_and_an_unknown_one_not_used() {
        let [(old, first), (new, _)] = [(); 2].map(|()| generate().unwrap());
        let error = |change| changed(&first, change).unwrap_err().to_string();
        assert!(error(KeyChange::Remove(old)).contains("use another key first"));
        assert!(error(KeyChange::Use(new)).contains("add it first"));
        assert!(error(KeyChange::Add("secret")).contains("one line with a key"));
    }

    #[test]
    fn a_created_file_is_read_again_and_never_overwritten() {
        let path = std::env::temp_dir().join(format!("swim-created-keys-{}", std::process::id()));
        let _ = fs::remove_file(&path);
        let (id, line) = generate().unwrap();
        create(&path, &line).unwrap();
        let error = create(&path, &generate().unwrap().1).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(swim_tokio::key_file::read(&path).unwrap().ids().collect::<Vec<_>>(), [id]);
        fs::remove_file(&path).unwrap();
    }

    #[test]
    fn exactly_one_key_is_added() {
        let [(_, first), (_, second), (_, third)] = [(); 3].map(|()| generate().unwrap());
        for text in ["", "# a comment", &format!("{}{}", *second, *third)] {
            let error = changed(&first, KeyChange::Add(text)).map(drop).unwrap_err();
            assert!(error.to_string().contains("one line with a key"), "{text}: {error}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn processes_that_share_a_file_do_not_undo_the_changes_of_each_other() {
        let path = std::env::temp_dir().join(format!("swim-shared-keys-{}", std::process::id()));
        let _ = fs::remove_file(&path);
        create(&path, &generate().unwrap().1).unwrap();
        // One key less than a file can have, so that each thread can add its own.
        std::thread::scope(|scope| {
            for _ in 1..KEYS_MAX {
                scope.spawn(|| {
                    for _ in 0..20 {
                        let (id, line) = generate().unwrap();
                        change(&path, KeyChange::Add(&line)).unwrap();
                        let ring = change(&path, KeyChange::Remove(id)).unwrap();
                        assert!(!ring.ids().any(|it| it == id));
                    }
                });
            }
        });
        assert_eq!(swim_tokio::key_file::read(&path).unwrap().ids().count(), 1);
        fs::remove_file(&path).unwrap();
    }
}
