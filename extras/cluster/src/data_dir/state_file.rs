//! The state file, `ID.state`: a [`Snapshot`] in JSON, with a few more fields for restarts of the
//! whole cluster. Readers skip unknown fields, and the file is replaced atomically.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swim_tokio::{NodeId, Snapshot};

use crate::disk::data_error::DataError;
use crate::disk::private_file;

/// The maximum size of a valid state file, which is enough for a million members.
const MAX_FILE_LEN: u64 = 128 << 20;

/// The contents of the state file. The default is the state before the first start.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SavedState {
    #[serde(flatten)]
    pub snapshot: Snapshot,
    pub local: SavedLocalState,
    /// The value at which the next process starts its Lamport clock.
    pub lamport_clock: u64,
}

/// The saved state of the local node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SavedLocalState {
    /// Whether the state entries were synchronized in this run or an earlier one.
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
    pub(super) fn read(path: &Path) -> io::Result<Option<Result<Self, DataError>>> {
        let file = match private_file::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Ok(Some(Err(move_aside(path, &error))));
            }
            opened => opened?,
        };
        let text = io::read_to_string(file.take(MAX_FILE_LEN));
        let state = text.and_then(|text| Ok(Self::decode(&text)?));
        Ok(Some(state.map_err(|error| move_aside(path, &error))))
    }

    /// Replaces the state file, blocking the thread.
    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        private_file::replace(path, serde_json::to_vec(self)?)
    }

    /// Returns the IDs of the other members, including those that had died or left.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.snapshot.peers().chain(self.snapshot.departed()).map(|(id, _)| id)
    }

    /// Returns `true` if the member had peers, and knew none of them to be alive.
    pub(super) fn was_last_member(&self) -> bool {
        !self.snapshot.has_live_peers() && self.members().next().is_some()
    }

    fn decode(text: &str) -> serde_json::Result<Self> {
        let mut state = convert_text_format(text).map_or_else(|| serde_json::from_str(text), Ok)?;
        move_fields_into_snapshot(&mut state);
        serde_json::from_value(state)
    }
}

/// Converts the file of a development version, which has departed members and generations beside
/// its snapshot. Returns `None` for any other file.
fn move_fields_into_snapshot(state: &mut Value) -> Option<()> {
    state.get("generations").or(state.get("left"))?;
    let mut departed = Vec::new();
    for (id, address) in state["left"].as_object().into_iter().flatten() {
        // No member has this ID, and a snapshot with it would be rejected as a whole.
        if id == "0" {
            continue;
        }
        let id = NodeId::new(id.parse().ok()?).to_string();
        departed.push(json!({ "id": id, "address": address }));
    }
    state["departed"] = departed.into();
    let generations = state["generations"].take();
    for peer in state["peers"].as_array_mut()? {
        peer["generation"] = generations[hex_to_decimal(peer["id"].as_str()?)?].clone();
    }
    Some(())
}

/// Converts the file of an even earlier version. Without its peers, an upgraded member that has no
/// seeds would bootstrap a cluster of its own.
fn convert_text_format(text: &str) -> Option<Value> {
    let (lines, _checksum) = text.strip_prefix("swim-data 1\n")?.split_once("crc32 ")?;
    let mut state = json!({ "peers": [] });
    for line in lines.lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["epoch", epoch] => state["epoch"] = epoch.parse().ok()?,
            ["synchronized", "true"] => state["local"]["was_synchronized"] = true.into(),
            ["left", id, address] => state["left"][hex_to_decimal(id)?] = address.into(),
            ["member", id, address, ref generation @ ..] => {
                state["peers"].as_array_mut()?.push(json!({ "id": id, "address": address }));
                if let [generation] = generation {
                    state["generations"][hex_to_decimal(id)?] = generation.parse().ok()?;
                }
            }
            _ => {}
        }
    }
    Some(state)
}

fn hex_to_decimal(id: &str) -> Option<String> {
    Some(u64::from_str_radix(id, 16).ok()?.to_string())
}

fn move_aside(path: &Path, reason: &io::Error) -> DataError {
    let damaged = path.with_extension("state.damaged");
    let moved_to = if fs::rename(path, &damaged).is_ok() { damaged } else { path.to_owned() };
    DataError::StateIgnored { path: path.to_owned(), moved_to, reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SNAPSHOT: &str = r#"{
        "epoch": 17,
        "peers": [{"id": "ab", "address": "10.0.0.1:7", "generation": 65535}],
        "departed": [{"id": "ffffffffffffffff", "address": "10.0.0.9:7"}]
    }"#;

    fn state() -> SavedState {
        SavedState {
            snapshot: serde_json::from_str(SNAPSHOT).unwrap(),
            local: SavedLocalState { was_synchronized: true },
            lamport_clock: 0,
        }
    }

    #[test]
    fn a_state_file_is_a_snapshot_and_a_snapshot_is_a_state_file() {
        let text = serde_json::to_string(&state()).unwrap();
        assert_eq!(SavedState::decode(&text).unwrap(), state());
        assert_eq!(serde_json::from_str::<Snapshot>(&text).unwrap(), state().snapshot);
        assert_eq!(SavedState::decode(SNAPSHOT).unwrap().snapshot, state().snapshot);
    }

    #[test]
    fn fields_of_later_versions_are_skipped() {
        let text = serde_json::to_string(&state()).unwrap().replacen('{', r#"{"zone":"eu","#, 1);
        assert_eq!(SavedState::decode(&text).unwrap(), state());
    }

    #[test]
    fn the_file_of_a_development_version_keeps_its_peers() {
        let text = "swim-data 1\nepoch 17\naddress 10.0.0.9:7\nsynchronized true\n\
                    member ab 10.0.0.1:7 65535\nleft ffffffffffffffff 10.0.0.9:7\ncrc32 00000000\n";
        assert_eq!(SavedState::decode(text).unwrap(), state());
    }

    #[test]
    fn truncated_and_unrelated_files_are_rejected() {
        let text = serde_json::to_string(&state()).unwrap();
        let truncated = (0..text.len()).map(|len| &text[..len]);
        for text in truncated.chain(["{}", "#!/bin/sh\n", "swim-data 1\nepoch 1\n"]) {
            assert!(SavedState::decode(text).is_err(), "{text}");
        }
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
        state().write(&path).unwrap();
        assert_eq!(fs::read_to_string(&elsewhere).unwrap(), "untouched");
        assert_eq!(SavedState::read(&path).unwrap().unwrap(), Ok(state()));
        let mode =
            std::os::unix::fs::PermissionsExt::mode(&fs::metadata(&path).unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600);
        fs::remove_dir_all(&directory).unwrap();
    }
}
