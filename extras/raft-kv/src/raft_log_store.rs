//! Raft log storage: an append-only file of JSON lines, with a copy in memory. The file is never
//! compacted, so a production system should rewrite it after a purge.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::{Arc, Mutex};

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use serde::{Deserialize, Serialize};

use crate::Types;

type LogId = LogIdOf<Types>;
type Entry = EntryOf<Types>;

/// One line of the log file.
#[derive(Serialize, Deserialize)]
enum LogFileRecord {
    Vote(VoteOf<Types>),
    Committed(Option<LogId>),
    Entry(Entry),
    TruncateFrom(u64),
    Purge(LogId),
}

#[derive(Clone)]
pub struct LogStore(Arc<Mutex<LogStoreState>>);

struct LogStoreState {
    file: File,
    entries: BTreeMap<u64, Entry>,
    vote: Option<VoteOf<Types>>,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

impl LogStore {
    pub fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join("log");
        let text = std::fs::read_to_string(&path).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(String::new()),
            _ => Err(error),
        })?;
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        // Discard a partial last line, left by a crash during a write. That record was never
        // acknowledged.
        let valid_len = text.rfind('\n').map_or(0, |end| end + 1);
        file.set_len(valid_len as u64)?;
        let entries = BTreeMap::new();
        let mut log = LogStoreState { file, entries, vote: None, committed: None, purged: None };
        for line in text[..valid_len].lines() {
            log.apply_record(serde_json::from_str(line)?);
        }
        Ok(Self(Arc::new(Mutex::new(log))))
    }

    fn append_records(&self, records: impl IntoIterator<Item = LogFileRecord>) -> io::Result<()> {
        let (mut log, mut text) = (self.0.lock().unwrap(), Vec::new());
        let mut needs_sync = false;
        for record in records {
            serde_json::to_writer(&mut text, &record)?;
            text.push(b'\n');
            needs_sync |= !matches!(record, LogFileRecord::Committed(_));
            log.apply_record(record);
        }
        log.file.write_all(&text)?;
        if needs_sync { log.file.sync_data() } else { Ok(()) }
    }
}

impl LogStoreState {
    fn apply_record(&mut self, record: LogFileRecord) {
        match record {
            LogFileRecord::Vote(vote) => self.vote = Some(vote),
            LogFileRecord::Committed(committed) => self.committed = committed,
            LogFileRecord::Entry(entry) => drop(self.entries.insert(entry.log_id.index, entry)),
            LogFileRecord::TruncateFrom(index) => drop(self.entries.split_off(&index)),
            LogFileRecord::Purge(id) => {
                self.entries = self.entries.split_off(&(id.index + 1));
                self.purged = Some(id);
            }
        }
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.0.lock().unwrap().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.0.lock().unwrap().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.0.lock().unwrap();
        let last = log.entries.values().next_back().map(|entry| entry.log_id);
        let last_purged_log_id = log.purged;
        Ok(LogState { last_log_id: last.or(last_purged_log_id), last_purged_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.append_records([LogFileRecord::Vote(*vote)])
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.append_records([LogFileRecord::Committed(committed)])
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.0.lock().unwrap().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        self.append_records(entries.into_iter().map(LogFileRecord::Entry))?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.append_records([LogFileRecord::TruncateFrom(last.map_or(0, |id| id.index + 1))])
    }

    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        self.append_records([LogFileRecord::Purge(id)])
    }
}
