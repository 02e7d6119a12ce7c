//! The append-only file `log`, which has one JSON record on each line. It is never compacted, so a
//! production system should rewrite it after a purge.
//!
//! A log that is cut between two lines looks complete, so `log.length` says how much was synced.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use serde::{Deserialize, Serialize};
use swim_cluster::private_file;

use super::saved_file::{RESTORE, check_version, file_error, open_file, parse, read_file};
use crate::Types;

/// About ten times the longest write, after JSON has escaped each of its bytes.
const MAX_RECORD_LEN: usize = 1 << 20;
const MAX_LENGTH_FILE_LEN: u64 = 4 << 10;

/// One line of the log file.
#[derive(Serialize, Deserialize)]
pub enum LogFileRecord {
    Vote(VoteOf<Types>),
    Committed(Option<LogIdOf<Types>>),
    Entry(EntryOf<Types>),
    TruncateFrom(u64),
    Purge(LogIdOf<Types>),
}

/// A log that has been read, but not changed.
pub struct SavedLog {
    path: PathBuf,
    /// The locked file, unless it does not exist yet.
    file: Option<File>,
    /// The length of the complete records.
    len: u64,
    synced_len: u64,
    /// The bytes after the last complete record.
    torn: Vec<u8>,
    warnings: Vec<String>,
}

/// A log that is open for writing.
pub struct LogFile {
    file: File,
    length_file: File,
}

impl SavedLog {
    /// Locks the log, and passes each of its records to `apply`.
    pub fn read(directory: &Path, mut apply: impl FnMut(LogFileRecord)) -> io::Result<Self> {
        let path = directory.join("log");
        let file = open_file(&path)?.map(|_| lock(&path)).transpose()?;
        let (mut len, mut line) = (0, Vec::new());
        if let Some(file) = &file {
            let mut reader = BufReader::new(file);
            for number in 1.. {
                line.clear();
                let read =
                    (&mut reader).take(MAX_RECORD_LEN as u64 + 1).read_until(b'\n', &mut line);
                if read.map_err(|error| file_error(&path, error))? > MAX_RECORD_LEN {
                    let reason = format!("line {number} exceeds {MAX_RECORD_LEN} bytes; {RESTORE}");
                    return Err(file_error(&path, reason));
                }
                if !line.ends_with(b"\n") {
                    break;
                }
                apply(parse(&line, number).map_err(|reason| file_error(&path, reason))?);
                len += line.len() as u64;
            }
        }
        let mut log = Self { path, file, len, synced_len: 0, torn: line, warnings: Vec::new() };
        log.check_length()?;
        Ok(log)
    }

    fn check_length(&mut self) -> io::Result<()> {
        let (log, path) = (self.path.display(), self.length_path());
        if let Some(bytes) = read_file(&path, MAX_LENGTH_FILE_LEN)? {
            check_version(&bytes).map_err(|reason| file_error(&path, reason))?;
            match serde_json::from_slice(&bytes).ok().filter(|_| bytes.ends_with(b"\n")) {
                Some(len) => self.synced_len = len,
                None => self.warnings.push(format!(
                    "{} is damaged, so it is unknown whether {log} is complete",
                    path.display()
                )),
            }
        }
        // The node may have promised votes and entries that it no longer knows of.
        if self.len < self.synced_len {
            let reason = format!(
                "it is missing its last {} bytes, which had been synced; {RESTORE}",
                self.synced_len - self.len
            );
            return Err(file_error(&self.path, reason));
        }
        if !self.torn.is_empty() {
            self.warnings.push(format!(
                "{log} ends in a partial record, as after a crash during a write; moving it to \
                 {log}.torn.N"
            ));
        }
        Ok(())
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Sets a partial last record aside, so that the next record starts a line.
    pub fn open(mut self) -> io::Result<LogFile> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => private_file::create(&self.path).and_then(|_| lock(&self.path))?,
        };
        if !self.torn.is_empty() {
            self.save_torn_record()?;
        }
        file.sync_data()?;
        // This also syncs the directory, and with it the names of the files above.
        private_file::replace(&self.length_path(), format_length(self.len))?;
        file.set_len(self.len)?;
        file.seek(SeekFrom::End(0))?;
        Ok(LogFile { file, length_file: OpenOptions::new().write(true).open(self.length_path())? })
    }

    fn save_torn_record(&self) -> io::Result<()> {
        for number in 1..=u32::MAX {
            match private_file::create(&self.path.with_extension(format!("torn.{number}"))) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => {
                    let mut copy = created?;
                    return copy.write_all(&self.torn).and_then(|()| copy.sync_all());
                }
            }
        }
        Err(ErrorKind::AlreadyExists.into())
    }

    fn length_path(&self) -> PathBuf {
        self.path.with_extension("length")
    }
}

impl LogFile {
    pub fn append(&mut self, records: &[LogFileRecord], needs_sync: bool) -> io::Result<()> {
        let mut text = Vec::new();
        for record in records {
            let start = text.len();
            serde_json::to_writer(&mut text, record)?;
            text.push(b'\n');
            if text.len() - start > MAX_RECORD_LEN {
                return Err(io::Error::other(format!("a record exceeds {MAX_RECORD_LEN} bytes")));
            }
        }
        self.file.write_all(&text)?;
        if needs_sync {
            self.file.sync_data()?;
            // This needs no sync, because an outdated length is only too low.
            self.length_file.rewind()?;
            self.length_file.write_all(format_length(self.file.stream_position()?).as_bytes())?;
        }
        Ok(())
    }
}

/// Opens the log, unless another node has it open. In append mode, Windows could not truncate it.
fn lock(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).open(path);
    let file = file.map_err(|error| file_error(path, error))?;
    file.try_lock().map_err(|error| {
        file_error(path, format!("{error}; give each node a directory of its own"))
    })?;
    Ok(file)
}

/// All lengths have the same width, so that one can overwrite another.
fn format_length(len: u64) -> String {
    format!("{len:20}\n")
}
