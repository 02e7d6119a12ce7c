//! The state file, which holds the state that a member keeps across restarts.
//!
//! The format is line-based: the header `swim-data 1`, key-value pairs, the ID and address of each
//! peer, and a checksum. The `member` line of a live member ends with its generation, which
//! identifies its process. The line of a lost peer has no generation. A `left` line describes a
//! member that had left. Readers skip unknown keys, so later versions can add new ones. An
//! incompatible format changes the header.
//!
//! The file is replaced atomically.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use swim_protocol::NodeId;

use crate::disk::data_error::DataError;
use crate::disk::private_file;

/// The first line of the file, which includes the format version.
const FORMAT_HEADER: &str = "swim-data 1";
/// The maximum number of members to save. A single member that responds is enough to find the rest
/// of the cluster.
pub(crate) const MAX_SAVED_MEMBERS: usize = 100_000;
/// Error messages that explain why a file cannot be decoded.
pub(crate) const UNKNOWN_FORMAT: &str = "the format is unknown";
pub(crate) const WRONG_CHECKSUM: &str = "the checksum is wrong";
/// The maximum size of a valid state file.
const MAX_FILE_LEN: u64 = 8 << 20;

/// The contents of the state file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SavedState {
    pub local: SavedLocalState,
    /// The other members. If an ID appears more than once, the first entry wins.
    pub members: Vec<SavedMember>,
}

/// A peer recorded in the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SavedMember {
    pub id: NodeId,
    pub address: SocketAddr,
    pub status: SavedMemberStatus,
}

/// The status that a member had when the state file was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SavedMemberStatus {
    /// The member was alive, and its process had this
    /// [generation](swim_protocol::Member::generation).
    Alive {
        generation: u16,
    },
    Lost,
    Left,
}

/// The saved state of the local node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SavedLocalState {
    /// The [epoch](swim_protocol::Incarnation::epoch) that the local node has reached.
    pub epoch: u32,
    /// The address of the local node, or `None` in files written by earlier versions.
    pub address: Option<SocketAddr>,
    /// Whether the KV store was synchronized in this run or an earlier one.
    pub was_synchronized: bool,
}

impl SavedState {
    /// Reads the state file, blocking the thread. Returns `None` if the file does not exist. A file
    /// that is corrupt or owned by another user is moved aside and reported in the inner error.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be opened, for example because the path is wrong or
    /// permission is denied.
    pub(crate) fn read(path: &Path) -> io::Result<Option<Result<Self, DataError>>> {
        let file = match private_file::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Ok(Some(Err(move_aside_damaged_file(path, error.to_string()))));
            }
            opened => opened?,
        };
        let mut bytes = Vec::new();
        let state = match file.take(MAX_FILE_LEN).read_to_end(&mut bytes) {
            Ok(_) => Self::decode(&bytes).map_err(str::to_owned),
            Err(error) => Err(format!("cannot be read: {error}")),
        };
        Ok(Some(state.map_err(|reason| move_aside_damaged_file(path, reason))))
    }

    pub(crate) fn encode(&self) -> String {
        let epoch = self.local.epoch;
        let mut text = format!("{FORMAT_HEADER}\nepoch {epoch}\n");
        if let Some(address) = self.local.address {
            // Writing to a string never fails.
            let _ = writeln!(text, "address {address}");
        }
        if self.local.was_synchronized {
            text.push_str("synchronized true\n");
        }
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_by_key(|member| member.id);
        members.dedup_by_key(|member| member.id);
        for SavedMember { id, address, status } in members.into_iter().take(MAX_SAVED_MEMBERS) {
            let _ = match status {
                SavedMemberStatus::Alive { generation } => {
                    writeln!(text, "member {id} {address} {generation}")
                }
                SavedMemberStatus::Lost => writeln!(text, "member {id} {address}"),
                SavedMemberStatus::Left => writeln!(text, "left {id} {address}"),
            };
        }
        let checksum = crc32fast::hash(text.as_bytes());
        let _ = writeln!(text, "crc32 {checksum:08x}");
        text
    }

    fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let text = std::str::from_utf8(bytes).map_err(|_| WRONG_CHECKSUM)?;
        if !text.starts_with(FORMAT_HEADER) {
            return Err(UNKNOWN_FORMAT);
        }
        let checked_len = text.rfind("crc32 ").ok_or(WRONG_CHECKSUM)?;
        let (checked, checksum) = text.split_at(checked_len);
        if checksum != format!("crc32 {:08x}\n", crc32fast::hash(checked.as_bytes())) {
            return Err(WRONG_CHECKSUM);
        }
        let local = SavedLocalState {
            // Any epoch is safe, so a file without one is still worth its members.
            epoch: parse_value(checked, "epoch ").unwrap_or(0),
            address: parse_value(checked, "address ").ok(),
            was_synchronized: parse_value(checked, "synchronized ").unwrap_or(false),
        };
        let members = checked.lines().filter_map(|line| {
            let left = || line.strip_prefix("left ").map(|left| parse_member_line(left, true));
            line.strip_prefix("member ").map(|found| parse_member_line(found, false)).or_else(left)
        });
        let members = members.collect::<Option<_>>().ok_or(UNKNOWN_FORMAT)?;
        Ok(Self { local, members })
    }
}

fn parse_value<T: std::str::FromStr>(text: &str, key: &str) -> Result<T, &'static str> {
    let value = text.lines().find_map(|line| line.strip_prefix(key));
    value.and_then(|value| value.parse().ok()).ok_or(UNKNOWN_FORMAT)
}

/// Parses a member line: an ID, an address and an optional generation. Extra fields are ignored, so
/// later versions can append them.
fn parse_member_line(text: &str, has_left: bool) -> Option<SavedMember> {
    let mut fields = text.split(' ');
    let id = NodeId::new(u64::from_str_radix(fields.next()?, 16).ok()?);
    let address = fields.next()?.parse().ok()?;
    let generation = fields.next().and_then(|field| field.parse().ok());
    let status = match generation {
        _ if has_left => SavedMemberStatus::Left,
        Some(generation) => SavedMemberStatus::Alive { generation },
        None => SavedMemberStatus::Lost,
    };
    Some(SavedMember { id, address, status })
}

fn move_aside_damaged_file(path: &Path, reason: String) -> DataError {
    let moved_to = move_aside(path, "state.damaged");
    DataError::StateIgnored { path: path.to_owned(), moved_to, reason }
}

/// Renames an unusable file to the given extension, blocking the thread. Returns the new path, or
/// the original path if the rename fails.
pub(crate) fn move_aside(path: &Path, extension: &str) -> PathBuf {
    let damaged = path.with_extension(extension);
    match fs::rename(path, &damaged) {
        Ok(()) => damaged,
        Err(_) => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, address: &str, status: SavedMemberStatus) -> SavedMember {
        SavedMember { id: NodeId::new(id), address: address.parse().unwrap(), status }
    }

    fn state() -> SavedState {
        let local = SavedLocalState {
            epoch: 17,
            address: Some(([10, 0, 0, 9], 7).into()),
            was_synchronized: true,
        };
        let members = vec![
            member(0xab, "10.0.0.1:7", SavedMemberStatus::Alive { generation: 65_535 }),
            member(0xcd, "[2001:db8::1]:7946", SavedMemberStatus::Lost),
            member(0xef, "10.0.0.2:7", SavedMemberStatus::Left),
        ];
        SavedState { local, members }
    }

    fn with_checksum(text: &str) -> String {
        format!("{text}crc32 {:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    #[test]
    fn the_file_is_as_documented_and_reads_back_the_same() {
        let text = state().encode();
        assert!(text.starts_with(
            "swim-data 1\nepoch 17\n\
             address 10.0.0.9:7\nsynchronized true\nmember ab 10.0.0.1:7 65535\n\
             member cd [2001:db8::1]:7946\nleft ef 10.0.0.2:7\ncrc32 "
        ));
        assert_eq!(SavedState::decode(text.as_bytes()), Ok(state()));
        let local = SavedLocalState { epoch: u32::MAX, address: None, was_synchronized: false };
        let extremes = SavedState { local, members: Vec::new() };
        assert_eq!(SavedState::decode(extremes.encode().as_bytes()), Ok(extremes));
    }

    /// In a directory that other users can write to, a link planted at the temporary path could
    /// point to one of their files, or to a file that this process can write and they cannot.
    #[cfg(unix)]
    #[test]
    fn a_link_at_the_temporary_path_is_not_followed() {
        let directory = std::env::temp_dir().join(format!("swim-link-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("7.state");
        let elsewhere = directory.join("elsewhere");
        fs::write(&elsewhere, "untouched").unwrap();
        std::os::unix::fs::symlink(&elsewhere, path.with_extension("state.new")).unwrap();
        crate::disk::private_file::replace(&path, state().encode()).unwrap();
        assert_eq!(fs::read_to_string(&elsewhere).unwrap(), "untouched");
        assert_eq!(SavedState::read(&path).unwrap().unwrap(), Ok(state()));
        let mode =
            std::os::unix::fs::PermissionsExt::mode(&fs::metadata(&path).unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600);
        fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn keys_and_fields_of_other_versions_are_skipped() {
        let text = "swim-data 1\nzone eu\nsynchronized true\nmember ab 10.0.0.1:7 65535 eu\n\
                    member cd [2001:db8::1]:7946 eu\nleft ef 10.0.0.2:7 eu\n\
                    address 10.0.0.9:7\ngrace_period_us 2500001\nepoch 17\n";
        assert_eq!(SavedState::decode(with_checksum(text).as_bytes()), Ok(state()));
    }

    #[test]
    fn a_file_without_an_epoch_is_read_as_epoch_0() {
        let text = with_checksum("swim-data 1\nleft ef 10.0.0.2:7\n");
        let state = SavedState::decode(text.as_bytes()).unwrap();
        assert_eq!((state.local.epoch, state.members.len()), (0, 1));
    }

    #[test]
    fn only_the_first_entry_of_a_duplicate_member_is_saved() {
        let twice = SavedState {
            members: [state().members, vec![member(0xab, "10.0.0.9:7", SavedMemberStatus::Left)]]
                .concat(),
            ..state()
        };
        assert_eq!(SavedState::decode(twice.encode().as_bytes()), Ok(state()));
    }

    #[test]
    fn the_maximum_number_of_members_fits_in_the_file() {
        let longest = |id| SavedMember {
            id: NodeId::new(u64::MAX - id),
            address: ([u16::MAX; 8], u16::MAX).into(),
            status: SavedMemberStatus::Alive { generation: u16::MAX },
        };
        let members = (0..=MAX_SAVED_MEMBERS as u64).map(longest).collect();
        let text = SavedState { members, ..state() }.encode();
        assert!(text.len() as u64 <= MAX_FILE_LEN);
        let kept = SavedState::decode(text.as_bytes()).map(|state| state.members.len());
        assert_eq!(kept, Ok(MAX_SAVED_MEMBERS));
    }

    #[test]
    fn an_unknown_format_is_rejected() {
        for text in ["swim-state 2\n", "", "#!/bin/sh\n"] {
            assert_eq!(
                SavedState::decode(with_checksum(text).as_bytes()),
                Err(UNKNOWN_FORMAT),
                "{text:?}"
            );
        }
        for member in ["", "ab", "xy 10.0.0.1:7", "ab db-1:7946"] {
            let text = format!("swim-data 1\nepoch 1\nmember {member}\n");
            assert_eq!(
                SavedState::decode(with_checksum(&text).as_bytes()),
                Err(UNKNOWN_FORMAT),
                "{member}"
            );
        }
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_detected() {
        let text = state().encode().into_bytes();
        for len in 0..text.len() {
            assert!(SavedState::decode(&text[..len]).is_err(), "cut to {len}");
        }
        for bit in 0..text.len() * 8 {
            let mut flipped = text.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(SavedState::decode(&flipped).is_err(), "bit {bit}");
        }
        assert!(SavedState::decode(&[text.clone(), text].concat()).is_err(), "written twice");
    }
}
