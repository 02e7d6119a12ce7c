//! The file of a member for state that survives restarts.
//!
//! It consists of lines: `swim-data 1`, then keys with a value, then the other members with id and
//! address, and a checksum. A `member` was alive if its generation follows, else lost; one that had
//! `left` stands under that key. Later versions can add keys, which readers skip. An incompatible
//! format has another first line.
//!
//! The file is replaced atomically.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_protocol::{Incarnation, NodeId};
use thiserror::Error;

use crate::disk::private_file;

/// The first line, with the version of the format.
const FORMAT: &str = "swim-data 1";
/// More members are not saved: one that answers is enough to find the others.
pub(crate) const MEMBERS_KEPT_MAX: usize = 100_000;
/// Why a file cannot be used.
pub(super) const UNKNOWN_FORMAT: &str = "the format is unknown";
pub(super) const WRONG_CHECKSUM: &str = "the checksum is wrong";
/// A longer file is no state file.
const LEN_MAX: u64 = 8 << 20;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Saved {
    pub local: SavedLocal,
    /// The other members. If an id is repeated, the first counts.
    pub members: Vec<SavedMember>,
}

/// Another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SavedMember {
    pub id: NodeId,
    pub address: SocketAddr,
    pub last_state: LastState,
}

/// The state of a member when it was saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastState {
    /// With the [generation](swim_protocol::Member::generation) of its process.
    Alive {
        generation: u16,
    },
    Lost,
    Left,
}

/// The state of the member itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SavedLocal {
    pub incarnation: Incarnation,
    pub grace_period: Duration,
    /// Its address. `None` in files of earlier versions.
    pub address: Option<SocketAddr>,
}

impl Saved {
    /// The content of the file, or `None` without one. A damaged file is moved aside, and so is one
    /// of another user. Blocks.
    ///
    /// # Errors
    ///
    /// The file cannot be opened: a wrong path, or no permission.
    pub(crate) fn read(path: &Path) -> io::Result<Option<Result<Self, DataError>>> {
        let file = match private_file::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Ok(Some(Err(ignore(path, error.to_string()))));
            }
            opened => opened?,
        };
        let mut bytes = Vec::new();
        let state = match file.take(LEN_MAX).read_to_end(&mut bytes) {
            Ok(_) => Self::decode(&bytes).map_err(str::to_owned),
            Err(error) => Err(format!("cannot be read: {error}")),
        };
        Ok(Some(state.map_err(|reason| ignore(path, reason))))
    }

    pub(crate) fn encode(&self) -> String {
        let incarnation = self.local.incarnation.number();
        let grace_period_us =
            u64::try_from(self.local.grace_period.as_micros()).unwrap_or(u64::MAX);
        let mut text =
            format!("{FORMAT}\nincarnation {incarnation}\ngrace_period_us {grace_period_us}\n");
        if let Some(address) = self.local.address {
            // Writing to a string never fails.
            let _ = writeln!(text, "address {address}");
        }
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_by_key(|member| member.id);
        members.dedup_by_key(|member| member.id);
        for SavedMember { id, address, last_state } in members.into_iter().take(MEMBERS_KEPT_MAX) {
            let _ = match last_state {
                LastState::Alive { generation } => {
                    writeln!(text, "member {id} {address} {generation}")
                }
                LastState::Lost => writeln!(text, "member {id} {address}"),
                LastState::Left => writeln!(text, "left {id} {address}"),
            };
        }
        let checksum = crc32fast::hash(text.as_bytes());
        let _ = writeln!(text, "crc32 {checksum:08x}");
        text
    }

    fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let text = std::str::from_utf8(bytes).map_err(|_| WRONG_CHECKSUM)?;
        if !text.starts_with(FORMAT) {
            return Err(UNKNOWN_FORMAT);
        }
        let checked_len = text.rfind("crc32 ").ok_or(WRONG_CHECKSUM)?;
        let (checked, checksum) = text.split_at(checked_len);
        if checksum != format!("crc32 {:08x}\n", crc32fast::hash(checked.as_bytes())) {
            return Err(WRONG_CHECKSUM);
        }
        let local = SavedLocal {
            incarnation: Incarnation::new(value(checked, "incarnation ")?),
            grace_period: Duration::from_micros(value(checked, "grace_period_us ")?),
            address: value(checked, "address ").ok(),
        };
        let members = checked.lines().filter_map(|line| {
            let left = || line.strip_prefix("left ").map(|left| member(left, true));
            line.strip_prefix("member ").map(|found| member(found, false)).or_else(left)
        });
        let members = members.collect::<Option<_>>().ok_or(UNKNOWN_FORMAT)?;
        Ok(Self { local, members })
    }
}

fn value<T: std::str::FromStr>(text: &str, key: &str) -> Result<T, &'static str> {
    let value = text.lines().find_map(|line| line.strip_prefix(key));
    value.and_then(|value| value.parse().ok()).ok_or(UNKNOWN_FORMAT)
}

/// An id, an address, and perhaps a generation. Later versions can append fields.
fn member(text: &str, has_left: bool) -> Option<SavedMember> {
    let mut words = text.split(' ');
    let id = NodeId::new(u64::from_str_radix(words.next()?, 16).ok()?);
    let address = words.next()?.parse().ok()?;
    let generation = words.next().and_then(|word| word.parse().ok());
    let last_state = match generation {
        _ if has_left => LastState::Left,
        Some(generation) => LastState::Alive { generation },
        None => LastState::Lost,
    };
    Some(SavedMember { id, address, last_state })
}

fn ignore(path: &Path, reason: String) -> DataError {
    let moved_to = move_aside(path, "state.damaged");
    DataError::Ignored { path: path.to_owned(), moved_to, reason }
}

/// Gives a damaged file another extension, if the disk allows it. Returns its path then. Blocks.
pub(crate) fn move_aside(path: &Path, extension: &str) -> PathBuf {
    let damaged = path.with_extension(extension);
    match fs::rename(path, &damaged) {
        Ok(()) => damaged,
        Err(_) => path.to_owned(),
    }
}

/// An error of [`Options::data_dir`](crate::Options::data_dir). The member runs without saved
/// state.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DataError {
    /// The file was damaged, or belongs to another user: this member started without saved state.
    #[error(
        "the saved state {} is ignored{}: {reason}; join through a seed",
        path.display(),
        moved(path, moved_to)
    )]
    Ignored {
        /// The file.
        path: PathBuf,
        /// Its new path, where it replaces an older one. Equal to `path` if it could not be moved.
        moved_to: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The file of the values was damaged, or belongs to another user: this member started without
    /// values, and gets those of the others.
    #[error(
        "the saved values {} are ignored{}: {reason}; this member gets the values of the others",
        path.display(),
        moved(path, moved_to)
    )]
    ValuesIgnored {
        /// The file.
        path: PathBuf,
        /// Its new path, where it replaces an older one. Equal to `path` if it could not be moved.
        moved_to: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The saved values have another label than this member's cluster, or no key in common with it.
    /// They were not merged into the cluster.
    #[error(
        "the saved values {} belong to another cluster (another label, or no key in common), so \
         they are ignored and moved to {}; if this cluster should have them, import that file",
        path.display(),
        moved_to.display()
    )]
    ForeignValues {
        /// The file.
        path: PathBuf,
        /// Its new path, where it replaces an older one.
        moved_to: PathBuf,
    },
    /// The cluster has deleted some of the saved values while this member was stopped. That is
    /// normal, unless the file was a backup that should have restored them.
    #[error(
        "the cluster has deleted {deleted} of the saved values, and they stay deleted; to restore \
         them, import the copy of the file, {}",
        copy.display()
    )]
    ValuesSuperseded {
        /// The number of deleted values.
        deleted: usize,
        /// The file as it was when this member started. It replaces an older copy.
        copy: PathBuf,
    },
    /// The latest state could not be written. This is tried again.
    #[error("cannot write the state to {}: {reason}", path.display())]
    NotWritten {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        reason: String,
    },
}

/// What became of an ignored file.
fn moved(path: &Path, moved_to: &Path) -> String {
    if moved_to == path { String::new() } else { format!(" and moved to {}", moved_to.display()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, address: &str, last_state: LastState) -> SavedMember {
        SavedMember { id: NodeId::new(id), address: address.parse().unwrap(), last_state }
    }

    fn state() -> Saved {
        let local = SavedLocal {
            incarnation: Incarnation::new(17),
            grace_period: Duration::from_micros(2_500_001),
            address: Some(([10, 0, 0, 9], 7).into()),
        };
        let members = vec![
            member(0xab, "10.0.0.1:7", LastState::Alive { generation: 65_535 }),
            member(0xcd, "[2001:db8::1]:7946", LastState::Lost),
            member(0xef, "10.0.0.2:7", LastState::Left),
        ];
        Saved { local, members }
    }

    fn with_checksum(text: &str) -> String {
        format!("{text}crc32 {:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    #[test]
    fn the_file_is_as_documented_and_reads_back_the_same() {
        let text = state().encode();
        assert!(text.starts_with(
            "swim-data 1\nincarnation 17\ngrace_period_us 2500001\n\
             address 10.0.0.9:7\nmember ab 10.0.0.1:7 65535\nmember cd [2001:db8::1]:7946\n\
             left ef 10.0.0.2:7\ncrc32 "
        ));
        assert_eq!(Saved::decode(text.as_bytes()), Ok(state()));
        let incarnation = Incarnation::new(u32::MAX);
        let local = SavedLocal { incarnation, grace_period: Duration::ZERO, address: None };
        let extremes = Saved { local, members: Vec::new() };
        assert_eq!(Saved::decode(extremes.encode().as_bytes()), Ok(extremes));
    }

    /// Where others can write, a link in the place of the new file would lead to a file of theirs,
    /// or to one that this process may write and they may not.
    #[cfg(unix)]
    #[test]
    fn a_link_in_the_place_of_the_new_file_is_not_followed() {
        let directory = std::env::temp_dir().join(format!("swim-link-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("7.state");
        let elsewhere = directory.join("elsewhere");
        fs::write(&elsewhere, "untouched").unwrap();
        std::os::unix::fs::symlink(&elsewhere, path.with_extension("state.new")).unwrap();
        crate::disk::private_file::replace(&path, state().encode()).unwrap();
        assert_eq!(fs::read_to_string(&elsewhere).unwrap(), "untouched");
        assert_eq!(Saved::read(&path).unwrap().unwrap(), Ok(state()));
        let mode =
            std::os::unix::fs::PermissionsExt::mode(&fs::metadata(&path).unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600);
        fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn keys_and_words_of_later_versions_are_skipped() {
        let text = "swim-data 1\nzone eu\nmember ab 10.0.0.1:7 65535 eu\n\
                    member cd [2001:db8::1]:7946 eu\nleft ef 10.0.0.2:7 eu\n\
                    address 10.0.0.9:7\ngrace_period_us 2500001\nincarnation 17\n";
        assert_eq!(Saved::decode(with_checksum(text).as_bytes()), Ok(state()));
    }

    #[test]
    fn a_member_stands_in_the_file_once_as_it_was_added_first() {
        let twice = Saved {
            members: [state().members, vec![member(0xab, "10.0.0.9:7", LastState::Left)]].concat(),
            ..state()
        };
        assert_eq!(Saved::decode(twice.encode().as_bytes()), Ok(state()));
    }

    #[test]
    fn as_many_members_as_are_kept_fit_the_file() {
        let longest = |id| SavedMember {
            id: NodeId::new(u64::MAX - id),
            address: ([u16::MAX; 8], u16::MAX).into(),
            last_state: LastState::Alive { generation: u16::MAX },
        };
        let members = (0..=MEMBERS_KEPT_MAX as u64).map(longest).collect();
        let text = Saved { members, ..state() }.encode();
        assert!(text.len() as u64 <= LEN_MAX);
        let kept = Saved::decode(text.as_bytes()).map(|state| state.members.len());
        assert_eq!(kept, Ok(MEMBERS_KEPT_MAX));
    }

    #[test]
    fn another_format_is_not_guessed_at() {
        for text in ["swim-state 2\n", "", "swim-data 1\nincarnation 17\n", "#!/bin/sh\n"] {
            assert_eq!(
                Saved::decode(with_checksum(text).as_bytes()),
                Err(UNKNOWN_FORMAT),
                "{text:?}"
            );
        }
        let many = "swim-data 1\nincarnation 4294967296\ngrace_period_us 0\n";
        assert_eq!(Saved::decode(with_checksum(many).as_bytes()), Err(UNKNOWN_FORMAT));
        for member in ["", "ab", "xy 10.0.0.1:7", "ab db-1:7946"] {
            let text = format!("swim-data 1\nincarnation 1\ngrace_period_us 0\nmember {member}\n");
            assert_eq!(
                Saved::decode(with_checksum(&text).as_bytes()),
                Err(UNKNOWN_FORMAT),
                "{member}"
            );
        }
    }

    #[test]
    fn every_cut_and_every_flipped_bit_is_noticed() {
        let text = state().encode().into_bytes();
        for len in 0..text.len() {
            assert!(Saved::decode(&text[..len]).is_err(), "cut to {len}");
        }
        for bit in 0..text.len() * 8 {
            let mut flipped = text.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Saved::decode(&flipped).is_err(), "bit {bit}");
        }
        assert!(Saved::decode(&[text.clone(), text].concat()).is_err(), "written twice");
    }
}
