//! Raft log storage: a copy in memory of the records in the log file.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex};

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};

use crate::Types;
use crate::disk::log_file::{LogFile, LogFileRecord};

type LogId = LogIdOf<Types>;
type Entry = EntryOf<Types>;

#[derive(Clone)]
pub struct LogStore(Arc<Mutex<LogStoreState>>);

struct LogStoreState {
    file: LogFile,
    contents: LogContents,
}

/// The result of applying the records of a log file in order.
#[derive(Default)]
pub struct LogContents {
    entries: BTreeMap<u64, Entry>,
    vote: Option<VoteOf<Types>>,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

impl LogStore {
    pub fn new(file: LogFile, contents: LogContents) -> Self {
        Self(Arc::new(Mutex::new(LogStoreState { file, contents })))
    }

    fn append_records(&self, records: impl IntoIterator<Item = LogFileRecord>) -> io::Result<()> {
        let records = Vec::from_iter(records);
        let needs_sync = records.iter().any(|it| !matches!(it, LogFileRecord::Committed(_)));
        let mut log = self.0.lock().unwrap();
        log.file.append(&records, needs_sync)?;
        records.into_iter().for_each(|record| log.contents.apply_record(record));
        Ok(())
    }
}

impl LogContents {
    /// Returns the last entry that only the snapshot has.
    pub fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub fn apply_record(&mut self, record: LogFileRecord) {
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
        let log = self.0.lock().unwrap();
        Ok(log.contents.entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.0.lock().unwrap().contents.vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = &self.0.lock().unwrap().contents;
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
        Ok(self.0.lock().unwrap().contents.committed)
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
