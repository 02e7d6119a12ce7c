//! The values of one member, in memory and in a log. This stands in for a storage engine: it blocks
//! its thread, never compacts the log, and survives a crash of the process but not of the host.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};

/// Of two entries for a key, the greater one wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    pub version: u64,
    pub value: String,
}

pub struct Disk {
    entries: Mutex<BTreeMap<String, Entry>>,
    log: File,
}

impl Disk {
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut log = File::options().read(true).append(true).create(true).open(path)?;
        let mut bytes = Vec::new();
        log.read_to_end(&mut bytes)?;
        // A crash can leave half a line, whose value a repair fetches again.
        let lines = bytes.split(|&byte| byte == b'\n');
        let entries = lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
        Ok(Self { entries: Mutex::new(entries), log })
    }

    pub fn read(&self, key: &str) -> Option<Entry> {
        self.entries.lock().unwrap().get(key).cloned()
    }

    pub fn write(&self, key: String, entry: Entry) -> io::Result<()> {
        let mut entries = self.entries.lock().unwrap();
        if entries.get(&key) < Some(&entry) {
            let line = format!("\n{}", serde_json::to_string(&(&key, &entry))?);
            (&self.log).write_all(line.as_bytes())?;
            entries.insert(key, entry);
        }
        Ok(())
    }

    pub fn versions(&self) -> BTreeMap<String, u64> {
        let entries = self.entries.lock().unwrap();
        entries.iter().map(|(key, entry)| (key.clone(), entry.version)).collect()
    }
}
