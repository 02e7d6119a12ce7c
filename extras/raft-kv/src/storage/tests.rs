//! Starts from the files that the commits 9fcb9391 and 48e5ca09 wrote, whole and damaged.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;

use openraft::Vote;
use openraft::storage::{RaftLogReader, RaftLogStorage};

use super::*;
use crate::disk::log_file::LogFileRecord;
use crate::state_machine::MAX_SNAPSHOT_LEN;

/// A node that got a snapshot with `color`, and then the entry for `city`.
const LOG: &[u8] = include_bytes!("9fcb9391/log");
const SNAPSHOT: &[u8] = include_bytes!("9fcb9391/snapshot");

struct Directory(PathBuf);

impl Directory {
    fn released(test: &str) -> Self {
        let name = format!("raft-kv-{test}-{}", std::process::id());
        let directory = Self(std::env::temp_dir().join(name));
        fs::create_dir_all(&directory.0).unwrap();
        directory.write("log", LOG);
        directory.write("snapshot", SNAPSHOT);
        directory
    }

    /// The same files after one start.
    fn upgraded(test: &str) -> Self {
        let directory = Self::released(test);
        SavedData::read(&directory.0).unwrap().open().unwrap();
        directory
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.0.join(name), bytes).unwrap();
    }

    fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let entries = fs::read_dir(&self.0).unwrap().map(Result::unwrap);
        let read = |it: fs::DirEntry| (it.file_name().into_string().unwrap(), fs::read(it.path()));
        entries.map(read).map(|(name, bytes)| (name, bytes.unwrap())).collect()
    }

    /// Returns the error or the warnings of a start, and checks that reading changes nothing.
    fn complaints(&self) -> String {
        let before = self.files();
        let complaints = match SavedData::read(&self.0) {
            Ok(saved) => saved.warnings().join("\n"),
            Err(error) => error.to_string(),
        };
        assert_eq!(self.files(), before);
        complaints
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[tokio::test]
async fn released_files_open_whole() {
    let directory = Directory::released("whole");
    assert_eq!(directory.complaints(), "");
    let (log, machine) = SavedData::read(&directory.0).unwrap().open().unwrap();
    let mut startup_machine = machine.clone();
    let mut startup_log = log.clone();
    let startup = openraft::StorageHelper::new(&mut startup_log, &mut startup_machine);
    startup.with_id(1).get_initial_state().await.unwrap();
    assert_eq!(machine.get("color").as_deref(), Some("blue"));
    assert_eq!(machine.get("city").as_deref(), Some("München"));
}

#[test]
fn a_released_length_file_reveals_a_log_that_has_lost_synced_lines() {
    let log = include_str!("48e5ca09/log");
    let directory = Directory::released("length");
    fs::remove_file(directory.0.join("snapshot")).unwrap();
    directory.write("log.length", include_bytes!("48e5ca09/log.length"));
    // The last line was not synced, so only the loss of one more is a fault.
    for (lost_lines, is_whole) in [(0, true), (1, true), (2, false)] {
        let kept = log.split_inclusive('\n').take(log.lines().count() - lost_lines);
        directory.write("log", String::from_iter(kept).as_bytes());
        assert_eq!(SavedData::read(&directory.0).is_ok(), is_whole, "{lost_lines}");
        assert_eq!(directory.complaints().contains(RESTORE), !is_whole, "{lost_lines}");
    }
}

#[test]
fn files_are_written_as_the_release_wrote_them() {
    let source = Directory::released("source");
    let target = Directory::released("target");
    target.write("log", b"");
    fs::remove_file(target.0.join("snapshot")).unwrap();

    let mut records = Vec::<LogFileRecord>::new();
    SavedLog::read(&source.0, |record| records.push(record)).unwrap();
    SavedLog::read(&target.0, drop).unwrap().open().unwrap().append(&records, true).unwrap();
    let state = SnapshotFile::new(&source.0).read().unwrap().unwrap();
    SnapshotFile::new(&target.0).write(&state).unwrap();
    assert_eq!((&*target.files()["log"], &*target.files()["snapshot"]), (LOG, SNAPSHOT));
    assert_eq!(target.complaints(), "");
}

#[test]
fn a_start_names_a_file_that_is_cut_or_unparsable_at_any_byte() {
    let directory = Directory::upgraded("damaged");
    for (name, bytes) in directory.files() {
        let path = directory.0.join(&name).display().to_string();
        for at in 0..bytes.len() {
            let replaced = |byte| [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
            for damaged in [bytes[..at].to_vec(), replaced(0), replaced(0xff)] {
                directory.write(&name, &damaged);
                let complaints = directory.complaints();
                assert!(complaints.contains(&path), "{name}, byte {at}: {complaints:?}");
            }
        }
        directory.write(&name, &bytes);
    }
}

#[tokio::test]
async fn a_torn_write_is_set_aside_and_the_log_continues() {
    let directory = Directory::released("torn");
    let record = "{\"Entry\":\"München".as_bytes();
    for len in 1..=record.len() {
        let before = directory.files()["log"].clone();
        directory.write("log", &[&before, &record[..len]].concat());
        assert!(directory.complaints().contains("partial record"));
        let vote = Vote::new(100 + len as u64, 1);
        SavedData::read(&directory.0).unwrap().open().unwrap().0.save_vote(&vote).await.unwrap();

        assert_eq!(directory.complaints(), "");
        assert!(directory.files()["log"].starts_with(&before));
        let (mut log, _) = SavedData::read(&directory.0).unwrap().open().unwrap();
        assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    }
    for len in 1..=record.len() {
        assert_eq!(directory.files()[&format!("log.torn.{len}")], record[..len]);
    }
}

#[test]
fn a_missing_oversized_or_later_file_is_refused() {
    for name in ["log", "snapshot", "log.length"] {
        let directory = Directory::upgraded("refused");
        let path = directory.0.join(name);
        let reason = || SavedData::read(&directory.0).err().expect(name).to_string();
        directory.write(name, b"raft-kv 2\nanything");
        assert!(reason().contains("format version 2"), "{}", reason());
        File::create(&path).unwrap().set_len(MAX_SNAPSHOT_LEN + 1).unwrap();
        assert!(reason().contains(" bytes; restore"), "{}", reason());
        if name != "log.length" {
            fs::remove_file(&path).unwrap();
            assert!(reason().contains(&format!("{name}: it is missing")), "{}", reason());
        }
    }
}

#[test]
fn two_nodes_cannot_share_a_directory() {
    let directory = Directory::released("shared");
    let _running = SavedData::read(&directory.0).unwrap().open().unwrap();
    let error = SavedData::read(&directory.0).err().unwrap();
    assert!(error.to_string().contains("a directory of its own"), "{error}");
}

#[cfg(unix)]
#[test]
fn other_users_can_read_no_file() {
    use std::os::unix::fs::PermissionsExt;
    let directory = Directory::released("private");
    directory.write("snapshot.draft", SNAPSHOT);
    directory.write("log", &[LOG, b"{"].concat());
    for name in directory.files().keys() {
        fs::set_permissions(directory.0.join(name), fs::Permissions::from_mode(0o644)).unwrap();
    }
    SavedData::read(&directory.0).unwrap().open().unwrap();
    assert_eq!(directory.files().len(), 5);
    for name in directory.files().keys() {
        let mode = fs::metadata(directory.0.join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
}
